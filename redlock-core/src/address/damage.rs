//! Recognition of URLs that were encoded or cut off, so that their password is not in its place.

use super::lower;
use super::parse::{has_known_scheme, split_scheme};

/// How `redis:/`, `rediss`, `redis+`, `valkey` and `unix:/` begin in Base64.
const BASE64_SCHEMES: [&str; 5] = ["cmVkaXM6L", "cmVkaXNz", "cmVkaXMr", "dmFsa2V5", "dW5peDov"];

/// Returns whether `text` is a URL in Base64. That can be a valid hostname, which must not be sent
/// to DNS.
pub(super) fn is_base64(text: &str) -> bool {
    BASE64_SCHEMES.iter().any(|scheme| text.starts_with(scheme))
}

/// Returns whether the delimiters of a URL are percent-encoded, so that its password cannot be
/// located.
pub(super) fn is_percent_encoded(text: &str) -> bool {
    let text = lower(text);
    let starts_with_scheme = text
        .split_once("%3a")
        .is_some_and(|(name, _)| has_known_scheme(&[name, "://"].concat()));
    if starts_with_scheme {
        return true;
    }

    let authority = split_scheme(&text).and_then(|(_, rest)| rest.split(['/', '?']).next());
    !text.contains('@') && authority.is_some_and(|authority| authority.contains("%40"))
}

/// Returns whether `text` ends in what could be a password instead of a port.
pub(super) fn may_be_cut_off(text: &str) -> bool {
    let Some((_, rest)) = split_scheme(text) else {
        return false;
    };
    let (authority, _) = rest.split_once(['/', '?']).unwrap_or((rest, ""));
    let Some((_, port)) = authority.rsplit_once(':') else {
        return false;
    };

    !text.contains('@') && port.starts_with(|c: char| !c.is_ascii_digit())
}
