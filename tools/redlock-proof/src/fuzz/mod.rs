//! Fuzz targets.
//!
//! They are defined here so that `cargo test` can replay `fuzz/corpus/` without libFuzzer. The
//! binaries in `fuzz/` call them and panic on an error.

mod decoder;
mod parsers;
mod replies;

use crate::simulate::{Dice, run};
use redlock_core::internals::needs_escape;

pub use decoder::decoder;
pub use parsers::parsers;
pub use replies::replies;

/// A fuzz target. The error describes the violated property.
pub type Target = fn(&[u8]) -> Result<(), String>;

/// All targets, each with the name of its corpus directory.
pub const TARGETS: [(&str, Target); 4] = [
    ("decoder", decoder),
    ("parsers", parsers),
    ("replies", replies),
    ("scenario", scenario),
];

/// Runs a [simulation](crate::simulate) scenario whose random choices come from `bytes`.
///
/// # Errors
///
/// Returns the violations and the timeline of a run that breaks a critical rule.
pub fn scenario(bytes: &[u8]) -> Result<(), String> {
    // Progress relies on random retry delays, for which a fuzzer can choose the worst.
    if !run(Dice::bytes(bytes), None, false).breaks_critical_rule() {
        return Ok(());
    }

    // Only a failing input is run with a timeline.
    let outcome = run(Dice::bytes(bytes), None, true);
    Err(format!("{:#?}\n{}", outcome.violations, outcome.timeline))
}

/// Checks that `message` cannot control a terminal.
fn check_printable(message: &str) -> Result<(), String> {
    if message.contains(needs_escape) {
        return Err(format!("unescaped message: {message:?}"));
    }
    Ok(())
}
