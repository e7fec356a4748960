//! Scripts for situations that seeds reach too rarely. Unlike a seed, they keep their meaning if a
//! scenario changes.

use super::{
    ClientSpec, End, FOR_EVER, Fault, FaultSpec, JobSpec, Kind, Moment, Phase, Script, Servers,
    SitePlan, run,
};
use crate::simulate::Topology;
use redlock_sim::{Condition, Link, Notifications};
use std::time::Duration;

const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

const fn at(after_start: u64) -> Moment {
    Moment::At(millis(1_000 + after_start))
}

/// Returns a script without jobs or faults. Each client has these latencies in milliseconds.
fn script<const NODES: usize>(latencies: &[[u64; NODES]]) -> Script {
    let link = |latency| Link {
        latency: millis(latency),
        ..Link::default()
    };
    let client = |latencies: &[u64; NODES]| ClientSpec {
        links: latencies.map(link).into(),
        polls: false,
        starts_late: false,
    };
    let site = SitePlan {
        topology: Topology::Standalone,
        nodes: NODES,
        seed: 0,
        may_acknowledge: false,
        has_short_timeouts: false,
        clients: latencies.iter().map(client).collect(),
    };

    Script {
        site,
        kind: Kind::Exclusive,
        ttl: millis(10_000),
        jobs: Vec::new(),
        faults: Vec::new(),
        features: Vec::new(),
    }
}

fn job(client: usize, start: Moment, hold: u64) -> JobSpec {
    JobSpec {
        hold: millis(hold),
        ..JobSpec::new(client, start)
    }
}

fn fault(fault: Fault, node: usize, start: Moment, span: Duration) -> FaultSpec {
    FaultSpec {
        fault,
        nodes: vec![node],
        start,
        span,
    }
}

/// Runs a script that must satisfy all rules, and returns its timeline.
fn timeline(script: &Script) -> String {
    let outcome = run(script, None, true);
    assert_eq!(outcome.violations, [], "{}{script}", outcome.timeline);
    outcome.timeline.to_string()
}

/// Returns whether one job gets the lock before another.
fn is_granted_before(timeline: &str, first: usize, second: usize) -> bool {
    let grant = |job: usize| {
        let name = format!("job {job} ");
        let mut lines = timeline.lines();
        lines.position(|line| line.contains(&name) && line.contains("Holding"))
    };
    grant(first).unwrap() < grant(second).unwrap()
}

#[test]
fn a_key_may_vanish_while_its_release_is_in_flight() {
    let mut script = script(&[[10]]);
    script.jobs.push(job(0, at(0), 100));
    let start = Moment::after(0, Phase::Finish, millis(5));
    script.faults = vec![fault(Fault::Vanish { key: 0 }, 0, start, Duration::ZERO)];

    assert!(timeline(&script).contains("NotMine"));
}

/// Each of three waiters is first on one node.
#[test]
fn a_newcomer_may_take_the_key_while_the_waiters_rejoin() {
    let mut script = script(&[[1, 1, 1], [3, 6, 6], [6, 3, 6], [6, 6, 3], [1, 1, 1]]);
    script.jobs.push(job(0, at(0), 200));
    script
        .jobs
        .extend((1..4).map(|client| job(client, at(50), 0)));
    script.jobs.push(job(4, at(0), 0));

    let mut overtakes = false;
    for arrival in 200..260 {
        script.jobs[4].start = at(arrival);
        let timeline = timeline(&script);
        overtakes |= (1..4).all(|waiter| is_granted_before(&timeline, 4, waiter));
    }
    assert!(overtakes);
}

/// Job 1 returns its reservations just as they reach a quorum, and rejoins behind job 2. Job 3 takes
/// the key in between, and nobody tells it of the waiters.
#[test]
fn a_lock_may_be_idle_until_a_refresh_after_a_newcomer_has_taken_it_during_a_rejoin() {
    let mut script = script(&[[5, 5, 5], [1, 10, 10], [1, 1, 1]]);
    script.site.seed = 1;
    script.jobs = vec![
        job(0, at(0), 64),
        job(1, at(1), 0),
        job(0, at(5), 0),
        job(2, at(95), 500),
    ];

    let timeline = timeline(&script);
    assert!(is_granted_before(&timeline, 3, 2), "{timeline}");
    let mut grants = timeline.lines().filter(|line| line.contains("Holding"));
    assert!(grants.nth(2).unwrap().starts_with("3."), "{timeline}");
}

/// Another client joins the queue while the holder deletes its key. That entry refuses the reader.
#[test]
fn a_writer_may_pass_a_reader_of_its_client_that_has_not_joined() {
    let mut script = script(&[[5], [1]]);
    script.kind = Kind::Shared;
    script.jobs = vec![
        job(0, at(0), 90),
        job(0, at(20), 0),
        job(0, at(30), 0),
        job(1, at(100), 0),
    ];
    script.jobs[1].is_reader = true;

    assert!(is_granted_before(&timeline(&script), 2, 1));
}

/// Job 1 repairs node 2, and keeps its queue entry there. The adopter's release reserves the key
/// for that entry. No client returns that reservation.
#[test]
fn the_reservation_of_a_detached_lock_may_block_a_waiter_if_another_node_fails() {
    let mut script = script(&[[1, 1, 1], [1, 1, 10], [1, 50, 1]]);
    script.jobs = vec![
        job(0, at(0), 100),
        job(1, at(50), 1_000),
        job(0, at(2_100), 0),
    ];
    script.jobs[1].end = End::Adoption {
        to: 2,
        gap: Duration::ZERO,
    };
    script.jobs[1].stop = Some(at(1_110));
    script.jobs[2].wait = millis(6_000);
    script.faults = vec![
        fault(Fault::StrayKey, 2, at(0), millis(200)),
        fault(Fault::Stopped(Servers::All), 0, at(2_000), FOR_EVER),
    ];

    let timeline = timeline(&script);
    assert!(timeline.contains("locked by another holder"), "{timeline}");
}

/// Node 0 misses the grant, and node 2 denies extensions. Each failed adoption therefore renews the
/// detached lock on node 1 alone, where the next holder cannot repair its own.
#[test]
fn an_abandoned_key_may_cost_a_holder_its_lock_beside_a_faulty_node() {
    let mut script = script(&[[1, 1, 1], [1, 1, 1], [1, 1, 1]]);
    let after_adoption = Moment::after(0, Phase::End, Duration::ZERO);
    script.ttl = millis(3_000);
    script.jobs = vec![job(0, at(0), 0), job(2, after_adoption, 5_000)];
    script.jobs[0].end = End::Adoption {
        to: 1,
        gap: millis(5),
    };
    script.faults = vec![
        fault(Fault::StrayKey, 0, at(0), millis(50)),
        fault(Fault::Denied(&["pexpire"]), 2, at(0), FOR_EVER),
    ];

    let timeline = timeline(&script);
    assert!(timeline.contains(" Lost {"), "{timeline}");
}

/// Node 2 misses the round that only reads. Node 0 answers that one, but refuses the next.
#[test]
fn a_release_by_token_may_fail_if_a_second_node_misses_one_round() {
    let mut has_failed = false;
    for (seed, delay) in (0..4).flat_map(|seed| (0..12).map(move |delay| (seed, delay))) {
        let mut script = script(&[[1, 1, 1], [1, 1, 1]]);
        let start = Moment::after(0, Phase::Finish, millis(delay));
        script.site.seed = seed;
        script.jobs.push(job(0, at(0), 0));
        script.jobs[0].end = End::Token {
            to: 1,
            gap: Duration::ZERO,
        };
        script.faults = vec![
            fault(
                Fault::Erring(Servers::All, Condition::Noreplicas),
                0,
                at(0),
                FOR_EVER,
            ),
            fault(Fault::Refused(1..2), 2, start, millis(100)),
        ];

        let timeline = timeline(&script);
        let mut lines = timeline.lines();
        has_failed |= lines.any(|line| line.contains("ReleasedByToken") && line.contains("Err("));
    }
    assert!(has_failed);
}

#[test]
fn an_adopters_extension_may_fail_in_a_brief_outage() {
    let mut script = script(&[[1], [1]]);
    script.jobs.push(job(0, at(0), 100));
    script.jobs[0].extends = true;
    script.jobs[0].end = End::Adoption {
        to: 1,
        gap: Duration::ZERO,
    };
    script.faults = vec![fault(Fault::Refused(1..2), 0, at(200), millis(5))];

    let timeline = timeline(&script);
    assert!(timeline.contains("client 1: ExtendFailed"), "{timeline}");
}

/// After a handover, client 0 expects rivals. Its writer therefore joins the queue at once, while
/// its reader first tries the key.
#[test]
fn a_writer_may_join_ahead_of_a_reader_that_has_just_arrived() {
    let mut script = script(&[[5], [1]]);
    script.kind = Kind::Shared;
    script.jobs = vec![
        job(0, at(0), 100),
        job(1, at(50), 500),
        job(0, at(200), 0),
        job(0, at(201), 0),
    ];
    script.jobs[2].is_reader = true;

    assert!(is_granted_before(&timeline(&script), 3, 2));
}

#[test]
fn a_release_that_is_delayed_may_prolong_at_least() {
    let mut script = script(&[[1], [1]]);
    let release = Moment::after(0, Phase::Finish, Duration::ZERO);
    script.ttl = millis(2_000);
    script.jobs = vec![job(0, at(0), 100), job(1, at(50), 0)];
    script.jobs[0].at_least = millis(5_000);
    script.jobs[1].wait = millis(6_200);
    script.faults = vec![fault(Fault::Partitioned(0..1), 0, release, millis(1_500))];

    let timeline = timeline(&script);
    assert!(timeline.contains("locked by another holder"), "{timeline}");
}

/// The adoption reaches nodes 0 and 2 first, and then needs the late key on node 3.
#[test]
fn a_late_key_replaces_a_faulty_node_in_an_adoption() {
    let mut script = script(&[[1, 1, 1, 10], [1, 1, 1, 50]]);
    script.jobs.push(job(0, at(0), 13));
    script.jobs[0].end = End::Adoption {
        to: 1,
        gap: Duration::ZERO,
    };
    script.faults = vec![fault(Fault::Stopped(Servers::All), 1, at(5), FOR_EVER)];

    let timeline = timeline(&script);
    assert!(timeline.contains("client 1: Acquired"), "{timeline}");
}

/// The first attempt replaces the token on two of four nodes, which then refuse to restore it.
#[test]
fn an_adoption_may_be_refused_by_its_own_earlier_attempt() {
    let mut script = script(&[[1, 1, 1, 1], [1, 1, 20, 20]]);
    script.jobs.push(job(0, at(0), 100));
    script.jobs[0].end = End::Adoption {
        to: 1,
        gap: Duration::ZERO,
    };
    for node in 0..4 {
        let refusal = Fault::Erring(Servers::All, Condition::Noreplicas);
        script
            .faults
            .push(fault(refusal, node, at(110), millis(100)));
    }

    let timeline = timeline(&script);
    assert!(timeline.contains("client 1: AcquireFailed"), "{timeline}");
}

/// Node 1 refuses the first slot, so the client closes the connection that has the last one's `SET`.
#[test]
fn a_release_may_miss_a_loss_if_a_refusal_was_never_read() {
    let mut script = script(&[[1, 10, 1], [1, 1, 1]]);
    let refusal = Fault::Erring(Servers::All, Condition::Readonly);
    script.kind = Kind::Semaphore { taken: 2, free: 1 };
    script.jobs = vec![job(0, at(1), 1_300), job(1, at(1_210), 0)];
    script.faults = vec![
        fault(refusal, 1, at(0), millis(1_200)),
        fault(Fault::Vanish { key: 0 }, 2, at(1_200), Duration::ZERO),
    ];

    let timeline = timeline(&script);
    assert!(timeline.contains("outcome: Unknown"), "{timeline}");
}

/// Node 2 keeps the entry of job 1's failed join, and reserves the key for it.
#[test]
fn a_node_with_a_failed_join_may_not_replace_a_faulty_one() {
    let mut script = script(&[[1, 1, 1], [1, 1, 1]]);
    let failure = Fault::FailingScripts {
        command: "publish",
        error: "ERR injected",
    };
    script.ttl = millis(600);
    script.jobs = vec![job(0, at(0), 100), job(1, at(50), 2_000)];
    script.faults = vec![
        fault(failure, 2, at(0), FOR_EVER),
        fault(Fault::Stopped(Servers::All), 0, at(150), FOR_EVER),
    ];

    let timeline = timeline(&script);
    assert!(timeline.contains(" Lost {"), "{timeline}");
}

/// Job 2 has no queue on node 2, and takes the key there again with each rejoin.
#[test]
fn a_node_without_a_queue_may_not_replace_a_faulty_one_beside_a_waiter() {
    let mut script = script(&[[3, 3, 3], [1, 2, 2], [3, 3, 3]]);
    let failure = Fault::FailingScripts {
        command: "pubsub",
        error: "ERR injected",
    };
    script.site.has_short_timeouts = true;
    script.ttl = millis(150);
    script.jobs = vec![job(0, at(5), 0), job(1, at(8), 2_000), job(2, at(9), 0)];
    let hang = Moment::after(1, Phase::Grant, millis(2));
    script.faults = vec![
        fault(failure, 2, at(0), FOR_EVER),
        fault(Fault::Hung(Servers::All), 0, hang, millis(780)),
    ];

    let mut is_lost = false;
    for hold in (0..300).step_by(10) {
        script.jobs[0].hold = millis(hold);
        is_lost |= timeline(&script).contains("client 1: Lost {");
    }
    assert!(is_lost);
}

/// Job 0 gets its lock just after a rejoin, and so keeps its queue entry on the distant node. Its
/// keys vanish, job 3 gets the lock, and that job's release reserves the distant node for the entry.
#[test]
fn a_reservation_for_the_holders_queue_entry_may_hide_a_loss() {
    let mut script = script(&[[5, 1, 1], [1, 1, 2], [1, 1, 1], [1, 1, 1]]);
    script.jobs = vec![
        job(0, at(0), 1_600),
        job(1, at(0), 0),
        job(1, Moment::after(1, Phase::Grant, Duration::ZERO), 0),
        job(2, at(1_100), 200),
        job(3, at(1_200), 0),
    ];
    let full = Fault::Erring(Servers::All, Condition::Oom);
    script.faults = vec![
        fault(full, 2, Moment::At(millis(800)), millis(1_000)),
        fault(Fault::Vanish { key: 0 }, 0, at(1_000), Duration::ZERO),
        fault(Fault::Vanish { key: 0 }, 1, at(1_000), Duration::ZERO),
    ];

    let mut is_hidden = false;
    for hold in 0..30 {
        script.jobs[2].hold = millis(hold);
        let timeline = timeline(&script);
        let is_release = |line: &&str| line.contains("client 0: Released");
        let release = timeline.lines().find(is_release);
        is_hidden |= is_granted_before(&timeline, 0, 3)
            && release.is_some_and(|line| line.contains("outcome: Released"));
    }
    assert!(is_hidden);
}

/// Job 1 gives up before the refresh that would show its reservation, and just after that of job 2.
#[test]
fn each_lost_notification_may_cost_a_refresh_interval() {
    let mut script = script(&[[1], [1], [1]]);
    let loss = Fault::Notifications(Notifications::Lose);
    script.jobs = vec![
        job(0, at(0), 2_600),
        job(1, at(50), 0),
        job(2, at(2_300), 0),
    ];
    script.jobs[1].wait = millis(4_900);
    script.faults = vec![fault(loss, 0, at(2_400), FOR_EVER)];

    let timeline = timeline(&script);
    assert!(timeline.contains("client 1: AcquireFailed"), "{timeline}");
    assert!(is_granted_before(&timeline, 0, 2));
}

#[test]
fn the_remaining_key_of_a_lost_lock_with_at_least_may_block_a_waiter() {
    let mut script = script(&[[1], [1]]);
    let refusal = Fault::Erring(Servers::All, Condition::Readonly);
    script.kind = Kind::MultiKey { keys: 2 };
    script.jobs = vec![job(0, at(0), 200), job(1, at(1_000), 0)];
    script.jobs[0].at_least = millis(500);
    script.jobs[1].wait = millis(6_000);
    script.faults = vec![
        fault(Fault::Vanish { key: 1 }, 0, at(100), Duration::ZERO),
        fault(refusal, 0, at(150), millis(100)),
    ];

    let timeline = timeline(&script);
    assert!(timeline.contains("locked by another holder"), "{timeline}");
}

/// Job 0 lacks node 2. Each try gets that node and passes it to job 1, which takes that for a split
/// vote and doubles its delay. The last try comes just before the lock expires.
#[test]
fn a_waiter_may_miss_the_end_of_at_least_after_split_votes() {
    let mut script = script(&[[1, 1, 5], [5, 5, 1], [1, 1, 1]]);
    script.jobs = vec![job(0, at(0), 0), job(1, at(0), 0)];
    script.jobs[0].at_least = millis(5_000);
    for start in [600, 1_200, 1_800, 2_400, 3_000, 3_600, 4_950] {
        script.jobs.push(JobSpec {
            wait: Duration::ZERO,
            stop: Some(at(start + 20)),
            ..job(2, at(start), 0)
        });
    }

    // The lock expires at 6 s, and the node timeout is 500 ms.
    let timeline = timeline(&script);
    let grant = timeline
        .lines()
        .find(|it| it.contains("client 1: Acquired"));
    let seconds = grant.and_then(|it| it.split_once('s')?.0.parse::<f64>().ok());
    assert!(seconds > Some(6.4), "{timeline}");
}

/// Job 2 is a reader that has queued behind the writer, job 1, which then gives up.
#[test]
fn a_queued_reader_joins_other_readers_beside_two_faulty_nodes() {
    let mut script = script(&[[1; 5], [2; 5], [3; 5]]);
    script.kind = Kind::Shared;
    script.jobs = vec![job(0, at(10), 6_000), job(1, at(50), 0), job(2, at(100), 0)];
    script.jobs[0].is_reader = true;
    script.jobs[1].wait = millis(300);
    script.jobs[2].is_reader = true;
    script.faults = vec![
        fault(
            Fault::Erring(Servers::All, Condition::Oom),
            0,
            at(0),
            FOR_EVER,
        ),
        fault(Fault::Denied(&["pexpire"]), 1, at(150), FOR_EVER),
    ];

    assert!(is_granted_before(&timeline(&script), 0, 2));
}
