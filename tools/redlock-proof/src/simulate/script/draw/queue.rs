//! Clients take turns on one exclusive lock, with at most one kind of fault of the queue.

use super::{Draft, START, millis};
use crate::simulate::queue_faults::{NOTIFICATION_FAULTS, QUEUE_COMMANDS, SCRIPT_ERRORS};
use crate::simulate::script::{End, FOR_EVER, Fault, JobSpec, Moment, Phase, Script};
use crate::simulate::{Dice, Topology};
use std::time::Duration;

/// Long enough for a waiter to join the queues.
const JOIN_TIME: Duration = millis(50);

/// Enough to hold the lock for longer than a polling client may without a pause.
const STREAK_TASKS: usize = 12;

pub(in crate::simulate) fn queue(topology: Topology, dice: &mut Dice<'_>) -> Script {
    let mut draft = Draft::new(dice, topology, &[1, 3, 3, 5]);
    draft.site.has_short_timeouts = true;
    draft.ttl = millis(draft.dice.mostly(&[150, 600, 3_000, 12_000], &[20_000]));
    let latencies = draft.draw_latencies();
    for _ in 0..draft.dice.mostly(&[2, 3, 4, 5], &[8]) {
        draft.add_client(&latencies);
    }

    match draft.dice.below(14) {
        0 => add_polling_streak(&mut draft),

        1..=3 => add_interruption(&mut draft),
        fault => {
            add_turns(&mut draft, latencies[0] * 3);
            match fault {
                4 | 5 => stop_some_jobs(&mut draft, End::Release),
                6 | 7 => stop_some_jobs(&mut draft, End::Crash),
                8 | 9 => disturb_notifications(&mut draft),
                10..=12 => break_scripts(&mut draft),
                _ => cancel_ahead_of_jobs(&mut draft, latencies[0] * 3),
            }
        }
    }
    draft.finish()
}

fn add_turns(draft: &mut Draft<'_, '_>, round_trip: Duration) {
    let ttl = draft.ttl;
    let spread = draft.dice.pick(&[round_trip, round_trip * 30, ttl]);
    for client in 0..draft.site.clients.len() {
        let mut start = Moment::At(START + draft.dice.up_to(spread));
        for _ in 0..draft.dice.mostly(&[1, 2], &[4]) {
            let mut job = draft.job(client, start);
            let longest = draft.dice.pick(&[Duration::ZERO, round_trip * 20, ttl]);
            job.hold = draft.dice.up_to(longest.min(ttl));
            // This holder keeps the lock until `max_hold` ends it.
            if draft.dice.chance(12) {
                job.hold = FOR_EVER;
                job.max_hold = ttl * 3 / 2 + draft.dice.up_to(ttl);
            }
            if draft.dice.chance(20) {
                job.at_least = draft.dice.up_to(ttl * 3 / 2);
            }

            // A client that asks again at once must not overtake the waiters.
            start = Moment::after(draft.add_job(job), Phase::End, Duration::ZERO);
        }
    }
}

fn stop_some_jobs(draft: &mut Draft<'_, '_>, end: End) {
    for _ in 0..=draft.dice.below(3) {
        let job = draft.dice.index(draft.jobs.len());
        draft.jobs[job].stop = Some(draft.some_moment());
        draft.jobs[job].end = end;
    }
}

/// Some jobs are cancelled as they join, while another task of their client waits behind them.
fn cancel_ahead_of_jobs(draft: &mut Draft<'_, '_>, round_trip: Duration) {
    for first in 0..draft.jobs.len() {
        if draft.dice.chance(50) {
            let delay = draft.dice.up_to(round_trip * 3);
            draft.jobs[first].stop = Some(Moment::after(first, Phase::Arrival, delay));

            let start = Moment::after(first, Phase::Arrival, delay / 2);
            let next = draft.job(draft.jobs[first].client, start);
            draft.add_job(next);
        }
    }
}

/// Returns the start of a fault: before all jobs, or at a phase of one.
fn fault_start(draft: &mut Draft<'_, '_>) -> Moment {
    if draft.dice.chance(40) {
        Moment::At(START)
    } else {
        draft.some_moment()
    }
}

fn disturb_notifications(draft: &mut Draft<'_, '_>) {
    for _ in 0..=draft.dice.below(3) {
        let (mode, feature) = draft.dice.pick(&NOTIFICATION_FAULTS);
        draft.features.push(feature);

        let nodes = draft.some_nodes(1);
        let start = fault_start(draft);
        let span = draft.dice.up_to(draft.ttl * 3);
        draft.add_fault(Fault::Notifications(mode), nodes, start, span);
    }
}

fn break_scripts(draft: &mut Draft<'_, '_>) {
    draft.features.push("queue scripts failing");
    for _ in 0..=draft.dice.below(3) {
        let fault = Fault::FailingScripts {
            command: draft.dice.pick(&QUEUE_COMMANDS),
            error: draft.dice.pick(&SCRIPT_ERRORS),
        };
        let mut nodes = draft.some_nodes(1);
        if draft.dice.chance(50) {
            nodes.truncate(1);
        }
        let start = fault_start(draft);
        draft.add_fault(fault, nodes, start, FOR_EVER);
    }
}

/// Waiters join one after another. A fault begins and ends while the first job holds the lock.
fn add_interruption(draft: &mut Draft<'_, '_>) {
    draft.ttl = millis(3_000);
    let mut start = START;
    for client in 0..draft.site.clients.len() {
        let job = draft.job(client, Moment::At(start));
        draft.add_job(job);
        start += JOIN_TIME;
    }

    draft.jobs[0].hold = millis(4_500);

    let fault = if draft.dice.chance(50) {
        Fault::Refused(1..2)
    } else {
        draft.transient_fault()
    };
    let nodes = draft.most_nodes();
    let start = Moment::At(start + draft.dice.up_to(millis(750)));
    let span = draft.dice.up_to(draft.ttl / 6);
    draft.add_fault(fault, nodes, start, span);
}

/// A polling client re-acquires the lock for several seconds, while the others poll too.
fn add_polling_streak(draft: &mut Draft<'_, '_>) {
    for client in 0..draft.site.clients.len() {
        draft.site.clients[client].polls = true;
        let tasks = if client == 0 { STREAK_TASKS } else { 1 };
        for _ in 0..tasks {
            let job = JobSpec {
                hold: millis(150) + draft.dice.up_to(millis(250)),
                ..draft.job(client, Moment::At(START))
            };
            draft.add_job(job);
        }
    }

    // Short waits end during its pauses.
    for earlier in 0..STREAK_TASKS {
        let start = Moment::after(earlier, Phase::End, draft.dice.up_to(JOIN_TIME));
        let job = JobSpec {
            wait: draft.dice.up_to(JOIN_TIME),
            ..draft.job(0, start)
        };
        draft.add_job(job);
    }
}
