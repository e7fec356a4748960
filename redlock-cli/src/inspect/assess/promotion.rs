//! Verdicts on states in which even a planned failover gives a lock two holders.

use super::verdict::{Topic, Verdict, sentence};
use crate::inspect::probe::NodeReport;

/// Warns if the Sentinels could promote a server that lacks the primary's locks.
///
/// This compares counts, because the Sentinels and the primary can know one replica by different
/// addresses.
pub(super) fn stale_servers(report: &NodeReport) -> Option<Verdict> {
    const WAIT: &str = "Start no failover until `INFO replication` shows `master_link_status:up` \
        on every running server except the primary.";
    let not_checked = |cause: &str, permission: &str| {
        Verdict::note(
            Topic::Replicas,
            sentence(&format!(
                "the synchronisation of the replicas was not checked: {cause}"
            )),
            format!("The check needs {permission}. {WAIT}"),
        )
    };

    // Any Sentinel can lead a failover, so the longest list counts.
    let lists = || report.all_sentinels().map(|details| &details.replicas);
    let Some(&listed) = lists().flatten().max() else {
        let fault = lists().next()?.as_ref().err()?;
        return Some(not_checked(
            &fault.to_string(),
            "+sentinel|replicas on the Sentinels",
        ));
    };
    if report.settings.replicas.is_none() {
        return Some(not_checked("the primary does not report them", "+info"));
    }

    let online = report.settings.online_replicas;
    if online >= listed {
        return None;
    }
    Some(Verdict::warning(
        Topic::Replicas,
        format!(
            "A server of the group is not replicating: the primary has fewer online replicas \
             ({online}) than the Sentinels list ({listed}). A failover can promote that server, \
             which then grants held locks again."
        ),
        format!("{WAIT} After a restart or a failover, a server needs time to synchronise."),
    ))
}

/// Warns if the primary would still accept writes as a replica.
pub(super) fn writable_after_demotion(report: &NodeReport) -> Option<Verdict> {
    // A cluster's replica redirects writes, whatever the setting is.
    if report.fault.is_some() || report.server.is_in_cluster() {
        return None;
    }

    let may_have_replicas = report.is_replicated() || report.settings.replicas.is_none();
    match report.settings.replica_read_only {
        Some(false) if may_have_replicas => Some(Verdict::warning(
            Topic::Role,
            "With `replica-read-only no`, the server keeps granting locks to connected clients \
             after a failover demotes it, so a lock can have two holders.",
            "Run `CONFIG SET replica-read-only yes` on the primary and every replica, and change \
             the configuration file too. Other applications then cannot write to the replicas. \
             Kvrocks calls the setting `slave-read-only`.",
        )),
        None if report.is_replicated() => Some(Verdict::note(
            Topic::Role,
            "`replica-read-only` could not be read, so it was not checked.",
            "Verify that it is `yes`, the default. Otherwise a demoted primary keeps granting \
             locks.",
        )),
        Some(_) | None => None,
    }
}
