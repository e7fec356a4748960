//! Answers `SUBSCRIBE` and `TIME`, so that tests see only the commands of their subject.
//!
//! Replies are matched by their order, so each must follow the test's replies to earlier commands.

use std::collections::VecDeque;

use redlock_core::Instant;

use super::{bulk, time};

/// The nodes' wall clock at 0 ms, in milliseconds since the Unix epoch.
const UNIX_START: u64 = 1_700_000_000_000;

/// A reply that a connection still owes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Owed {
    /// The test supplies it.
    ByTest,
    Time,
    Subscription {
        channel: String,
    },
}

#[derive(Debug, Default)]
pub(super) struct ReplyOrder {
    owed: VecDeque<Owed>,
    /// The start of a frame that the test has not completed.
    partial: Vec<u8>,
}

impl ReplyOrder {
    pub(super) fn push(&mut self, owed: Owed) {
        self.owed.push_back(owed);
    }

    /// Returns `bytes` from the test, with each reply of the harness in its place.
    pub(super) fn merge(&mut self, bytes: &[u8], now: Instant) -> Vec<u8> {
        // The client has already received the start of the first frame.
        let mut delivered = self.partial.len();
        let input = [&self.partial, bytes].concat();

        let mut output = Vec::new();
        let mut rest = input.as_slice();
        loop {
            if delivered == 0 {
                self.write_due(&mut output, now);
            }

            let Some(after) = skip_frame(rest) else {
                break;
            };
            let is_push = rest.starts_with(b">");
            if !is_push {
                self.owed.pop_front();
            }
            output.extend(&rest[delivered..rest.len() - after.len()]);
            delivered = 0;
            rest = after;
        }

        output.extend(&rest[delivered..]);
        self.partial = rest.to_vec();
        output
    }

    /// Writes the replies that precede the test's next one.
    fn write_due(&mut self, output: &mut Vec<u8>, now: Instant) {
        while let Some(owed) = self.owed.front() {
            match owed {
                Owed::ByTest => return,
                Owed::Time => output.extend(time(UNIX_START + now.as_millis())),
                Owed::Subscription { channel } => {
                    let push = format!(">3\r\n{}{}:1\r\n", bulk("subscribe"), bulk(channel));
                    output.extend(push.as_bytes());
                }
            }
            self.owed.pop_front();
        }
    }
}

/// Returns what follows the first frame, or `None` if that frame is incomplete or malformed.
fn skip_frame(mut bytes: &[u8]) -> Option<&[u8]> {
    let mut frames: usize = 1;
    while frames > 0 {
        frames -= 1;
        let end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
        let (kind, header) = bytes[..end].split_first()?;
        bytes = &bytes[end + 2..];

        // A null has a negative length, and no content.
        let Ok(length) = String::from_utf8_lossy(header).parse::<usize>() else {
            continue;
        };
        match kind {
            b'$' | b'=' | b'!' => bytes = bytes.get(length..)?.get(2..)?,
            b'*' | b'~' | b'>' => frames = frames.checked_add(length)?,
            b'%' => frames = frames.checked_add(length.checked_mul(2)?)?,
            // An attribute belongs to the frame behind it.
            b'|' => frames = frames.checked_add(length.checked_mul(2)?)?.checked_add(1)?,
            _ => {}
        }
    }
    Some(bytes)
}
