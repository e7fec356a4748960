//! Scripts for situations that seeds reach too rarely. Unlike a seed, they keep their meaning if a
//! scenario changes.

use super::{ClientSpec, Fault, FaultSpec, JobSpec, Kind, Moment, Phase, Script, SitePlan, run};
use crate::simulate::Topology;
use redlock_sim::Link;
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

/// Runs a script that must satisfy all rules, and returns its timeline.
fn timeline(script: &Script) -> String {
    let outcome = run(script, None, true);
    assert_eq!(outcome.violations, [""; 0], "{}{script}", outcome.timeline);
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
    script.faults.push(FaultSpec {
        fault: Fault::Vanish { key: 0 },
        nodes: vec![0],
        start: Moment::after(0, Phase::Finish, millis(5)),
        span: Duration::ZERO,
    });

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
