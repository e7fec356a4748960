//! Translates between the table's short names and the stored data.
//!
//! | Notation | Meaning |
//! | --- | --- |
//! | `a=us/3000` | The key `a` has the lock value of the client `us`, and a TTL of 3000 ms |
//! | `a:fence=7` | A key without an expiry |
//! | `a=list` | A key of another type |
//! | `us+` | The lock value of a reader |
//! | `us..` | The start of a lock value, which does not reveal the token |
//! | `leases=[ann+:3000]` | A lease with 3000 ms left |
//! | `queue=[ann#1,bob#2:5000]` | Waiters with their tickets and lifetimes, by default 2000 ms |
//!
//! Words in capitals are [`CONSTANTS`].

use redlock_core::internals::reply::Reply;

/// The clients that are subscribed to their channels.
pub(crate) const SUBSCRIBERS: [&str; 4] = ["us", "rival", "ann", "bob"];

/// A client that is not subscribed.
const GONE: &str = "gone";

const CONSTANTS: [(&str, &str); 8] = [
    ("MARKER", "redlock-readers"),
    // The first two tickets of a new queue.
    ("T1", "1000000001"),
    ("T2", "1000000002"),
    // The server's time in microseconds, and that time rounded down to 5 ms.
    ("CLOCK", "1800000001002345"),
    ("CLOCK+1", "1800000001002346"),
    ("ROUNDED", "1800000001000000"),
    // Counters above the clock. As Lua numbers, the two are equal.
    ("HIGH", "9007199254740992"),
    ("HIGH+1", "9007199254740993"),
];

const CLIENT_ID_DIGITS: usize = 16;
const REVEALED_DIGITS: usize = 24;
const TOKEN_DIGITS: usize = 40;

pub(crate) fn channel(client: &str) -> String {
    format!("redlock:{client:0<CLIENT_ID_DIGITS$}")
}

/// Returns the data that a word of the table stands for.
pub(crate) fn expand(word: &str) -> String {
    if let Some((_, data)) = CONSTANTS.into_iter().find(|(name, _)| *name == word) {
        return data.into();
    }

    for client in SUBSCRIBERS.into_iter().chain([GONE]) {
        if let Some(rest) = word.strip_prefix(client) {
            return format!("{client:0<TOKEN_DIGITS$}{}", rest.replace('+', "+shared"));
        }
    }
    word.into()
}

/// Returns the table's word for some data.
pub(crate) fn shorten(data: &[u8]) -> String {
    let text = std::str::from_utf8(data).unwrap();
    if let Some((name, _)) = CONSTANTS.into_iter().find(|(_, data)| *data == text) {
        return name.into();
    }

    let mut clients = SUBSCRIBERS.into_iter().chain([GONE]);
    let Some(client) = clients.find(|client| text.starts_with(client)) else {
        return text.into();
    };
    let token = expand(client);
    if text == &token[..REVEALED_DIGITS] {
        return format!("{client}..");
    }
    text.replace(&token, client).replace("+shared", "+")
}

pub(crate) fn describe(reply: &Reply) -> String {
    match reply {
        Reply::Integer(number) => shorten(number.to_string().as_bytes()),
        Reply::Bulk(data) => format!("'{}'", shorten(data)),
        Reply::Array(items) => {
            let items: Vec<_> = items.iter().map(describe).collect();
            format!("[{}]", items.join(" "))
        }
        Reply::Error(error) => {
            let kind = if error.in_script() { "raised" } else { "error" };
            // The text of an ACL error differs between servers.
            if error.missing_right().is_some() {
                return format!("{kind} NOPERM");
            }
            format!("{kind} {}", error.text())
        }
        other => other.to_string(),
    }
}
