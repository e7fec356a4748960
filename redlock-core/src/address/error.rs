//! What is wrong with an address, told without its password.

use alloc::format;
use alloc::string::String;
use core::fmt;

use super::lower;
use super::parse::split_scheme;
use crate::text::Escaped;

/// The most characters of a refused address that a text shows.
const MOST_SHOWN: usize = 200;

/// An address that cannot be used: which part, why, and what is accepted.
///
/// No text of it holds a password. Where an address does not parse, nobody can tell what in it was meant as one, so
/// everything before the last `@`, every port that is none and the value of every parameter are shown as `***`.
#[derive(Clone, PartialEq, Eq)]
pub struct AddressError {
    pub(super) why: String,
    shown: String,
    entry: Option<usize>,
}

impl AddressError {
    pub(super) fn new(why: String, text: &str) -> Self {
        Self { why, shown: redact_address(text), entry: None }
    }

    /// The same, said of an entry of a list.
    pub(crate) fn at_entry(self, index: usize) -> Self {
        Self { entry: Some(index), ..self }
    }

    /// Where the address stands in a list or configuration of several, counted from 0.
    pub fn entry(&self) -> Option<usize> {
        self.entry
    }
}

/// The text, as `main` prints it.
impl fmt::Debug for AddressError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for AddressError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("invalid address ")?;
        if let Some(index) = self.entry {
            write!(f, "{} ", index.saturating_add(1))?;
        }
        write!(f, "`{}`: {}", self.shown, self.why)
    }
}

impl core::error::Error for AddressError {}

/// `text` as far as it can hold no secret, whatever its author may have meant.
pub fn redact_address(text: &str) -> String {
    const HIDDEN: &str = "***";
    let mut shown = String::new();
    let mut rest = text;
    if let Some((scheme, after)) = split_scheme(text) {
        shown.push_str(&lower(scheme));
        shown.push_str("://");
        rest = after;
    }
    if let Some((_, after)) = rest.rsplit_once('@') {
        shown.push_str(HIDDEN);
        shown.push('@');
        rest = after;
    }
    let host_end = match rest.find(']') {
        Some(end) if rest.starts_with('[') => end.saturating_add(1),
        _ => rest.find([':', '/', '?', '#']).unwrap_or(rest.len()),
    };
    let (host, rest) = rest.split_at_checked(host_end).unwrap_or((rest, ""));
    if let Some((name, _)) = host.split_once('=') {
        // A part of a connection string, as other libraries have it: "password=secret".
        shown.push_str(name);
        shown.push('=');
        shown.push_str(HIDDEN);
        return limited(&shown);
    }
    shown.push_str(host);
    let (mut path, query) = rest.split_at(rest.find(['?', '#']).unwrap_or(rest.len()));
    if let Some(after) = path.strip_prefix(':') {
        let (port, after) = after.split_at(after.find('/').unwrap_or(after.len()));
        shown.push(':');
        // "redis://user:secret" has no host: its port is a password.
        if host.is_empty() || !matches!(port.parse::<u16>(), Ok(1..)) {
            shown.push_str(HIDDEN);
            return limited(&shown);
        }
        shown.push_str(port);
        path = after;
    }
    shown.push_str(path);
    let (query, fragment) = query.split_at(query.find('#').unwrap_or(query.len()));
    let mut before = '?';
    for pair in query.strip_prefix('?').into_iter().flat_map(|query| query.split('&')) {
        shown.push(before);
        before = '&';
        match pair.split_once('=') {
            Some((name, _)) => {
                shown.push_str(name);
                shown.push('=');
                shown.push_str(HIDDEN);
            }
            None => shown.push_str(pair),
        }
    }
    if !fragment.is_empty() {
        shown.push('#');
        shown.push_str(HIDDEN);
    }
    limited(&shown)
}

/// Escaped and shortened: the text goes into a line of a log.
fn limited(shown: &str) -> String {
    let head: String = shown.chars().take(MOST_SHOWN).collect();
    format!("{}{}", Escaped(head.as_bytes()), if head.len() < shown.len() { "…" } else { "" })
}
