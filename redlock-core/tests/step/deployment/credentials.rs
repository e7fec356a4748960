//! Changing the credentials of established connections.

use super::*;
use redlock_core::NodeId;

const ALL: [&str; 3] = ["~*", "&*", "+@all"];

fn with_users(old: &[&str]) -> (Deployment, usize) {
    let server = Server::new(Dialect::Redis84, 1)
        .with_user("old", "pw", old)
        .with_user("new", "pw", &ALL);
    let mut net = Deployment::new(|world| world.adopt_server(server));
    let client = net.connect("redis://old:pw@s0");
    (net, client)
}

fn rotate(net: &mut Deployment, client: usize, username: &str, password: &str) {
    net.client(client, |engine, now| {
        engine.set_credentials(username, password, now)
    });
    net.run(50);
}

fn count(net: &Deployment, command: &str) -> usize {
    net.world.servers()[0]
        .log()
        .iter()
        .filter(|entry| entry.is(command))
        .count()
}

fn rejections(net: &mut Deployment, client: usize) -> usize {
    net.events(client)
        .iter()
        .filter(|event| matches!(event, Event::CredentialsRejected { .. }))
        .count()
}

#[test]
fn refused_login_is_repeated_and_reported_once() {
    let (mut net, client) = with_users(&["~old:*", "&*", "+@all"]);
    net.server(0, |server, _| {
        server.fail_always("auth", "WRONGPASS invalid username-password pair")
    });
    rotate(&mut net, client, "new", "pw");
    net.run(3_000);
    assert_eq!((count(&net, "auth"), rejections(&mut net, client)), (4, 1));
    net.server(0, |server, _| server.clear_failures());
    net.run(10_000);
    net.lock(client, "a").unwrap();
    assert_eq!((count(&net, "auth"), count(&net, "hello")), (5, 1));
}

#[test]
fn removing_the_credentials_reconnects() {
    let (mut net, client) = with_users(&["~old:*", "&*", "+@all"]);
    let held = net.lock(client, "old:a").unwrap();
    rotate(&mut net, client, "", "");
    net.lock(client, "a").unwrap();
    rotate(&mut net, client, "", "");
    assert!(net.is_held(client, held) && count(&net, "hello") == 2);
}

#[test]
fn password_may_be_set_before_it_is_required() {
    let (mut net, client) = with_users(&["~old:*", "&*", "+@all"]);
    rotate(&mut net, client, "", "future");
    assert_eq!(rejections(&mut net, client), 0);
    net.lock(client, "a").unwrap();
}

#[test]
fn new_credentials_clear_the_recorded_acl_denials() {
    for denied in [
        &["-subscribe"][..],
        &["-zadd"],
        &["-delex", "-eval", "-evalsha"],
    ] {
        let (mut net, client) = with_users(&[&ALL, denied].concat());
        let holder = net.connect("s0");
        let lock = net.lock(holder, "a").unwrap();
        net.start(client, "b", AcquireRequest::no_renewal);
        let own = net.acquired(client).unwrap();
        net.world.release(client, own).unwrap();

        net.start(client, "a", |request| request.wait(ms(300)).no_renewal());
        net.run(100);
        let has_queue = |net: &mut Deployment| {
            net.server(0, |server, now| {
                server.pttl(b"a:redlock-waiting", now).is_some()
            })
        };
        assert!(!has_queue(&mut net), "{denied:?} must prevent queueing");
        net.acquired(client).unwrap_err();

        rotate(&mut net, client, "new", "pw");
        net.start(client, "a", |request| request.wait(ms(5_000)));
        net.run(20);
        assert!(
            has_queue(&mut net),
            "{denied:?}: the client must use the queue again"
        );

        net.release(holder, lock);
        net.expect(client, 5, |event| {
            matches!(event, Event::Acquired { .. }).then_some(())
        });
    }
}

/// In RESP2, a subscribed connection could no longer take locks.
#[test]
fn new_credentials_cause_no_subscription_without_resp3() {
    let server = Server::new(Dialect::Redis84, 1).with_user("new", "pw", &ALL);
    let mut net = Deployment::new(|world| world.adopt_server(server));
    net.server(0, |server, _| {
        server.fail_always("hello", "NOPROTO unsupported protocol version")
    });
    let client = net.connect("s0");
    net.lock(client, "a").unwrap();

    rotate(&mut net, client, "new", "pw");

    assert_eq!((count(&net, "auth"), count(&net, "subscribe")), (1, 0));
    net.lock(client, "b").unwrap();
}

#[test]
fn sentinels_do_not_get_the_primarys_new_password() {
    let (mut net, client) = Deployment::group_with_client();
    rotate(&mut net, client, "app", "secret");

    let has_auth = |server: usize| {
        let log = net.world.servers()[server].log();
        log.iter().any(|entry| entry.is("auth"))
    };
    assert_eq!([0, 3, 4, 5].map(has_auth), [true, false, false, false]);
}

#[test]
fn r26_password_that_is_part_of_a_hostname_does_not_break_redirects() {
    let mut net = Deployment::cluster();
    let client = net.connect("redis://default:s@s0");
    let lock = net.lock(client, "a").unwrap();

    net.begin_migration("a", 0);
    net.move_key("a");
    net.run(15_000);

    assert!(net.is_held(client, lock));
}

/// The next handshake begins with `AUTH` and `PING`, because a proxy may have closed at `HELLO`.
#[test]
fn r22_password_that_is_not_required_yet_survives_a_reset_in_the_first_handshake() {
    let mut net = Deployment::new(|world| world.add_server(Dialect::Redis84));
    net.server(0, |server, _| server.pause());
    let config = Config::builder().node("redis://:future@s0").build();
    let client = net.world.add_routing_client(config.unwrap());
    net.client(client, |engine, now| engine.connect(ms(3_000), now));
    net.run(50);

    net.world
        .with_network(|network, now| network.reset(client, NodeId::new(0), now));
    net.server(0, Server::resume);
    net.run(3_000);

    assert_eq!(count(&net, "auth"), 1);
    net.lock(client, "a").unwrap();
}
