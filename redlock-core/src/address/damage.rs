//! Recognition of addresses that were damaged on their way through a secret store, a template or an
//! `.env` file.
//!
//! The parser would blame whichever part the damage landed in, such as the port. Nothing is
//! repaired, because a wrong guess could select another server.

use core::fmt;

use super::lower;
use super::parse::{has_known_scheme, split_scheme};
use crate::text::needs_escape;

/// How `redis:/`, `rediss`, `redis+`, `valkey` and `unix:/` begin in Base64.
const BASE64_SCHEMES: [&str; 5] = ["cmVkaXM6L", "cmVkaXNz", "cmVkaXMr", "dmFsa2V5", "dW5peDov"];
/// How secret managers write a reference to a value, or an encrypted or masked one.
const REFERENCES: [&str; 8] = [
    "op://",
    "arn:",
    "vault:",
    "ref+",
    "@Microsoft.KeyVault(",
    "ENC[",
    "encrypted:",
    "***",
];
const QUOTES: [char; 9] = ['"', '\'', '`', '<', '>', '“', '”', '‘', '’'];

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

/// Explains an invalid address, if it shows signs of damage.
pub(super) fn explain(text: &str) -> Option<&'static str> {
    // A password or a parameter value may contain anything, so most signs count only outside them.
    let after_credentials = text.rsplit('@').next().unwrap_or_default();
    let location = after_credentials.split('=').next().unwrap_or_default();

    let explanation = if is_base64(text) {
        "the URL is encoded in Base64; store it decoded (in a Kubernetes Secret, under \
         `stringData`)"
    } else if is_percent_encoded(text) {
        "the URL's own `:`, `/` or `@` is percent-encoded; encode only the user and the password"
    } else if REFERENCES.iter().any(|prefix| text.starts_with(prefix)) {
        "this is a reference to a secret, or an encrypted or masked one; pass the URL itself"
    } else if has_placeholder(location) {
        "a variable or template was not expanded; put its value in the URL"
    } else if has_escape_sequence(text, location) {
        "the URL contains an escape sequence such as `\\n`, `\\/` or `&amp;`; store it unescaped, \
         and without a final line break"
    } else if text.ends_with(QUOTES) || text.starts_with(QUOTES) {
        "a quote or bracket is attached to the URL; remove it"
    } else if text.starts_with(is_invisible) || location.contains(is_invisible) {
        "the URL contains an invisible character; remove it, or type the URL again"
    } else if split_scheme(text).is_some_and(|(_, rest)| has_known_scheme(rest)) {
        "the scheme is given twice; remove one"
    } else if location.contains(":tcp://") {
        "the port is a `tcp://` URL, which Kubernetes puts in variables such as REDIS_PORT; use \
         the port number, as in REDIS_SERVICE_PORT"
    } else if text.starts_with('@') {
        "a line break or comma precedes `@`, probably at the end of the password; remove it"
    } else {
        return None;
    };
    Some(explanation)
}

/// Finds an escape sequence of JSON, HTML or a shell. `location` is the part of `text` between its
/// credentials and its first parameter value.
fn has_escape_sequence(text: &str, location: &str) -> bool {
    // `redis:\\node` has a mistyped scheme, although it contains `\n`.
    if text.contains(":\\\\") {
        return false;
    }

    let has_escaped_whitespace = ["\\n", "\\r", "\\t"]
        .iter()
        .any(|escape| location.contains(escape) || text.ends_with(escape));
    let has_escaped_delimiter = [":\\/", "\\nredis", "\\u0026", "&amp;"]
        .iter()
        .any(|escape| text.contains(escape));
    has_escaped_whitespace || has_escaped_delimiter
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

fn is_invisible(character: char) -> bool {
    needs_escape(character) && !character.is_control()
}

/// Finds `${NAME}`, `$(NAME)`, `{{ name }}`, and `$NAME` or `%NAME%` in place of a whole part.
fn has_placeholder(text: &str) -> bool {
    let has_template = ["${", "$(", "{{"].iter().any(|start| text.contains(start));
    has_template || text.split([':', '/']).any(is_variable)
}

/// Returns whether `part` is `$NAME` or `%NAME%`.
fn is_variable(part: &str) -> bool {
    let between_percent_signs = || part.strip_prefix('%')?.strip_suffix('%');
    let Some(name) = part.strip_prefix('$').or_else(between_percent_signs) else {
        return false;
    };

    let is_allowed = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_';
    name.starts_with(|c: char| c.is_ascii_uppercase()) && name.chars().all(is_allowed)
}

/// A sign that a password was damaged. Any password is valid, so this is reported only after a
/// server has rejected it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PasswordDamage {
    Placeholder,
    Quotes,
    Whitespace,
}

impl PasswordDamage {
    pub(crate) fn of(password: &str) -> Option<Self> {
        if has_placeholder(password) {
            Some(Self::Placeholder)
        } else if password.starts_with(QUOTES) && password.ends_with(QUOTES) {
            Some(Self::Quotes)
        } else if password.trim() != password
            || password.ends_with("\\n")
            || password.ends_with("\\r")
        {
            Some(Self::Whitespace)
        } else {
            None
        }
    }
}

impl fmt::Display for PasswordDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Placeholder => {
                "the password looks like a variable that was not expanded; put its value in the URL"
            }
            Self::Quotes => {
                "the password is enclosed in quotes, which count as part of it; remove them"
            }
            Self::Whitespace => {
                "a space, a line break or a literal `\\n` is attached to the password; remove it"
            }
        })
    }
}
