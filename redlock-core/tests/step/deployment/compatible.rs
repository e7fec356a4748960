//! Managed services and compatible servers: expiring credentials, enforced slots and other reply
//! shapes.

use super::*;
use crate::harness::{Harness, OK, assert_contains, counters, node};
use redlock_core::internals::reply::Reply;
use redlock_core::{ConnectionId, Output};

fn enforces_slots() -> Deployment {
    let mut net = Deployment::new(|world| world.add_server(Dialect::Redis84));
    net.server(0, |server, _| server.enforce_slots());
    net
}

#[test]
fn new_credentials_authenticate_live_connections() {
    let mut harness = Harness::new(3);
    let lock = harness.hold("orders");

    harness.client.set_credentials("app", "secret", harness.now);
    harness.drain();
    assert_eq!(harness.sent_to_all(), ["AUTH app secret"]);
    harness.reply_all(OK);

    harness
        .client
        .set_node_credentials(node(1), "", "secret2", harness.now);
    harness.drain();
    assert_eq!(
        [harness.sent(0), harness.sent(1)],
        [vec![], vec!["AUTH default secret2"]]
    );

    harness.client.handle_input(
        ConnectionId {
            node: node(1),
            generation: 1,
        },
        b"-WRONGPASS secret2\r\n",
        harness.now,
    );
    let Some(Output::Event(Event::CredentialsRejected { fault, .. })) =
        harness.client.poll_output()
    else {
        panic!()
    };
    assert!(!fault.to_string().contains("secret"), "{fault}");
    assert!(harness.client.poll_output().is_none() && harness.is_held(lock));
}

#[test]
fn expired_session_does_not_fail_the_acquire() {
    let mut net = enforces_slots();
    let client = net.connect("redis://:token@s0");
    net.run(2_000);
    net.server(0, |server, _| {
        server.fail_next("eval", "NOAUTH Authentication required.")
    });
    net.lock(client, "a").unwrap();
    assert_eq!(
        net.world.network().open_connections(client)[0].0.generation,
        2
    );
}

#[test]
fn time_may_be_a_pair_of_integers() {
    assert_eq!(
        Reply::Array(vec![Reply::Integer(7), Reply::Integer(8)]).as_time(),
        Some((7, 8))
    );
}

#[test]
fn enforced_slots_are_remembered_until_the_server_restarts() {
    for (restarts, counter) in [(false, " {b}::fence "), (true, " b:fence ")] {
        let mut harness = Harness::with(1, |config| config.restart_guard(ms(0)));
        harness.advance_to(1_000);
        let request = harness.request("a").fenced();
        harness.acquire(request);
        harness.reply(
            0,
            b"-CROSSSLOT Keys in request don't hash to the same slot\r\n",
        );
        harness.reply(0, b"+PONG\r\n");
        harness.reply(0, &counters(&[1]));
        harness.acquired();

        if restarts {
            harness.restart(0);
        }
        harness.reconnect(0);
        harness.clear();

        let request = harness.request("b").fenced();
        harness.acquire(request);
        assert_contains!(harness.sent(0)[0], counter);
    }
}

#[test]
fn enforced_slots_allow_fences_and_queues() {
    let mut net = enforces_slots();
    let [holder, waiter, fenced] = ["s0"; 3].map(|url| net.connect(url));

    // Both are sent before the first `CROSSSLOT` arrives.
    for name in ["x", "y"] {
        net.start(fenced, name, AcquireRequest::fenced);
    }
    let lock = net.lock(holder, "a").unwrap();
    net.start(waiter, "a", |request| request.wait(ms(5_000)));
    net.run(100);

    assert_eq!(
        net.events(fenced)
            .iter()
            .filter(|it| matches!(it, Event::Acquired { .. }))
            .count(),
        2
    );
    assert!(
        !net.events(waiter)
            .iter()
            .any(|it| matches!(it, Event::QueueUnavailable { .. }))
    );

    net.release(holder, lock);
    net.expect(waiter, 10, |event| {
        matches!(event, Event::Acquired { .. }).then_some(())
    });

    // A client that has seen no `CROSSSLOT` would use this name's untagged counter.
    let shares_slot =
        |name: &String| slot(name.as_bytes()) == slot(format!("{name}:fence").as_bytes());
    let name = (0..1_000_000)
        .map(|number| format!("{number:x}"))
        .find(shares_slot)
        .unwrap();

    net.start(fenced, &name, AcquireRequest::fenced);
    net.acquired(fenced).unwrap();
    assert!(
        net.world.servers()[0]
            .value(format!("{name}:fence").as_bytes(), net.world.now())
            .is_some()
    );
}
