//! Locks that stay on the nodes though nobody holds them: for a period from their start, or because they were left.

use crate::harness::*;
use crate::server_queue::notify;
use redlock_core::{
    AcquireErrorKind, AcquireRequest, Event, InvalidArgument, LockId, LostReason, ReleaseOutcome,
};
use std::time::Duration;

fn nightly(bench: &mut Bench) -> AcquireRequest {
    bench.request("nightly").ttl(ms(1_000)).at_least(ms(10_000))
}

fn hold(bench: &mut Bench) -> LockId {
    let request = nightly(bench);
    bench.hold_by(request)
}

#[test]
fn the_first_set_has_the_longer_of_ttl_and_period() {
    for (ttl, at_least, sent) in [(1_000, 10_000, 10_000), (20_000, 10_000, 20_000)] {
        let mut bench = Bench::new(3);
        let request = bench.request("nightly").ttl(ms(ttl)).at_least(ms(at_least));
        bench.ask(request);
        assert_eq!(bench.sent_to_all(), [format!("SET nightly T1 NX PX {sent}")]);
        bench.reply_all(OK);
        assert_eq!(bench.acquired().1, sent - sent / 100 - 2, "belief counts what was sent");
    }
}

#[test]
fn whoever_is_done_sooner_leaves_the_keys_until_the_period_is_over() {
    let mut bench = Bench::new(3);
    let lock = hold(&mut bench);
    bench.at(4_000);
    bench.release(lock);
    assert!(!bench.is_held(lock));
    assert_eq!(bench.sent_to_all(), ["SET nightly T1 IFEQ T1 PX 6000"]);
    bench.reply_all(OK);
    assert_eq!(bench.released(), ReleaseOutcome::Kept { until: at(10_000) });
    assert!(bench.client.is_idle(), "nothing is left to be done");
}

#[test]
fn after_the_period_a_release_deletes() {
    let mut bench = Bench::new(3);
    let request = bench.request("nightly").ttl(ms(20_000)).at_least(ms(10_000));
    let lock = bench.hold_by(request);
    bench.at(10_000);
    bench.release(lock);
    assert_eq!(bench.sent_to_all(), ["DELEX nightly IFEQ T1"]);
}

#[test]
fn several_keys_and_old_servers_keep_them_by_script() {
    let mut bench = Bench::of(3, REDIS_7);
    let lock = hold(&mut bench);
    bench.at(4_000);
    bench.release(lock);
    assert_eq!(bench.sent_to_all(), ["EVAL extend 1 nightly T1 6000"]);
}

#[test]
fn no_extension_shortens_the_period() {
    let mut bench = Bench::new(3);
    let lock = hold(&mut bench);
    bench.at(2_500);
    bench.extend(lock, 1_000);
    assert_eq!(bench.sent_to_all(), ["SET nightly T1 IFEQ T1 PX 7500"]);
    bench.reply_all(OK);
    bench.extended();
    assert!(bench.deadline(lock) >= 9_898);
}

#[test]
fn renewals_begin_when_the_period_is_nearly_over() {
    let mut bench = Bench::new(3);
    let request = nightly(&mut bench).auto_renew(Duration::MAX);
    let lock = bench.hold_by(request);
    bench.at(8_800);
    assert_eq!(bench.sent(0), [""; 0]);
    bench.nothing_told();
    bench.at(9_250);
    assert_eq!(bench.sent_to_all(), ["SET nightly T1 IFEQ T1 PX 1000"]);
    bench.reply_all(OK);
    let told = bench.told();
    assert!(matches!(told.last(), Some(Event::Renewed { .. })), "{told:?}");
    assert!(bench.deadline(lock) > 10_000);
}

#[test]
fn a_node_that_missed_it_gets_it_for_the_whole_period() {
    let mut bench = Bench::new(3);
    bench.at(1_000);
    bench.cut(2);
    let request = nightly(&mut bench);
    bench.ask(request);
    bench.reply(0, OK);
    bench.reply(1, OK);
    let (lock, _) = bench.acquired();
    bench.at(5_000);
    bench.up(2);
    assert_eq!(bench.sent(2), ["SET nightly T1 NX PX 6000"]);
    assert!(bench.is_held(lock));
}

#[test]
fn a_lock_that_is_lost_stays_too() {
    let mut bench = Bench::new(3);
    hold(&mut bench);
    bench.at(9_898);
    let told = bench.told();
    assert!(matches!(told.last(), Some(Event::Lost { reason: LostReason::Expired, .. })), "{told:?}");
    assert_eq!(bench.sent_to_all(), ["SET nightly T1 IFEQ T1 PX 102"]);
}

#[test]
fn a_node_that_was_away_is_told_what_is_left_by_then() {
    for (back, sent) in [(7_000, "SET nightly T1 IFEQ T1 PX 3000"), (10_000, "DELEX nightly IFEQ T1")] {
        let mut bench = Bench::new(3);
        let lock = hold(&mut bench);
        bench.extend(lock, 30_000);
        bench.at(2_000);
        bench.cut(2);
        bench.release(lock);
        bench.at(back);
        bench.up(2);
        assert_eq!(bench.sent(2), [sent]);
    }
}

#[test]
fn a_client_that_closes_keeps_it() {
    let mut bench = Bench::new(3);
    hold(&mut bench);
    bench.at(4_000);
    bench.client.close(at(4_000));
    bench.drain();
    assert_eq!(bench.sent_to_all(), ["SET nightly T1 IFEQ T1 PX 6000"]);
}

#[test]
fn what_nobody_got_leaves_nothing() {
    // An attempt that is lost.
    let mut bench = Bench::new(3);
    let request = nightly(&mut bench).try_once();
    bench.ask(request);
    bench.forget();
    bench.reply(0, OK);
    bench.reply(1, NIL);
    bench.reply(2, NIL);
    assert_eq!(bench.next_command(0).as_deref(), Some("DELEX nightly IFEQ T1"));

    // A grant that nobody took.
    let mut bench = Bench::new(3);
    let lock = hold(&mut bench);
    bench.client.give_back(lock, at(0)).unwrap();
    bench.drain();
    assert_eq!(bench.sent_to_all(), ["DELEX nightly IFEQ T1"]);
    bench.reply_all(ONE);
    assert_eq!(bench.released(), ReleaseOutcome::Released);
}

#[test]
fn a_lock_that_is_left_stays_until_its_ttl_is_over() {
    let mut bench = Bench::new(3);
    let lock = bench.hold("orders");
    bench.extend(lock, 5_000);
    bench.forget();
    bench.client.leave(lock, at(0)).unwrap();
    bench.drain();
    let told = bench.told();
    let kept = Event::Released {
        operation: match &told[1] {
            Event::Released { operation, .. } => *operation,
            other => panic!("{other:?}"),
        },
        lock,
        outcome: ReleaseOutcome::Kept { until: at(4_948) },
    };
    assert!(matches!(&told[..], [Event::ExtendFailed { .. }, released] if *released == kept), "{told:?}");
    assert_eq!(bench.sent(0), [""; 0]);
    bench.reply_all(OK);
    assert!(bench.client.is_idle());
    assert!(bench.client.leave(lock, at(0)).is_err());
}

#[test]
fn a_period_of_more_than_a_year_is_refused() {
    let mut bench = Bench::new(3);
    let request = bench.request("nightly").at_least(Duration::MAX);
    bench.ask(request);
    let error = bench.acquire_failed();
    assert!(matches!(error.kind, AcquireErrorKind::Invalid(InvalidArgument::TtlTooLong { .. })), "{error}");
}

#[test]
fn who_waits_is_not_handed_what_has_to_stay() {
    let mut bench = Bench::new(3);
    let request = bench.request("orders").ttl(ms(1_000)).at_least(ms(10_000));
    let lock = bench.hold_by(request);
    notify(&mut bench, 0, "wait", 1);
    bench.at(4_000);
    bench.release(lock);
    assert_eq!(bench.sent_to_all(), ["SET orders T1 IFEQ T1 PX 6000"]);
    // One more has crossed the release.
    notify(&mut bench, 1, "wait", 1);
    assert_eq!(bench.sent(1), [""; 0]);
}

#[test]
fn r15_a_release_repairs_nodes_that_lack_the_key_before_the_client_closes() {
    let mut bench = Bench::cold(5);
    (0..4).for_each(|node| bench.up(node));
    let request = bench.request("nightly").at_least(ms(60_000));
    bench.ask(request);
    bench.reply(3, NIL);
    (0..3).for_each(|node| bench.reply(node, OK));
    let (lock, _) = bench.acquired();
    bench.forget();
    bench.release(lock);
    bench.client.close(bench.now);
    assert_eq!(bench.sent(3), ["SET nightly T1 NX PX 60000", "SET nightly T1 IFEQ T1 PX 60000"]);
    [0, 1, 2, 3, 3].into_iter().for_each(|node| bench.reply(node, OK));
    bench.at(200);
    bench.up(4);
    assert_eq!(bench.sent(4), ["SET nightly T1 NX PX 59800", "SET nightly T1 IFEQ T1 PX 59800"]);
    (0..2).for_each(|_| bench.reply(4, OK));
    assert!(bench.client.is_closed());
}
