//! `EVAL` and the script cache.
//!
//! Scripts run in a Lua 5.1 interpreter. Their commands go through the same table as a client's, so
//! ACL rules, server conditions and key types apply inside a script as they do on a real server.

mod convert;
mod host;
mod interpreter;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use self::host::Host;
use super::command::counted_keys;
use super::exec::Call;
use super::exec::strings::are_flush_options;
use super::reply::{Reply, parse_integer};

/// The number of hex digits in a SHA-1 digest.
const DIGEST_LENGTH: usize = 40;

pub(super) fn eval(call: &mut Call<'_>) -> Reply {
    if let Some(error) = key_count_error(call) {
        return error;
    }

    run(call, call.arg(1))
}

pub(super) fn evalsha(call: &mut Call<'_>) -> Reply {
    if call.arg(1).len() != DIGEST_LENGTH {
        return no_script(call);
    }
    if let Some(error) = key_count_error(call) {
        return error;
    }

    let sha = String::from_utf8_lossy(call.arg(1)).to_ascii_lowercase();
    match call.core.scripts.get(&sha).cloned() {
        Some(text) => run(call, &text),
        None => no_script(call),
    }
}

fn no_script(call: &Call<'_>) -> Reply {
    let advice = if call.core.dialect.is_valkey() {
        ""
    } else {
        " Please use EVAL."
    };
    Reply::error(format!("NOSCRIPT No matching script.{advice}"))
}

pub(super) fn load(call: &mut Call<'_>) -> Reply {
    interpreter::with(|interpreter| {
        let script = interpreter.compile(call.arg(2))?;
        call.core
            .scripts
            .insert(script.sha.clone(), Arc::clone(&script.text));
        Ok(Reply::bulk(script.sha.as_str()))
    })
}

pub(super) fn flush(call: &mut Call<'_>) -> Reply {
    if !are_flush_options(call.args_from(2)) {
        return Reply::error("ERR SCRIPT FLUSH only support SYNC|ASYNC option");
    }

    call.core.scripts.clear();
    Reply::OK
}

pub(super) fn exists(call: &mut Call<'_>) -> Reply {
    let known = call.args_from(2).iter().map(|sha| {
        let sha = String::from_utf8_lossy(sha).to_ascii_lowercase();
        Reply::Integer(i64::from(call.core.scripts.contains_key(&sha)))
    });
    Reply::Array(known.collect())
}

/// Returns the error for an invalid number of keys.
fn key_count_error(call: &Call<'_>) -> Option<Reply> {
    let Some(count) = parse_integer(call.arg(2)) else {
        return Some(Reply::not_an_integer());
    };
    if count < 0 {
        return Some(Reply::error("ERR Number of keys can't be negative"));
    }
    if counted_keys(call.args).is_none() {
        return Some(Reply::error(
            "ERR Number of keys can't be greater than number of args",
        ));
    }

    None
}

fn run(call: &mut Call<'_>, text: &[u8]) -> Reply {
    interpreter::with(|interpreter| {
        let script = interpreter.compile(text)?;
        if !call.core.scripts.contains_key(&script.sha) {
            call.core
                .scripts
                .insert(script.sha.clone(), Arc::clone(&script.text));
        }

        interpreter.run(&script, Host::new(call))
    })
}
