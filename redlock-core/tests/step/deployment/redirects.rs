//! Commands that reach a slot's former owner, and get `MOVED` (R23). The key `a` starts on shard 2.

use super::*;

/// Moves the slot of `a` to shard 0, with its only key. No client has learnt of that yet.
fn move_slot(net: &mut Deployment) {
    net.begin_migration("a", 0);
    net.move_key("a");
    net.finish_migration("a");
}

#[test]
fn r23_redirected_attempt_counts_its_validity_from_the_first_command() {
    let mut net = Deployment::cluster();
    let client = net.connect("s0");
    move_slot(&mut net);
    let start = net.world.local_now(client);
    let before = net.keyed(2);

    net.start(client, "a", |request| request.ttl(ms(10_000)));
    let deadline = net.expect(client, 1_000, |event| match event {
        Event::Acquired { deadline, .. } => Some(deadline),
        _ => None,
    });

    assert_eq!(net.keyed(2), before + 1, "the former owner was asked");
    let validity = net.client(client, |engine, _| {
        engine.config().drift().validity(ms(10_000))
    });
    assert_eq!(deadline, start.saturating_add(validity));
}

#[test]
fn r23_handshake_finds_the_owner_of_the_prefix_without_a_slot_map() {
    let mut net = Deployment::cluster();
    net.deny("CLUSTER");
    let config = Config::builder().node("s0").key_prefix("{a}:");
    let client = net.connect_with(config).unwrap();
    let before = net.keyed(0);

    net.lock(client, "orders").unwrap();

    assert_eq!(net.keyed(0), before);
}

#[test]
fn r23_release_follows_moved() {
    let mut net = Deployment::cluster();
    let client = net.connect("s0");
    let lock = net.lock(client, "a").unwrap();
    move_slot(&mut net);
    assert!(net.pttl("a").is_some());

    net.release(client, lock);

    assert_eq!(net.pttl("a"), None);
}

#[test]
fn r23_release_on_close_follows_moved_to_a_new_connection() {
    let mut net = Deployment::cluster();
    let config = Config::builder().node("s2").key_prefix("{a}:");
    let client = net.connect_with(config).unwrap();
    net.lock(client, "orders").unwrap();
    move_slot(&mut net);
    assert!(net.pttl("{a}:orders").is_some() && !net.peers(client).contains(&0));

    net.client(client, Client::close);
    net.run(100);

    assert!(net.world.client(client).unwrap().is_closed());
    assert_eq!(net.pttl("{a}:orders"), None);
}

#[test]
fn r28_redirect_keeps_the_votes_that_wait_for_replicas() {
    let mut net = Deployment::cluster();
    let client = net.connect("redis://s0?replicas=1");
    move_slot(&mut net);

    // All three go to shard 2, which redirects only the last.
    for name in ["d", "e", "a"] {
        net.start(client, name, |request| request);
    }
    net.run(1_000);

    let is_grant = |event: &&Event| matches!(event, Event::Acquired { .. });
    assert_eq!(net.events(client).iter().filter(is_grant).count(), 3);
}
