//! RESP frames that keep their exact type, which the engine's `Reply` does not.

/// The first field of each variant is the frame's type byte.
#[derive(Clone)]
pub(super) enum Frame {
    Line(char, String),
    Bulk(char, Vec<u8>),
    /// The keys and values of a map alternate.
    List(char, Vec<Self>),
}

impl Frame {
    pub(super) fn integer(value: i64) -> Self {
        Self::Line(':', value.to_string())
    }

    pub(super) fn bulk(text: &str) -> Self {
        Self::Bulk('$', text.into())
    }

    pub(super) const fn is_push(&self) -> bool {
        matches!(self, Self::List('>', _))
    }

    /// Reads one frame and advances `bytes`. Returns `None` if the frame is incomplete.
    pub(super) fn parse(bytes: &mut &[u8]) -> Option<Self> {
        let end = bytes.iter().position(|byte| *byte == b'\n')?;
        let kind = char::from(bytes[0]);
        let line = String::from_utf8_lossy(&bytes[1..end - 1]).into_owned();
        *bytes = &bytes[end + 1..];

        match (kind, line.parse::<usize>()) {
            ('$' | '=', Ok(length)) => {
                let (body, rest) = bytes.split_at_checked(length + 2)?;
                *bytes = rest;
                Some(Self::Bulk(kind, body[..length].to_vec()))
            }
            ('*' | '>' | '~' | '%', Ok(entries)) => {
                let mut items = Vec::new();
                for _ in 0..entries * items_per_entry(kind) {
                    items.push(Self::parse(bytes)?);
                }
                Some(Self::List(kind, items))
            }
            _ => Some(Self::Line(kind, line)),
        }
    }

    pub(super) fn encode(&self, bytes: &mut Vec<u8>) {
        match self {
            Self::Line(kind, text) => bytes.extend(format!("{kind}{text}\r\n").as_bytes()),
            Self::Bulk(kind, body) => {
                bytes.extend(format!("{kind}{}\r\n", body.len()).as_bytes());
                bytes.extend(body);
                bytes.extend(b"\r\n");
            }
            Self::List(kind, items) => {
                let entries = items.chunks_exact(items_per_entry(*kind));
                bytes.extend(format!("{kind}{}\r\n", entries.len()).as_bytes());
                for item in entries.flatten() {
                    item.encode(bytes);
                }
            }
        }
    }
}

const fn items_per_entry(kind: char) -> usize {
    if kind == '%' { 2 } else { 1 }
}
