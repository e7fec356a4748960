//! The TTL that a lock needs to outlast a failover, whether it is planned or follows a crash.

use std::time::Duration;

use super::verdict::{Topic, Verdict};
use super::{Advice, Expectations};
use crate::inspect::probe::NodeReport;

/// Sentinel demotes the old primary at its second `INFO` poll after the promotion.
const SENTINEL_DEMOTION_SECS: u64 = 12;
/// `CLUSTER FAILOVER` exchanges the roles at once.
const CLUSTER_DEMOTION_SECS: u64 = 2;
/// How long a primary pauses writes for a `CLUSTER FAILOVER` that times out, by default.
const CLUSTER_PAUSE_SECS: u64 = 5;
/// The default of `repl-diskless-sync-delay`.
const DEFAULT_SYNC_DELAY_SECS: u32 = 5;
/// A full synchronization of an empty server, including the replica's first acknowledgement.
const MIN_SYNC_SECS: u64 = 3;
/// A cautious estimate for transferring and loading the data.
const SYNC_BYTES_PER_SEC: u64 = 50_000_000;
/// The default of `down-after-milliseconds`.
const DEFAULT_DOWN_AFTER: Duration = Duration::from_secs(30);
/// How long Sentinels take to elect a leader and promote a replica.
const SENTINEL_ELECTION_SECS: u64 = 3;
/// The default of `cluster-node-timeout`.
const DEFAULT_NODE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a cluster takes to elect a replica.
const CLUSTER_ELECTION_SECS: u64 = 2;

/// Returns the TTL to recommend, in seconds.
pub(super) fn ttl_secs(report: &NodeReport) -> u64 {
    ttl_for_outage(planned_secs(report).max(Crash::of(report).secs))
}

/// Returns the TTL that outlasts an outage. An outage can begin just before a renewal, the client
/// needs up to a second to reconnect, and the renewal must succeed before the last quarter of the
/// lock's validity.
const fn ttl_for_outage(secs: u64) -> u64 {
    secs.saturating_add(1).saturating_mul(3)
}

/// How long it takes to replace a primary that has crashed.
struct Crash {
    secs: u64,
    /// The setting that decides it.
    setting: &'static str,
    /// Whether that setting could not be read, so that its default applies.
    is_assumed: bool,
}

impl Crash {
    /// An unknown kind of failover is treated like Sentinel's.
    fn of(report: &NodeReport) -> Self {
        let ceil = |span: Duration| {
            span.as_secs()
                .saturating_add((span.subsec_nanos() > 0).into())
        };

        if report.server.is_in_cluster() {
            let timeout = report
                .all_settings()
                .filter_map(|settings| settings.cluster_node_timeout)
                .max();
            // A member's last ping may be half a timeout old.
            let detection = timeout.unwrap_or(DEFAULT_NODE_TIMEOUT).saturating_mul(3) / 2;
            let secs = ceil(detection).saturating_add(CLUSTER_ELECTION_SECS);
            return Self {
                secs,
                setting: "cluster-node-timeout",
                is_assumed: timeout.is_none(),
            };
        }

        let secs = ceil(report.down_after.unwrap_or(DEFAULT_DOWN_AFTER))
            .saturating_add(SENTINEL_ELECTION_SECS);
        Self {
            secs,
            setting: "down-after-milliseconds",
            is_assumed: report.down_after.is_none(),
        }
    }
}

/// Estimates how long a planned failover stops renewals with `replicas=N`: until the old primary
/// has become a replica and has copied the new primary's data. An unknown kind of failover is
/// treated like Sentinel's.
fn planned_secs(report: &NodeReport) -> u64 {
    let sync = sync_secs(report);
    if report.server.is_in_cluster() {
        return CLUSTER_PAUSE_SECS.max(CLUSTER_DEMOTION_SECS + sync);
    }

    // The leading Sentinel moves the other replicas one by one. Meanwhile, only another Sentinel
    // demotes the primary.
    let replicas = report.settings.replicas.unwrap_or_default();
    let others = sync.saturating_mul(replicas.saturating_sub(1));
    let demotion = if report.settings.sentinels == Some(1) {
        others.saturating_add(SENTINEL_DEMOTION_SECS)
    } else {
        others.max(SENTINEL_DEMOTION_SECS)
    };
    demotion.saturating_add(sync)
}

/// Estimates how long one replica needs for a full synchronization.
fn sync_secs(report: &NodeReport) -> u64 {
    // Any member can become the primary, whose setting then applies.
    let delays = report.members.iter().map(|(_, member)| match member {
        Ok(member) if member.settings.diskless_sync == Some(false) => 0,
        Ok(member) => member
            .settings
            .diskless_sync_delay
            .unwrap_or(DEFAULT_SYNC_DELAY_SECS),
        Err(_) => DEFAULT_SYNC_DELAY_SECS,
    });
    let delay = delays.max().unwrap_or(DEFAULT_SYNC_DELAY_SECS);

    let size = report
        .primaries
        .iter()
        .filter_map(|(_, shard)| shard.settings.used_memory)
        .max();
    let transfer = size.unwrap_or_default() / SYNC_BYTES_PER_SEC;

    u64::from(delay) + MIN_SYNC_SECS + transfer
}

/// Recommends a TTL if locks depend on a node that can fail over, or if its URL has `replicas=N`.
/// `count` is the number of nodes.
pub(super) fn verdict(
    report: &NodeReport,
    expected: &Expectations,
    count: usize,
) -> Option<Verdict> {
    let required = u64::from(report.address.replicas());
    let replicas = || {
        report
            .primaries
            .iter()
            .map(|(_, shard)| shard.settings.replicas.unwrap_or_default())
    };
    let has_replicas = replicas().any(|connected| connected > 0);
    let is_automatic = report.has_sentinels() || report.server.is_in_cluster();

    // From three nodes on, the others keep a quorum.
    let is_needed = count < 3;
    let is_relevant = required > 0 || (is_needed && (is_automatic || has_replicas));
    if report.fault.is_some() || !is_relevant {
        return None;
    }

    let Crash {
        secs,
        setting,
        is_assumed,
    } = Crash::of(report);
    let basis = if is_assumed {
        "assuming the default"
    } else {
        "given its"
    };
    let without_spare = if required > 0 && replicas().any(|connected| connected <= required) {
        " Because all replicas are required, a crash stops them until the server is replaced, \
         which can outlast any TTL."
    } else {
        ""
    };
    let pause = if report.server.is_in_cluster() {
        format!(
            " Even without replicas=N, a `CLUSTER FAILOVER` that times out stops them for \
             {CLUSTER_PAUSE_SECS}s by default. Older Redis versions can pause for longer, and so \
             can Valkey with a higher `cluster-manual-failover-timeout`."
        )
    } else {
        String::new()
    };
    let finding = format!(
        "A failover stops this node's grants and renewals for about {secs}s after a crash, {basis} \
         `{setting}`. A planned one takes about {}s with replicas=N.{pause}{without_spare}",
        planned_secs(report)
    );

    let ttl = ttl_secs(report);
    if expected.covers_ttl(ttl) {
        // `--ttl` is only the longest TTL in use.
        let advice = format!("The given TTL is long enough. Other renewed locks need {ttl}s too.");
        return Some(Verdict::note(Topic::Failover, finding, advice));
    }

    let is_too_short = is_needed && (required > 0 || (is_automatic && has_replicas));
    let verdict = if is_too_short {
        Verdict::warning
    } else {
        Verdict::note
    };
    Some(verdict(Topic::Failover, finding, raise_ttl(ttl, expected)))
}

/// Lists the steps to a TTL of `secs`.
fn raise_ttl(secs: u64, expected: &Expectations) -> Advice {
    let mut advice = Advice::new("Make locks outlast a failover:");

    // A guard covers every server. The primary's restart delay says nothing about its replicas.
    if expected.restart_guard.unwrap_or_default() < Duration::from_secs(secs) {
        let step = format!("Raise any restart delay or restart guard to at least {secs}s.");
        advice = advice.step(step, &[]);
    }

    advice
        .step(format!("Use --ttl {secs}s or more for renewed locks."), &[])
        .alternative(
            "If you have three machines, three independent servers are safer and need no longer \
             TTL.",
        )
}
