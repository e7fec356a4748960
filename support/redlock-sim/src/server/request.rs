//! The request side of the protocol: multibulk and inline requests, with servers' limits and
//! errors.

use std::mem;

use super::reply::parse_integer;

const CRLF: &[u8] = b"\r\n";
/// The longest inline request, and the longest header of a multibulk one.
const MAX_LINE: usize = 64 * 1024;
/// `proto-max-bulk-len`.
const MAX_BULK: i64 = 512 * 1024 * 1024;
/// The most arguments, and the longest one, before authentication.
const MAX_UNAUTHENTICATED_ARGS: i64 = 10;
const MAX_UNAUTHENTICATED_BULK: i64 = 16 * 1024;

/// Splits a client's byte stream into requests, however it was fragmented.
#[derive(Debug)]
pub(super) struct RequestParser {
    buffer: Vec<u8>,
    /// The number of bytes of the buffer that have been parsed.
    at: usize,
    /// The number of arguments that the current request still lacks. It is 0 between requests.
    missing: u64,
    /// The length of the argument that is being read.
    bulk: Option<usize>,
    args: Vec<Vec<u8>>,
}

/// The result of parsing the buffered bytes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Parsed {
    Request(Vec<Vec<u8>>),
    Incomplete,
    /// The server must send this error and close the connection.
    ProtocolError(String),
    /// The request looks like HTTP. The server must close the connection without a reply.
    CrossProtocol,
}

/// What the parser has to know about its session.
#[derive(Clone, Copy, Debug)]
pub(super) struct Strictness {
    pub(super) authenticated: bool,
    /// Whether the two bytes after an argument must be `\r\n`.
    pub(super) checks_line_ends: bool,
}

impl RequestParser {
    pub(super) const fn new() -> Self {
        Self {
            buffer: Vec::new(),
            at: 0,
            missing: 0,
            bulk: None,
            args: Vec::new(),
        }
    }

    pub(super) fn feed(&mut self, bytes: &[u8]) {
        if !self.has_input() {
            self.buffer.clear();
            self.at = 0;
        }
        self.buffer.extend_from_slice(bytes);
    }

    pub(super) fn next(&mut self, strictness: Strictness) -> Parsed {
        let parsed = self.parse(strictness);
        if parsed == Parsed::Incomplete {
            self.buffer.drain(..self.at);
            self.at = 0;
        }
        parsed
    }

    fn parse(&mut self, strictness: Strictness) -> Parsed {
        loop {
            let step = if self.missing > 0 {
                self.argument(strictness)
            } else {
                match self.rest().first() {
                    Some(b'*') => self.multibulk_header(strictness),
                    Some(_) => self.inline(),
                    None => return Parsed::Incomplete,
                }
            };

            if let Step::Done(parsed) = step {
                return parsed;
            }
        }
    }

    pub(super) fn has_input(&self) -> bool {
        !self.rest().is_empty()
    }

    fn rest(&self) -> &[u8] {
        self.buffer.get(self.at..).unwrap_or_default()
    }

    /// Consumes a line such as `*3` or `$5`, if it is complete. The byte after `\r` is not checked.
    fn header(&mut self) -> Header {
        let rest = self.rest();
        let Some(length) = rest.iter().position(|byte| *byte == b'\r') else {
            return Header::Incomplete;
        };
        if rest.len() < length.saturating_add(CRLF.len()) {
            return Header::Incomplete;
        }

        let number = parse_integer(rest.get(1..length).unwrap_or_default());
        self.at = self.at.saturating_add(length).saturating_add(CRLF.len());
        number.map_or(Header::Invalid, Header::Number)
    }

    fn multibulk_header(&mut self, strictness: Strictness) -> Step {
        let buffered = self.rest().len();
        let count = match self.header() {
            Header::Incomplete if buffered > MAX_LINE => {
                return protocol_error("too big mbulk count string");
            }
            Header::Incomplete => return Step::Done(Parsed::Incomplete),
            Header::Number(count) if count <= i64::from(i32::MAX) => count,
            Header::Number(_) | Header::Invalid => {
                return protocol_error("invalid multibulk length");
            }
        };
        if count > MAX_UNAUTHENTICATED_ARGS && !strictness.authenticated {
            return protocol_error("unauthenticated multibulk length");
        }

        // A request with a count of zero or less is skipped.
        self.missing = u64::try_from(count).unwrap_or(0);
        Step::Again
    }

    fn argument(&mut self, strictness: Strictness) -> Step {
        let length = match self.bulk {
            Some(length) => length,
            None => match self.bulk_header(strictness) {
                Ok(Some(length)) => length,
                Ok(None) => return Step::Done(Parsed::Incomplete),
                Err(text) => return protocol_error(&text),
            },
        };
        self.bulk = Some(length);

        let rest = self.rest();
        let Some(line_end) = rest.get(length..length.saturating_add(CRLF.len())) else {
            return Step::Done(Parsed::Incomplete);
        };
        if strictness.checks_line_ends && line_end != CRLF {
            return protocol_error("invalid CRLF in request");
        }

        let argument = rest.get(..length).unwrap_or_default().to_vec();
        self.args.push(argument);
        self.at = self.at.saturating_add(length).saturating_add(CRLF.len());
        self.bulk = None;
        self.missing = self.missing.saturating_sub(1);

        if self.missing > 0 {
            return Step::Again;
        }
        Step::Done(Parsed::Request(mem::take(&mut self.args)))
    }

    /// Returns the length of the next argument, or `None` if its header is incomplete.
    fn bulk_header(&mut self, strictness: Strictness) -> Result<Option<usize>, String> {
        let Some(first) = self.rest().first().copied() else {
            return Ok(None);
        };
        if !self.rest().contains(&b'\r') {
            return if self.rest().len() > MAX_LINE {
                Err("too big bulk count string".into())
            } else {
                Ok(None)
            };
        }

        if first != b'$' {
            return Err(format!("expected '$', got '{}'", char::from(first)));
        }

        let length = match self.header() {
            Header::Incomplete => return Ok(None),
            Header::Number(length @ 0..=MAX_BULK) => length,
            Header::Number(_) | Header::Invalid => return Err("invalid bulk length".into()),
        };
        if length > MAX_UNAUTHENTICATED_BULK && !strictness.authenticated {
            return Err("unauthenticated bulk length".into());
        }

        Ok(usize::try_from(length).ok())
    }

    fn inline(&mut self) -> Step {
        let rest = self.rest();
        let Some(length) = rest.iter().position(|byte| *byte == b'\n') else {
            return if rest.len() > MAX_LINE {
                protocol_error("too big inline request")
            } else {
                Step::Done(Parsed::Incomplete)
            };
        };

        let line = rest.get(..length).unwrap_or_default();
        let words = split_words(line.trim_suffix(b"\r"));
        self.at = self.at.saturating_add(length).saturating_add(1);

        let Some(words) = words else {
            return protocol_error("unbalanced quotes in request");
        };
        let Some(first) = words.first() else {
            return Step::Again;
        };

        if first.eq_ignore_ascii_case(b"POST") || first.eq_ignore_ascii_case(b"Host:") {
            return Step::Done(Parsed::CrossProtocol);
        }
        Step::Done(Parsed::Request(words))
    }
}

enum Header {
    Incomplete,
    Invalid,
    Number(i64),
}

enum Step {
    Done(Parsed),
    Again,
}

fn protocol_error(text: &str) -> Step {
    Step::Done(Parsed::ProtocolError(format!("ERR Protocol error: {text}")))
}

/// Splits an inline request into words. Returns `None` if a quote is left open, or if other text
/// directly follows a closing one.
fn split_words(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut words = Vec::new();
    let mut bytes = line.iter().copied().peekable();
    loop {
        while bytes.next_if(u8::is_ascii_whitespace).is_some() {}
        if bytes.peek().is_none() {
            return Some(words);
        }

        let mut word = Vec::new();
        while let Some(byte) = bytes.next_if(|byte| !byte.is_ascii_whitespace()) {
            if !matches!(byte, b'"' | b'\'') {
                word.push(byte);
                continue;
            }

            read_quoted(&mut bytes, byte, &mut word)?;
            if bytes.peek().is_some_and(|next| !next.is_ascii_whitespace()) {
                return None;
            }
        }
        words.push(word);
    }
}

/// Appends the text up to the closing `quote` to `word`. Only double quotes allow escapes.
fn read_quoted(bytes: &mut impl Iterator<Item = u8>, quote: u8, word: &mut Vec<u8>) -> Option<()> {
    loop {
        match bytes.next()? {
            byte if byte == quote => return Some(()),
            b'\\' if quote == b'"' => word.push(read_escape(bytes)?),
            byte => word.push(byte),
        }
    }
}

/// Decodes the escape sequence that follows a backslash.
fn read_escape(bytes: &mut impl Iterator<Item = u8>) -> Option<u8> {
    match bytes.next()? {
        b'n' => Some(b'\n'),
        b'r' => Some(b'\r'),
        b't' => Some(b'\t'),
        b'x' => {
            let digits = [bytes.next()?, bytes.next()?];
            u8::from_str_radix(std::str::from_utf8(&digits).ok()?, 16).ok()
        }
        other => Some(other),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    const LAX: Strictness = Strictness {
        authenticated: true,
        checks_line_ends: false,
    };

    #[test]
    fn any_split_of_the_bytes_gives_the_same_requests() {
        let bytes =
            b"*2\r\n$3\r\nGET\r\n$5\r\na\r\nb\0\r\nPING\r\n\r\n*0\r\n*-1\r\n*1\r\n$0\r\n\r\n";
        let whole = requests([bytes.as_slice()]);
        assert_eq!(
            whole,
            [
                vec![b"GET".to_vec(), b"a\r\nb\0".to_vec()],
                vec![b"PING".to_vec()],
                vec![Vec::new()]
            ]
        );

        for cut in 0..bytes.len() {
            let (left, right) = bytes.split_at(cut);
            assert_eq!(requests([left, right]), whole, "cut at {cut}");
        }
        assert_eq!(requests(bytes.chunks(1)), whole);
    }

    fn requests<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Vec<Vec<Vec<u8>>> {
        let mut parser = RequestParser::new();
        let mut requests = Vec::new();
        for piece in pieces {
            parser.feed(piece);
            loop {
                match parser.next(LAX) {
                    Parsed::Request(request) => requests.push(request),
                    Parsed::Incomplete => break,
                    other @ (Parsed::ProtocolError(_) | Parsed::CrossProtocol) => {
                        panic!("{other:?}")
                    }
                }
            }
        }
        requests
    }
}
