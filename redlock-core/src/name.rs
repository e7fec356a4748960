//! The names that identify a client or a holder in a lock's value (R8b).

use alloc::string::String;

/// The longest name, in bytes.
pub const MAX_NAME_LEN: usize = 64;

/// Replaces the characters that a name cannot have, and shortens a long `text` in the middle.
/// Domain names differ at the start, and the pod names of replicas at the end.
#[must_use]
pub fn fit_name(text: &str, max_len: usize) -> String {
    const MARK: &str = "~";
    /// The end of the text gets `max_len` divided by this.
    const TAIL_DIVISOR: usize = 4;

    // A space would end the name in the value, and a control character could act on a terminal.
    let mut name = text.replace(|c: char| !c.is_ascii_graphic(), "-");
    if name.len() > max_len {
        let tail = max_len / TAIL_DIVISOR;
        let head = (max_len - tail).saturating_sub(MARK.len());
        name.replace_range(head..name.len() - tail, MARK);
    }
    name
}
