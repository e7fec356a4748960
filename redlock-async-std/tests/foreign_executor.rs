//! Runs the driver on an executor that never runs `async-io`'s reactor.
//!
//! This is a program of its own, because any thread in `async_io::block_on` would run the reactor.
#![cfg(test)]

use futures_lite::future;
use redlock_async_std::Redlock;
use redlock_async_std::transport::BoxFuture;
use redlock_test::nodes::{Nodes as _, SimulatedNodes};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

const LONG: Duration = Duration::from_secs(60);
const CYCLES: usize = 50;
/// A driver needs a few polls for each command. One that spins is polled thousands of times.
const MAX_POLLS_PER_CYCLE: usize = 50;

/// Connects a client whose driver runs on a plain thread, and adds its polls to `polls`.
async fn connect(nodes: &SimulatedNodes, polls: &Arc<AtomicUsize>) -> Redlock {
    let polls = Arc::clone(polls);
    let spawn = move |mut driver: BoxFuture<()>| {
        let polls = Arc::clone(&polls);
        let counted = future::poll_fn(move |cx| {
            polls.fetch_add(1, Ordering::Relaxed);
            driver.as_mut().poll(cx)
        });
        thread::spawn(|| future::block_on(counted));
    };

    let builder = Redlock::builder().nodes(nodes.urls()).spawn_with(spawn);
    builder.connect().await.unwrap()
}

#[test]
fn acquires_waiters_and_renewals_do_not_make_the_driver_spin() {
    let nodes = SimulatedNodes::start(1);
    let polls = Arc::new(AtomicUsize::new(0));
    let assert_no_spin = |step: &str, cycles: usize| {
        let count = polls.swap(0, Ordering::Relaxed);
        assert!(
            count <= cycles * MAX_POLLS_PER_CYCLE,
            "{step}: {count} polls"
        );
    };

    future::block_on(async {
        let holder = connect(&nodes, &polls).await;
        let waiter = connect(&nodes, &polls).await;
        let acquire =
            |redlock: &Redlock| redlock.acquire("door").ttl(LONG).wait(LONG).into_future();

        for _ in 0..CYCLES {
            let guard = acquire(&holder).await.unwrap();
            assert!(guard.release().await.unwrap().is_clean());
        }
        assert_no_spin("acquire", CYCLES);

        for _ in 0..CYCLES {
            let guard = acquire(&holder).await.unwrap();
            let mut waiting = Box::pin(acquire(&waiter));
            assert!(future::poll_once(&mut waiting).await.is_none());
            // This reply follows the refusal, so the waiter is queued.
            let found = waiter.holder("door").await.unwrap();
            assert!(found.is_some());

            guard.release().await.unwrap();
            waiting.await.unwrap().release().await.unwrap();
        }
        assert_no_spin("waiter", 2 * CYCLES);

        let mut events = holder.events();
        let guard = holder
            .acquire("door")
            .ttl(Duration::from_secs(3))
            .await
            .unwrap();
        let first_deadline = guard.valid_until();
        let renewed = async {
            while guard.valid_until() == first_deadline {
                events.next().await.unwrap();
            }
        };
        guard.until_lost(renewed).await.unwrap();
        assert!(guard.release().await.unwrap().is_clean());
        assert_no_spin("renewal", 2);
    });
    nodes.wait_until_empty();
}
