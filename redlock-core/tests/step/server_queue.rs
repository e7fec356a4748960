//! One client as a waiter or as an awaited holder: the notifications it gets and the commands it sends.

use redlock_core::{AcquireRequest, Event, Holder, Limits, LockId};

use crate::harness::*;

/// First in the queue with ticket 3, behind a subscribed holder that has 5 s left.
const QUEUED: &[u8] = b"*6\r\n:0\r\n:3\r\n:0\r\n:1\r\n$3\r\nann\r\n:5000\r\n";
const RESERVED: &[u8] = b"*6\r\n:1\r\n:0\r\n:0\r\n:0\r\n$2\r\nme\r\n:5000\r\n";
const CONFIRM: &str = "SET orders T2 IFEQ T2 PX 10000";

fn script(name: &str, arguments: &str) -> String {
    format!("EVAL queue-{name} 2 orders orders:redlock-waiting {arguments}")
}

fn by_digest(eval: &str) -> String {
    eval.replace("EVAL", "EVALSHA")
}

/// Returns a client whose first attempt was refused at 0 ms, and whose join is unanswered.
fn joining(configure: impl FnOnce(AcquireRequest) -> AcquireRequest) -> Bench {
    let mut bench = Bench::with(3, |config| config.wake_ups(true).retry_delay(ms(50), ms(250)));
    let request = configure(bench.request("orders").wait(ms(60_000)));
    bench.ask(request);
    let is_script = bench.sent_to_all()[0].starts_with("EVAL");
    bench.reply_all(if is_script { ZERO } else { NIL });
    assert_eq!(bench.sent_to_all(), ["DELEX orders IFEQ T1".into(), script("join", "T2 10000 1 0")]);
    bench.reply_all(ZERO);
    bench
}

fn waiting_with(configure: impl FnOnce(AcquireRequest) -> AcquireRequest) -> Bench {
    let mut bench = joining(configure);
    bench.reply_all(QUEUED);
    bench.told();
    bench
}

fn waiting() -> Bench {
    waiting_with(|request| request)
}

pub(crate) fn notify(bench: &mut Bench, node: u8, code: &str, token: usize) {
    let push = message(bench, code, token);
    bench.reply(node, push.as_bytes());
}

fn message(bench: &Bench, code: &str, token: usize) -> String {
    let text = format!("{code}{}orders", bench.token(token));
    format!(">3\r\n{}{}{}", bulk("message"), bulk("redlock:x"), bulk(&text))
}

fn reserve_quorum(bench: &mut Bench) {
    (0..2).for_each(|node| notify(bench, node, "have", 2));
}

/// Grants the lock on nodes 0 and 1. Node 2 still has the previous holder's key.
fn grant_on_two(bench: &mut Bench, yes: &[u8], no: &[u8]) -> LockId {
    reserve_quorum(bench);
    (0..2).for_each(|node| bench.reply(node, yes));
    bench.reply(2, no);
    let (lock, _) = bench.acquired();
    bench.forget();
    lock
}

#[test]
fn only_the_confirmation_grants_and_validity_counts_from_it() {
    let mut bench = waiting();
    bench.at(2_000);
    (0..3).for_each(|_| notify(&mut bench, 0, "have", 2));
    assert!(bench.sent_to_all().is_empty(), "a repeated notification counts once");
    notify(&mut bench, 2, "have", 2);
    assert_eq!(bench.sent_to_all(), [CONFIRM]);
    bench.at(2_010);
    bench.reply(0, OK);
    bench.nothing_told();
    bench.reply(2, OK);
    assert_eq!(bench.acquired().1, 2_000 + 9_898);
}

#[test]
fn a_long_ttl_or_minimum_duration_is_set_by_the_confirmation() {
    for configure in [AcquireRequest::ttl, AcquireRequest::at_least] {
        let mut bench = waiting_with(|request| configure(request, ms(60_000)));
        bench.at(100);
        reserve_quorum(&mut bench);
        assert_eq!(bench.sent_to_all(), ["SET orders T2 IFEQ T2 PX 60000"]);
        bench.reply_all(OK);
        assert_eq!(bench.acquired().1, 100 + 59_398);
    }
}

#[test]
fn at_least_counts_from_the_grant() {
    let mut bench = waiting_with(|request| request.at_least(ms(2_000)));
    bench.at(2_400);
    reserve_quorum(&mut bench);
    bench.reply_all(OK);
    let (lock, _) = bench.acquired();
    bench.forget();
    bench.release(lock);
    assert_eq!(bench.sent_to_all(), [script("leave", "T2 2000 1")]);
}

#[test]
fn max_hold_counts_from_the_grant() {
    let mut bench = waiting_with(|request| request.auto_renew(ms(20_000)));
    bench.at(2_000);
    let lock = grant_on_two(&mut bench, OK, NIL);
    assert!(bench.client.extend(lock, ms(20_500), bench.now).is_err());
    assert!(bench.client.extend(lock, ms(20_000), bench.now).is_ok());
}

#[test]
fn a_refused_confirmation_rejoins_with_a_new_token() {
    let mut bench = waiting();
    reserve_quorum(&mut bench);
    bench.forget();
    (0..2).for_each(|node| bench.reply(node, NIL));
    bench.nothing_told();
    assert_eq!(
        bench.sent_to_all(),
        [script("leave", "T2 0 0"), by_digest(&script("join", "T3 10000 1 1000000000"))]
    );
}

#[test]
fn r14_a_confirmation_lost_with_its_connection_limits_later_extensions() {
    let mut bench = waiting();
    bench.at(2_000);
    reserve_quorum(&mut bench);
    (0..2).for_each(|node| bench.reply(node, OK));
    let (lock, _) = bench.acquired();
    bench.reconnect(2);
    bench.reply(2, OK);
    bench.extend(lock, 60_000);
    (1..3).for_each(|node| bench.reply(node, OK));
    assert_eq!(bench.deadline(lock), 2_000 + 9_898, "it may still run, and shorten the key");
}

#[test]
fn a_late_reservation_does_not_outlast_a_shortened_fenced_lock() {
    let mut bench = waiting_with(AcquireRequest::fenced);
    let lock = grant_on_two(&mut bench, &counters(&[7]), ZERO);
    bench.extend(lock, 1_000);
    bench.reply(0, b"-NOREPLICAS Not enough good replicas to write.\r\n");
    bench.reply(1, OK);
    notify(&mut bench, 2, "have", 2);
    for _ in bench.sent(2) {
        bench.reply(2, OK);
        assert_eq!(bench.deadline(lock), 988);
    }
}

#[test]
fn a_late_reservation_joins_the_held_lock() {
    let mut bench = waiting();
    let lock = grant_on_two(&mut bench, OK, NIL);
    notify(&mut bench, 2, "have", 2);
    assert_eq!(bench.sent(2), [CONFIRM]);
    bench.reply(2, OK);
    bench.extend(lock, 10_000);
    bench.reply(0, NIL);
    assert!(bench.is_held(lock));
}

#[test]
fn a_refresh_keeps_the_token_and_finds_a_reservation_whose_notification_was_lost() {
    let mut bench = waiting();
    let refresh = script("refresh", "T2 10000 0");
    for (due, command, reply) in [(2_500, refresh.clone(), QUEUED), (5_000, by_digest(&refresh), RESERVED)] {
        bench.at(due - 1);
        assert!(bench.sent_to_all().is_empty());
        bench.at(due);
        assert_eq!(bench.sent_to_all(), [command]);
        bench.reply_all(reply);
    }
    assert_eq!(bench.sent_to_all(), [CONFIRM]);
}

#[test]
fn a_lost_entry_is_replaced_at_the_same_position() {
    let mut bench = waiting();
    bench.at(2_500);
    bench.forget();
    bench.reply(0, ZERO);
    bench.at(2_501);
    assert_eq!(bench.sent_to_all(), [script("leave", "T2 0 0"), by_digest(&script("join", "T3 10000 0 3"))]);
    reserve_quorum(&mut bench);
    assert!(bench.sent_to_all().is_empty(), "the old token is not confirmed");
}

#[test]
fn a_minority_of_reservations_is_returned_and_the_waiter_stays_first() {
    let mut bench = waiting();
    bench.at(100);
    notify(&mut bench, 1, "have", 2);
    bench.at(101);
    assert_eq!(
        bench.sent_to_all(),
        [script("leave", "T2 0 0"), by_digest(&script("join", "T3 10000 0 999999899"))]
    );
}

#[test]
fn r14a_a_duplicate_node_gets_no_confirmation() {
    let mut bench = joining(|request| request);
    bench.reply(0, QUEUED);
    reserve_quorum(&mut bench);
    // Node 1 is the same server as node 0, so the entry already exists.
    bench.reply(1, ZERO);
    bench.reply(2, QUEUED);
    notify(&mut bench, 1, "have", 2);
    assert!(bench.sent_to_all().is_empty());
    notify(&mut bench, 2, "have", 2);
    assert_eq!([0, 1, 2].map(|node| bench.sent(node).len()), [1, 0, 1]);
}

#[test]
fn an_awaited_holder_hands_over_and_queues_for_its_next_lock() {
    let mut bench = Bench::with(3, |config| config.wake_ups(true));
    let lock = bench.hold("orders");
    notify(&mut bench, 0, "wait", 1);
    bench.release(lock);
    assert!(!bench.is_held(lock));
    assert_eq!(bench.sent_to_all(), [script("leave", "T1 0 1")]);
    bench.reply_all(ONE);
    bench.released();
    let request = bench.request("orders");
    bench.ask(request);
    assert_eq!(bench.sent_to_all(), [script("join", "T2 10000 1 0")]);
}

#[test]
fn a_message_sent_as_an_array_is_not_taken_for_a_reply() {
    let mut bench = Bench::with(1, |config| config.wake_ups(true));
    let lock = bench.hold("orders");
    let array = message(&bench, "wait", 1).replacen('>', "*", 1);
    bench.reply(0, array.as_bytes());
    bench.release(lock);
    assert_eq!(bench.sent(0), [script("leave", "T1 0 1")]);
}

#[test]
fn a_notification_that_crosses_a_release_is_answered_and_an_unknown_one_is_not() {
    let mut bench = Bench::with(3, |config| config.wake_ups(true));
    let lock = bench.hold("orders");
    bench.release(lock);
    bench.forget();
    notify(&mut bench, 1, "wait", 1);
    assert_eq!(bench.sent(1), [script("leave", "T1 0 1")]);
    bench.reply_all(ONE);
    bench.reply(1, ZERO);
    bench.forget();
    // A clone of this process may be using the token.
    for code in ["wait", "have", "more", "look"] {
        notify(&mut bench, 1, code, 1);
    }
    assert!(bench.sent_to_all().is_empty());
}

#[test]
fn a_notification_does_not_release_a_detached_lock() {
    let mut bench = Bench::with(3, |config| config.wake_ups(true));
    bench.try_acquire("orders");
    (0..2).for_each(|node| bench.reply(node, OK));
    let (lock, _) = bench.acquired();
    bench.client.detach(lock, bench.now).unwrap();
    bench.sent_to_all();
    ["wait", "have"].into_iter().for_each(|code| notify(&mut bench, 0, code, 1));
    assert!(bench.sent_to_all().is_empty());
}

#[test]
fn r9_a_new_first_waiter_checks_the_holder_after_the_retry_delay() {
    let mut bench = waiting();
    bench.at(1_000);
    notify(&mut bench, 0, "look", 2);
    bench.at(1_049);
    assert!(bench.sent_to_all().is_empty());
    bench.at(1_250);
    assert_eq!(bench.sent_to_all(), [script("refresh", "T2 10000 0")]);
}

#[test]
fn r9_any_queue_failure_falls_back_to_polling_with_one_event_per_node() {
    for error in [
        "NOPERM this user has no permissions to run the 'eval' command",
        "CROSSSLOT Keys in request don't hash to the same slot",
        "ERR Script attempted to access keys that do not hash to the same slot",
        "KEYCOLLISION key \"orders:redlock-waiting\" is not a wait queue",
    ] {
        let (mut bench, reply) = (joining(|request| request), format!("-{error}\r\n"));
        bench.reply_all(reply.as_bytes());
        let mut polls = 0;
        bench.play(
            30_000,
            |_| true,
            |_, command| {
                polls += u32::from(command.starts_with("SET"));
                Some(match &command[..3] {
                    "SET" => NIL.to_vec(),
                    "DEL" => ZERO.to_vec(),
                    _ => reply.clone().into_bytes(),
                })
            },
        );
        assert!((3 * 120..=3 * 600).contains(&polls), "{error}: {polls}");
        let events =
            bench.notices().into_iter().filter(|event| matches!(event, Event::QueueUnavailable { .. }));
        assert_eq!(events.count(), 3, "{error}");
        bench.nothing_told();
    }
}

#[test]
fn a_local_waiter_that_times_out_reports_the_holder() {
    let mut bench = waiting();
    bench.at(1_000);
    let request = bench.request("orders").wait(ms(500));
    bench.ask(request);
    bench.at(1_500);
    assert_eq!(bench.acquire_failed().nodes[1].holder, Some(Holder::Lock { remaining: ms(3_501) }));
    let request = bench.request("orders");
    let next = bench.ask(request);
    bench.cancel(next);
    bench.told();
    assert!(bench.sent_to_all().is_empty());
}

#[test]
fn a_closing_client_answers_a_notification_that_arrives_with_the_last_reply() {
    let mut bench = Bench::with(1, |config| config.wake_ups(true));
    let lock = bench.hold("orders");
    bench.release(lock);
    bench.forget();
    bench.client.close(bench.now);
    let both = message(&bench, "wait", 1) + ":1\r\n";
    bench.reply(0, both.as_bytes());
    assert_eq!(bench.sent(0), [script("leave", "T1 0 1")]);
    assert!(bench.is_connected(0));
    bench.reply(0, ONE);
    assert!(!bench.is_connected(0));
}

#[test]
fn a_reservation_for_an_orphaned_join_is_returned() {
    let mut bench = Bench::with(1, |config| config.wake_ups(true));
    bench.at(1_000);
    let request = bench.request("orders").wait(ms(60_000));
    let operation = bench.ask(request);
    bench.reply(0, NIL);
    bench.reply(0, ZERO);
    assert_eq!(bench.sent(0)[2], script("join", "T2 10000 1 0"));
    bench.cancel(operation);
    bench.reconnect(0);
    let leave = [script("leave", "T2 0 1")];
    assert_eq!(bench.sent(0), leave);
    notify(&mut bench, 0, "have", 2);
    assert!(bench.sent(0).is_empty(), "the release is in flight");
    bench.reply(0, ZERO);
    assert!(bench.client.is_idle());
    for code in ["have", "more"] {
        notify(&mut bench, 0, code, 2);
        assert_eq!(bench.sent(0), leave);
        bench.reply(0, ONE);
    }
    // The first attempt never joined, so it is not remembered.
    notify(&mut bench, 0, "have", 1);
    notify(&mut bench, 0, "wait", 2);
    assert!(bench.sent(0).is_empty());
}

#[test]
fn a_reservation_during_cleanup_is_returned() {
    let mut bench = waiting_with(|request| request.wait(ms(2_000)));
    bench.at(2_000);
    bench.forget();
    bench.reply(0, ZERO);
    reserve_quorum(&mut bench);
    assert_eq!(bench.sent(0), [script("leave", "T2 0 1")]);
    assert!(bench.sent(1).is_empty(), "the release is in flight");
}

#[test]
fn a_waiter_counts_once_towards_the_lock_limit() {
    let mut limits = Limits::default();
    limits.locks = 1;
    let mut bench = Bench::with(1, |config| config.wake_ups(true).limits(limits));
    let request = bench.request("orders").wait(ms(60_000));
    bench.ask(request);
    bench.reply(0, NIL);
    bench.nothing_told();
}

#[test]
fn notifications_do_not_fill_the_pipeline() {
    let mut limits = Limits::default();
    limits.in_flight_per_node = 16;
    let mut bench = Bench::with(3, |config| config.wake_ups(true).limits(limits));
    let lock = bench.hold("orders");
    bench.release(lock);
    bench.reply(0, ONE);
    (0..10_000).for_each(|_| notify(&mut bench, 0, "have", 1));
    assert!(bench.client.node(node(0)).unwrap().in_flight <= 16);

    let mut bench = waiting();
    (0..100).for_each(|_| notify(&mut bench, 0, "open", 2));
    assert_eq!(bench.sent(0), [script("refresh", "T2 10000 0")]);
}

#[test]
fn a_node_that_was_busy_during_the_confirmation_is_no_duplicate() {
    let mut bench = waiting_with(AcquireRequest::fenced);
    let lock = grant_on_two(&mut bench, &counters(&[7]), BUSY);
    bench.at(200);
    assert_eq!(bench.sent(2).len(), 1);
    bench.reply(2, OK);
    bench.extend(lock, 10_000);
    bench.reply_all(OK);
    let events = bench.told();
    assert!(!events.iter().any(|event| matches!(event, Event::AliasSuspected { .. })), "{events:?}");
}

/// Other clients would keep the usual names, and so use another queue and another fencing counter.
#[test]
fn a_slot_error_inside_a_script_does_not_rename_the_keys() {
    let mut bench = joining(AcquireRequest::fenced);
    bench.reply_all(b"-CROSSSLOT the channel is in another slot\r\n");
    bench.at(250);
    let sent = bench.sent(0);
    assert!(sent.iter().any(|command| command.contains(" orders:fence ")), "{sent:?}");
    assert!(sent.iter().all(|command| !command.contains("{orders}")), "{sent:?}");
}

#[test]
fn a_refresh_by_digest_is_repeated_in_full_unless_the_confirmation_has_followed_it() {
    let (mut bench, refresh) = (waiting(), script("refresh", "T2 10000 0"));
    bench.at(2_500);
    assert_eq!(bench.sent_to_all(), [refresh.as_str()]);
    bench.reply_all(QUEUED);
    bench.at(5_000);
    assert_eq!(bench.sent_to_all(), [by_digest(&refresh)]);
    bench.reply(0, crate::script_digest::NOSCRIPT);
    assert_eq!(bench.sent(0), [refresh]);
    reserve_quorum(&mut bench);
    bench.reply(2, crate::script_digest::NOSCRIPT);
    assert_eq!(bench.sent_to_all(), [CONFIRM]);
}
