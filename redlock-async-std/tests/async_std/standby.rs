//! Waiting callers take the driver's turns, but neither the client nor the user's code depends on
//! them.

use async_io::Async;
use futures_lite::future;
use redlock_async_std::Redlock;
use redlock_async_std::config::{Clock, Instant, SystemClock};
use redlock_test::nodes::{Nodes as _, SimulatedNodes};
use redlock_test::{eventually, ms};
use std::net::{IpAddr, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(20);

fn is_driver_thread() -> bool {
    thread::current().name() == Some("redlock")
}

/// Counts the clock's readings by the driver's thread, which makes at least one per turn.
#[derive(Default)]
struct Turns(AtomicUsize);

impl Clock for Turns {
    fn now(&self) -> Instant {
        if is_driver_thread() {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
        SystemClock.now()
    }
}

impl Turns {
    fn wait_until_callers_take_them(&self, redlock: &Redlock) {
        eventually("the caller reads three grants in a row", || {
            let before = self.0.load(Ordering::Relaxed);
            smol::block_on(cycles(redlock, 3));
            self.0.load(Ordering::Relaxed) == before
        });
    }
}

fn connect(nodes: &SimulatedNodes) -> (Redlock, Arc<Turns>) {
    let turns = Arc::<Turns>::default();
    let builder = Redlock::builder().nodes(nodes.urls());
    let redlock = smol::block_on(builder.clock(Arc::clone(&turns)).connect()).unwrap();
    turns.wait_until_callers_take_them(&redlock);
    (redlock, turns)
}

async fn cycles(redlock: &Redlock, count: usize) {
    for _ in 0..count {
        let guard = redlock.acquire("door").await.unwrap();
        assert!(guard.release().await.unwrap().is_clean());
    }
}

/// A caller that blocks its thread is not polled either.
#[test]
fn a_caller_that_is_no_longer_polled_stops_neither_others_nor_renewals() {
    let nodes = SimulatedNodes::start(1);
    let (redlock, turns) = connect(&nodes);
    let guard = smol::block_on(redlock.acquire("report").ttl(ms(3_000)).into_future()).unwrap();

    let mut stalled = Box::pin(redlock.acquire("report").into_future());
    assert!(smol::block_on(future::poll_once(&mut stalled)).is_none());
    let mut earlier = guard.remaining();
    eventually("a renewal", || {
        let remaining = guard.remaining();
        remaining > std::mem::replace(&mut earlier, remaining)
    });
    smol::block_on(cycles(&redlock, 3));

    // Its drop, as in a panic, gives the turns back to the other callers.
    drop(stalled);
    turns.wait_until_callers_take_them(&redlock);
    assert!(guard.is_held());
}

#[test]
fn a_connector_runs_only_on_the_driver_thread() {
    let nodes = SimulatedNodes::start(1);
    let (sender, polls) = mpsc::channel();
    let connector = move |host: String, port| {
        let sender = sender.clone();
        async move {
            for _ in 0..1_000 {
                _ = sender.send(is_driver_thread());
                future::yield_now().await;
            }
            Async::<TcpStream>::connect((host.parse::<IpAddr>().unwrap(), port)).await
        }
    };

    let builder = Redlock::builder().nodes(nodes.urls());
    let redlock = smol::block_on(builder.connector(connector).connect()).unwrap();
    smol::block_on(cycles(&redlock, 3));

    let polls = Vec::from_iter(polls.try_iter());
    assert!(polls.len() >= 1_000 && !polls.contains(&false));
}

#[test]
fn a_callback_and_a_task_can_block_on_their_own_acquires() {
    let nodes = SimulatedNodes::start(1);
    let (redlock, _) = connect(&nodes);
    let (sender, finished) = mpsc::channel();

    smol::block_on(async {
        let guard = redlock.acquire("brief").ttl(ms(1_000)).no_renewal();
        let guard = guard.await.unwrap();
        let in_callback = redlock.clone();
        guard.on_lost(move |_| {
            smol::block_on(cycles(&in_callback, 3));
            sender.send(()).unwrap();
        });

        // The outer acquire is the latest one to wait whenever the inner loop has none.
        let outer = redlock.acquire("brief").into_future();
        let inner = async { smol::block_on(cycles(&redlock, 20)) };
        assert!(future::zip(outer, inner).await.0.is_ok());
        finished.recv_timeout(TIMEOUT).unwrap();
    });
}
