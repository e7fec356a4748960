//! Verdicts on the protections that depend on a command which the ACL denies.
//!
//! A note means that the denial only hides another fault, or delays its report.

use super::verdict::{Topic, Verdict};
use super::{Advice, Expectations, disabled, guard};
use crate::inspect::probe::NodeReport;
use crate::inspect::probe::permissions::LOSS_DETECTION;

/// Reports a denied or renamed `INFO`, which hides the server's identity and age.
pub(super) fn info(report: &NodeReport, expected: &Expectations) -> Option<Verdict> {
    if report.withholds_info() && expected.has_restart_guard() {
        let (cause, advice) = if report.is_info_denied() {
            ("The ACL user may not run INFO", Advice::new("Grant +info."))
        } else {
            let advice = disabled::remedy("Enable", &["+info"]);
            ("INFO is disabled or renamed on this server", advice)
        };
        return Some(Verdict::problem(
            Topic::Permissions,
            format!(
                "{cause}. Clients refuse the server, because they cannot tell whether it has lost \
                 locks."
            ),
            advice.alternative(guard::SWITCH_OFF),
        ));
    }

    // The verdict on disabled commands covers a renamed one.
    if !report.is_info_denied() {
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
