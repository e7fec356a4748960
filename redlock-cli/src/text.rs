//! Formats names and durations for output.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::time::Duration;

use redlock_core::internals::{Escaped, Span, needs_escape};

use crate::secrets;

/// Escapes control characters and invalid UTF-8. Letters of every script are kept.
pub(crate) fn escape(bytes: impl AsRef<[u8]>) -> String {
    Escaped(bytes.as_ref()).to_string()
}

/// Escapes a name and encloses it in double quotes.
pub(crate) fn quoted(bytes: impl AsRef<[u8]>) -> String {
    format!("\"{}\"", secrets::mask(&escape(bytes)))
}

/// Like [`quoted`], for a command-line argument.
pub(crate) fn quoted_arg(argument: &OsStr) -> String {
    quoted(argument.as_bytes())
}

/// Escapes the control characters that JSON allows unescaped, such as DEL and C1. The value is
/// unchanged.
pub(crate) fn escape_json(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        // A raw newline is formatting: the serializer has escaped those inside strings.
        if character != '\n' && needs_escape(character) {
            let mut buffer = [0; 2];
            let units = character.encode_utf16(&mut buffer);
            escaped.extend(units.iter().map(|unit| format!("\\u{unit:04x}")));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Formats a duration for a message: `494ms`, `2s`, `9m 57s`.
pub(crate) fn duration(duration: Duration) -> String {
    Span(duration).to_string()
}

/// Formats a duration for a table, with at most two units.
pub(crate) fn span(span: Duration) -> String {
    let seconds = span.as_secs();
    let minutes = seconds / 60 % 60;
    let hours = seconds / 3_600 % 24;
    let days = seconds / 86_400;

    if days > 0 {
        format!("{days}d {hours}h")
    } else if hours > 0 {
        format!("{hours}h {minutes}m")
    } else if minutes > 0 {
        format!("{minutes}m {}s", seconds % 60)
    } else {
        format!("{:.1}s", span.as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_have_two_units_at_most() {
        for (millis, text) in [
            (0, "0.0s"),
            (1_240, "1.2s"),
            (61_000, "1m 1s"),
            (3_600_000, "1h 0m"),
            (90_000_000, "1d 1h"),
        ] {
            assert_eq!(span(Duration::from_millis(millis)), text);
        }
    }
}
