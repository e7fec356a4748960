//! Tests of replication, failovers and slot migrations.

use super::{LostWrite, Step};
use crate::{Dialect, Server, SessionId, World};
use redlock_core::internals::cluster::slot;
use redlock_test::ms;

#[derive(Clone, Copy)]
struct Session {
    server: usize,
    id: SessionId,
}

fn open(world: &mut World, server: usize) -> Session {
    let id = world.with_server(server, Server::open).unwrap();
    Session { server, id }
}

/// Sends inline commands, and returns the replies that the session has so far.
fn send(world: &mut World, session: Session, commands: &str) -> String {
    let output = world.with_server(session.server, |server, now| {
        server.receive(session.id, format!("{commands}\r\n").as_bytes(), now);
        server.output(session.id)
    });
    String::from_utf8(output.unwrap()).unwrap()
}

fn lagging_group(dialect: Dialect) -> World {
    let mut world = World::new(0);
    world.add_sentinel_group(&[dialect; 2], 3);
    world.perform(
        0,
        Step::SetLag {
            replica: 1,
            lag: ms(30),
        },
    );
    world
}

#[test]
fn wait_blocks_its_session_until_the_replica_has_the_write() {
    let world = &mut lagging_group(Dialect::Valkey9);
    let session = open(world, 0);
    assert_eq!(
        send(world, session, "SET a 1\r\nWAIT 1 10\r\nWAIT 1 100\r\nPING"),
        "+OK\r\n"
    );

    world.run_for(ms(29));
    assert_eq!(send(world, session, ""), ":0\r\n");

    world.run_for(ms(1));
    assert_eq!(send(world, session, ""), ":1\r\n+PONG\r\n");
    assert_eq!(
        world.servers()[1].value(b"a", world.now()),
        Some("1".into())
    );
}

#[test]
fn wait_after_a_read_covers_other_sessions_only_on_redis_7() {
    for (dialect, replies) in [
        (Dialect::Redis7, ":1\r\n"),
        (Dialect::Redis84, ":1\r\n:1\r\n"),
    ] {
        let world = &mut lagging_group(dialect);
        let writer = open(world, 0);
        let reader = open(world, 0);

        send(world, writer, "SET a 1");
        assert_eq!(send(world, reader, "EXISTS a\r\nWAIT 1 10"), replies);
    }
}

#[test]
fn a_promotion_loses_unreplicated_and_later_writes() {
    let world = &mut lagging_group(Dialect::Redis84);
    let session = open(world, 0);
    send(world, session, "SET kept 1");
    world.run_for(ms(30));

    let expiry = world.servers()[0].unix_millis(world.now()) + 500;
    send(world, session, "SET behind 2 PX 500");
    send(world, session, "DEL kept");
    world.perform(0, Step::Promote(1));
    assert_eq!(send(world, session, "SET later 3"), "+OK\r\n");

    let lost = |key: &str, value: &str, until| LostWrite {
        key: key.into(),
        value: value.into(),
        until,
    };
    assert_eq!(
        world.deployments()[0].lost_writes(),
        [lost("behind", "2", Some(expiry)), lost("later", "3", None)]
    );
    assert_eq!(
        world.deployments()[0].lost_deletions(),
        [lost("kept", "1", None)]
    );

    world.perform(0, Step::Rejoin(0));
    assert_eq!(world.servers()[0].keys(world.now()), [b"kept"]);
    let session = open(world, 0);
    assert!(send(world, session, "SET a 1").starts_with("-READONLY"));
}

#[test]
fn a_migrating_slot_redirects_missing_keys_even_inside_a_script() {
    let world = &mut World::new(0);
    world.add_cluster(&[&[Dialect::Redis7], &[Dialect::Redis7]]);
    let source = open(world, 0);
    let target = open(world, 1);
    let slot = slot(b"b");
    send(world, source, "SET b 1");

    world.perform(0, Step::BeginMigration { slot, shard: 1 });
    assert!(send(world, source, "EXISTS b {b}x").starts_with("-TRYAGAIN"));
    let script = "EVAL \"redis.call('del', KEYS[1]) redis.call('set', KEYS[1], 2)\" 1 b";
    assert!(send(world, source, script).contains("non local key"));
    assert_eq!(
        send(world, source, "GET b"),
        format!("-ASK {slot} s1:6379\r\n")
    );

    let replies = format!("+OK\r\n+OK\r\n-MOVED {slot} s0:6379\r\n");
    assert_eq!(send(world, target, "ASKING\r\nSET b 3\r\nGET b"), replies);

    world.perform(0, Step::FinishMigration { slot });
    assert_eq!(send(world, target, "GET b"), "$1\r\n3\r\n");
}

#[test]
fn a_cluster_forwards_messages_and_counts_local_subscribers() {
    let world = &mut World::new(0);
    world.add_cluster(&[&[Dialect::Redis7], &[Dialect::Valkey9]]);
    let publisher = open(world, 0);
    let subscriber = open(world, 1);
    send(world, subscriber, "SUBSCRIBE news");

    assert_eq!(send(world, publisher, "PUBLISH news hello"), ":0\r\n");
    world.run_for(ms(1));
    assert!(send(world, subscriber, "").ends_with("hello\r\n"));
}
