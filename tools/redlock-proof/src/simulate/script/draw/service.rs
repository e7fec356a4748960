//! Readers, writers, transfers, short waits and processes that exit share one lock, while the
//! servers go through routine operations that every lock must survive.

use super::{Draft, START, millis};
use crate::simulate::script::{End, Fault, JobSpec, Kind, Moment, Script, Servers};
use crate::simulate::{Dice, Topology};
use redlock_sim::ConnectionFault;
use std::time::Duration;

/// Long enough for a holder to outlast the queue entries and reservations that are in the way of a
/// repair.
const LONG_HOLD: Duration = millis(7_000);

/// A disturbance outlasts the node timeout, but no more than a sixth of the TTL.
const MIN_SPAN: Duration = millis(60);
const MAX_SPAN: Duration = millis(250);

/// The percentages of the jobs of each kind.
#[derive(Clone, Copy)]
struct Mix {
    readers: u64,
    short_waits: u64,
    transfers: u64,
    /// Jobs with a client of their own, which exits right after its release.
    processes: u64,
    /// The number of the other clients.
    residents: usize,
    latencies: [Duration; 4],
}

pub(in crate::simulate) fn service(topology: Topology, dice: &mut Dice<'_>) -> Script {
    let mut draft = Draft::new(dice, topology, &[1, 3, 3, 3, 5]);
    draft.site.has_short_timeouts = true;
    draft.ttl = millis(draft.dice.mostly(&[1_500, 3_000], &[15_000]));
    let mix = Mix {
        readers: draft.dice.pick(&[0, 40, 80]),
        short_waits: draft.dice.pick(&[0, 30, 90]),
        transfers: draft.dice.pick(&[0, 60]),
        processes: draft.dice.pick(&[0, 0, 30]),
        residents: draft.dice.mostly(&[2, 3], &[1, 6]),
        latencies: draft.draw_latencies(),
    };
    if mix.readers > 0 {
        draft.kind = Kind::Shared;
    }
    for _ in 0..mix.residents {
        draft.add_client(&mix.latencies);
    }

    let is_long = draft.dice.chance(35);
    let first = add_job(&mut draft, mix, START);
    let mut spread = millis(draft.dice.pick(&[100, 1_000]));
    if is_long {
        draft.jobs[first].hold = LONG_HOLD;
        spread = LONG_HOLD;
    }

    // Clients start in the order of their numbers.
    let count = draft.dice.between(3, if is_long { 16 } else { 8 });
    let mut arrivals: Vec<Duration> = (0..count).map(|_| draft.dice.up_to(spread)).collect();
    arrivals.sort_unstable();
    for arrival in arrivals {
        add_job(&mut draft, mix, START + arrival);
    }

    add_disturbances(&mut draft, mix, spread.min(millis(1_000)));
    draft.finish()
}

fn add_process(draft: &mut Draft<'_, '_>, mix: Mix, start: Moment) -> JobSpec {
    let client = draft.add_client(&mix.latencies);
    draft.site.clients[client].starts_late = true;
    JobSpec {
        end: End::Exit,
        ..JobSpec::new(client, start)
    }
}

fn add_job(draft: &mut Draft<'_, '_>, mix: Mix, arrival: Duration) -> usize {
    let is_process = draft.dice.chance(mix.processes);
    let mut job = if is_process {
        add_process(draft, mix, Moment::At(arrival))
    } else {
        JobSpec::new(draft.dice.index(mix.residents), Moment::At(arrival))
    };
    job.is_reader = draft.dice.chance(mix.readers);
    job.hold = draft.up_to_one_of(&[0, 30, 300]);

    let divisor = if job.is_reader { 3 } else { 1 };
    if !is_process && draft.dice.chance(mix.short_waits / divisor) {
        job.wait = draft.dice.up_to(millis(2_000));
    }
    if !job.is_reader {
        job.is_fenced = draft.dice.chance(25);
        job.watches_loss = draft.dice.chance(25);
    }
    if !job.is_reader && !is_process && draft.dice.chance(mix.transfers) {
        let to = draft.dice.index(mix.residents);
        let gap = draft.up_to_one_of(&[0, 30, 100]);
        job.end = draft.transfer(to, gap);
    }
    draft.add_job(job)
}

/// Adds a few disturbances of one kind. The later ones meet a grant, release or transfer.
fn add_disturbances(draft: &mut Draft<'_, '_>, mix: Mix, spread: Duration) {
    let client = draft.dice.index(mix.residents);
    let all = draft.rotated_nodes();
    let mut choices = vec![
        (
            Fault::Broken(client..client + 1, ConnectionFault::Reset),
            all[..1].to_vec(),
        ),
        (Fault::Hung(Servers::Primary), all.clone()),
    ];
    if draft.site.nodes > 2 {
        choices.extend([Fault::StrayKey, Fault::Emptied, Fault::Emptied].map(|it| (it, vec![0])));
    }
    if draft.site.topology != Topology::Standalone {
        choices.extend(vec![(Fault::Change, all); 3]);
    }
    let Some((fault, nodes)) = choices.get(draft.dice.index(choices.len() + 2)) else {
        return;
    };

    let mut start = Moment::At(START + draft.dice.up_to(spread));
    for _ in 0..draft.dice.mostly(&[1, 2, 3], &[5]) {
        let mut span = MIN_SPAN + draft.dice.up_to(MAX_SPAN - MIN_SPAN);
        if *fault == Fault::StrayKey {
            span *= 4;
        }
        draft.add_fault(fault.clone(), nodes.clone(), start, span);

        // New clients reach the empty server before the holder has reconnected.
        if *fault == Fault::Emptied && mix.readers == 80 && draft.faults.len() == 1 {
            for _ in 0..5 {
                let arrival = start.plus(span + draft.dice.up_to(MAX_SPAN));
                let mut job = add_process(draft, mix, arrival);
                job.is_reader = true;
                job.hold = draft.up_to_one_of(&[0, 30, 300]);
                draft.add_job(job);
            }
        }
        start = draft.some_moment();
    }
}
