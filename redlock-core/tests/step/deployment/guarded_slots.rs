//! The callers of a semaphore whose slots are guarded (R25, R30).

use super::eviction::{NAME, evict, evicting};
use super::*;
use crate::harness::{granted, result_within};
use redlock_sim::{Link, Memory};
use redlock_test::assert_contains;
use std::assert_matches;

const CALLERS: usize = 24;

fn wait_for_slot(net: &mut Deployment, client: usize, slots: &[String], wait: u64) {
    let request = AcquireRequest::all(slots.to_vec(), net.world.entropy());
    let request = request.wait(ms(wait)).max_hold(Duration::MAX);
    net.client(client, |client, now| client.acquire_any(request, now));
}

fn slots(count: usize) -> Vec<String> {
    (0..count).map(|slot| format!("slot{slot}")).collect()
}

fn restart(net: &mut Deployment, server: usize) {
    net.server(server, |server, now| server.restart(Memory::Lose, now));
}

/// Lets time pass, and returns the causes that the client has reported for its wait.
fn causes_within(net: &mut Deployment, client: usize, millis: u64) -> Vec<AcquireError> {
    net.run(millis);
    let cause = |event| match event {
        Event::WaitCauseChanged { error, .. } => Some(error),
        _ => None,
    };
    net.events(client).into_iter().filter_map(cause).collect()
}

/// Checks that as many new clients as there are slots each get one, with a wait of a few round trips.
fn assert_all_get_a_slot(net: &mut Deployment, url: &str) {
    net.world.set_default_link(Link {
        latency: ms(30),
        ..Link::default()
    });
    let config = Config::builder().node(url).build().unwrap();
    let clients = [(); CALLERS].map(|()| net.world.add_routing_client(config.clone()));
    for client in clients {
        wait_for_slot(net, client, &slots(CALLERS), 500);
    }

    for client in clients {
        result_within(&mut net.world, client, 20_000).unwrap();
    }
}

#[test]
fn r30_callers_each_get_a_free_slot_after_a_guard() {
    let mut net = Deployment::one_server();
    restart(&mut net, 0);
    assert_all_get_a_slot(&mut net, "s0");
}

#[test]
fn r30_callers_each_get_a_free_slot_after_the_guards_of_several_shards() {
    let mut net = Deployment::cluster();
    for server in 0..2 {
        restart(&mut net, server);
        net.run(3_000);
    }
    assert_all_get_a_slot(&mut net, "s2");
}

#[test]
fn r30_caller_reports_a_guard_as_the_cause_of_its_wait_and_then_the_holders() {
    let mut net = evicting(Deployment::one_server());
    let client = net.connect("s0");
    evict(&mut net);
    wait_for_slot(&mut net, client, &slots(8), 60_000);
    net.run(1_000);
    net.server(0, |server, now| {
        for slot in slots(8) {
            server.put(slot.as_bytes(), b"holder", Some(ms(60_000)), now);
        }
    });

    let causes = causes_within(&mut net, client, 6_000);
    assert_matches!(&causes[..], [cause] if cause.is_no_quorum());
    let causes = causes_within(&mut net, client, 6_000);
    assert_matches!(&causes[..], [cause] if cause.is_contended());
}

#[test]
fn r30_caller_searches_when_a_guard_ends_early() {
    let mut net = evicting(Deployment::cluster());
    let client = net.connect("s1");
    let slots = [NAME.into(), format!("{{{NAME}}}free")];
    evict(&mut net);
    let request = AcquireRequest::all(slots, net.world.entropy());
    let request = request.ttl(ms(600_000)).wait(ms(900_000));
    net.client(client, |client, now| client.acquire_any(request, now));
    net.run(10_000);

    // Both slots move to a member that has evicted nothing, where the first is busy.
    let shard_of = |slot: usize| (slot * 3 / 16_384).max(1);
    net.perform(Step::AssignSlots((0..16_384).map(shard_of).collect()));
    net.server(1, |server, now| {
        server.put(NAME.as_bytes(), b"holder", Some(ms(600_000)), now);
    });
    granted(&mut net.world, client, 11_000);
}

#[test]
fn r30_wait_that_ends_within_a_guard_reports_an_outage_in_time() {
    let mut net = evicting(Deployment::one_server());
    let client = net.connect("s0");
    evict(&mut net);
    wait_for_slot(&mut net, client, &slots(8), 3_000);

    let error = result_within(&mut net.world, client, 3_100).unwrap_err();
    assert!(error.is_no_quorum(), "{error}");
}

#[test]
fn r30_parked_callers_each_get_a_free_slot_after_a_guard() {
    const CROWD: usize = 50;
    let mut net = Deployment::one_server();
    restart(&mut net, 0);
    let client = net.connect("s0");
    for _ in 0..CROWD {
        wait_for_slot(&mut net, client, &slots(CROWD), 500);
    }

    net.run(13_000);
    let is_grant = |event: &Event| matches!(event, Event::Acquired { .. });
    assert_eq!(
        net.events(client).into_iter().filter(is_grant).count(),
        CROWD
    );
}

#[test]
fn r30_caller_gets_a_slot_that_is_freed_while_another_is_guarded() {
    let mut net = evicting(Deployment::cluster());
    let holder = net.connect("s1");
    let held = net.lock(holder, "a").unwrap();
    let client = net.connect("s1");
    evict(&mut net);

    wait_for_slot(&mut net, client, &[NAME.into(), "a".into()], 60_000);
    net.run(1_000);
    net.release(holder, held);
    granted(&mut net.world, client, 100);
}

#[test]
fn r30_caller_that_waits_for_a_busy_slot_reports_no_outage_for_a_guarded_one() {
    let mut net = evicting(Deployment::cluster());
    let holder = net.connect("s1");
    net.lock(holder, "a").unwrap();
    let client = net.connect("s1");
    evict(&mut net);

    wait_for_slot(&mut net, client, &[NAME.into(), "a".into()], 60_000);
    assert_eq!(causes_within(&mut net, client, 10_000), []);
    granted(&mut net.world, client, 2_000);
}

#[test]
fn r30_caller_waits_for_a_guarded_slot_if_the_other_is_denied() {
    let mut net = evicting(Deployment::cluster());
    let client = net.connect("s1");
    evict(&mut net);
    // This server owns the slot `a`.
    net.server(2, |server, _| {
        for command in ["set", "eval", "evalsha"] {
            server.fail_always(command, "NOPERM No permissions to access a key");
        }
    });

    wait_for_slot(&mut net, client, &[NAME.into(), "a".into()], 60_000);
    granted(&mut net.world, client, 12_000);
    assert!(net.pttl(NAME).is_some());
}

#[test]
fn r30_error_that_waiting_cannot_cure_ends_a_wait_within_a_guard() {
    let mut net = evicting(Deployment::one_server());
    let client = net.connect("s0");
    evict(&mut net);
    wait_for_slot(&mut net, client, &slots(8), 60_000);
    net.run(1_000);

    net.refuse("HELLO", "WRONGPASS invalid username-password pair");
    net.server(0, |server, _| server.kill_sessions());
    let error = result_within(&mut net.world, client, 5_000).unwrap_err();
    assert_contains!(error, "WRONGPASS");
}

#[test]
fn r30_limited_attempts_in_a_guard_take_as_long_as_for_one_lock() {
    let mut net = evicting(Deployment::one_server());
    let config = Config::builder()
        .node("s0")
        .retry_delay(ms(1_000), ms(1_000));
    let client = net.connect_with(config).unwrap();
    evict(&mut net);

    let request = AcquireRequest::all(slots(8), net.world.entropy());
    let request = request.attempts(3).wait(ms(60_000));
    net.client(client, |client, now| client.acquire_any(request, now));
    result_within(&mut net.world, client, 2_500).unwrap_err();
}
