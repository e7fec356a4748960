//! The public name of one grant, which `status` and `list` show and `unlock --id` takes.

use std::fmt;
use std::str::FromStr;

use serde::{Serialize, Serializer};
use sha1_smol::Sha1;

/// Two grants share an ID once in 2^48 comparisons. A longer one would not fit the table of `list`.
const DIGITS: usize = 12;
const HEX: u32 = 16;

/// A digest of a lock token. The token itself would allow extending or adopting the lock (R26).
///
/// Scripts can pass an ID from one version to another, so its derivation must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GrantId(u64);

impl GrantId {
    /// SHA-1 is enough: its known collisions need control of both inputs, and reveal neither.
    pub(super) fn of_token(token: &[u8]) -> Self {
        let digest = Sha1::from(token).digest().bytes();
        let prefix = digest.into_iter().take(DIGITS / 2);
        Self(prefix.fold(0, |id, byte| (id << u8::BITS) | u64::from(byte)))
    }
}

impl FromStr for GrantId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // `from_str_radix` alone would accept a sign, or an ID that was copied only in part.
        let is_whole = text.len() == DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        match u64::from_str_radix(text, HEX) {
            Ok(number) if is_whole => Ok(Self(number)),
            Ok(_) | Err(_) => Err(format!(
                "expected the {DIGITS} hex digits that `redlock status` shows as the ID; shared \
                 locks and those of other libraries have none"
            )),
        }
    }
}

impl fmt::Display for GrantId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:0DIGITS$x}", self.0)
    }
}

impl Serialize for GrantId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_the_start_of_the_tokens_sha1() {
        assert_eq!(GrantId::of_token(b"abc").to_string(), "a9993e364706");
    }

    #[test]
    fn leading_zeros_are_kept_and_case_is_ignored() {
        let id: GrantId = "00000000ABcd".parse().unwrap();

        assert_eq!(id.to_string(), "00000000abcd");
    }
}
