//! Gives some acquires a holder name, and checks that each value has the name of its own (R8b).

use super::Oracle;
use super::stored::Mark;
use crate::simulate::Rule;
use crate::simulate::sent::placeholder_of;
use redlock_core::AcquireRequest;
use redlock_core::internals::{READER_FLAG, TOKEN_DIGITS};

/// One in this many acquires gets a name.
const NAMED_ONE_IN: u8 = 3;

impl Oracle {
    /// Draws a name from the request's entropy, and records what its values must contain.
    pub(super) fn name_holder(
        &mut self,
        request: AcquireRequest,
        entropy: [u8; 16],
    ) -> AcquireRequest {
        let mark = Mark::new(entropy);
        let [.., draw] = entropy;
        if !draw.is_multiple_of(NAMED_ONE_IN) {
            self.names.insert(mark, String::new());
            return request;
        }

        // The name has characters that separate the parts of values and of transfer tokens.
        self.coverage.hit("holder name");
        self.names.insert(mark, format!(":+shared-{mark:?},%:é"));
        request.holder_name(format!("+shared {mark:?},%:é"))
    }

    /// Checks a value that a client is setting, in an attempt, a queue or a repair.
    pub(super) fn check_name(&mut self, value: &[u8]) {
        let value = placeholder_of(value).unwrap_or(value);
        let Some(expected) = Mark::of(value).and_then(|mark| self.names.get(&mark)) else {
            return;
        };

        // The simulated clients have no name of their own, and record no time.
        let rest = value.get(TOKEN_DIGITS..).unwrap_or_default();
        let name = rest.trim_prefix(READER_FLAG);
        if name != expected.as_bytes() {
            let text = format!("{} lacks the name {expected:?}", value.escape_ascii());
            self.violations.add(Rule::Interface, text);
        }
    }
}
