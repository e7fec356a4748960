//! Verdicts on the Sentinels or shards behind one node.

use redlock_core::internals::handshake::Product;
use redlock_core::internals::sentinel::Report;

use super::announcements::GRANT;
use super::verdict::{Topic, Verdict};
use crate::errors::is_denied;
use crate::inspect::probe::NodeReport;

/// Assesses each primary. A verdict that does not apply to all of them names its shard.
pub(super) fn for_each_shard(
    report: &NodeReport,
    assess: impl Fn(&NodeReport) -> Vec<Verdict>,
) -> Vec<Verdict> {
    if report.primaries.len() < 2 {
        return assess(report);
    }

    let shards: Vec<_> = report
        .primaries
        .iter()
        .map(|(primary, shard)| (primary, assess(shard)))
        .collect();

    let mut merged = Vec::new();
    for (primary, verdicts) in &shards {
        for verdict in verdicts {
            let is_common = shards.iter().all(|(_, others)| others.contains(verdict));
            if !is_common {
                merged.push(Verdict {
                    finding: format!("Shard {primary}: {}", verdict.finding),
                    ..verdict.clone()
                });
            } else if !merged.contains(verdict) {
                merged.push(verdict.clone());
            }
        }
    }
    merged
}

pub(super) fn cluster(report: &NodeReport) -> Vec<Verdict> {
    let mut verdicts = Vec::new();
    let denied = report.permissions.denied();
    if report.has_unknown_shards || denied.contains(&"+cluster|slots") {
        verdicts.push(Verdict::warning(
            Topic::Routing,
            "The cluster's slot map is unavailable or incomplete, so only one primary was checked. \
             Clients may not find other members if this address fails.",
            "Grant +cluster|slots, and make every member announce its address.",
        ));
    }

    if denied.contains(&"+asking") {
        verdicts.push(Verdict::warning(
            Topic::Routing,
            "The ACL user may not run ASKING, so locks can expire while their slot migrates.",
            "Grant +asking.",
        ));
    }

    verdicts.extend(cluster_databases(report));
    verdicts
}

/// Reports a primary that clients cannot be redirected to. The test lock would hit it only by chance.
pub(super) fn unroutable_shard(report: &NodeReport) -> Option<Verdict> {
    const ADVICE: &str = "In `CLUSTER SLOTS`, look for the host `?` or an invalid hostname, such \
        as `redis.1`. Correct that member's `cluster-announce-hostname` or `cluster-announce-ip`.";

    if !report.has_unroutable_shard {
        return None;
    }

    // All locks take the same route as the test lock, whose failure is a problem of its own.
    if report.is_direct_single_shard {
        return Some(Verdict::warning(
            Topic::Routing,
            "The primary announces no address that clients can use, so locks work only while the \
             URL leads directly to it.",
            ADVICE,
        ));
    }
    Some(Verdict::problem(
        Topic::Routing,
        "A primary announces no address that clients can use, so the locks in its slots can be \
         unavailable.",
        ADVICE,
    ))
}

/// Warns about a cluster with several databases, in which two ways of moving slots lose locks.
fn cluster_databases(report: &NodeReport) -> Option<Verdict> {
    /// The first major version of Valkey that has `cluster-databases`.
    const FIRST_VERSION: u32 = 9;
    const ADVICE: &str = "Move slots key by key, with `valkey-cli --cluster reshard` 9.0 or \
        later. Do not use atomic migration or redis-cli unless all applications use only \
        database 0.";

    if !report.server.is_in_cluster() || report.fault.is_some() {
        return None;
    }

    let databases = report.settings.cluster_databases;
    if databases > Some(1) || report.address.database() != 0 {
        return Some(Verdict::warning(
            Topic::Routing,
            "The cluster has several databases (`cluster-databases`), so moving slots can give a \
             lock two holders. If the slots have any key outside database 0, \
             `CLUSTER MIGRATESLOTS` can put locks in the wrong database, even those of database 0. \
             `redis-cli --cluster reshard` moves only the keys of database 0.",
            ADVICE,
        ));
    }

    let has_setting = report.server.product == Some(Product::Valkey)
        && report.server.version?.major >= FIRST_VERSION;
    if !has_setting || databases.is_some() {
        return None;
    }
    Some(Verdict::note(
        Topic::Routing,
        "`cluster-databases` could not be read, so it was not checked. If it is above 1, moving \
         slots can give a lock two holders.",
        ADVICE,
    ))
}

/// Finds the seeds of a cluster URL that are unusable, or that would lead a client to another
/// cluster.
pub(super) fn seeds(report: &NodeReport) -> Vec<Verdict> {
    const ADVICE: &str = "List only running members of one cluster in the URL.";

    // The other seeds are compared with the first one that has a slot map.
    let first = report
        .seeds
        .iter()
        .find_map(|(seed, primaries)| match primaries {
            Ok(primaries) if !primaries.is_empty() => Some((seed, primaries)),
            Ok(_) | Err(_) => None,
        });

    let mut verdicts = Vec::new();
    for (seed, primaries) in &report.seeds {
        match (primaries, first) {
            (Err(fault), _) => {
                verdicts.push(Verdict::warning(
                    Topic::Routing,
                    format!("Seed {seed} cannot be used: {fault}."),
                    ADVICE,
                ));
            }
            (Ok(own), Some((other, known)))
                if !own.is_empty() && !own.iter().any(|it| known.contains(it)) =>
            {
                let finding = format!(
                    "The seeds {other} and {seed} belong to different clusters, so a lock can have \
                     two holders."
                );
                verdicts.push(Verdict::problem(Topic::Routing, finding, ADVICE));
            }
            (Ok(_), _) => {}
        }
    }
    verdicts
}

pub(super) fn sentinels(report: &NodeReport) -> Vec<Verdict> {
    let is_current = |named| report.primaries.iter().any(|(primary, _)| primary == named);
    let mut verdicts = Vec::new();
    for (sentinel, reply) in &report.sentinels {
        let warning = |finding: &str| {
            Verdict::warning(
                Topic::Routing,
                format!("Sentinel {sentinel} {finding}."),
                "Repair this Sentinel, or replace it in the URL.",
            )
        };
        verdicts.push(match reply {
            Report::Primary(view) if is_current(&view.primary) => Verdict::ok(
                Topic::Routing,
                format!("Sentinel {sentinel} names the primary {}.", view.primary),
            ),
            Report::Primary(view) => {
                warning(&format!("names an outdated primary, {}", view.primary))
            }
            Report::UnknownService => warning("does not know the service"),
            Report::Failed(fault) if is_denied(fault) => Verdict::warning(
                Topic::Routing,
                format!("Sentinel {sentinel} cannot be used: {fault}."),
                GRANT,
            ),
            Report::Failed(fault) => warning(&format!("cannot be used: {fault}")),
        });
    }

    if matches!(report.sentinels.len(), 1 | 2) {
        let finding = "With fewer than three Sentinels in the URL, a stale one can lead clients to \
            a former primary.";
        let advice = "List at least three Sentinels that run and monitor this service.";
        verdicts.push(Verdict::warning(Topic::Routing, finding, advice));
    }
    verdicts
}
