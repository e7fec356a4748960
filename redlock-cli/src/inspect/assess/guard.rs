//! Verdicts on when a server that has started or was promoted grants new locks (R25).

use redlock_core::error::NodeFault;

use super::verdict::{Topic, Verdict, sentence};
use super::{Expectations, durability};
use crate::guard::{Reason, RunningGuard};
use crate::inspect::prefix_pattern;
use crate::inspect::probe::NodeReport;
use crate::text;

pub(super) fn verdicts(report: &NodeReport, expected: &Expectations) -> Vec<Verdict> {
    if report.fault.is_some() {
        return Vec::new();
    }

    let mut verdicts = Vec::from_iter(state(report, expected));
    verdicts.extend(suggest_durable(report, expected));
    verdicts
}

/// Returns the guard that ends last among the node's primaries.
pub(super) fn running(report: &NodeReport, expected: &Expectations) -> Option<RunningGuard> {
    let faults = report.primaries.iter().map(|(_, it)| fault(it, expected));
    let guards = faults.filter_map(|fault| RunningGuard::of(&fault?));
    guards.max_by_key(|guard| guard.left)
}

/// Returns why a new client would get no vote at the end of the probe.
fn fault(report: &NodeReport, expected: &Expectations) -> Option<NodeFault> {
    let evidence = report.guard_evidence.as_ref()?;
    let now = report
        .samples
        .last()
        .map_or(evidence.read_at, |last| last.received);
    evidence.fault(&report.address, expected.ttl(), expected.restart_guard, now)
}

/// Says whether a guard is running, and whether a chosen one fits the server and the TTL.
fn state(report: &NodeReport, expected: &Expectations) -> Option<Verdict> {
    let fault = fault(report, expected);
    let chosen = expected.restart_guard.filter(|guard| !guard.is_zero());

    if fault == Some(NodeFault::UnknownIdentity) {
        return Some(Verdict::problem(
            Topic::RestartGuard,
            "The server's uptime cannot be read, so the restart guard never counts its votes.",
            if report.is_info_denied() {
                "Grant +info."
            } else {
                "Connect directly to a server whose INFO has `uptime_in_seconds`."
            },
        ));
    }
    if chosen.is_some() && expected.ttl > chosen {
        return Some(Verdict::warning(
            Topic::RestartGuard,
            "The restart guard is shorter than --ttl, so it does not cover the longest locks.",
            "Increase the restart guard on all clients.",
        ));
    }

    let Some(guard) = fault.as_ref().and_then(RunningGuard::of) else {
        let is_on = expected.has_restart_guard() && report.server.uptime_secs.is_some();
        let finding = "The server has been the primary for long enough to grant locks.";
        return is_on.then(|| Verdict::ok(Topic::RestartGuard, finding));
    };

    let advice = match guard.reason {
        // The verdict on eviction says this.
        Reason::Evicted => return None,
        Reason::Started => {
            "Wait until then before you restart another node. For a test server, add \
             ?durable=true to the URL."
        }
        Reason::Takeover | Reason::UndatedPromotion => {
            "Wait until then before you restart or fail over another node."
        }
    };
    let finding = sentence(&format!(
        "the server {}, so a new client gets no lock from it for {}",
        guard.reason.cause(),
        text::span(guard.left)
    ));

    // A chosen guard can be long, and a rolling restart continues as soon as the check passes.
    Some(if chosen.is_some() {
        Verdict::warning(Topic::RestartGuard, finding, advice)
    } else {
        Verdict::note(Topic::RestartGuard, finding, advice)
    })
}

fn suggest_durable(report: &NodeReport, expected: &Expectations) -> Option<Verdict> {
    let is_useful = expected.has_restart_guard() && !report.address.is_durable();
    (is_useful && durability::is_proven(report)).then(|| {
        Verdict::note(
            Topic::RestartGuard,
            "Locks survive a restart of this server, but clients still wait after each one.",
            if report.is_replicated() {
                "If every replica has the same settings, add ?durable=true to the URL of every \
                 client."
            } else {
                "Add ?durable=true to the URL of every client."
            },
        )
    })
}

/// Names the missing ACL rules with which a new client finds out when a server was promoted.
pub(super) fn promotion_rules(report: &NodeReport, expected: &Expectations) -> Option<Verdict> {
    if !expected.has_restart_guard() {
        return None;
    }

    let lacks_replicas = report.permissions.denied().contains(&"+client|list");
    let pattern = key_pattern(&expected.key_prefix);
    let missing = match (lacks_replicas, report.denies_promotion_key) {
        (true, true) => format!("+client|list {pattern}"),
        (true, false) => "+client|list".to_owned(),
        (false, true) => pattern,
        (false, false) => return None,
    };
    let advice = format!("Grant {missing}.");

    Some(if lacks_replicas && report.denies_promotion_key {
        let finding = format!(
            "The ACL user lacks {missing}, so clients cannot tell when a server was promoted. \
             After a failover, every new client can then have to wait for its lock's TTL."
        );
        Verdict::warning(Topic::Permissions, finding, advice)
    } else {
        let finding = format!(
            "The ACL user lacks {missing}, so a new client can have to wait for its lock's TTL \
             long after a failover."
        );
        Verdict::note(Topic::Permissions, finding, advice)
    })
}

/// Returns the ACL rule for the key that dates a promotion.
fn key_pattern(key_prefix: &[u8]) -> String {
    let pattern = prefix_pattern(&[key_prefix, b"redlock:"].concat());
    format!("~{}", text::escape(pattern))
}
