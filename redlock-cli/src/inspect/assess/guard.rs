//! Verdicts on when a server that may have lost locks grants new ones (R25, R37).

use redlock_core::error::NodeFault;

use super::verdict::{Severity, Topic, Verdict, sentence};
use super::{Expectations, durability};
use crate::guard::{Reason, RunningGuard};
use crate::inspect::prefix_pattern;
use crate::inspect::probe::NodeReport;
use crate::text;

/// The alternative to a remedy for a server that the guard refuses.
pub(super) const SWITCH_OFF: &str = "For a test server, or if two holders would only waste work, add ?guard=off to the URL instead.";

pub(super) fn verdicts(report: &NodeReport, expected: &Expectations) -> Vec<Verdict> {
    if report.fault.is_some() {
        return Vec::new();
    }

    if report.address.is_unguarded() {
        return vec![Verdict::warning(
            Topic::RestartGuard,
            "The URL has guard=off, so a restart, a failover or an eviction can give a lock two \
             holders.",
            "Remove it, unless this is a test server or two holders would only waste work.",
        )];
    }

    let mut verdicts = Vec::from_iter(state(report, expected));
    if expected.has_restart_guard() {
        let hidden = [hidden_restarts(report), hidden_promotions(report)];
        // The server's age is no reason to approve a guard that cannot see its incidents.
        if hidden.iter().any(Option::is_some) {
            verdicts.retain(|verdict| verdict.severity > Severity::Ok);
        }
        verdicts.extend(hidden.into_iter().flatten());
    }
    verdicts.extend(suggest_durable(report, expected));
    verdicts
}

/// Returns the guard that ends last among the node's primaries.
pub(super) fn running(report: &NodeReport, expected: &Expectations) -> Option<RunningGuard> {
    let guards = (report.primaries.iter()).filter_map(|(_, primary)| guard(primary, expected));
    guards.max_by_key(|guard| guard.left)
}

fn guard(report: &NodeReport, expected: &Expectations) -> Option<RunningGuard> {
    let evidence = report.guard_evidence.as_ref()?;
    evidence.guard(&fault(report, expected)?)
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
    let chosen = expected.restart_guard.filter(|guard| !guard.is_zero());

    if fault(report, expected) == Some(NodeFault::UnknownIdentity) {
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

    let Some(guard) = guard(report, expected) else {
        let is_on = expected.has_restart_guard() && report.server.uptime_secs.is_some();
        let finding = "The server has been the primary for long enough to grant locks.";
        return is_on.then(|| Verdict::ok(Topic::RestartGuard, finding));
    };

    let advice = match guard.reason {
        Reason::Evicted | Reason::UndatedEviction => {
            "Free some memory, because each further eviction starts the guard again."
        }
        Reason::Started | Reason::Restarted => {
            "Wait until then before you restart another node. For a test server, add \
             ?guard=off to the URL."
        }
        Reason::Takeover | Reason::UndatedPromotion => {
            "Wait until the guard has ended before you restart or fail over another node."
        }
    };
    let state = guard.describe_if_pending().unwrap_or_else(|| {
        let (cause, left) = (guard.reason.cause(), text::span(guard.left));
        format!("{cause}, so a new client gets no lock from it for {left}")
    });
    let finding = sentence(&format!("the server {state}"));

    // A chosen guard can be long, and a rolling restart continues as soon as the check passes.
    let verdict = if chosen.is_some() {
        Verdict::warning(Topic::RestartGuard, finding, advice)
    } else {
        Verdict::note(Topic::RestartGuard, finding, advice)
    };
    Some(Verdict {
        is_running_guard: true,
        ..verdict
    })
}

fn hidden_restarts(report: &NodeReport) -> Option<Verdict> {
    (report.hides_restarts() && !report.address.is_durable()).then(|| {
        Verdict::warning(
            Topic::RestartGuard,
            "Redis Cloud and Redis Software hide restarts from a new client, which can then get a \
             lock that the server has just lost.",
            "Make the database sync every write to disk, and add ?durable=true to the URL. \
             Otherwise protect critical writes with fencing tokens.",
        )
    })
}

fn hidden_promotions(report: &NodeReport) -> Option<Verdict> {
    if !report.hides_promotions() {
        return None;
    }

    // With `replicas=N`, a promoted replica has the locks. Without a replica, none is promoted.
    let is_exposed = report.is_replicated() && report.address.replicas() == 0;
    let verdict = if is_exposed {
        Verdict::warning
    } else {
        Verdict::note
    };
    Some(verdict(
        Topic::RestartGuard,
        "The server hides promotions from a new client (its INFO has no `master_replid2`), which \
         can then get a lock that a failover has just lost.",
        "If a replica can replace this server, add `replicas=N` to the URL, or protect critical \
         writes with fencing tokens.",
    ))
}

fn suggest_durable(report: &NodeReport, expected: &Expectations) -> Option<Verdict> {
    let is_useful = expected.has_restart_guard() && !report.address.is_durable();
    (is_useful && durability::is_proven(report)).then(|| {
        Verdict::note(
            Topic::RestartGuard,
            "Locks survive a restart of this server, but clients still wait after each one.",
            if report.is_replicated() {
                "If every replica has the same settings, add ?durable=true to the URL of every \
                 client, once the guard has ended for your longest TTL."
            } else {
                "Add ?durable=true to the URL of every client, once the guard has ended for your \
                 longest TTL."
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

/// Names the missing ACL rules with which a new client finds out when a server has evicted keys.
pub(super) fn eviction_rules(report: &NodeReport, expected: &Expectations) -> Option<Verdict> {
    if !report.dates_evictions() {
        return None;
    }

    let pattern = key_pattern(&expected.key_prefix);
    let mut missing = report.permissions.denied_among(&["+get", "+pttl"]);
    if report.denies_eviction_key {
        missing.push(&pattern);
    }
    if missing.is_empty() {
        return None;
    }

    let missing = missing.join(" ");
    let verdict = if report.settings.evicted_keys > Some(0) {
        Verdict::warning
    } else {
        Verdict::note
    };
    Some(verdict(
        Topic::Permissions,
        format!(
            "The ACL user lacks {missing}, so clients cannot tell when the server has evicted \
             keys. After one eviction, every new client then has to wait for at least its lock's \
             TTL."
        ),
        format!("Grant {missing}."),
    ))
}

/// Returns the ACL rule for the keys that date a promotion and an eviction.
fn key_pattern(key_prefix: &[u8]) -> String {
    let pattern = prefix_pattern(&[key_prefix, b"redlock:"].concat());
    format!("~{}", text::escape(pattern))
}
