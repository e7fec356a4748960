//! What a peer can do that no Redis or Valkey does: the stream then cannot be trusted, and the connection is closed.

use alloc::format;
use alloc::string::String;
use core::fmt;

/// How a stream broke the protocol. After one, nothing that follows on the connection can be matched to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Violation {
    /// A frame begins with a byte that the protocol in force has no type for.
    UnknownType(String),
    /// A streamed string or aggregate (`$?`, `*?`, …), which no server sends.
    Streamed,
    /// A push inside another frame.
    NestedPush,
    /// Aggregates nested deeper than [`MAX_DEPTH`](super::frame::MAX_DEPTH).
    TooDeep,
    /// A frame longer than [`MAX_FRAME`](super::frame::MAX_FRAME), by its own announcement or by what arrived.
    TooLong,
    /// A frame of more elements than [`MAX_ELEMENTS`](super::frame::MAX_ELEMENTS).
    TooManyElements,
    /// A number or a length that is none.
    BadNumber(String),
    /// A line, or the end of a string, without its CRLF, or a lone CR or LF in a line.
    BadLineEnd(String),
    /// A null, boolean or verbatim string that is not spelled as one.
    Malformed(String),
    /// The frame passed the scan, but not the decoder.
    Undecodable,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownType(excerpt) => write!(f, "invalid RESP reply: {excerpt}"),
            Self::Streamed => f.write_str("streamed replies are not supported"),
            Self::NestedPush => f.write_str("push message nested in a reply"),
            Self::TooDeep => f.write_str("reply is nested too deeply"),
            Self::TooLong => f.write_str("reply is too long"),
            Self::TooManyElements => f.write_str("reply has too many elements"),
            Self::BadNumber(excerpt) => write!(f, "invalid number in reply: {excerpt}"),
            Self::BadLineEnd(excerpt) => write!(f, "missing or misplaced CRLF in reply: {excerpt}"),
            Self::Malformed(excerpt) => write!(f, "malformed reply: {excerpt}"),
            Self::Undecodable => f.write_str("cannot decode reply"),
        }
    }
}

impl core::error::Error for Violation {}

/// The first bytes of what was wrong, escaped: so few that a token or a password that a broken stream lays bare cannot be read from
/// them (R26).
pub(super) fn excerpt(bytes: &[u8]) -> String {
    format!("\"{}\"", bytes.get(..8).unwrap_or(bytes).escape_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString as _;

    #[test]
    fn the_text_shows_a_few_bytes_escaped() {
        let violation = Violation::UnknownType(excerpt(b"\x16\x03\x01\r\n and a great deal more"));
        assert_eq!(violation.to_string(), "invalid RESP reply: \"\\x16\\x03\\x01\\r\\n an\"");
        assert_eq!(Violation::BadNumber(excerpt(b"")).to_string(), "invalid number in reply: \"\"");
    }
}
