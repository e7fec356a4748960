//! The TTL that a lock with `replicas=N` needs to outlast a planned failover.
//!
//! Nothing is renewed until the old primary has become a replica and has copied the new primary's data.

use core::time::Duration;

use redlock_core::Config;

use super::Expectations;
use super::verdict::{Topic, Verdict};
use crate::inspect::probe::NodeReport;

/// Sentinel demotes the old primary at its second `INFO` poll after the promotion.
const SENTINEL_DEMOTION_SECS: u64 = 12;
/// `CLUSTER FAILOVER` exchanges the roles at once.
const CLUSTER_DEMOTION_SECS: u64 = 2;
/// The default of `repl-diskless-sync-delay`.
const DEFAULT_SYNC_DELAY_SECS: u32 = 5;
/// A full synchronization of an empty server, including the replica's first acknowledgement.
const MIN_SYNC_SECS: u64 = 3;
/// A cautious estimate for transferring and loading the data.
const SYNC_BYTES_PER_SEC: u64 = 50_000_000;
/// An outage can begin just before a renewal, and must end a quarter of the TTL before the deadline.
const TTL_PER_OUTAGE: u64 = 3;

/// Returns the TTL to recommend, in seconds.
pub(super) fn ttl_secs(report: &NodeReport) -> u64 {
    outage_secs(report).saturating_mul(TTL_PER_OUTAGE)
}

/// Estimates how long a planned failover stops renewals. An unknown kind of failover is treated like Sentinel's.
fn outage_secs(report: &NodeReport) -> u64 {
    // Any member can become the primary, whose setting then applies.
    let delays = report.members.iter().map(|(_, member)| {
        let settings = member.as_ref().ok().map(|member| &member.settings);
        match settings.map(|it| (it.diskless_sync, it.diskless_sync_delay)) {
            Some((Some(false), _)) => 0,
            Some((_, Some(delay))) => delay,
            Some((_, None)) | None => DEFAULT_SYNC_DELAY_SECS,
        }
    });
    let size = report.primaries.iter().filter_map(|(_, shard)| shard.settings.used_memory).max();
    let sync = u64::from(delays.max().unwrap_or(DEFAULT_SYNC_DELAY_SECS))
        + MIN_SYNC_SECS
        + size.unwrap_or_default() / SYNC_BYTES_PER_SEC;
    if report.server.is_in_cluster() {
        return CLUSTER_DEMOTION_SECS + sync;
    }
    // The leading Sentinel moves the other replicas one by one. Meanwhile, only another Sentinel demotes the primary.
    let others = sync.saturating_mul(report.settings.replicas.unwrap_or_default().saturating_sub(1));
    let demotion = if report.settings.sentinels == Some(1) {
        others.saturating_add(SENTINEL_DEMOTION_SECS)
    } else {
        others.max(SENTINEL_DEMOTION_SECS)
    };
    demotion.saturating_add(sync)
}

/// Recommends a TTL if the URL has `replicas=N`, or the check suggests it. `count` is the number of nodes.
pub(super) fn verdict(report: &NodeReport, expected: &Expectations, count: usize) -> Option<Verdict> {
    let is_required = report.address.replicas() > 0;
    let is_suggested =
        count == 1 && report.primaries.iter().any(|(_, shard)| shard.settings.replicas > Some(0));
    if report.fault.is_some() || !(is_required || is_suggested) {
        return None;
    }
    let (outage, ttl) = (outage_secs(report), ttl_secs(report));
    let finding = format!(
        "With replicas=N, a planned failover can stop this node's grants and renewals for about {outage}s. A crash \
         stops them until the server is replaced, which can outlast any TTL."
    );
    let advice = format!(
        "Use --ttl {ttl}s or more for renewed locks. First raise restart delays and restart guards to that TTL. If \
         you have three machines, three independent servers are safer and need no longer TTL."
    );
    // From three nodes on, the others keep a quorum.
    let is_too_short =
        is_required && count < 3 && expected.ttl.unwrap_or(Config::DEFAULT_TTL) < Duration::from_secs(ttl);
    let verdict = if is_too_short { Verdict::warning } else { Verdict::note };
    Some(verdict(Topic::Failover, finding, advice))
}
