//! A lock that is held is on all nodes that can have it, and its holder hears at once where it is not.

use crate::harness::*;
use redlock_core::{AcquireRequest, Config, Event, LockId, LostReason, NodeVote};
use redlock_sim::{Dialect, Memory, World};
use std::time::Duration;

fn confirmed(bench: &Bench, lock: LockId) -> usize {
    let view = bench.client.lock(lock).unwrap();
    view.votes().filter(|(_, vote)| matches!(vote, NodeVote::Confirmed { .. })).count()
}

/// Two of three nodes have granted, the third has another's key. The answers took 2 ms.
fn won_a_race() -> (Bench, LockId) {
    let mut bench = Bench::new(3);
    bench.at(1_000);
    bench.try_acquire("orders");
    bench.at(1_002);
    bench.reply(2, NIL);
    bench.reply(0, OK);
    bench.reply(1, OK);
    let (lock, _) = bench.acquired();
    bench.forget();
    (bench, lock)
}

#[test]
fn r15_a_node_that_a_loser_had_gets_the_lock_a_round_trip_later() {
    let (mut bench, lock) = won_a_race();
    bench.at(1_003);
    assert!(bench.sent(2).is_empty(), "the loser's release is on its way");
    bench.at(1_004);
    assert_eq!(bench.sent(2), ["SET orders T1 NX PX 9995"]);
    bench.reply(2, OK);
    assert_eq!(bench.sent(2), ["SET orders T1 IFEQ T1 PX 9995"]);
    bench.reply(2, OK);
    assert_eq!(confirmed(&bench, lock), 3);
    bench.at(10_000);
    assert!(bench.sent_to_all().is_empty(), "no more is asked");
    assert_eq!(bench.deadline(lock), 10_898);
}

#[test]
fn r15_a_key_that_stays_is_tried_a_few_times_ever_more_rarely() {
    let (mut bench, lock) = won_a_race();
    let mut tries = Vec::new();
    for millis in 1_002..10_800 {
        bench.at(millis);
        for sent in bench.sent(2) {
            assert!(sent.starts_with("SET orders T1 NX PX "), "{sent}");
            tries.push(millis - 1_002);
            bench.reply(2, NIL);
        }
    }
    assert_eq!(tries, [2, 10, 42, 170, 682, 2_730]);
    assert!(bench.is_held(lock));
    bench.release(lock);
    assert_eq!(bench.sent(2), ["DELEX orders IFEQ T1"]);
}

/// Its memory is full, and it evicts what it is given.
#[test]
fn r15_a_node_that_keeps_nothing_gets_ever_fewer_commands() {
    let (mut bench, lock) = won_a_race();
    let mut sent = 0;
    bench.play(
        10_800,
        |_| true,
        |node, command| {
            sent += u32::from(node == 2);
            Some(if command.contains(" NX ") { OK.to_vec() } else { NIL.to_vec() })
        },
    );
    assert!(bench.is_held(lock));
    assert!(sent < 20, "{sent}");
}

#[test]
fn r15_a_lock_that_every_node_granted_costs_no_command_more() {
    let mut bench = Bench::new(3);
    let lock = bench.hold("orders");
    bench.forget();
    bench.at(9_000);
    assert!(bench.sent_to_all().is_empty());
    bench.release(lock);
    assert_eq!(bench.sent_to_all(), ["DELEX orders IFEQ T1"]);
}

#[test]
fn r15_a_node_that_was_away_gets_the_lock_as_soon_as_it_is_back() {
    let mut bench = Bench::cold(3);
    bench.up(0);
    bench.up(1);
    bench.forget();
    bench.try_acquire("orders");
    bench.reply(0, OK);
    bench.reply(1, OK);
    let (lock, _) = bench.acquired();
    bench.at(5_000);
    bench.until_wanted(2);
    bench.up(2);
    let sent = bench.sent(2);
    assert!(sent[0].starts_with("SET orders T1 NX PX "), "{sent:?}");
    bench.reply(2, OK);
    bench.reply(2, OK);
    assert_eq!(confirmed(&bench, lock), 3);
    bench.nothing_told();
}

/// A cache that restarts, or a replica without the key that took over.
#[test]
fn r14_a_holder_hears_as_soon_as_its_only_node_is_back_that_its_key_is_gone() {
    let mut bench = Bench::new(1);
    let lock = bench.hold("orders");
    bench.at(2_000);
    bench.forget();
    bench.restarted(0);
    bench.reconnect(0);
    assert_eq!(bench.sent(0), ["SET orders T1 IFEQ T1 KEEPTTL"]);
    bench.reply(0, NIL);
    assert_eq!(bench.one(), Event::Lost { lock, reason: LostReason::TokenGone });
}

#[test]
fn r14_of_several_nodes_one_that_comes_back_empty_is_given_the_lock_and_a_blocking_share_is_the_loss() {
    let mut bench = Bench::new(3);
    let lock = bench.hold("orders");
    bench.at(2_000);
    bench.forget();
    bench.reconnect(0);
    bench.reply(0, NIL);
    bench.nothing_told();
    bench.at(2_100);
    assert!(bench.sent(0)[1].starts_with("SET orders T1 NX PX "));
    bench.reply(0, NIL); // somebody else was faster
    bench.reconnect(1);
    bench.reply(1, NIL);
    assert_eq!(bench.one(), Event::Lost { lock, reason: LostReason::TokenGone });
}

#[test]
fn a_look_that_says_nothing_changes_nothing() {
    let mut bench = Bench::new(1);
    let lock = bench.hold("orders");
    for answer in [OK, b"-MISCONF x\r\n", OOM, b"-ERR syntax error\r\n"] {
        bench.at(bench.now.as_millis() + 1_100);
        bench.forget();
        bench.reconnect(0);
        bench.reply(0, answer);
        assert_eq!(bench.deadline(lock), 9_898);
    }
    assert_eq!(bench.sent(0).last().unwrap(), "EVAL look 1 orders T1", "in the other form");
    bench.nothing_told();
}

/// One node at a time, each comes back empty: without renewal, and with.
#[test]
fn r15_rolling_restarts_lose_no_lock() {
    for (resources, is_fenced, is_renewed) in [
        (&["door"][..], false, false),
        (&["door"], false, true),
        (&["door"], true, false),
        (&["door", "gate"], false, false),
        (&["door", "gate"], true, true),
    ] {
        for dialect in [Dialect::Redis7, Dialect::Valkey9] {
            let mut world = World::new(1);
            for _ in 0..3 {
                world.add_server(dialect);
            }
            let client = world.add_client(Config::builder().nodes(["a", "b", "c"]).build().unwrap());
            world.run_for(ms(2_000));
            let mut request = AcquireRequest::all(resources.iter().copied(), world.entropy()).ttl(ms(30_000));
            if is_fenced {
                request = request.fenced();
            }
            if is_renewed {
                request = request.auto_renew(Duration::MAX);
            }
            world.acquire(client, request);
            world.run_for(ms(1_000));
            for round in 0..6 {
                world.with_server(round % 3, |server, now| server.restart(Memory::Lose, now));
                world.run_for(ms(1_000));
            }
            let told = world.take_events(client);
            let lost = told.iter().any(|(_, event)| matches!(event, Event::Lost { .. }));
            assert!(!lost, "{resources:?} {is_fenced} {is_renewed} {dialect:?}: {told:?}");
            for server in world.servers() {
                let keys = server.keys(world.now());
                let has = |name: &&str| keys.iter().any(|key| key == name.as_bytes());
                assert!(resources.iter().all(has), "{keys:?}");
            }
        }
    }
}

#[test]
fn r15_a_node_without_the_key_is_given_it_also_while_renewals_fail_again_and_again() {
    for ttl in [500, 1_000, 1_500, 2_000, 3_000, 10_000] {
        let mut bench = Bench::new(3);
        let request = bench.request("orders").ttl(ms(ttl)).auto_renew(Duration::MAX);
        bench.at(2_000);
        let lock = bench.hold_by(request);
        bench.forget();
        bench.cut(2);
        // Node 1 has lost the key, and node 2 does not come back.
        let mut has_it = false;
        bench.play(
            2_000 + 5 * ttl,
            |node| node < 2,
            |node, command| {
                has_it |= node == 1 && command.contains(" NX ");
                Some(if node == 0 || has_it { OK } else { NIL }.to_vec())
            },
        );
        assert!(bench.is_held(lock), "{ttl}");
    }
}

#[test]
fn r15_a_node_that_another_keeps_busy_for_seconds_is_had_in_time() {
    let mut bench = Bench::new(3);
    let request = bench.request("orders").auto_renew(Duration::MAX);
    let lock = bench.hold_by(request);
    bench.forget();
    // Somebody who has crashed has the key on node 1 until 6 s. At 3 s node 2 goes, and does not come back.
    let mut has_it = false;
    for now in 1..20_000 {
        bench.at(now);
        if now == 3_000 {
            bench.cut(2);
        }
        for node in 0..3 {
            for command in bench.sent(node) {
                has_it |= node == 1 && now > 6_000 && command.contains(" NX ");
                bench.reply(node, if node != 1 || has_it { OK } else { NIL });
            }
        }
    }
    assert!(bench.is_held(lock));
}
