//! A process that has too little processor for a while: all that the engine is asked to do takes time.

use crate::harness::*;
use redlock_core::{Event, Instant};
use std::time::Duration;

const NODES: u8 = 3;
/// What it takes to write a command, or to read an answer. With so many locks that is half of what there is.
const WORK: Duration = Duration::from_micros(125);
const LOCKS: usize = 2_000;
/// How many answers are read from a node before the others have their turn.
const AT_ONCE: usize = 1_000;

/// A driver that takes its turns, for which the clock goes on by the work that it has done.
struct BusyDriver {
    bench: Bench,
    /// Answers that no one has read yet.
    unread: Vec<usize>,
    commands: usize,
}

impl BusyDriver {
    fn work(&mut self, pieces: usize) {
        self.bench.now = self.bench.now.saturating_add(WORK * u32::try_from(pieces).unwrap());
    }

    /// What was written, and is answered at once.
    fn write(&mut self) {
        self.bench.drain();
        for node in 0..NODES {
            if self.bench.is_wanted(node) {
                self.bench.up(node);
                self.unread[usize::from(node)] = 0;
            }
            let sent = self.bench.sent(node).len();
            self.unread[usize::from(node)] += sent;
            self.commands += sent;
            self.work(sent);
        }
    }

    fn turn(&mut self) {
        self.bench.client.handle_timeout(self.bench.now);
        self.write();
        for node in 0..NODES {
            let some = self.unread[usize::from(node)].min(AT_ONCE);
            if some > 0 && self.bench.is_connected(node) {
                self.unread[usize::from(node)] -= some;
                self.bench.feed(node, &OK.repeat(some));
                self.work(some);
                self.write();
            }
        }
    }

    fn until(&mut self, end: Instant) {
        while self.bench.now < end {
            self.turn();
            if self.unread.iter().all(|unread| *unread == 0) {
                let due = self.bench.client.poll_timeout().expect("locks to be renewed").at;
                self.bench.now = self.bench.now.max(due.min(end));
            }
        }
    }
}

#[test]
fn r16_a_process_that_stood_still_catches_up_with_all_its_locks() {
    let mut bench = Bench::new(NODES);
    for lock in 0..LOCKS {
        let request = bench.request(&format!("lock{lock}")).auto_renew(Duration::MAX);
        bench.hold_by(request);
        bench.now = bench.now.saturating_add(Duration::from_millis(1));
    }
    bench.forget();
    let mut driver = BusyDriver { bench, unread: vec![0; usize::from(NODES)], commands: 0 };
    driver.until(at(30_000));
    driver.bench.now = at(34_000);
    driver.until(at(60_000));
    let told = driver.bench.told();
    let lost = told.iter().filter(|event| matches!(event, Event::Lost { .. })).count();
    let disconnects: u32 = (0..NODES).map(|node| driver.bench.disconnects(node)).sum();
    assert_eq!((lost, disconnects), (0, 0), "after {} commands", driver.commands);
}

/// Whoever is late finds answers that are late for the same reason: it may take him as long again to read them.
#[test]
fn r11_no_node_is_given_up_before_it_was_read() {
    let mut bench = Bench::new(NODES);
    bench.hold("orders");
    bench.try_acquire("others");
    bench.stopped_until(5_000);
    // A user's call comes first, then the driver's turn.
    bench.try_acquire("more");
    bench.stopped_until(5_150);
    bench.client.handle_timeout(bench.now);
    bench.drain();
    for node in 0..NODES {
        bench.reply(node, OK);
        bench.now = bench.now.saturating_add(ms(150));
    }
    assert!((0..NODES).all(|node| bench.disconnects(node) == 0));
}
