//! Keeps passwords out of messages that repeat the user's input.
//!
//! A node URL can end up in any argument by mistake: as the resource, a file name or the command. The
//! credentials are therefore located in the arguments, where their boundaries are known, and then masked
//! wherever they appear in a message.

use std::sync::LazyLock;

use redlock_core::internals::{Escaped, redact_address};

/// The credentials on this process's command line, each with its replacement.
static CREDENTIALS: LazyLock<Vec<(String, &str)>> = LazyLock::new(|| {
    std::env::args_os().flat_map(|argument| credentials(&argument.to_string_lossy())).collect()
});

/// Masks the credentials of every URL that was passed on the command line.
pub(crate) fn mask(message: &str) -> String {
    CREDENTIALS.iter().fold(message.to_owned(), |message, (secret, masked)| {
        message.replace(secret, masked).replace(&Escaped(secret.as_bytes()).to_string(), masked)
    })
}

/// Prepares a rejected value for display. Unlike [`mask`], this also covers addresses without a scheme.
pub(crate) fn redact(value: &str) -> String {
    if value.contains(['@', '=']) || value.contains("://") {
        redact_address(value)
    } else {
        Escaped(value.as_bytes()).to_string()
    }
}

fn credentials(argument: &str) -> Vec<(String, &'static str)> {
    let Some((_, url)) = argument.split_once("://") else { return Vec::new() };
    let user_info = url.rsplit_once('@').map(|(user_info, _)| (format!("://{user_info}@"), "://***@"));
    let query = url.rsplit_once('?').filter(|(_, query)| query.to_ascii_lowercase().contains("pass"));
    let query = query.map(|(_, query)| (format!("?{query}"), "?***"));
    // Either part may contain the other's delimiter, in which case they overlap.
    if user_info.is_some() && query.is_some() {
        return vec![(format!("://{url}"), "://***")];
    }
    user_info.into_iter().chain(query).collect()
}
