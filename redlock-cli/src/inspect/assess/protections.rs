//! Verdicts on the protections that a client silently does without if a server refuses a command.
//!
//! A warning means that the refusal can give a lock two holders. A note means that it only hides
//! another fault, or delays its report.

use redlock_core::internals::handshake::Product;

use super::disabled;
use super::verdict::{Topic, Verdict};
use crate::inspect::probe::NodeReport;
use crate::inspect::probe::permissions::LOSS_DETECTION;

/// Warns if the ACL hides the run ID.
pub(super) fn run_id(report: &NodeReport) -> Option<Verdict> {
    if report.permissions.denied_among(&["+info"]).is_empty() {
        return None;
    }

    Some(Verdict::warning(
        Topic::Permissions,
        "The ACL user may not run INFO, so clients cannot detect restarts or duplicate nodes. A \
         server that is listed twice can give a lock two holders.",
        "Grant +info.",
    ))
}

/// Warns if an adoption cannot compare TTLs, and so replaces a longer one on which the previous
/// holder still relies (R32).
pub(super) fn adoption(report: &NodeReport) -> Option<Verdict> {
    /// The first major version of Redis that can compare TTLs with `PEXPIRE … GT`.
    const FIRST_WITH_GT: u32 = 7;
    const PTTL: &[&str] = &["+pttl"];

    let needs_pttl = report.server.product == Some(Product::Redis)
        && report.server.version?.major < FIRST_WITH_GT;
    if !needs_pttl || report.permissions.allows(PTTL) {
        return None;
    }

    let advice = if report.permissions.disabled_among(PTTL).is_empty() {
        "Grant +pttl.".into()
    } else {
        disabled::remedy("Enable", PTTL)
    };
    Some(Verdict::warning(
        Topic::Permissions,
        "The server refuses PTTL, which `adopt` needs before Redis 7.0. A failed adoption can \
         shorten a transferred lock, and so give it two holders.",
        advice,
    ))
}

pub(super) fn loss_detection(report: &NodeReport) -> Option<Verdict> {
    let effect = "a holder notices a deleted key only at its next renewal";
    note_if_denied(report, &LOSS_DETECTION, effect)
}

pub(super) fn clock_steps(report: &NodeReport) -> Option<Verdict> {
    let effect = "neither clients nor this check can report a server clock that ends locks early";
    note_if_denied(report, &["+time"], effect)
}

fn note_if_denied(report: &NodeReport, wanted: &[&'static str], effect: &str) -> Option<Verdict> {
    let missing = report.permissions.denied_among(wanted).join(" ");
    if missing.is_empty() {
        return None;
    }

    Some(Verdict::note(
        Topic::Permissions,
        format!("The ACL user lacks {missing}, so {effect}."),
        format!("Grant {missing}."),
    ))
}
