//! Locks over several resources beside clients that want one of these each.

use std::time::Duration;

use redlock_core::{AcquireErrorKind, AcquireRequest, Event, Instant, LockId, OperationId};
use redlock_sim::World;

use crate::fairness::world;
use crate::harness::*;

/// Clients that loop: ask for the same resources each time, hold them, release, ask again.
struct Loops {
    world: World,
    wants: Vec<&'static [&'static str]>,
    held: Vec<Option<(Instant, LockId)>>,
    asked: Vec<Instant>,
    grants: Vec<u32>,
    longest: Vec<Duration>,
}

const HOLD: Duration = ms(5);

impl Loops {
    fn new(wants: &[&'static [&'static str]]) -> Self {
        let world = world(wants.len(), Duration::from_micros(250));
        let count = wants.len();
        Self {
            asked: vec![world.now(); count],
            world,
            wants: wants.to_vec(),
            held: vec![None; count],
            grants: vec![0; count],
            longest: vec![Duration::ZERO; count],
        }
    }

    fn ask(&mut self, client: usize) {
        self.asked[client] = self.world.now();
        let request = AcquireRequest::all(self.wants[client].iter().copied(), self.world.entropy());
        self.world.acquire(client, request.ttl(ms(10_000)).wait(ms(60_000)));
    }

    fn run(&mut self, span: Duration) {
        let end = self.world.now().saturating_add(span);
        (0..self.wants.len()).for_each(|client| self.ask(client));
        while self.world.now() < end {
            let next = self.held.iter().flatten().map(|(until, _)| *until).min().unwrap_or(end).min(end);
            if !self.world.step_until(next) {
                self.world.run_until(next);
            }
            for client in 0..self.wants.len() {
                for (_, event) in self.world.take_events(client) {
                    match event {
                        Event::Acquired { lock, .. } => self.granted(client, lock),
                        Event::AcquireFailed { error, .. } => panic!("{error}"),
                        Event::Released { .. } => self.ask(client),
                        Event::Lost { .. } => panic!("{event:?}"),
                        _ => {}
                    }
                }
                if let Some((_, lock)) = self.held[client].take_if(|(until, _)| *until <= self.world.now()) {
                    self.world.release(client, lock);
                }
            }
        }
        for client in 0..self.wants.len() {
            self.longest[client] = self.longest[client].max(self.waits(client));
        }
    }

    fn waits(&self, client: usize) -> Duration {
        let is_waiting = self.held[client].is_none();
        if is_waiting {
            self.world.now().saturating_duration_since(self.asked[client])
        } else {
            Duration::ZERO
        }
    }

    fn granted(&mut self, client: usize, lock: LockId) {
        let waited = self.waits(client);
        self.longest[client] = self.longest[client].max(waited);
        self.grants[client] += 1;
        for (other, _) in self.held.iter().enumerate().filter(|(_, held)| held.is_some()) {
            let shares = self.wants[client].iter().any(|name| self.wants[other].contains(name));
            assert!(!shares, "two owners: {client} and {other}");
        }
        self.held[client] = Some((self.world.now().saturating_add(HOLD), lock));
    }
}

/// A fair queue would give it both in a few turns. Now and then a lock that is handed over is left free for 100 ms, for those who poll.
#[test]
fn who_wants_both_is_not_starved_by_those_who_want_one() {
    let mut loops = Loops::new(&[&["a"], &["a"], &["b"], &["b"], &["a", "b"]]);
    loops.run(ms(3_000));
    let (grants, longest) = (&loops.grants, &loops.longest);
    assert!(grants[4] >= 60, "{grants:?}");
    assert!(longest[4] <= ms(300), "{longest:?}");
    assert!(grants[..4].iter().all(|grants| *grants >= 60), "{grants:?}");
}

#[test]
fn crossed_orders_do_not_wait_for_each_other() {
    let mut loops = Loops::new(&[&["a", "b"], &["b", "a"], &["b", "c", "a"], &["c", "b"]]);
    loops.run(ms(3_000));
    let (grants, longest) = (&loops.grants, &loops.longest);
    assert!(grants.iter().all(|grants| *grants >= 60), "{grants:?}");
    assert!(longest.iter().all(|longest| *longest <= ms(300)), "{longest:?}");
}

#[test]
fn the_error_names_the_lock_that_is_in_the_way() {
    for wait in [0, 50] {
        let mut world = world(2, Duration::from_micros(250));
        let request = world.request("b").ttl(ms(20_000));
        world.acquire(0, request);
        world.run_for(ms(10));
        let request = AcquireRequest::all(["a", "b", "c"], world.entropy()).wait(ms(wait));
        world.acquire(1, request);
        let failed = world.wait_for(1, ms(1_000), |event| matches!(event, Event::AcquireFailed { .. }));
        let Some((_, Event::AcquireFailed { error, .. })) = failed else { panic!("{failed:?}") };
        let text = error.to_string();
        assert!(text.contains("held by another owner (`b`, expires in "), "{text}");
        assert!(!text.contains("no reply") && !text.contains("since released"), "{text}");
    }
}

// ---- to the byte ----

/// It sits, behind an owner who hears that it does, and has the lock for 5 s more.
const SITS: &[u8] = b"*6\r\n:0\r\n:3\r\n:0\r\n:1\r\n$3\r\nann\r\n:5000\r\n";

/// A node says that it has come to this token's turn.
fn tell(bench: &mut Bench, node: u8, token: usize, key: &str) {
    let text = format!("have{}{key}", bench.token(token));
    let push = format!(">3\r\n$7\r\nmessage\r\n$1\r\nx\r\n${}\r\n{text}\r\n", text.len());
    bench.reply(node, push.as_bytes());
}

/// One that has `a`, since `b` is in the way, and waits for that in line.
fn waiting() -> (Bench, OperationId) {
    let mut bench = Bench::with(3, |config| config.wake_ups(true).retry_delay(ms(50), ms(250)));
    let operation = bench.ask(AcquireRequest::all(["b", "a"], [9; 16]).wait(ms(60_000)));
    let sent = bench.sent_to_all();
    assert!(sent.len() == 1 && sent[0].ends_with(" 2 a b T1 10000"), "all at once first: {sent:?}");
    bench.reply_all(ZERO);
    let sent = bench.sent_to_all();
    assert!(sent[0].ends_with(" 2 a b T1") && sent[1..] == ["SET a T2 NX PX 10000"], "{sent:?}");
    bench.reply_all(ZERO);
    bench.reply_all(OK);
    assert_eq!(bench.sent_to_all(), ["SET b T3 NX PX 10000"]);
    bench.reply_all(NIL);
    let sits = "EVAL queue-join 2 b b:redlock-waiting T4 10000 1 0";
    assert_eq!(bench.sent_to_all(), ["DELEX b IFEQ T3", sits]);
    bench.reply_all(ZERO);
    bench.reply_all(SITS);
    bench.nothing_told();
    (bench, operation)
}

/// If it counted from the first key, the lock would be believed in when that has ended.
#[test]
fn what_was_had_one_by_one_is_taken_over_by_an_attempt_as_any_other() {
    let (mut bench, _) = waiting();
    bench.at(2_000);
    bench.forget();
    (0..2).for_each(|node| tell(&mut bench, node, 4, "b"));
    assert_eq!(bench.sent_to_all(), ["SET b T4 IFEQ T4 PX 10000"]);
    bench.reply_all(OK);
    bench.nothing_told();
    assert_eq!(bench.sent_to_all(), ["EVAL adopt 2 a b T5 10000 T2 T4 2"]);
    bench.at(2_010);
    bench.reply(0, ONE);
    bench.nothing_told();
    bench.reply(1, ONE);
    let (lock, deadline) = bench.acquired();
    assert_eq!(deadline, 2_000 + 9_898);
    assert_eq!(bench.sent(2), ["DELEX a IFEQ T2", "EVAL queue-leave 2 b b:redlock-waiting T4 0 1"]);
    assert!(bench.is_held(lock));
}

#[test]
fn what_it_holds_while_it_waits_is_renewed_and_told_to_nobody() {
    let (mut bench, operation) = waiting();
    let (mut renewals, end) = (0, 30_000);
    bench.play(
        end,
        |_| true,
        |_, command| {
            renewals += u32::from(command.starts_with("SET a T2 IFEQ T2 "));
            let sits = command.contains(" queue-refresh ");
            Some(
                if sits {
                    SITS
                } else if command.starts_with("SET ") {
                    OK
                } else {
                    ONE
                }
                .to_vec(),
            )
        },
    );
    assert!(renewals >= 9, "{renewals}");
    bench.nothing_told();
    bench.forget();
    bench.cancel(operation);
    let error = bench.acquire_failed();
    assert_eq!((&error.kind, error.resource.as_str()), (&AcquireErrorKind::Cancelled, "`a`, `b`"));
    let sent = bench.sent_to_all();
    assert!(sent.contains(&"DELEX a IFEQ T2".into()), "{sent:?}");
}

/// Who has lost it cannot know who has it now: all is given back, and asked for anew.
#[test]
fn a_key_that_is_lost_while_it_waits_for_the_next_is_no_lock() {
    let (mut bench, _) = waiting();
    (0..2).for_each(|node| tell(&mut bench, node, 4, "b"));
    assert_eq!(bench.sent_to_all(), ["SET b T4 IFEQ T4 PX 10000"]);
    bench.reply_all(OK);
    bench.forget();
    bench.reply_all(ZERO);
    bench.nothing_told();
    let sent = bench.sent_to_all();
    assert!(sent[0].ends_with(" 2 a b T5"), "{sent:?}");
    assert_eq!(sent[1..], ["DELEX a IFEQ T2", "EVAL queue-leave 2 b b:redlock-waiting T4 0 1"]);
    bench.at(250);
    let sent = bench.sent_to_all();
    assert!(sent.len() == 1 && sent[0].ends_with(" 2 a b T6 10000"), "{sent:?}");
}

/// Otherwise the first in line lies beside a free lock until its own attempt is made anew.
#[test]
fn who_waits_for_one_of_several_keys_is_served_with_their_release() {
    let mut bench = Bench::with(3, |config| config.wake_ups(true));
    bench.ask(AcquireRequest::all(["a", "b"], [9; 16]));
    bench.sent_to_all();
    bench.reply_all(ONE);
    let (lock, _) = bench.acquired();
    let text = format!("wait{}b", bench.token(1));
    bench.reply(0, format!(">3\r\n$7\r\nmessage\r\n$1\r\nx\r\n${}\r\n{text}\r\n", text.len()).as_bytes());
    bench.release(lock);
    let sent = bench.sent_to_all();
    let served = ["a", "b"].map(|key| format!("EVAL queue-leave 2 {key} {key}:redlock-waiting T1 0 1"));
    assert!(sent[0].ends_with(" 2 a b T1") && sent[1..] == served, "{sent:?}");
}

#[test]
fn a_node_that_rejects_a_granted_lock_is_reported_once() {
    for order in [[2, 0, 1], [0, 1, 2]] {
        let mut bench = Bench::new(3);
        for (names, expected) in [(["a", "b"], 1), (["c", "d"], 0)] {
            bench.ask(AcquireRequest::all(names, [expected; 16]));
            for node in order {
                let crossslot = b"-CROSSSLOT Keys in request don't hash to the same slot\r\n";
                bench.reply(node, if node == 2 { crossslot } else { ONE });
            }
            let is_report =
                |event: &&Event| matches!(event, Event::NodeExcluded { node: id, .. } if *id == node(2));
            let events = [bench.told(), bench.notices()].concat();
            assert_eq!(events.iter().filter(is_report).count(), usize::from(expected), "{events:?}");
        }
    }
}
