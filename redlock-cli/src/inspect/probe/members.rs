//! Reads the clock and the replication settings of every server behind one node.

use bytes::Bytes;
use redlock_core::internals::cluster::{self, SlotMap};
use redlock_core::internals::command;
use redlock_core::internals::reply::Reply;
use redlock_core::{Endpoint, NodeFault};

use super::report::{Member, NodeReport, Settings};
use super::{cluster_nodes, sample};
use crate::inspect::route::Target;
use crate::inspect::{Abort, Session};

/// The fastest of these round trips bounds the clock's offset.
const SAMPLES: usize = 3;
const SETTINGS: [&[u8]; 4] = [
    b"repl-diskless-sync",
    b"repl-diskless-sync-delay",
    b"cluster-node-timeout",
    b"io-threads",
];

/// Visits the members of a cluster, or a primary and the replicas that a failover may promote.
pub(super) fn read_all(node: &mut Session<'_>, report: &mut NodeReport) {
    let mut endpoints = Vec::new();
    if report.server.is_in_cluster() {
        report.members_fault = list_cluster(node, &mut endpoints)
            .err()
            .map(Abort::into_fault);
    }
    let may_fail_over =
        report.address.replicas() > 0 || report.server.is_in_cluster() || report.has_sentinels();
    if endpoints.is_empty() && may_fail_over {
        endpoints.push(node.destination.endpoint().clone());
        endpoints.extend_from_slice(&report.settings.replica_endpoints);
    }
    // A single server has nothing to be compared with.
    if endpoints.len() < 2 {
        return;
    }

    for endpoint in endpoints {
        let destination = node.destination.with_endpoint(endpoint.clone());
        let mut session = node.visit(destination, Target::Member);
        let member = read(&mut session).map_err(Abort::into_fault);
        report.members.push((endpoint, member));
    }
}

/// Adds the cluster's members to `endpoints`. After an error, it has those of the slot map at most.
fn list_cluster(node: &mut Session<'_>, endpoints: &mut Vec<Endpoint>) -> Result<(), Abort> {
    let mut seed = node.visit(node.destination.clone(), Target::Member);
    seed.connect(&Bytes::new())?;
    let [slots, nodes] =
        seed.request([cluster::slots(), command::encode(&[b"CLUSTER", b"NODES"])])?;

    // Unlike `INFO`, the slot map has the addresses that are meant for clients.
    if let Some(map) = SlotMap::parse(&slots, &seed.destination) {
        endpoints.extend(map.members);
    }

    if let Reply::Error(error) = nodes {
        return Err(NodeFault::Server(error).into());
    }
    let nodes = nodes.as_bytes().unwrap_or_default();
    let unmapped = cluster_nodes::unmapped(&slots, nodes, seed.destination.endpoint());
    endpoints.extend(unmapped);
    Ok(())
}

fn read(member: &mut Session<'_>) -> Result<Member, Abort> {
    match member.connect(&Bytes::new()) {
        Ok(_) | Err(Abort::Fault(NodeFault::Replica)) => {}
        Err(abort) => return Err(abort),
    }

    let mut settings = Settings::default();
    let commands = SETTINGS.map(|name| command::encode(&[b"CONFIG", b"GET", name]));
    for reply in member.request(commands)? {
        settings.read_config(&reply);
    }

    let mut samples = Vec::new();
    for _ in 0..SAMPLES {
        match sample(member, command::encode(&[b"TIME"]))? {
            (_, Reply::Error(error)) => {
                return Ok(Member {
                    settings,
                    samples: Err(error),
                });
            }
            (sample, _) => samples.push(sample),
        }
    }
    Ok(Member {
        settings,
        samples: Ok(samples),
    })
}
