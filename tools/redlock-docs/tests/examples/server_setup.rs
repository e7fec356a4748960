//! Follows "Adding or replacing a node" in `docs/server-setup.md`, with the waits that it names.

use redlock_core::{Config, Event, Fence, Instant, LockId};
use redlock_sim::topology::host;
use redlock_sim::{Dialect, Memory, World};
use std::time::Duration;

const PAGE: &str = include_str!("../../../../docs/server-setup.md");
const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(10);
/// Outlasts the delay of an acquire on a server that has just started.
const LONGEST_ACQUIRE: Duration = Duration::from_secs(15);
/// How long a job keeps its lock, or how far a clock is ahead.
const LONG: Duration = Duration::from_secs(600);

/// The ways in which a lock has an effect beyond its TTL.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Job {
    AtLeast,
    Extended,
    /// Gets its fencing token from a server whose clock is ahead.
    Fenced,
}

const JOBS: [Job; 3] = [Job::AtLeast, Job::Extended, Job::Fenced];

/// Returns the numbered step or the paragraph that starts with these words.
fn instruction(start: &str) -> String {
    let (_, section) = PAGE.split_once("### Adding or replacing a node").unwrap();
    let (section, _) = section.split_once("\n#").unwrap();
    let section = section.replace("\n   ", " ");
    let line = section.lines().find(|line| line.starts_with(start));
    line.unwrap().to_owned()
}

/// Returns how long an instruction makes the operator of this job wait.
fn wait_in(start: &str, job: Job) -> Duration {
    let text = instruction(start);
    let term = match job {
        Job::AtLeast => "`at_least`",
        Job::Extended => "extensions",
        Job::Fenced => "clock difference",
    };

    if text.contains("step 2") {
        wait_in("2.", job)
    } else if text.contains(term) {
        LONG
    } else {
        TTL
    }
}

/// Returns the node list that a step names.
fn list_in(step: &str) -> Vec<usize> {
    let text = instruction(step);
    let list = text.split(['{', '}']).nth(1).unwrap();
    list.split(", ").map(|node| node.parse().unwrap()).collect()
}

/// Servers on which a job has run once. Its process has ended, so nothing repairs its lock.
struct Deployment {
    world: World,
    job: Job,
    first_fence: Option<Fence>,
    lock_end: Instant,
}

impl Deployment {
    /// Runs the job with the nodes in `list`, of which it reaches only `quorum`.
    fn after_first_run(job: Job, list: &[usize], quorum: &[usize]) -> Self {
        // The manual counts from 1, so server 0 is unused.
        let mut world = World::new(1);
        for _ in 0..=4 {
            world.add_server(Dialect::Redis7);
        }
        if job == Job::Fenced {
            let ahead = LONG.as_millis().try_into().unwrap();
            world.with_server(quorum[0], |server, now| server.set_clock(ahead, 0, now));
        }

        let client = connect(&mut world, list, quorum);
        let lock_end = world.now().saturating_add(LONG);
        let (lock, first_fence) = try_acquire(&mut world, client, job).unwrap();
        if job == Job::Extended {
            world.with_client(client, |client, now| {
                client.extend(lock, LONG, now).unwrap()
            });
        } else {
            world.release(client, lock);
        }
        world.run_for(SECOND);
        world.crash_client(client);

        Self {
            world,
            job,
            first_fence,
            lock_end,
        }
    }

    /// Tries the job again. Returns whether it got the lock too early, or with too low a token.
    fn is_violated_by(&mut self, list: &[usize], quorum: &[usize]) -> bool {
        let client = connect(&mut self.world, list, quorum);
        let (_, fence) = try_acquire(&mut self.world, client, self.job).unwrap();

        if self.job == Job::Fenced {
            fence <= self.first_fence
        } else {
            self.world.now() < self.lock_end
        }
    }
}

fn connect(world: &mut World, list: &[usize], quorum: &[usize]) -> usize {
    for &node in list {
        world.set_host(&host(node), quorum.contains(&node).then_some(node));
    }

    let urls = list.iter().map(|&node| format!("redis://{}", host(node)));
    let client = world.add_routing_client(Config::builder().nodes(urls).build().unwrap());
    world.run_for(SECOND);
    client
}

fn try_acquire(world: &mut World, client: usize, job: Job) -> Option<(LockId, Option<Fence>)> {
    let request = world.request("job").ttl(TTL).wait(Duration::ZERO);
    let request = match job {
        Job::AtLeast => request.at_least(LONG),
        Job::Extended => request,
        Job::Fenced => request.fenced(),
    };
    world.acquire(client, request);

    let is_grant = |event: &Event| matches!(event, Event::Acquired { .. });
    match world.wait_for(client, LONGEST_ACQUIRE, is_grant)? {
        (_, Event::Acquired { lock, fence, .. }) => Some((lock, fence)),
        _ => None,
    }
}

/// Checks that the wait of an instruction prevents a violation, and that the TTL alone does not.
#[track_caller]
fn check_wait(start: &str, is_violated: impl Fn(Job, Duration) -> bool) {
    for job in JOBS {
        assert!(!is_violated(job, wait_in(start, job)), "{job:?}");
        assert!(is_violated(job, TTL), "{job:?} needs no longer wait");
    }
}

#[test]
fn replacing_a_node_is_safe() {
    check_wait("2.", |job, wait| {
        let mut deployment = Deployment::after_first_run(job, &[1, 2, 3], &[1, 3]);
        deployment.world.run_for(wait);
        deployment.is_violated_by(&list_in("3."), &[2, 4])
    });
}

#[test]
fn the_first_step_keeps_a_lock_of_the_old_list() {
    let mut world = Deployment::after_first_run(Job::AtLeast, &[1, 2, 3], &[1, 3]).world;
    let list = list_in("1.");

    let client = connect(&mut world, &list, &list);

    assert!(try_acquire(&mut world, client, Job::AtLeast).is_none());
    world.run_for(LONG);
    assert!(try_acquire(&mut world, client, Job::AtLeast).is_some());
}

#[test]
fn growing_from_one_node_to_three_is_safe() {
    check_wait("2.", |job, wait| {
        let mut deployment = Deployment::after_first_run(job, &[1], &[1]);
        deployment.world.run_for(wait);
        deployment.is_violated_by(&[1, 2, 3], &[2, 3])
    });
}

#[test]
fn shrinking_from_three_nodes_to_one_is_safe() {
    check_wait("4.", |job, wait| {
        let mut deployment = Deployment::after_first_run(job, &[1, 2, 3], &[2, 3]);
        deployment.world.run_for(wait);
        deployment.is_violated_by(&[1], &[1])
    });
}

#[test]
fn replacing_a_server_at_the_same_address_is_safe() {
    check_wait("To replace a server", |job, wait| {
        let mut deployment = Deployment::after_first_run(job, &[1], &[1]);
        deployment.world.with_server(1, |server, _| server.stop());
        deployment.world.run_for(wait);
        deployment.world.with_server(1, |server, now| {
            server.set_clock(0, 0, now);
            server.restart(Memory::Lose, now);
        });
        deployment.is_violated_by(&[1], &[1])
    });
}
