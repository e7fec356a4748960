//! Reads the clock and the replication settings of every server behind one node.

use bytes::Bytes;
use redlock_core::internals::command;
use redlock_core::internals::reply::Reply;
use redlock_core::{Endpoint, NodeFault};

use super::report::{Member, NodeReport, Settings};
use super::sample;
use crate::inspect::route::Target;
use crate::inspect::{Abort, Session};

/// The fastest of these round trips bounds the clock's offset.
const SAMPLES: usize = 3;
const SETTINGS: [&[u8]; 2] = [b"repl-diskless-sync", b"repl-diskless-sync-delay"];

/// Visits the members of a cluster, or a primary and its replicas if a failover may promote one. Returns nothing for a
/// server that is alone.
pub(super) fn read_all(
    node: &mut Session<'_>,
    report: &NodeReport,
) -> Vec<(Endpoint, Result<Member, NodeFault>)> {
    let endpoints = if report.fault.is_none() { find(node, report) } else { Vec::new() };
    if endpoints.len() < 2 {
        return Vec::new();
    }
    let visit = |endpoint: Endpoint| {
        let member = read(&mut node.visit(node.destination.with_endpoint(endpoint.clone()), Target::Member));
        (endpoint, member.map_err(Abort::into_fault))
    };
    endpoints.into_iter().map(visit).collect()
}

fn find(node: &mut Session<'_>, report: &NodeReport) -> Vec<Endpoint> {
    // Unlike `INFO`, the slot map has the addresses that are meant for clients.
    if report.server.is_in_cluster()
        && let Ok(greeting) = node.visit(node.destination.clone(), Target::Seed).connect(&Bytes::new())
        && let Some(map) = greeting.slots
    {
        return map.members.clone();
    }
    let fails_over = report.address.replicas() > 0 || report.server.is_in_cluster() || report.has_sentinels();
    let replicas = report.settings.replica_endpoints.iter().filter(|_| fails_over);
    [node.destination.endpoint()].into_iter().chain(replicas).cloned().collect()
}

fn read(member: &mut Session<'_>) -> Result<Member, Abort> {
    match member.connect(&Bytes::new()) {
        Ok(_) | Err(Abort::Fault(NodeFault::Replica)) => {}
        Err(abort) => return Err(abort),
    }
    let mut settings = Settings::default();
    for reply in member.request(SETTINGS.map(|name| command::encode(&[b"CONFIG", b"GET", name])))? {
        settings.read_config(&reply);
    }
    let mut samples = Vec::new();
    for _ in 0..SAMPLES {
        match sample(member, command::encode(&[b"TIME"]))? {
            (_, Reply::Error(error)) => return Ok(Member { settings, samples: Err(error) }),
            (sample, _) => samples.push(sample),
        }
    }
    Ok(Member { settings, samples: Ok(samples) })
}
