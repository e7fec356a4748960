//! A minority of the nodes stays faulty, while the others are healthy but unequally near.
//!
//! Clients take turns on one lock, and one then closes while it holds the lock. Finally the faults
//! may spread to a majority while a client waits.

use super::{Draft, START, millis};
use crate::simulate::script::{
    End, FOR_EVER, Fault, JobSpec, Kind, Moment, Phase, Script, Servers,
};
use crate::simulate::{Dice, Topology};
use redlock_sim::Condition;
use std::time::Duration;

/// The one-way latencies between a client and a healthy node, in microseconds.
const LATENCIES: [u64; 5] = [100, 1_000, 2_000, 10_000, 30_000];

/// Long enough for a rival to join the queues.
const JOIN_TIME: Duration = millis(500);

/// The commands that an ACL rule takes away together.
const DENIALS: [&[&str]; 6] = [
    &["set"],
    &["eval", "evalsha"],
    &["del", "delex", "delifeq"],
    &["pexpire"],
    &["publish"],
    &["zadd"],
];

const FEATURES: [&str; 5] = [
    "lasting fault: exclusive",
    "lasting fault: shared",
    "lasting fault: multi-key",
    "lasting fault: semaphore",
    "lasting fault: election",
];

/// The percentages of the jobs that have a short wait, and that transfer their lock.
#[derive(Clone, Copy)]
struct Mix {
    short_waits: u64,
    transfers: u64,
}

pub(in crate::simulate) fn minority(topology: Topology, dice: &mut Dice<'_>) -> Script {
    let mut draft = Draft::new(dice, topology, &[3, 3, 5]);
    draft.ttl = Duration::from_secs(draft.dice.mostly(&[3, 10], &[20]));
    let free = draft.dice.mostly(&[2, 5, 7], &[1, 10]);
    let kind = draft.draw_kind(Kind::Semaphore { taken: 0, free });
    draft.features.push(FEATURES[kind]);

    let clients = draft.dice.mostly(&[3, 4], &[6]);
    let polling = draft.dice.pick(&[0, 0, 0, 50, 100]);
    for client in 0..clients {
        draft.add_client(&LATENCIES.map(Duration::from_micros));
        draft.site.clients[client].polls = draft.dice.chance(polling);
    }
    let healthy = add_lasting_faults(&mut draft);

    let mix = Mix {
        short_waits: draft.dice.pick(&[0, 30]),
        transfers: draft.dice.pick(&[0, 40]),
    };
    let spread = millis(draft.dice.pick(&[0, 300]));
    let mut start = Moment::At(START);
    for task in 0..draft.kind.capacity() + 3 {
        start = Moment::At(START + draft.dice.up_to(spread));
        for _ in 0..=draft.dice.index(3) {
            let job = add_turn(&mut draft, task % clients, start, mix);
            start = Moment::after(job, Phase::End, millis(draft.dice.pick(&[0, 7, 100])));
        }
    }

    // A client that has met contention joins the queues of a free lock too.
    for client in 0..clients {
        let job = add_turn(&mut draft, client, start, mix);
        start = Moment::after(job, Phase::End, draft.dice.up_to(millis(200)));
    }

    let closing = JobSpec {
        hold: draft.dice.up_to(JOIN_TIME),
        end: End::Close,
        ..draft.job(0, start)
    };
    let closing = draft.add_job(closing);
    let start = Moment::after(closing, Phase::Grant, Duration::ZERO);
    let last = add_turn(&mut draft, 1, start, mix);

    if draft.kind.capacity() == 1 && draft.dice.chance(40) {
        add_outage(&mut draft, last, &healthy);
    }
    draft.finish()
}

fn add_turn(draft: &mut Draft<'_, '_>, client: usize, start: Moment, mix: Mix) -> usize {
    let mut job = draft.job(client, start);
    job.extends = draft.dice.chance(25);
    job.hold = draft.up_to_one_of(&[0, 20, 300]);
    // This lock survives only through its renewals.
    if draft.dice.chance(2) {
        job.hold = draft.ttl + JOIN_TIME;
    }
    if draft.dice.chance(mix.short_waits) {
        job.wait = draft.short_wait();
    }
    if !job.is_reader && draft.kind != Kind::Election && draft.dice.chance(10) {
        job.at_least = millis(draft.dice.mostly(&[150], &[4_000]));
    }

    if !job.is_reader && draft.dice.chance(mix.transfers) {
        // Client 0 closes.
        let to = 1 + draft.dice.index(draft.site.clients.len() - 1);
        job.end = draft.transfer(to, Duration::ZERO);
    }
    draft.add_job(job)
}

/// Gives each node of a minority its own fault and start. Returns the other nodes.
fn add_lasting_faults(draft: &mut Draft<'_, '_>) -> Vec<usize> {
    // A single node has no minority, but can lose a Sentinel or a replica.
    if matches!(draft.site.topology, Topology::Sentinel | Topology::Cluster) {
        let faults = [Fault::Stopped, Fault::Hung];
        let fault = draft.dice.pick(&faults)(Servers::Spare);
        draft.add_fault(fault, vec![0], Moment::At(Duration::ZERO), FOR_EVER);
    }

    let mut healthy = draft.rotated_nodes();
    for node in healthy.split_off(draft.quorum()) {
        let fault = lasting_fault(draft);
        let start = draft.up_to_one_of(&[0, 1_000, 1_600, 2_800]);
        draft.add_fault(fault, vec![node], Moment::At(start), FOR_EVER);
    }
    healthy
}

fn lasting_fault(draft: &mut Draft<'_, '_>) -> Fault {
    let dice = &mut draft.dice;
    match dice.below(16) {
        0 => Fault::Stopped(Servers::All),
        1 => Fault::Hung(Servers::All),
        2 => Fault::Slow(millis(dice.pick(&[100, 200, 400]))),
        3 => Fault::Flapping(millis(dice.between(100, 1_000))),
        4 => Fault::StrayKey,
        5..=7 => Fault::Denied(dice.pick(&DENIALS)),
        // A full server runs some scripts and refuses others, so it deserves more runs.
        8 => Fault::Erring(Servers::All, Condition::Oom),
        9 => Fault::Erring(Servers::All, Condition::Cluster { moved: None }),
        10 => Fault::Erring(Servers::All, Condition::MaxClients),
        11 => Fault::Erring(Servers::All, Condition::ProtectedMode),
        _ => draft.refusal(Servers::All),
    }
}

/// After the job `last`, one more node fails under a holder. A waiter outlasts the holder's keys.
fn add_outage(draft: &mut Draft<'_, '_>, last: usize, healthy: &[usize]) {
    let holder = JobSpec {
        hold: JOIN_TIME,
        ..draft.job(1, Moment::after(last, Phase::End, JOIN_TIME))
    };
    let holder = draft.add_job(holder);

    let granted = Moment::after(holder, Phase::Grant, Duration::ZERO);
    let waiter = JobSpec {
        wait: draft.ttl + millis(7_500),
        ..draft.job(2, granted)
    };
    draft.add_job(waiter);

    let fault = lasting_fault(draft);
    let node = draft.dice.pick(healthy);
    let start = granted.plus(draft.dice.up_to(JOIN_TIME));
    // The fault ends after that wait, so that any earlier job that still waits is served.
    let span = draft.ttl + millis(9_000);
    draft.add_fault(fault, vec![node], start, span);
}
