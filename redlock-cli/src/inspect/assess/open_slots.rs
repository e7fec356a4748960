//! The verdict on a cluster's unfinished slot migrations.

use redlock_core::internals::handshake::Role;

use super::verdict::{Topic, Verdict, sentence};
use crate::inspect::probe::{NodeReport, succeeded};

pub(super) fn verdict(report: &NodeReport) -> Option<Verdict> {
    if !report.server.is_in_cluster() {
        return None;
    }

    let mut unread = report.members_fault.as_ref().map(ToString::to_string);
    for (server, member) in &report.members {
        // Only a primary migrates slots.
        if member
            .as_ref()
            .is_ok_and(|it| it.server.role == Some(Role::Replica))
        {
            continue;
        }

        let own_entry = member.as_ref().map(|it| it.own_entry.as_ref());
        match own_entry.map(|entry| entry.map(|it| it.open_slots.as_slice())) {
            Ok(Ok([])) => {}
            Ok(Ok([slot, ..])) => {
                return Some(Verdict::warning(
                    Topic::Routing,
                    format!(
                        "The cluster has at least one open slot: {slot} on {server}. If a failover \
                         or `CLUSTER SETSLOT` cancels the migration, the locks that have moved can \
                         get two holders."
                    ),
                    "Let a running migration finish. Complete an interrupted one with the \
                     examples/finish-migration script in the source repository. Do not run \
                     `redis-cli --cluster fix` while locks are in use.",
                ));
            }
            Ok(Err(error)) => unread = Some(format!("{server}: {error}")),
            Err(fault) => unread = Some(format!("{server}: {fault}")),
        }
    }

    // A cluster that grants no lock has none to migrate, and a verdict of its own.
    if !succeeded(&report.trial.set) {
        return None;
    }
    let cause = unread?;
    Some(Verdict::note(
        Topic::Routing,
        sentence(&format!(
            "some members were not checked for open slots: {cause}"
        )),
        "Make every member reachable for this user and grant +cluster|nodes, or run \
         `redis-cli --cluster check`.",
    ))
}
