//! The names that identify a client or a holder in a lock's value (R8b).

use crate::text::needs_escape;
use alloc::string::String;

/// The longest name of a client, in bytes.
pub const MAX_NAME_LEN: usize = 64;

/// The longest name of a holder, in bytes.
const MAX_HOLDER_NAME_LEN: usize = 200;

/// Fits `text` into `max_len` bytes of a client's name. Servers accept only printable ASCII
/// without spaces there.
#[must_use]
pub fn fit_name(text: &str, max_len: usize) -> String {
    shorten(text.replace(|c: char| !c.is_ascii_graphic(), "-"), max_len)
}

/// Fits `text` into a holder's name, which can have the letters of any script.
pub(crate) fn fit_holder_name(text: &str) -> String {
    // A space would end the name in the value. The others could act on a terminal, or make one
    // name look like another.
    let name = text.replace(|c: char| c == ' ' || needs_escape(c), "-");
    shorten(name, MAX_HOLDER_NAME_LEN)
}

/// Shortens a long name in the middle, at character boundaries. Domain names differ at the start,
/// and the pod names of replicas at the end.
fn shorten(mut name: String, max_len: usize) -> String {
    const MARK: &str = "~";
    /// The end of the text gets `max_len` divided by this.
    const TAIL_DIVISOR: usize = 4;

    if name.len() <= max_len {
        return name;
    }

    let tail_len = max_len / TAIL_DIVISOR;
    let head_end = name.floor_char_boundary((max_len - tail_len).saturating_sub(MARK.len()));
    let tail_start = name.ceil_char_boundary(name.len() - tail_len);

    name.replace_range(head_end..tail_start, MARK);
    name
}
