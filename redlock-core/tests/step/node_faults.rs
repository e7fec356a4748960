//! One node that hangs, is slow or refuses for a moment costs nobody a lock.

use crate::harness::*;
use redlock_core::{Config, Event, Limits};
use redlock_sim::{Dialect, World};
use std::time::Duration;

fn is_lost(event: &Event) -> bool {
    matches!(event, Event::Lost { .. })
}

#[test]
fn r11_one_hung_node_ends_no_renewed_lock() {
    for ttl in [50, 100, 200, 300, 350, 400, 1_000, 10_000] {
        let mut bench = Bench::new(3);
        let request = bench.request("orders").ttl(ms(ttl)).auto_renew(Duration::MAX);
        let lock = bench.hold_by(request);
        // Node 2 takes bytes, and says nothing from now on.
        bench.play(10_000, |node| node < 2, |node, _| (node < 2).then(|| OK.to_vec()));
        assert!(!bench.told().iter().any(is_lost) && bench.is_held(lock), "{ttl}");
    }
}

#[test]
fn r11_one_hung_node_refuses_no_extension_and_collects_only_so_many() {
    let mut bench = Bench::new(3);
    let lock = bench.hold("orders");
    bench.forget();
    let mut collected = 0;
    for beat in 1..190 {
        bench.play(
            beat * 10,
            |_| true,
            |node, _| {
                collected += u32::from(node == 2);
                (node < 2).then(|| OK.to_vec())
            },
        );
        let started = bench.client.extend(lock, ms(10_000), bench.now);
        assert!(started.is_ok(), "after {} ms: {:?}", beat * 10, started.err());
        bench.drain();
    }
    assert_eq!(collected, 16);
}

#[test]
fn r15_a_node_whose_pipeline_was_full_for_a_moment_joins_the_lock() {
    let mut bench = Bench::with(3, |config| {
        let mut limits = Limits::default();
        limits.in_flight_per_node = 16;
        config.limits(limits)
    });
    for other in 0..16 {
        bench.try_acquire(&format!("other{other}"));
    }
    bench.forget();
    for node in 0..2 {
        (0..16).for_each(|_| bench.reply(node, OK));
    }
    bench.forget();
    bench.try_acquire("orders");
    assert!(bench.sent(2).is_empty());
    bench.reply(0, OK);
    bench.reply(1, OK);
    bench.acquired();
    // Node 2 was slow, and has caught up.
    (0..16).for_each(|_| bench.reply(2, OK));
    bench.at(1);
    assert_eq!(bench.sent(2), ["SET orders T1 NX PX 9998"]);
}

#[test]
fn r7_a_release_that_a_node_refuses_is_sent_again_until_it_is_done() {
    let mut bench = Bench::new(3);
    let request = bench.request("orders").ttl(ms(60_000));
    let lock = bench.hold_by(request);
    bench.release(lock);
    bench.forget();
    bench.reply_all(BUSY);
    bench.released();
    let mut sent = Vec::new();
    bench.play(
        70_000,
        |_| true,
        |node, command| {
            assert_eq!(command, "DELEX orders IFEQ T1");
            sent.push(node);
            Some(if sent.len() > 3 { ONE.to_vec() } else { BUSY.to_vec() })
        },
    );
    assert_eq!(sent, [0, 1, 2, 0, 1, 2]);
    assert!(bench.client.is_idle());
}

#[test]
fn r7_a_release_that_is_refused_to_the_end_is_given_up_with_the_key() {
    let mut bench = Bench::new(1);
    let lock = bench.hold("orders");
    bench.release(lock);
    bench.forget();
    bench.reply(0, b"-NOREPLICAS x\r\n");
    let mut sent = 0;
    bench.play(
        9_999,
        |_| true,
        |_, _| {
            sent += 1;
            Some(b"-NOREPLICAS x\r\n".to_vec())
        },
    );
    assert!(!bench.client.is_idle());
    bench.play(10_001, |_| true, |_, _| None);
    assert!(bench.client.is_idle());
    assert_eq!(sent, 4, "after 62, 310, 1 302 and 5 270 ms");
}

/// What a proxy says whose server took the command and was slow to answer it.
#[test]
fn r4_an_unknown_error_does_not_say_that_nothing_was_done() {
    let mut bench = Bench::new(3);
    bench.at(1_000);
    let lock = bench.hold("orders");
    bench.at(3_000);
    bench.extend(lock, 1_000);
    assert_eq!(bench.deadline(lock), 3_988);
    bench.reply_all(b"-ERR Connection timed out\r\n");
    assert_eq!(bench.deadline(lock), 3_988, "the keys may be gone at 4 001 ms");
}

/// The process stands still for 3 s with a renewal on its way; the answers wait in its sockets.
#[test]
fn r11_after_a_pause_what_has_arrived_is_read_before_a_connection_is_judged() {
    let mut world = World::new(1);
    for _ in 0..3 {
        world.add_server(Dialect::Valkey9);
    }
    let client = world.add_client(Config::builder().nodes(["a", "b", "c"]).build().unwrap());
    world.run_for(ms(1_500));
    let request = world.request("door").auto_renew(Duration::MAX);
    world.acquire(client, request);
    world.run_for(ms(100));
    world.keep_sent(client);
    while world.take_sent(client).is_empty() {
        assert!(world.step());
    }
    world.pause_client(client);
    world.run_for(ms(3_000));
    world.take_events(client);
    world.resume_client(client);
    world.run_for(ms(1_000));
    for (at, event) in world.take_events(client) {
        assert!(!matches!(event, Event::NodeDown { .. } | Event::Lost { .. }), "{at:?} {event:?}");
    }
}
