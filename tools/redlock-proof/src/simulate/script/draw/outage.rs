//! Short waits end while most nodes are faulty. Several tasks of a client wait together.

use super::{Draft, START, millis};
use crate::simulate::script::{Fault, JobSpec, Kind, Moment, Script, Servers};
use crate::simulate::{Dice, Topology};
use std::time::Duration;

/// The purpose of the dice that decide whether the outage is one of the replicas.
const MISSING_REPLICAS: u64 = 28;

pub(in crate::simulate) fn outage(topology: Topology, dice: &mut Dice<'_>) -> Script {
    let mut draft = Draft::new(dice, topology, &[1, 3, 3, 3, 5]);
    draft.site.may_acknowledge = true;
    draft.ttl = Duration::from_secs(draft.dice.mostly(&[10], &[3, 60]));
    let semaphore = Kind::Semaphore {
        taken: draft.dice.mostly(&[0, 1, 4], &[12]),
        free: draft.dice.pick(&[1, 2, 5]),
    };
    draft.draw_kind(semaphore);
    if draft.dice.chance(30) {
        draft.kind = semaphore;
    }

    let clients = draft.dice.mostly(&[1, 2, 3, 4], &[6]);
    let latencies = draft.draw_latencies();
    for client in 0..clients {
        draft.add_client(&latencies);
        draft.site.clients[client].polls = draft.dice.chance(10);
    }

    if draft.dice.chance(30) {
        let holder = JobSpec {
            hold: draft.up_to_one_of(&[1_000, 6_000]),
            ..draft.job(0, Moment::At(START))
        };
        draft.add_job(holder);
    }

    let begin = START + millis(500);
    let span = millis(300) + draft.up_to_one_of(&[1_000, 3_000, 9_000]);
    add_faults(&mut draft, Moment::At(begin), span);

    // The callers arrive just before the fault, during it, or just before its end.
    let first = match draft.dice.below(4) {
        0 => begin - draft.dice.up_to(millis(300)),
        1 => begin + span - draft.dice.up_to(span.min(millis(1_000))),
        _ => begin + draft.dice.up_to(span / 2),
    };
    add_callers(&mut draft, first);
    draft.finish()
}

fn add_faults(draft: &mut Draft<'_, '_>, start: Moment, span: Duration) {
    let mut nodes = if draft.dice.chance(75) {
        draft.most_nodes()
    } else {
        draft.some_nodes(1)
    };

    let has_replicas = matches!(draft.site.topology, Topology::Sentinel | Topology::Cluster);
    if has_replicas && draft.dice.fork(MISSING_REPLICAS).chance(20) {
        draft.add_fault(Fault::Stopped(Servers::Replicas), nodes, start, span);
        return;
    }

    // Nodes with different faults fail at different times.
    if nodes.len() > 1 && draft.dice.chance(40) {
        let fault = draft.transient_fault();
        draft.add_fault(fault, nodes.split_off(1), start, span);
    }
    let fault = draft.transient_fault();
    draft.add_fault(fault, nodes, start, span);
}

fn add_callers(draft: &mut Draft<'_, '_>, first: Duration) {
    let spread = millis(draft.dice.pick(&[0, 0, 5, 500]));
    for client in 0..draft.site.clients.len() {
        for _ in 0..draft.dice.mostly(&[1, 1, 2, 4], &[7]) {
            let start = Moment::At(first + draft.dice.up_to(spread));
            let mut job = draft.job(client, start);
            job.wait = draft.up_to_one_of(&[0, 0, 5, 300, 2_000, 8_000]);
            job.hold = draft.up_to_one_of(&[0, 300]);
            draft.draw_at_least(&mut job);
            draft.add_job(job);
        }
    }

    if draft.kind.is_semaphore() && draft.dice.chance(12) {
        draft.add_crowd(0, Moment::At(first), 100);
    }
}
