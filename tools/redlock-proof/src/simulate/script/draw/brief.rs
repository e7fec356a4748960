//! A brief fault meets one phase of a lock's life, or a key of a held lock vanishes.

use super::{Draft, START, millis};
use crate::simulate::script::{FOR_EVER, Fault, JobSpec, Kind, Moment, Phase, Script, Servers};
use crate::simulate::{Dice, Topology};
use std::time::Duration;

/// How long after joining a waiter refreshes its queue entry.
const REFRESH: Duration = millis(2_500);

/// The longest time for which a job still wants the lock after the fault.
const LINGER: Duration = millis(1_500);

/// The time between steps that must not overlap, such as the holder's arrival and a waiter's.
const STEP: Duration = millis(200);

/// Separates the choices of the rivals' options from the others.
const RIVAL_OPTIONS: u64 = 12;

/// Separates the choice of an unnoticed rival from the others.
const UNNOTICED_RIVAL: u64 = 14;

const FEATURES: [&str; 5] = [
    "brief fault: exclusive",
    "brief fault: shared",
    "brief fault: multi-key",
    "brief fault: semaphore",
    "brief fault: election",
];

/// What the clients do at the time of the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    /// They try to acquire a free lock.
    Attempt,
    /// The holder releases, and no client waits.
    Release,
    /// The holder releases, and others wait.
    Handover,
    Join,
    Refresh,
    /// Waiters time out or cancel.
    Leave,
    /// The holder works. Its key vanishes, and other clients try to take that name.
    Work,
}

const TARGETS: [(Target, &str); 6] = [
    (Target::Attempt, "brief fault at an attempt"),
    (Target::Release, "brief fault at a release"),
    (Target::Handover, "brief fault at a handover"),
    (Target::Join, "brief fault at a join"),
    (Target::Refresh, "brief fault at a refresh"),
    (Target::Leave, "brief fault as a waiter leaves"),
];

#[derive(Clone, Copy)]
struct Plan {
    target: Target,
    /// When the target happens, from the start of the run.
    event: Duration,
    /// How long the fault lasts.
    span: Duration,
    /// The longest one-way latency.
    latency: Duration,
    loses_key: bool,
}

pub(in crate::simulate) fn brief(topology: Topology, dice: &mut Dice<'_>) -> Script {
    let mut draft = Draft::new(dice, topology, &[1, 3, 3, 3, 4, 5]);
    draft.site.may_acknowledge = true;
    draft.ttl = Duration::from_secs(draft.dice.mostly(&[10, 10, 30], &[5, 60]));

    let mut target = Target::Work;
    if draft.dice.chance(75) {
        let (drawn, feature) = draft.dice.pick(&TARGETS);
        target = drawn;
        draft.features.push(feature);
    }

    // A job would not wait beside a free slot.
    let has_waiters = !matches!(target, Target::Attempt | Target::Release);
    let slots = draft.dice.mostly(&[3], &[1, 6]);
    let taken = if has_waiters { slots - 1 } else { 0 };
    let kind = draft.draw_kind(Kind::Semaphore {
        taken,
        free: slots - taken,
    });
    draft.features.push(FEATURES[kind]);

    let mut plan = Plan {
        target,
        event: START + STEP * 3 + draft.dice.up_to(millis(1_000)),
        span: millis(50) + draft.up_to_one_of(&[300, 1_500, 3_000, 6_000]),
        latency: Duration::from_micros(draft.dice.pick(&[500, 2_000, 10_000])),
        loses_key: target == Target::Work || (target == Target::Release && draft.dice.chance(25)),
    };
    if target == Target::Refresh {
        plan.event += REFRESH;
    }

    // Clients that start late let a fault meet their handshakes.
    let starts_late = draft.dice.chance(33);
    for client in 0..draft.dice.mostly(&[3], &[6]) {
        draft.add_client(&[1, 1, 2, 5].map(|divisor| plan.latency / divisor));
        draft.site.clients[client].polls = draft.dice.chance(15);
        draft.site.clients[client].starts_late = starts_late && client > 0;
    }

    let may_go_unnoticed =
        target == Target::Work && draft.site.nodes > 2 && draft.kind != Kind::Election;
    if may_go_unnoticed && draft.dice.fork(UNNOTICED_RIVAL).chance(25) {
        add_unnoticed_rival(&mut draft, plan);
    } else {
        add_jobs(&mut draft, plan);
        add_faults(&mut draft, plan);
    }
    draft.finish()
}

/// A bare majority loses a key, and a rival comes and goes between two repairs. The holder's
/// release then finds free nodes, which it repairs for `at_least`.
fn add_unnoticed_rival(draft: &mut Draft<'_, '_>, plan: Plan) {
    let eviction = Moment::At(plan.event);
    let holder = JobSpec {
        is_reader: false,
        at_least: draft.ttl / 2,
        stop: Some(Moment::after(1, Phase::End, plan.latency * 2)),
        ..holder(draft, plan)
    };
    draft.add_job(holder);
    let rival = JobSpec {
        wait: Duration::ZERO,
        ..draft.job(1, eviction.plus(plan.latency))
    };
    draft.add_job(rival);

    let mut nodes = draft.rotated_nodes();
    let absent = nodes.split_off(draft.quorum());
    nodes.truncate(draft.quorum() - absent.len());
    let refusal = draft.refusal(Servers::All);
    let start = START - STEP;
    draft.add_fault(refusal, absent, Moment::At(start), plan.event - start);
    draft.add_fault(Fault::Vanish { key: 0 }, nodes, eviction, Duration::ZERO);
}

fn add_jobs(draft: &mut Draft<'_, '_>, plan: Plan) {
    if plan.target != Target::Attempt {
        let job = holder(draft, plan);
        draft.add_job(job);
    }
    if plan.target != Target::Release {
        for _ in 0..=draft.dice.index(draft.site.clients.len() - 1) {
            let job = contender(draft, plan);
            draft.add_job(job);
        }
    }

    // A release with `at_least` restores or shortens keys, which can hide or prolong a loss.
    let percent = if plan.loses_key { 45 } else { 10 };
    if draft.kind != Kind::Election && draft.dice.chance(percent) {
        let at_least = millis(draft.dice.mostly(&[500, 2_000, 4_000], &[15_000]));
        for job in draft.jobs.iter_mut().filter(|job| !job.is_reader) {
            job.at_least = at_least;
        }

        // A rival without `at_least` leaves its nodes free for the holder's release to repair.
        let mut dice = draft.dice.fork(RIVAL_OPTIONS);
        for job in &mut draft.jobs[1..] {
            if dice.chance(65) {
                job.at_least = Duration::ZERO;
            }
        }
    }
}

fn holder(draft: &mut Draft<'_, '_>, plan: Plan) -> JobSpec {
    let work = match plan.target {
        Target::Attempt | Target::Release | Target::Handover => Duration::ZERO,
        Target::Join | Target::Refresh | Target::Leave => plan.span + LINGER,
        // A renewal or a reconnect follows the loss in only some runs.
        Target::Work => draft.dice.pick(&[Duration::ZERO, STEP * 3, REFRESH]),
    };

    JobSpec {
        name: None,
        hold: FOR_EVER,
        stop: Some(Moment::At(plan.event + draft.dice.up_to(work))),
        ..draft.job(0, Moment::At(START))
    }
}

fn contender(draft: &mut Draft<'_, '_>, plan: Plan) -> JobSpec {
    let event = plan.event;
    let arrival = match plan.target {
        Target::Attempt | Target::Release | Target::Join => event,
        Target::Handover | Target::Leave => START + STEP,
        Target::Refresh => event - REFRESH - plan.latency,
        Target::Work if draft.dice.chance(25) => START + STEP,
        Target::Work => event - STEP * 3 / 2 + draft.dice.up_to(STEP),
    };

    let mut job = draft.job(draft.jobs.len(), Moment::At(arrival));
    job.hold = draft.up_to_one_of(&[0, 20, 500]);
    job.stop = Some(Moment::At(event + draft.dice.up_to(plan.span + LINGER)));

    let has_short_wait = draft.dice.chance(50);
    if plan.target == Target::Leave && has_short_wait {
        job.wait = event - arrival;
    } else if plan.target == Target::Leave {
        job.stop = Some(Moment::At(event));
    } else if matches!(plan.target, Target::Attempt | Target::Work) && has_short_wait {
        job.wait = Duration::ZERO;
    }
    job
}

fn add_faults(draft: &mut Draft<'_, '_>, plan: Plan) {
    let mut nodes = draft.rotated_nodes();
    let is_work = plan.target == Target::Work;
    let eviction = plan.event - STEP * 3 / 2;

    // A minority misses the holder's grant, which leaves it a bare majority.
    if draft.dice.chance(if is_work { 50 } else { 15 }) {
        let fault = match draft.dice.below(4) {
            0 => Fault::Stopped(Servers::All),
            1 => draft.refusal(Servers::All),
            _ => Fault::Refused(0..1),
        };

        // Only a fault of the holder's connections lets another client use those nodes meanwhile.
        let start = START - STEP;
        let mut span = eviction - start;
        if matches!(fault, Fault::Refused(_)) || !is_work {
            span += draft.dice.up_to(plan.span);
        }
        let absent = nodes.split_off(draft.quorum());
        draft.add_fault(fault, absent, Moment::At(start), span);
    }

    if draft.dice.chance(50) {
        nodes.truncate(1 + draft.dice.index(nodes.len()));
    }
    if plan.loses_key {
        let key = draft.dice.index(draft.kind.names().len());
        let start = Moment::At(eviction);
        draft.add_fault(Fault::Vanish { key }, nodes.clone(), start, Duration::ZERO);
    }
    if is_work {
        return;
    }

    // The fault begins before the event, or during its first round trips.
    let start = if draft.dice.chance(50) {
        plan.event - draft.dice.up_to(plan.span.min(STEP))
    } else {
        plan.event + draft.dice.up_to(plan.latency * 4)
    };
    let fault = if draft.site.topology != Topology::Standalone && draft.dice.chance(20) {
        Fault::Change
    } else {
        draft.transient_fault()
    };
    draft.add_fault(fault, nodes, Moment::At(start), plan.span);
}
