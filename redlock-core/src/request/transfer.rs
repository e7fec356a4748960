//! Transfer tokens, which identify a detached lock.
//!
//! The format is `lock,TTL,VALUE,RESOURCE,…`, with `fenced` in place of `lock` for a fenced lock. A
//! token that includes the key prefix is `prefixed,lock,TTL,VALUE,RESOURCE,…,PREFIX`.
//!
//! Bytes other than letters, digits and `-._~:/@` are percent-encoded, so a token needs no shell
//! quoting.

use crate::percent::percent_decode;
use crate::text::needs_escape;
use alloc::borrow::ToOwned as _;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt::Write as _;
use core::time::Duration;

const PLAIN: &str = "lock";
const FENCED: &str = "fenced";
const PREFIXED: &str = "prefixed,";

/// The contents of a transfer token.
#[expect(missing_docs, reason = "the fields are self-explanatory")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransferFields {
    pub value: Bytes,
    /// Whole milliseconds.
    pub ttl: Duration,
    pub is_fenced: bool,
    pub resources: Vec<Bytes>,
    /// The key prefix, if the token includes it.
    pub key_prefix: Option<Bytes>,
}

/// Formats the transfer token of a lock.
pub fn token<'a>(
    value: &'a [u8],
    ttl: Duration,
    is_fenced: bool,
    resources: impl Iterator<Item = &'a [u8]>,
) -> String {
    let mut token = if is_fenced { FENCED } else { PLAIN }.to_owned();
    // Writing to a string does not fail.
    let _written = write!(token, ",{}", ttl.as_millis());

    push_field(&mut token, value);
    for resource in resources {
        push_field(&mut token, resource);
    }
    token
}

/// Adds the key prefix to a transfer token.
#[must_use]
pub fn with_prefix(token: &str, prefix: &[u8]) -> String {
    let mut token = [PREFIXED, token].concat();
    push_field(&mut token, prefix);
    token
}

/// Appends a comma and the percent-encoded field.
fn push_field(token: &mut String, field: &[u8]) {
    token.push(',');
    for byte in field {
        if byte.is_ascii_alphanumeric() || b"-._~:/@".contains(byte) {
            token.push(char::from(*byte));
        } else {
            let _written = write!(token, "%{byte:02x}");
        }
    }
}

/// Parses a transfer token. Returns `None` if it is malformed.
#[must_use]
pub fn parse(token: &str) -> Option<TransferFields> {
    parse_fields(token).filter(|token| !token.value.is_empty())
}

/// Like [`parse`], but accepts an empty value, which a lock of another library can have.
pub(crate) fn parse_fields(token: &str) -> Option<TransferFields> {
    // A token that was saved in a file may have a byte order mark and a line ending.
    let token = token.trim_start_matches('\u{feff}').trim();
    if has_stray_text(token) {
        return None;
    }

    let prefixed = token.strip_prefix(PREFIXED);
    let mut fields = prefixed.unwrap_or(token).split(',');

    let is_fenced = match fields.next()? {
        PLAIN => false,
        FENCED => true,
        _ => return None,
    };
    let ttl = Duration::from_millis(fields.next()?.parse().ok()?);
    let value = decode_field(fields.next()?)?;

    let mut resources = fields.map(decode_field).collect::<Option<Vec<_>>>()?;
    let key_prefix = if prefixed.is_some() {
        resources.pop()
    } else {
        None
    };
    if resources.is_empty() {
        return None;
    }

    Some(TransferFields {
        value,
        ttl,
        is_fenced,
        resources,
        key_prefix,
    })
}

/// Returns whether the token was wrapped, or joined with other text. It would then name a lock that
/// does not exist, and errors would show a second token as part of that name.
fn has_stray_text(token: &str) -> bool {
    // A token that was percent-decoded in transit, as in a URL, has spaces but is intact.
    let is_encoded = token.contains('%');
    token.contains(needs_escape) || (is_encoded && token.contains(' '))
}

fn decode_field(text: &str) -> Option<Bytes> {
    percent_decode(text).map(Bytes::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_millis(60_000);

    #[test]
    fn transfer_tokens_round_trip() {
        let resources = [&b"orders/42"[..], b"a b,c%\xff\n'$"];
        let text = token(b"00ff:billing", TTL, true, resources.into_iter());
        assert_eq!(
            text,
            "fenced,60000,00ff:billing,orders/42,a%20b%2cc%25%ff%0a%27%24"
        );

        let fields = TransferFields {
            value: "00ff:billing".into(),
            ttl: TTL,
            is_fenced: true,
            resources: resources.map(Bytes::from_static).to_vec(),
            key_prefix: None,
        };
        assert_eq!(parse(&text), Some(fields.clone()));

        let key_prefix = Some("{a b}:".into());
        assert_eq!(
            parse(&with_prefix(&text, b"{a b}:")),
            Some(TransferFields {
                key_prefix,
                ..fields
            })
        );

        let plain = parse(&token(b"00", TTL, false, [&b"door"[..]].into_iter()));
        assert!(plain.is_some_and(|fields| !fields.is_fenced));
    }

    #[test]
    fn every_byte_is_valid_in_every_field() {
        for byte in 0..=u8::MAX {
            let field = &[byte][..];
            let text = with_prefix(&token(field, TTL, false, [field].into_iter()), field);

            let fields = parse(&text).unwrap();

            assert_eq!(fields.value, field);
            assert_eq!(fields.resources, [field]);
            assert_eq!(fields.key_prefix.unwrap(), field);
        }
    }

    #[test]
    fn a_token_survives_a_file_or_a_url() {
        let original = parse("lock,1,00:ci%5b7%5d%2017,a%20b").unwrap();
        for text in [
            " lock,1,00:ci%5b7%5d%2017,a%20b\n\n",
            "\u{feff}lock,1,00:ci%5b7%5d%2017,a%20b\r\n",
            "lock,1,00:ci[7] 17,a b",
        ] {
            assert_eq!(parse(text).as_ref(), Some(&original), "{text:?}");
        }
    }

    #[test]
    fn malformed_transfer_tokens_are_rejected() {
        for text in [
            "",
            "lock",
            "lock,",
            "lock,1,00",
            "lock,1,,door",
            "lock,,00,door",
            "lock,-1,00,door",
            "door",
            "Lock,1,00,door",
            "lock,1,0%,door",
            "lock,1,%f,a",
            "lock,1,%+f,a",
            "prefixed,lock,1,00,app:",
            "lock,1,0\n0,a",
            "lock,1,00,a\rdone",
            "lock,1,00,a\u{200b}",
            "lock,1,00%2017,a done",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
