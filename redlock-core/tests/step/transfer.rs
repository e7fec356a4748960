//! Locks that are handed on: detached by one client, adopted by another.

use crate::harness::*;
use redlock_core::{AcquireErrorKind, AcquireRequest, Event, InvalidArgument, OperationId, ReleaseOutcome};

/// Holds a lock, and hands it on.
fn detached(bench: &mut Bench, resource: &str) -> String {
    let lock = bench.hold(resource);
    let token = bench.client.detach(lock, at(0)).unwrap();
    bench.drain();
    assert!(!bench.is_held(lock));
    assert!(matches!(bench.released(), ReleaseOutcome::Kept { .. }));
    assert!(bench.client.is_idle());
    assert_eq!(bench.sent(0), [""; 0], "whatever is sent now could meet the next one's lock");
    assert!(bench.client.detach(lock, at(0)).is_err());
    token
}

fn adopt(bench: &mut Bench, token: &str) -> OperationId {
    bench.ask(AcquireRequest::adopt(token, [7; 16]))
}

#[test]
fn a_lock_is_adopted_under_a_token_of_its_own() {
    for says in [REDIS_7, REDIS_8_4, VALKEY_9] {
        let mut bench = Bench::of(3, says);
        let token = detached(&mut bench, "orders");
        assert_eq!(token, format!("lock,10000,{},orders", bench.token(1)));
        adopt(&mut bench, &token);
        assert_eq!(bench.sent_to_all(), ["EVAL adopt 1 orders T2 10000 T1 1"], "{says:?}");
        bench.reply_all(ONE);
        let (lock, deadline) = bench.acquired();
        assert_eq!(deadline, 9_898);
        bench.release(lock);
        assert!(bench.sent(0)[0].contains("T2"));
    }
}

#[test]
fn a_prefix_is_everybodys_own() {
    let mut first = Bench::with(3, |config| config.key_prefix("a:"));
    let token = detached(&mut first, "orders");
    assert!(token.ends_with(",orders"), "{token}");
    let mut second = Bench::with(3, |config| config.key_prefix("a:"));
    adopt(&mut second, &token);
    assert!(second.sent(0)[0].starts_with("EVAL adopt 1 a:orders "));
}

#[test]
fn a_fenced_lock_is_adopted_with_a_fence_of_its_own() {
    let mut bench = Bench::new(3);
    let request = bench.request("orders").fenced();
    bench.ask(request);
    assert_eq!(bench.sent_to_all(), ["EVAL fenced-set 2 orders orders:fence T1 10000 0 5000"]);
    bench.reply_all(&counters(&[7]));
    let (lock, _) = bench.acquired();
    bench.forget();
    let token = bench.client.detach(lock, at(0)).unwrap();
    bench.drain();
    bench.forget();
    adopt(&mut bench, &token);
    let sent = bench.sent_to_all();
    assert_eq!(sent, ["EVAL fenced-adopt 2 orders orders:fence T2 10000 0 5000 T1 1"]);
    bench.reply_all(&counters(&[8]));
    assert!(matches!(bench.one(), Event::Acquired { fence: Some(fence), .. } if fence.get() == 8));
}

#[test]
fn who_comes_too_late_is_told_at_once_and_leaves_nothing() {
    let mut bench = Bench::new(3);
    let token = detached(&mut bench, "orders");
    adopt(&mut bench, &token);
    bench.forget();
    bench.reply(0, ONE);
    bench.reply(1, ZERO);
    bench.reply(2, ZERO);
    let error = bench.acquire_failed();
    assert_eq!((&error.kind, error.attempts), (&AcquireErrorKind::Gone, 1), "{error}");
    assert_eq!(bench.sent(0), ["DELEX orders IFEQ T2"]);
}

/// The first refusal decides that there is no quorum, and the second one why.
#[test]
fn who_comes_too_late_is_told_at_once_also_with_a_node_down() {
    let mut bench = Bench::new(3);
    let token = detached(&mut bench, "orders");
    bench.cut(2);
    bench.drain();
    let request = AcquireRequest::adopt(&token, [7; 16]).wait(ms(60_000));
    bench.ask(request);
    bench.forget();
    bench.reply(0, ZERO);
    assert!(bench.told().iter().all(|event| !matches!(event, Event::AttemptLost { .. })));
    bench.reply(1, ZERO);
    let error = bench.acquire_failed();
    assert_eq!((&error.kind, error.attempts), (&AcquireErrorKind::Gone, 1), "{error}");
}

#[test]
fn a_node_that_missed_the_lock_gets_it_from_who_adopted_it() {
    let mut bench = Bench::new(3);
    let token = detached(&mut bench, "orders");
    adopt(&mut bench, &token);
    bench.forget();
    bench.reply(2, ZERO);
    bench.reply(0, ONE);
    bench.reply(1, ONE);
    bench.acquired();
    bench.at(100);
    let sent = bench.sent(2);
    assert!(sent[0] == "DELEX orders IFEQ T1" && sent[1].starts_with("SET orders T2 NX PX "), "{sent:?}");
}

#[test]
fn it_does_not_stand_in_line() {
    let mut bench = Bench::new(3);
    let lock = bench.hold("orders");
    let waiting = bench.request("orders").wait(ms(60_000));
    bench.ask(waiting);
    let token = bench.client.detach(lock, at(0)).unwrap();
    bench.drain();
    bench.forget();
    adopt(&mut bench, &token);
    assert!(bench.sent(0).iter().any(|command| command.starts_with("EVAL adopt ")));
}

#[test]
fn what_is_no_token_is_refused_with_nothing_sent() {
    let mut bench = Bench::new(3);
    adopt(&mut bench, "orders");
    let error = bench.acquire_failed();
    assert_eq!(error.kind, AcquireErrorKind::Invalid(InvalidArgument::NoToken), "{error}");
    assert_eq!(bench.sent(0), [""; 0]);
}

#[test]
fn what_a_late_node_gets_does_not_depend_on_other_locks() {
    let sent_late = |other: bool| {
        let mut bench = Bench::new(3);
        let lock = bench.hold("orders");
        let token = bench.client.detach(lock, at(0)).unwrap();
        bench.drain();
        bench.at(1_500);
        bench.cut(2);
        bench.forget();
        bench.ask(AcquireRequest::adopt(&token, [7; 16]).fenced());
        for node in [0, 1] {
            bench.reply(node, &counters(&[7]));
        }
        bench.acquired();
        if other {
            bench.try_acquire("invoices");
        }
        bench.forget();
        bench.up(2);
        bench.sent(2)
    };
    let (alone, with_other) = (sent_late(false), sent_late(true));
    assert_eq!(alone[0], with_other[0]);
}

#[test]
fn a_set_that_is_slower_than_the_transfer_leaves_no_key() {
    for pause in 0..15 {
        let mut world = crate::fairness::world(2, std::time::Duration::from_micros(250));
        let slow = redlock_sim::Link { latency: ms(5), ..redlock_sim::Link::default() };
        world.with_network(|network, now| network.set_link(0, node(4), slow, now));
        let request = world.request("orders");
        world.acquire(0, request);
        let lock = crate::fairness::granted(&mut world, 0, 100);
        let token = world.with_client(0, |client, now| client.detach(lock, now)).unwrap().unwrap();
        let has_key = |world: &mut redlock_sim::World, node| {
            world.with_server(node, |server, now| server.value(b"orders", now)).flatten().is_some()
        };
        world.run_for(ms(pause * 2));
        assert_eq!(has_key(&mut world, 4), pause > 2, "until the adoption, the late key protects the lock");
        let request = AcquireRequest::adopt(&token, world.entropy());
        world.acquire(1, request);
        let lock = crate::fairness::granted(&mut world, 1, 100);
        world.release(1, lock);
        world.run_for(ms(100));
        assert!((0..5).all(|node| !has_key(&mut world, node)), "{pause}");
        assert!(world.client(0).unwrap().is_idle());
    }
}

#[test]
fn a_late_key_stays_unless_the_detached_lock_is_gone_from_a_majority() {
    for (second_reply, expected) in [(OK, &[][..]), (NIL, &["DELEX orders IFEQ T1"][..])] {
        let mut bench = Bench::new(3);
        bench.try_acquire("orders");
        bench.sent_to_all();
        (0..2).for_each(|node| bench.reply(node, OK));
        let (lock, _) = bench.acquired();
        bench.client.detach(lock, bench.now).unwrap();
        bench.reply(2, OK);
        bench.reply(0, NIL);
        bench.reply(1, second_reply);
        assert_eq!(bench.sent(2), expected);
    }
}

#[test]
fn a_timed_out_adoption_keeps_the_lock() {
    for (wait, is_fenced) in [(0, false), (0, true), (3_000, false), (3_000, true)] {
        let mut world = crate::fairness::world(2, ms(1));
        let request = world.request("orders");
        world.acquire(0, if is_fenced { request.fenced() } else { request });
        let lock = crate::fairness::granted(&mut world, 0, 100);
        let token = world.with_client(0, |client, now| client.detach(lock, now)).unwrap().unwrap();
        let set_latency = |world: &mut redlock_sim::World, latency| {
            let link = redlock_sim::Link { latency: ms(latency), ..redlock_sim::Link::default() };
            world.with_network(|network, now| network.set_default_link(link, now));
        };
        set_latency(&mut world, 800);
        let request = AcquireRequest::adopt(&token, world.entropy()).wait(ms(wait));
        world.acquire(1, request);
        set_latency(&mut world, 1);
        if wait == 0 {
            world.wait_for(1, ms(1_000), |event| matches!(event, Event::AcquireFailed { .. })).unwrap();
            world.run_for(ms(1_000));
            let request = AcquireRequest::adopt(&token, world.entropy());
            world.acquire(1, request);
        }
        crate::fairness::granted(&mut world, 1, 3_000);
    }
}

#[test]
fn detach_and_leave_withdraw_queue_entries() {
    for case in 0..6 {
        let (is_cut, ending) = (case % 2 == 1, case / 2);
        let mut world = crate::fairness::world(2, ms(1));
        world.with_server(4, |server, now| server.put(b"orders", b"leftover", None, now));
        let request = world.request("orders");
        world.acquire(0, request);
        let first = crate::fairness::granted(&mut world, 0, 100);
        let request = world.request("orders").wait(ms(5_000));
        world.acquire(1, if ending == 2 { request.shared() } else { request });
        world.run_for(ms(50));
        world.release(0, first);
        let lock = crate::fairness::granted(&mut world, 1, 100);
        world.run_for(ms(50));
        let has_key = |world: &redlock_sim::World, node: usize, key: &[u8]| {
            world.servers()[node].keys(world.now()).iter().any(|it| it == key)
        };
        assert!(has_key(&world, 4, b"orders:redlock-waiting"));
        if is_cut {
            world.with_server(4, |server, _| server.kill_sessions());
            world.run_for(ms(2));
        }
        world.with_client(1, |client, now| match ending {
            0 => drop(client.detach(lock, now).unwrap()),
            _ => drop(client.leave(lock, now).unwrap()),
        });
        world.run_for(ms(1_000));
        assert!(!has_key(&world, 4, b"orders:redlock-waiting"), "case {case}");
        assert!((0..4).all(|node| has_key(&world, node, b"orders")), "case {case}");
        assert!(world.client(1).unwrap().is_idle());
    }
}
