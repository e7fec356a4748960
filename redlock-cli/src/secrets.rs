//! Keeps passwords, private keys and transfer tokens out of messages that repeat the user's input.
//!
//! A node URL can end up in any argument by mistake: as the resource, a file name or the command.
//! The credentials are therefore located in the arguments, where their boundaries are known, and
//! then masked wherever they appear in a message.

use std::cmp::Reverse;
use std::sync::LazyLock;

use redlock_adapter::node_list;
use redlock_core::internals::{Escaped, parse_token};

const HIDDEN_TOKEN: &str = "[transfer token]";
const HIDDEN_PEM: &str = "[PEM text instead of a file's path]";
const PEM_BEGIN: &str = "-----BEGIN ";

/// The credentials on this process's command line.
static SECRETS: LazyLock<Vec<Secret>> = LazyLock::new(|| {
    let mut secrets: Vec<Secret> = std::env::args_os()
        .filter_map(|argument| find_secret(&argument.to_string_lossy()))
        .collect();

    // One secret can contain another, and would not be found once that part is masked.
    secrets.sort_by_key(|secret| Reverse(secret.text.len()));
    secrets
});

/// A transfer token, PEM text, or the part of a URL that contains credentials.
struct Secret {
    text: String,
    replacement: &'static str,
}

/// Prepares a rejected argument for display.
pub(crate) fn redact(argument: &str) -> String {
    if parse_token(argument).is_some() {
        return HIDDEN_TOKEN.to_owned();
    }
    if argument.contains(PEM_BEGIN) {
        return HIDDEN_PEM.to_owned();
    }
    node_list::redact(argument)
}

/// Masks the transfer tokens, PEM text and URL credentials that were passed on the command line.
pub(crate) fn mask(message: &str) -> String {
    let mut masked = message.to_owned();
    for Secret { text, replacement } in SECRETS.iter() {
        masked = masked.replace(text, replacement);

        // The message may contain an argument that is already escaped.
        let escaped = Escaped(text.as_bytes()).to_string();
        masked = masked.replace(&escaped, replacement);
    }
    masked
}

fn find_secret(argument: &str) -> Option<Secret> {
    if parse_token(argument).is_some() {
        return Some(Secret {
            text: argument.to_owned(),
            replacement: HIDDEN_TOKEN,
        });
    }

    if let Some((_, rest)) = argument.split_once(PEM_BEGIN) {
        return Some(Secret {
            text: format!("{PEM_BEGIN}{rest}"),
            replacement: HIDDEN_PEM,
        });
    }

    let (_, url) = argument.split_once("://")?;

    // A password in the query may contain any delimiter, so the whole URL is masked.
    let lowercase = url.to_ascii_lowercase();
    let mut parameters = lowercase.split(['?', '&', ',']).skip(1);
    if parameters.any(may_be_password) {
        return Some(Secret {
            text: format!("://{url}"),
            replacement: "://***",
        });
    }

    let (user_info, _) = url.rsplit_once('@')?;
    Some(Secret {
        text: format!("://{user_info}@"),
        replacement: "://***@",
    })
}

/// Matches more names than the URL parser accepts, because a misspelled parameter is secret too.
fn may_be_password(parameter: &str) -> bool {
    match parameter.split_once('=') {
        Some((name, _)) => name.contains("pass"),
        // This may be the next host of a list, which messages must keep showing.
        None => parameter.starts_with("pass"),
    }
}
