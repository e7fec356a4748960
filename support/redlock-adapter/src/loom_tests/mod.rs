//! Explores thread interleavings of the production code with loom (`--cfg loom`), up to a
//! preemption bound. The models use one simulated node and virtual time.
//!
//! The test node and clock also use loom's primitives, because loom reorders only the accesses that
//! it sees. A lost wake-up is reported as a deadlock.

mod caller_turns;
mod cell;
mod driver;
mod handover;
mod operations;
mod takeover;

use crate::system::environment::{Clock, Entropy, Environment, Process};
use crate::test_util::{Inline, ms, poll};
use crate::*;
use loom::sync::atomic::AtomicU64;
use loom::sync::{Condvar, Mutex};
use loom::thread::{self, JoinHandle};
use redlock_core::Instant;
use std::future::Future;
use std::io::Write;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64 as Unmodelled, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

/// Loom's default stack is too small for the engine.
const STACK: usize = 64 * 1024;
const MAX_BRANCHES: usize = 20_000;
const MAX_PREEMPTIONS: usize = 3;

/// Runs `scenario` in every interleaving and prints their number.
fn model(name: &str, scenario: impl Fn() + Copy + Send + Sync + 'static) {
    model_within(name, MAX_PREEMPTIONS, scenario);
}

/// Like [`model`], with a lower preemption bound for scenarios with three threads.
fn model_within(
    name: &str,
    preemptions: usize,
    scenario: impl Fn() + Copy + Send + Sync + 'static,
) {
    let mut model = loom::model::Builder::new();
    model.max_branches = MAX_BRANCHES;
    model.preemption_bound = model.preemption_bound.or(Some(preemptions));

    let orders = Arc::new(Unmodelled::new(0));
    let counted = Arc::clone(&orders);
    model.check(move || {
        counted.fetch_add(1, Ordering::Relaxed);
        spawn(scenario).join().unwrap();
    });

    writeln!(
        std::io::stderr(),
        "{name}: {} orders",
        orders.load(Ordering::Relaxed)
    )
    .unwrap();
}

fn spawn<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    thread::Builder::new()
        .stack_size(STACK)
        .spawn(work)
        .unwrap()
}

/// Puts a thread to sleep until it is woken.
#[derive(Default)]
struct ThreadWaker {
    is_woken: Mutex<bool>,
    changed: Condvar,
}

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        *self.is_woken.lock().unwrap() = true;
        self.changed.notify_one();
    }
}

/// Polls `future` until it is ready, and sleeps meanwhile.
fn wait<F: Future + Unpin>(mut future: F) -> F::Output {
    let sleeper = Arc::new(ThreadWaker::default());
    let waker = Waker::from(Arc::clone(&sleeper));
    loop {
        if let Poll::Ready(output) = poll(&mut future, &waker) {
            return output;
        }

        let mut is_woken = sleeper.is_woken.lock().unwrap();
        while !*is_woken {
            is_woken = sleeper.changed.wait(is_woken).unwrap();
        }
        *is_woken = false;
    }
}

/// A manual clock in milliseconds. Other threads may read a stale value until they synchronize.
#[derive(Clone, Default)]
struct ManualClock(Arc<AtomicU64>);

impl ManualClock {
    fn set(&self, millis: u64) {
        self.0.store(millis, Ordering::Release);
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Instant {
        Instant::from_millis(self.0.load(Ordering::Acquire))
    }
}

/// Not modelled, because no model draws from two threads.
#[derive(Default)]
struct FakeEntropy(Unmodelled);

impl Entropy for FakeEntropy {
    fn draw(&self) -> Result<[u8; 16], String> {
        Ok(u128::from(self.0.fetch_add(1, Ordering::Relaxed)).to_be_bytes())
    }
}

/// A process that never forks.
struct UnforkedProcess;

impl Process for UnforkedProcess {
    fn is_forked(&self) -> bool {
        false
    }
}
