//! Verdicts on the protections that a client silently does without if a server refuses a command.
//!
//! A warning means that the refusal can give a lock two holders. A note means that it only hides
//! another fault, or delays its report.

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

pub(super) fn transfers(report: &NodeReport) -> Option<Verdict> {
    let effect = "a lock cannot be adopted or extended by token";
    note_if_denied(report, &["+pttl"], effect)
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
