//! The verdict on a node's `replicas` setting.

use redlock_core::NodeFault;
use redlock_core::internals::replicas::wait_timeout;

use super::Expectations;
use super::verdict::{Topic, Verdict, sentence};
use crate::inspect::probe::NodeReport;
use crate::text;

/// Reports whether the replicas acknowledged the test lock.
///
/// If the URL requires none, suggests them together with `suggested_ttl`, in seconds, unless that is `None`.
pub(super) fn verdict(
    report: &NodeReport,
    expected: &Expectations,
    suggested_ttl: Option<u64>,
) -> Option<Verdict> {
    let (required, connected) = (report.address.replicas(), report.settings.replicas.unwrap_or_default());
    if required == 0 {
        return suggested_ttl.filter(|_| connected > 0 && report.fault.is_none()).map(|ttl| {
            Verdict::note(
                Topic::Replicas,
                "Locks are granted without waiting for the replicas.",
                format!(
                    "To keep locks through a failover, add ?replicas={connected} to the URL of every client, and use \
                     --ttl {ttl}s. Locks are then unavailable while a replica is down."
                ),
            )
        });
    }
    let limit = wait_timeout(expected.node_timeout);
    Some(match report.trial.replicas.as_ref()? {
        Err(fault) => Verdict::problem(
            Topic::Replicas,
            sentence(&format!("no lock can be granted: {fault}")),
            if matches!(fault, NodeFault::TooFewReplicas { .. }) {
                "Restore the replicas, or lower replicas=N in the URL."
            } else if report.permissions.denied().contains(&"+wait") {
                "Grant +wait."
            } else {
                "Use a server that supports WAIT, or remove replicas=N from the URL."
            },
        ),
        Ok(_) if connected > required.into() => Verdict::warning(
            Topic::Replicas,
            format!(
                "Locks wait for {required} of {connected} replicas. A failover that promotes another replica can give \
                 a lock two holders."
            ),
            format!(
                "Use replicas={connected} if that is worse than having no locks while a replica is down."
            ),
        ),
        Ok(took) if *took > limit => Verdict::warning(
            Topic::Replicas,
            format!(
                "The replicas acknowledged a test lock after {}, but clients wait only {}.",
                text::duration(*took),
                text::duration(limit)
            ),
            "Increase --node-timeout, or reduce the replication lag.",
        ),
        Ok(_) => Verdict::ok(
            Topic::Replicas,
            format!("All required replicas ({required}) acknowledged a test lock."),
        ),
    })
}
