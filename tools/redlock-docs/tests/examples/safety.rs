//! Follows the rules of `docs/safety.md` for Rust while the holder's network is cut.
//!
//! The table of faults covers the rules that an example shows.

use crate::fixtures::MINUTE;
use futures_lite::{StreamExt as _, stream};
use redlock_sim::MemoryNodes;
use redlock_tokio::Redlock;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

const NAME: &str = "lock:job";
const TICK: Duration = Duration::from_millis(10);

/// Endless work that records when it last ran.
#[derive(Clone, Default)]
struct Work(Arc<Mutex<Option<Instant>>>);

impl Work {
    async fn run(self) {
        loop {
            *self.0.lock().unwrap() = Some(Instant::now());
            sleep(TICK).await;
        }
    }

    /// Cuts the holder off after `delay`, and asserts that this work runs until then, but not once
    /// the next holder has the lock.
    async fn assert_stops_in_time(&self, holder: &Redlock, nodes: &MemoryNodes, delay: Duration) {
        sleep(delay).await;
        nodes.partition(holder);
        let cut_at = Instant::now();

        let next: Redlock = nodes.client();
        let _guard = next.acquire(NAME).wait(MINUTE).await.unwrap();
        let taken_at = Instant::now();
        sleep(MINUTE).await;

        let last_run = self.0.lock().unwrap().unwrap();
        assert!((cut_at..taken_at).contains(&last_run));
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_ends_within_the_remaining_time_needs_no_renewal() {
    let (redlock, nodes): (Redlock, _) = redlock_sim::simulated(3);
    // Slow replies use up part of the TTL, so the TTL itself would be too long.
    for node in 0..3 {
        nodes.set_delay(node, Duration::from_millis(300));
    }
    let work = Work::default();
    let guard = redlock.acquire(NAME).await.unwrap();
    for node in 0..3 {
        nodes.set_delay(node, Duration::ZERO);
    }

    let (_elapsed, ()) = tokio::join!(
        tokio::time::timeout(guard.remaining(), work.clone().run()),
        work.assert_stops_in_time(&redlock, &nodes, TICK),
    );
}

#[tokio::test(start_paused = true)]
async fn a_join_set_stops_spawned_tasks() {
    let (redlock, nodes): (Redlock, _) = redlock_sim::simulated(3);
    let work = Work::default();
    let holding = redlock.acquire(NAME).hold(async |_guard| {
        let mut tasks = JoinSet::new();
        tasks.spawn(work.clone().run());
        tasks.spawn(work.clone().run());
        tasks.join_all().await;
    });

    let (held, ()) = tokio::join!(holding, work.assert_stops_in_time(&redlock, &nodes, MINUTE));

    held.unwrap_err();
}

#[test]
fn threads_that_check_the_guard_end_before_the_closure_returns() {
    const LONGEST_STEP: Duration = Duration::from_secs(4);
    let (redlock, nodes): (redlock_blocking::Redlock, _) = redlock_sim::simulated_manual(3);
    let next: redlock_blocking::Redlock = nodes.client();

    let held = redlock.acquire(NAME).ttl(3 * LONGEST_STEP).hold(|guard| {
        let threads = [LONGEST_STEP * 7 / 10, LONGEST_STEP * 9 / 10].map(|step| {
            let guard = guard.share();
            nodes.clock().spawn(move |clock| {
                while guard.remaining() > LONGEST_STEP {
                    clock.sleep(step);
                }
                clock.now()
            })
        });

        nodes.advance(MINUTE);
        nodes.partition(&redlock);
        let cut_at = nodes.now();
        let ended_at = threads.map(|thread| thread.join());

        assert!(ended_at.iter().all(|end| *end > cut_at));
        next.try_acquire(NAME).lock().unwrap_err()
    });

    assert!(held.unwrap().is_contended());
}

#[tokio::test(start_paused = true)]
async fn a_returned_stream_is_locked_only_if_it_owns_the_guard() {
    let (redlock, nodes): (Redlock, _) = redlock_sim::simulated(3);
    let rival: Redlock = nodes.client();

    let plain = redlock
        .acquire(NAME)
        .hold(async |_guard| stream::repeat(()));
    let _rows = plain.await.unwrap();
    rival.try_acquire(NAME).hold(async |_| ()).await.unwrap();

    let owning = redlock.acquire(NAME).hold(async |guard| {
        // This is `take_until` in the `futures` crate.
        stream::stop_after_future(stream::repeat(()), async move { guard.lost().await }).boxed()
    });
    let mut rows = owning.await.ok().unwrap();
    sleep(MINUTE).await;
    assert!(rows.next().await.is_some());
    assert!(rival.try_acquire(NAME).await.unwrap_err().is_contended());

    nodes.partition(&redlock);
    let _next = rival.acquire(NAME).wait(MINUTE).await.unwrap();
    assert!(rows.next().await.is_none());
}

#[test]
fn a_returned_iterator_is_locked_while_it_owns_a_shared_guard() {
    let (redlock, nodes): (redlock_blocking::Redlock, _) = redlock_sim::simulated_manual(3);
    let rival: redlock_blocking::Redlock = nodes.client();

    let rows = redlock.acquire(NAME).hold(|guard| {
        let guard = guard.share();
        std::iter::repeat_with(move || guard.remaining())
    });
    nodes.advance(MINUTE);
    assert!(rival.try_acquire(NAME).lock().unwrap_err().is_contended());

    drop(rows);
    assert!(rival.acquire(NAME).lock().is_ok());
}
