//! User code, whose panics must not reach the client.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// A user callback together with its arguments.
pub struct Callback(Box<dyn FnOnce() + Send>);

impl Callback {
    pub(crate) fn new(call: impl FnOnce() + Send + 'static) -> Self {
        Self(Box::new(call))
    }

    /// Runs the callback. A panic reaches the panic hook but does not propagate.
    pub fn run(self) {
        contain(self.0);
    }
}

/// Runs user code and catches any panic, which could otherwise stop the driver.
pub(crate) fn contain(user_code: impl FnOnce()) {
    // The closure borrows none of this crate's state, so unwinding cannot corrupt it.
    let _reported = catch_unwind(AssertUnwindSafe(user_code));
}

impl fmt::Debug for Callback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Callback")
    }
}
