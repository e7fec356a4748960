//! A client that has nothing left to do asks for no further wake-up or cleanup.

use super::*;
use crate::harness::node;

#[test]
fn c5_clock_at_its_maximum_ends_every_lock_and_acquire() {
    for is_down in [false, true] {
        for (mut net, url) in [
            (Deployment::group(), GROUP),
            (Deployment::group(), "s0"),
            (Deployment::cluster(), "redis+cluster://s0,s1"),
        ] {
            let client = net.connect(url);
            let lock = net.lock(client, "a").unwrap();
            net.start(client, "a", |request| request.wait(ms(60_000)));
            if is_down {
                for server in 0..net.world.servers().len() {
                    net.perform(Step::Stop(server));
                }
            }
            net.run(1_000);

            net.client(client, |engine, _| engine.handle_timeout(Instant::MAX));

            assert!(!net.is_held(client, lock), "{url}");
            assert!(net.acquired(client).is_err(), "{url}");
            assert_eq!(net.client(client, |engine, _| engine.poll_timeout()), None);
        }
    }
}

#[test]
fn c4_closed_client_has_no_timeout() {
    let (mut net, client) = Deployment::group_with_client();
    net.lock(client, "a").unwrap();

    net.client(client, Client::close);
    net.expect(client, 100, |event| (event == Event::Closed).then_some(()));

    assert_eq!(net.client(client, |engine, _| engine.poll_timeout()), None);
}

#[test]
fn r7_cleanup_ends_if_the_cluster_refuses_its_keys() {
    let mut net = Deployment::new(|world| world.add_cluster(&[&[Dialect::Redis7]]));
    let client = net.connect("s0");

    let request = AcquireRequest::all(["a", "b"], net.world.entropy()).try_once();
    net.world.acquire(client, request);
    net.world
        .with_network(|network, now| network.reset(client, node(0), now));
    net.run(30_000);

    assert!(net.client(client, |engine, _| engine.is_idle()));
}

#[test]
fn r7_cleanup_of_a_lock_that_other_nodes_granted_ends_if_the_cluster_refuses_its_keys() {
    let mut net = Deployment::new(|world| world.add_cluster(&[&[Dialect::Redis7]]));
    net.world.add_server(Dialect::Redis7);
    net.world.add_server(Dialect::Redis7);
    let client = net
        .connect_with(Config::builder().nodes(["s0", "s1", "s2"]))
        .unwrap();
    net.run(100);

    let request = AcquireRequest::all(["a", "b"], net.world.entropy());
    net.world.acquire(client, request);
    net.world
        .with_network(|network, now| network.reset(client, node(0), now));
    let lock = net.acquired(client).unwrap();
    net.release(client, lock);
    net.run(30_000);

    assert!(net.client(client, |engine, _| engine.is_idle()));
}

#[test]
fn r7_release_is_repeated_if_its_reply_ends_the_connection_after_an_ask() {
    let mut net = Deployment::cluster();
    let client = net.connect("s0");
    net.begin_migration("b", 2);
    let lock = net.lock(client, "b").unwrap();

    net.server(2, |server, _| {
        for command in ["DELEX", "EVAL"] {
            server.fail_next(command, "ERR Protocol error: invalid bulk length");
        }
    });
    net.world.release(client, lock);
    net.run(1_000);

    assert_eq!(net.pttl("b"), None);
    assert!(net.client(client, |engine, _| engine.is_idle()));
}

#[test]
fn r19_release_succeeds_on_the_next_connection_if_its_reply_ends_the_first() {
    let mut net = Deployment::new(|world| world.add_server(Dialect::Redis7));
    let client = net.connect("s0");
    let lock = net.lock(client, "a").unwrap();
    net.run(3_000);

    net.server(0, |server, _| {
        server.fail_next("EVAL", "ERR Protocol error: invalid bulk length")
    });
    net.release(client, lock);

    assert!(net.client(client, |engine, _| engine.is_idle()));
}
