//! Memory, threads and descriptors of a client: none grows, all end with it. In a process of its own, one test at a time.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    clippy::wildcard_enum_match_arm,
    clippy::std_instead_of_core,
    clippy::std_instead_of_alloc,
    reason = "tests"
)]
#![cfg(target_os = "linux")]

use core::time::Duration;
use redlock_blocking::{Clock, Instant, LostReason, NodeState, Redlock, SystemClock};
use redlock_test::nodes::{Nodes, RealNodes, SimulatedNodes};
use redlock_test::{Fault, FaultyNode, eventually, ms, programs, requires, within};
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

fn alone() -> MutexGuard<'static, ()> {
    ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner)
}

fn now() -> Instant {
    SystemClock.now()
}

fn client(nodes: &dyn Nodes) -> Redlock {
    let redlock = Redlock::builder().nodes(nodes.urls()).retry_delay(ms(5), ms(20)).connect().unwrap();
    eventually("all nodes are ready", || redlock.nodes().iter().all(|node| node.state == NodeState::Ready));
    redlock
}

fn threads(name: &str) -> usize {
    let tasks = fs::read_dir("/proc/self/task").unwrap().flatten();
    let names = tasks.filter_map(|task| fs::read_to_string(task.path().join("comm")).ok());
    names.filter(|comm| comm.trim().starts_with(name)).count()
}

fn descriptors() -> usize {
    fs::read_dir("/proc/self/fd").unwrap().count()
}

fn resident() -> usize {
    let pages = fs::read_to_string("/proc/self/statm").unwrap();
    pages.split_whitespace().nth(1).unwrap().parse::<usize>().unwrap() * 4096
}

/// CPU time of this process.
fn cpu() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap())
}

/// Every other clock is slowed down or hurried by whoever corrects the time, or stands still while the machine sleeps.
#[test]
fn r13_time_is_counted_with_suspends_and_without_corrections() {
    use rustix::time::{ClockId, clock_gettime};
    let read = |clock| {
        let time = clock_gettime(clock);
        Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap())
    };
    let asleep = read(ClockId::Boottime).saturating_sub(read(ClockId::Monotonic));
    let before = read(ClockId::MonotonicRaw) + asleep;
    let now = Duration::from_nanos(SystemClock.now().as_nanos());
    let after =
        read(ClockId::MonotonicRaw) + read(ClockId::Boottime).saturating_sub(read(ClockId::Monotonic));
    assert!(before.saturating_sub(ms(10)) <= now && now <= after + ms(10), "{before:?} {now:?} {after:?}");
}

/// The system's clock, and an hour later once the machine has slept for that long.
#[derive(Clone, Default)]
struct Sleeper(Arc<AtomicBool>);

impl Clock for Sleeper {
    fn now(&self) -> Instant {
        let slept = Duration::from_secs(if self.0.load(Ordering::SeqCst) { 3_600 } else { 0 });
        SystemClock.now().saturating_add(slept)
    }
}

#[test]
fn r13_a_suspended_machine_hears_of_the_loss_soon_after_waking() {
    let _alone = alone();
    let cluster = SimulatedNodes::start(3);
    let clock = Sleeper::default();
    let redlock = Redlock::builder().nodes(cluster.urls()).clock(clock.clone()).connect().unwrap();
    let guard = redlock.acquire("door").ttl(Duration::from_secs(60)).lock().unwrap();
    let (said, heard) = std::sync::mpsc::channel();
    guard.on_lost(move |reason| said.send(reason).unwrap());
    clock.0.store(true, Ordering::SeqCst);
    // And what a busy machine takes.
    assert_eq!(heard.recv_timeout(ms(5_000)), Ok(LostReason::Expired));
}

#[requires(servers)]
#[test]
fn memory_does_not_grow_with_the_names_of_locks() {
    let _alone = alone();
    // Not in this process, whose memory is looked at.
    let program = programs().next().unwrap();
    let cluster = RealNodes::start(program, 3);
    let redlock = client(&cluster);
    let cycles = |from: usize, to: usize| {
        for index in from..to {
            redlock.acquire(format!("{index:064}")).lock().unwrap().release().unwrap();
        }
    };
    cycles(0, 1_000);
    let before = resident();
    cycles(1_000, 4_000);
    let grown = resident().saturating_sub(before);
    assert!(grown < 2 << 20, "{grown} bytes");
    for node in 0..3 {
        eventually("no key is left", || cluster.keys(node) == 0);
    }
}

#[test]
fn r20_threads_and_descriptors_end_with_the_client() {
    let _alone = alone();
    let cluster = SimulatedNodes::start(3);
    eventually("earlier clients are gone", || threads("redlock") == threads("redlock-node"));
    let before = descriptors();
    let redlock = client(&cluster);
    let guards: Vec<_> = (0..50).map(|index| redlock.acquire(format!("{index}")).lock().unwrap()).collect();
    eventually("there is one for all locks", || threads("redlock") == threads("redlock-node") + 1);
    drop((guards, redlock));
    for _ in 0..10 {
        let redlock = client(&cluster);
        let guard = redlock.acquire("door").lock().unwrap();
        drop(redlock);
        assert!(guard.is_held());
    }
    eventually("all threads end", || threads("redlock") == threads("redlock-node"));
    eventually("all descriptors are closed", || descriptors() <= before);
}

#[test]
fn a_resolver_gathers_no_threads() {
    let _alone = alone();
    let bad = FaultyNode::start(Fault::Unresolvable);
    let builder = Redlock::builder().node(bad.url()).connect_timeout(ms(100)).handshake_timeout(ms(10));
    let redlock = builder.connect_lazy().unwrap();
    let most_seen = std::cell::Cell::new(0);
    within(ms(600), || {
        most_seen.set(most_seen.get().max(threads("redlock-resolve")));
        false
    });
    assert!(most_seen.get() <= 1, "{}", most_seen.get());
    drop(redlock);
}

#[test]
fn waiting_costs_no_cpu() {
    let _alone = alone();
    let cluster = SimulatedNodes::start(3);
    let (ann, bob) = (client(&cluster), client(&cluster));
    let guard = ann.acquire("door").ttl(Duration::from_secs(30)).auto_renew(Duration::MAX).lock().unwrap();
    let (start, before) = (now(), cpu());
    assert!(bob.acquire("door").wait(ms(1_000)).lock().is_err());
    let busy = cpu().saturating_sub(before);
    let took = now().saturating_duration_since(start);
    // Nodes included, and with many rounds a second.
    assert!(busy * 2 < took, "{busy:?} of {took:?}");
    drop(guard);
    // Idle.
    drop(bob);
    let (start, before) = (now(), cpu());
    eventually("a while has passed", || {
        std::thread::sleep(ms(50));
        now().saturating_duration_since(start) > ms(500)
    });
    let busy = cpu().saturating_sub(before);
    assert!(busy < ms(100), "{busy:?}");
}
