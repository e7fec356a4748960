//! Blocking clients on a manual clock.
#![allow(clippy::unwrap_used, reason = "tests")]

use core::time::Duration;
use redlock_blocking::{Event, Instant, LostReason, Redlock};
use redlock_sim::{ManualNodes, Memory, simulated_blocking, simulated_manual};
use std::sync::mpsc;
use std::thread;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn advancing_runs_the_renewals() {
    let (redlock, nodes): (Redlock, _) = simulated_manual(3);
    let mut events = redlock.events();
    let guard = redlock.acquire("job").ttl(9 * SECOND).auto_renew(Duration::MAX).lock().unwrap();
    nodes.advance(MINUTE);
    assert_eq!((redlock.now(), guard.is_held()), (Instant::from_secs(60), true));
    let renewals =
        core::iter::from_fn(|| events.try_next()).filter(|event| matches!(event, Event::Renewed { .. }));
    assert!((18..=25).contains(&renewals.count()));
}

#[test]
fn a_callback_runs_at_the_time_of_the_loss_and_can_call_the_client() {
    let (redlock, nodes): (Redlock, _) = simulated_manual(3);
    let guard = redlock.acquire("job").ttl(10 * SECOND).lock().unwrap();
    let (client, (sender, result)) = (redlock.clone(), mpsc::channel());
    guard.on_lost(move |reason| {
        sender.send((reason, client.now(), client.acquire("other").lock().is_ok())).unwrap()
    });
    let deadline = guard.valid_until();
    nodes.advance(MINUTE);
    assert_eq!(result.try_recv(), Ok((LostReason::Expired, deadline, true)));
}

#[test]
fn a_blocking_call_moves_the_clock() {
    let (holder, nodes): (Redlock, _) = simulated_manual(3);
    let waiter: Redlock = nodes.client();
    let guard = holder.acquire("job").auto_renew(Duration::MAX).lock().unwrap();
    assert!(waiter.acquire("job").wait(MINUTE).lock().unwrap_err().kind.is_contended());
    let start = nodes.now();
    assert!((60..62).contains(&(start.as_millis() / 1_000)), "{start:?}");
    assert_eq!(guard.wait_lost(MINUTE), None);
    assert_eq!(nodes.now(), start.saturating_add(MINUTE));

    nodes.crash(&holder);
    assert!(waiter.try_acquire("job").lock().is_err());
    assert!(waiter.acquire("job").wait(MINUTE).lock().is_ok());
}

#[test]
fn another_thread_waits_for_the_clock() {
    let (holder, nodes): (Redlock, _) = simulated_manual(3);
    let waiter: Redlock = nodes.client();
    let guard = holder.acquire("job").auto_renew(Duration::MAX).lock().unwrap();
    let acquiring = waiter.acquire("job").wait(MINUTE).start();
    let waiting = thread::spawn(move || acquiring.wait());
    nodes.advance(30 * SECOND);
    assert!(!waiting.is_finished());
    drop(guard);
    assert!(waiting.join().unwrap().unwrap().is_held());
    assert_eq!(nodes.now(), Instant::from_secs(30));
}

#[test]
fn a_seed_decides_the_run() {
    let trace = |seed| {
        let nodes = ManualNodes::new(3, seed);
        let redlock = nodes.builder::<Redlock>().key_prefix("app:").connect().unwrap();
        let guard = redlock.acquire("job").auto_renew(Duration::MAX).lock().unwrap();
        nodes.set_delay(0, SECOND / 100);
        nodes.kill(1);
        nodes.advance(5 * SECOND);
        nodes.revive(1, Memory::Keep);
        nodes.advance(MINUTE);
        nodes.lose("job");
        assert!(guard.wait_lost(MINUTE).is_some());
        format!("{:?} {}", nodes.now(), nodes.with(1, |server, _| format!("{:?}", server.log())))
    };
    assert!((0..10).all(|_| trace(7) == trace(7)));
    assert_ne!(trace(7), trace(8));
}

#[test]
fn dropping_the_nodes_closes_their_clients() {
    let (redlock, nodes): (Redlock, _) = simulated_manual(3);
    let guard = redlock.acquire("job").lock().unwrap();
    drop(nodes);
    assert_eq!(guard.lost_reason(), Some(LostReason::Closed));
    assert!(redlock.acquire("other").lock().is_err());
}

#[test]
fn real_time_nodes_lose_a_lock_with_a_key_prefix() {
    let (_plain, nodes): (Redlock, _) = simulated_blocking(1);
    let redlock = Redlock::builder().nodes(nodes.urls()).key_prefix("app:").connect().unwrap();
    let guard = redlock.acquire("job").lock().unwrap();
    nodes.lose("job");
    assert!(guard.extend(MINUTE).is_err() && !guard.is_held());
}
