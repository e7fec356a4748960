//! The handshake and the dialect: R22.

use crate::harness::*;
use redlock_core::{ErrorCode, Event, NodeFault, NodeState};

fn bench_at(address: &str) -> Bench {
    let config = redlock_core::Config::builder().nodes([address]).client_name("billing").build().unwrap();
    Bench::over(config)
}

fn state(bench: &Bench) -> NodeState {
    bench.client.node(node(0)).unwrap().state
}

#[test]
fn r22_hello_with_login_and_name_then_info_and_ping_in_one_packet() {
    let mut bench = bench_at("redis://ada:secret@h/3");
    bench.accept(0);
    assert_eq!(bench.sent(0), ["HELLO 3 AUTH ada secret SETNAME billing"]);
    bench.payloads(0);
    bench.reply(0, &hello("redis", "8.4.0"));
    assert_eq!(bench.sent(0), ["SELECT 3", "INFO server", "PING"]);
    assert_eq!(bench.payloads(0).len(), 1, "pipelined");
    bench.reply(0, OK);
    bench.reply(0, &info(1));
    assert!(!bench.notices().contains(&Event::NodeUp { node: node(0) }), "only PING proves readiness");
    bench.reply(0, b"+PONG\r\n");
    assert!(bench.notices().contains(&Event::NodeUp { node: node(0) }));
    assert_eq!(state(&bench), NodeState::Ready);
}

#[test]
fn r22_a_password_alone_is_the_default_users() {
    let mut bench = bench_at("redis://:secret@h");
    bench.accept(0);
    assert_eq!(bench.sent(0), ["HELLO 3 AUTH default secret SETNAME billing"]);
}

#[test]
fn r22_without_hello_it_goes_on_in_resp2_the_login_first() {
    for refusal in [
        "ERR unknown command `HELLO`, with args beginning with: `3`, `AUTH`, ",
        "ERR unknown command 'HELLO'",
        "NOPROTO unsupported protocol version",
        "NOPERM this user has no permissions to run the 'hello' command",
        "ERR syntax error",
        // Proxies have words of their own.
        "unsupported command 'HELLO'",
        "ERR command 'HELLO' not supported",
        "ERR This instance does not support RESP3",
        "NOAUTH Authentication required.",
    ] {
        let mut bench = bench_at("redis://:secret@h/3");
        bench.accept(0);
        bench.forget();
        bench.reply(0, format!("-{refusal}\r\n").as_bytes());
        let expected = ["AUTH secret", "CLIENT SETNAME billing", "SELECT 3", "INFO server", "PING"];
        assert_eq!(bench.sent(0), expected, "{refusal}");
        // The name is a courtesy.
        bench.reply(0, b"+OK\r\n-ERR unknown subcommand 'SETNAME'\r\n+OK\r\n");
        bench.reply(0, &info(1));
        bench.reply(0, b"+PONG\r\n");
        assert_eq!(state(&bench), NodeState::Ready);
        bench.try_acquire("orders");
        bench.reply(0, NIL2);
        assert!(bench.is_connected(0), "RESP2's null");
    }
}

#[test]
fn r22_the_user_of_resp2_is_named() {
    let mut bench = bench_at("redis://ada:secret@h");
    bench.accept(0);
    bench.forget();
    bench.reply(0, b"-NOPROTO unsupported protocol version\r\n");
    assert_eq!(bench.sent(0)[0], "AUTH ada secret");
}

#[test]
fn r22_a_wrong_password_is_told_at_once_as_that() {
    let refusals: [(&str, &[&[u8]], ErrorCode); 3] = [
        (
            "redis://:secret@h",
            &[b"-WRONGPASS invalid username-password pair or user is disabled.\r\n"],
            ErrorCode::Wrongpass,
        ),
        (
            "redis://h",
            &[b"-NOAUTH HELLO must be called with the client already authenticated\r\n"],
            ErrorCode::Noauth,
        ),
        (
            "redis://:secret@h",
            &[b"-NOPROTO x\r\n", b"-WRONGPASS invalid username-password pair\r\n"],
            ErrorCode::Wrongpass,
        ),
    ];
    for (address, replies, code) in refusals {
        let mut bench = bench_at(address);
        bench.accept(0);
        for reply in replies {
            bench.reply(0, reply);
        }
        assert!(!bench.is_connected(0));
        let NodeState::Down { fault, .. } = state(&bench) else { panic!() };
        assert!(matches!(&fault, NodeFault::Login(error) if error.code() == code), "{fault:?}");
        assert!(fault.is_fatal());
    }
}

#[test]
fn r22_a_server_that_loads_is_tried_again_not_taken_for_a_wrong_password() {
    let mut bench = bench_at("redis://:secret@h");
    bench.accept(0);
    bench.reply(0, &hello("redis", "8.4.0"));
    bench.reply(0, &info(1));
    bench.reply(0, b"-LOADING Redis is loading the dataset in memory\r\n");
    let NodeState::Down { fault, .. } = state(&bench) else { panic!() };
    assert!(matches!(&fault, NodeFault::Server(error) if error.code() == ErrorCode::Loading), "{fault:?}");
    assert!(!fault.is_fatal());
    bench.until_wanted(0);
    bench.up(0);
    assert_eq!(state(&bench), NodeState::Ready);
}

#[test]
fn r22_info_refused_the_node_is_used_and_its_identity_unknown() {
    let mut bench = Bench::cold(1);
    bench.accept(0);
    bench.reply(0, &hello("redis", "8.4.0"));
    bench.reply(0, b"-NOPERM User u has no permissions to run the 'info' command\r\n");
    bench.reply(0, b"+PONG\r\n");
    assert!(bench.notices().contains(&Event::IdentityUnknown { node: node(0) }));
    let status = bench.client.node(node(0)).unwrap();
    assert_eq!(
        (status.state, status.run_id, status.server.as_deref()),
        (NodeState::Ready, None, Some("redis 8.4.0"))
    );
    bench.forget();
    bench.hold("orders");
}

/// Its script ends between the two answers: without an identity one server under two names would count twice.
#[test]
fn r22_a_node_that_was_too_busy_to_say_who_it_is_is_asked_anew() {
    let mut bench = Bench::cold(1);
    bench.accept(0);
    bench.reply(0, &hello("redis", "8.4.0"));
    bench.reply(0, b"-BUSY Redis is busy running a script.\r\n");
    assert!(!bench.is_connected(0));
    bench.until_wanted(0);
    bench.up(0);
    assert!(bench.client.node(node(0)).unwrap().run_id.is_some());
}

#[test]
fn r22_the_dialect_comes_from_server_and_version_and_info_has_the_last_word() {
    let table = [
        ("redis", "8.3.9", "EVAL release", "EVAL extend"),
        ("redis", "8.4.0", "DELEX", "SET"),
        ("redis", "9.0", "DELEX", "SET"),
        ("valkey", "8.0.9", "EVAL release", "EVAL extend"),
        ("valkey", "8.1.0", "EVAL release", "SET"),
        ("valkey", "9.0.0", "DELIFEQ", "SET"),
        ("valkey", "10.0.0", "DELIFEQ", "SET"),
        ("garnet", "9.9.9", "EVAL release", "EVAL extend"),
        ("redis", "garbage", "EVAL release", "EVAL extend"),
    ];
    for (server, version, release, extend) in table {
        let mut bench = Bench::of(1, Says::Hello(server, version));
        let lock = bench.hold("orders");
        bench.extend(lock, 10_000);
        assert!(bench.sent(0)[0].starts_with(extend), "{server} {version}");
        bench.release(lock);
        assert!(bench.sent(0)[0].starts_with(release), "{server} {version}");
    }
    // A Valkey that says in HELLO that it is a Redis.
    let mut bench = Bench::cold(1);
    bench.accept(0);
    bench.reply(0, &hello("redis", "7.2.4"));
    let text = bulk("run_id:00ff\r\nredis_version:7.2.4\r\nvalkey_version:9.1.2\r\nrole:master\r\n");
    bench.reply(0, text.as_bytes());
    bench.reply(0, b"+PONG\r\n");
    bench.forget();
    let lock = bench.hold("orders");
    bench.release(lock);
    assert_eq!(bench.sent(0), ["DELIFEQ orders T1"]);
}

#[test]
fn r22_a_native_form_that_is_refused_stays_refused_until_the_run_id_changes() {
    let mut bench = Bench::new(1);
    bench.at(1_000);
    let lock = bench.hold("orders");
    bench.forget();
    bench.extend(lock, 10_000);
    bench.reply(0, b"-ERR syntax error\r\n");
    assert_eq!(bench.sent(0), ["SET orders T1 IFEQ T1 PX 10000", "EVAL extend 1 orders T1 10000"]);
    bench.reply(0, ONE);
    bench.extended();
    bench.extend(lock, 10_000);
    assert_eq!(bench.sent(0), ["EVAL extend 1 orders T1 10000"], "remembered");
    bench.reply(0, ONE);
    bench.told();
    bench.at(2_500);
    bench.reconnect(0);
    bench.extend(lock, 10_000);
    assert_eq!(
        bench.sent(0),
        ["EVAL look 1 orders T1", "EVAL extend 1 orders T1 10000"],
        "over a reconnect too"
    );
    bench.reply(0, b":1\r\n:1\r\n");
    bench.told();
    bench.at(4_000);
    bench.restarted(0);
    bench.reconnect(0);
    assert!(bench.notices().contains(&Event::NodeRestarted { node: node(0) }));
    bench.extend(lock, 10_000);
    assert_eq!(bench.sent(0), ["SET orders T1 IFEQ T1 KEEPTTL", "SET orders T1 IFEQ T1 PX 10000"]);
    assert_eq!(bench.told(), [], "the other form was not touched");
    bench.reply(0, b"+OK\r\n+OK\r\n");
    bench.release(lock);
    assert_eq!(bench.sent(0), ["DELEX orders IFEQ T1"]);
}

#[test]
fn r22_r23_a_replica_and_a_sentinel_are_no_nodes() {
    let table = [
        // The next failover may make a master of it.
        ("standalone", "replica", "replica", false),
        ("standalone", "slave", "replica", false),
        ("sentinel", "master", "sentinel", true),
        // It takes writes, and copies another's at the same time.
        ("standalone", "active-replica", "active-replica", true),
    ];
    for (mode, role, text, is_fatal) in table {
        let mut bench = Bench::cold(1);
        bench.accept(0);
        let (mode, role) = (bulk(mode), bulk(role));
        let said = format!("%2\r\n$4\r\nmode\r\n{mode}$4\r\nrole\r\n{role}");
        bench.reply(0, said.as_bytes());
        bench.reply(0, b"-NOPERM x\r\n");
        bench.reply(0, b"+PONG\r\n");
        let NodeState::Down { fault, .. } = state(&bench) else { panic!() };
        assert!(fault.to_string().contains(text), "{fault}");
        assert_eq!(fault.is_fatal(), is_fatal, "{fault}");
    }
    let mut bench = Bench::cold(1);
    bench.accept(0);
    bench.reply(0, b"-ERR unknown command\r\n");
    bench.reply(0, bulk("run_id:1\r\nrole:slave\r\n").as_bytes());
    bench.reply(0, b"+PONG\r\n");
    assert!(matches!(state(&bench), NodeState::Down { fault: NodeFault::Replica, .. }));
}

#[test]
fn r22_what_is_no_redis_is_said_so() {
    for greeting in [
        &b"HTTP/1.1 400 Bad Request\r\n"[..],
        b"SSH-2.0-OpenSSH_9.2\r\n",
        b"+hello\r\n",
        b"\x15\x03\x03\x00\x02",
    ] {
        let mut bench = Bench::cold(1);
        bench.accept(0);
        bench.reply(0, greeting);
        let NodeState::Down { fault, .. } = state(&bench) else { panic!() };
        assert!(matches!(fault, NodeFault::NotRedis(_)), "{fault:?}");
        assert!(fault.is_fatal());
    }
}

#[test]
fn r22_max_clients_and_protected_mode_at_connect_are_told_with_their_text() {
    for (text, code) in [
        ("ERR max number of clients reached", ErrorCode::MaxClients),
        ("DENIED Redis is running in protected mode because ...", ErrorCode::Denied),
    ] {
        for close_first in [true, false] {
            let mut bench = Bench::cold(1);
            bench.accept(0);
            bench.reply(0, format!("-{text}\r\n").as_bytes());
            if close_first && bench.is_connected(0) {
                bench.cut(0);
            }
            let NodeState::Down { fault, .. } = state(&bench) else { panic!() };
            assert!(matches!(&fault, NodeFault::Server(error) if error.code() == code), "{fault:?}");
        }
    }
}

#[test]
fn r22_a_handshake_that_ends_with_the_connection_is_told_by_how_far_it_got() {
    let mut bench = Bench::cold(1);
    bench.accept(0);
    bench.cut(0);
    assert!(matches!(state(&bench), NodeState::Down { fault: NodeFault::ClosedInHandshake, .. }));
    bench.until_wanted(0);
    bench.accept(0);
    bench.reply(0, b"+PONG\r\n");
    bench.cut(0);
    let state = state(&bench);
    assert!(
        matches!(&state, NodeState::Down { fault: NodeFault::Io(detail), .. } if detail.contains("handshake")),
        "{state:?}"
    );
}

/// Before `HELLO`, and where a server has no run id, it is asked once more.
#[test]
fn r22_r24_a_server_that_does_not_say_all_at_once_is_asked_for_the_rest() {
    let table = [
        (
            None,
            "redis_version:5.0.14\r\nrun_id:00ff\r\n",
            "role:slave\r\nmaster_replid:00aa\r\n",
            Err("replica"),
        ),
        (
            None,
            "redis_version:5.0.14\r\nrun_id:00ff\r\n",
            "role:master\r\nmaster_replid:00aa\r\n",
            Ok("00ff"),
        ),
        // Dragonfly.
        (Some("7.4.0"), "redis_version:7.4.0\r\n", "role:master\r\nmaster_replid:00aa\r\n", Ok("00aa")),
    ];
    for (version, server, replication, expected) in table {
        let mut bench = Bench::cold(1);
        bench.accept(0);
        match version {
            Some(version) => bench.reply(0, &hello("redis", version)),
            None => bench.reply(0, b"-ERR unknown command 'HELLO'\r\n"),
        }
        bench.forget();
        bench.reply(0, bulk(server).as_bytes());
        bench.reply(0, b"+PONG\r\n");
        assert_eq!(bench.sent(0), ["INFO replication"]);
        bench.reply(0, bulk(replication).as_bytes());
        match (state(&bench), expected) {
            (NodeState::Ready, Ok(id)) => {
                assert_eq!(bench.client.node(node(0)).unwrap().run_id.as_deref(), Some(id))
            }
            (NodeState::Down { fault, .. }, Err(word)) => assert!(fault.to_string().contains(word)),
            (state, _) => panic!("{state:?} {expected:?}"),
        }
    }
}

/// twemproxy says nothing to a command that it does not know, and closes the connection.
#[test]
fn r22_a_proxy_that_closes_on_hello_is_spoken_to_without() {
    let mut bench = bench_at("redis://:secret@h");
    bench.accept(0);
    assert!(bench.sent(0)[0].starts_with("HELLO"));
    bench.cut(0);
    bench.until_wanted(0);
    bench.accept(0);
    assert_eq!(bench.sent(0), ["AUTH secret", "PING"]);
    bench.reply(0, b"+OK\r\n+PONG\r\n");
    assert!(bench.sent(0)[0].starts_with("HELLO"), "it may have closed for another reason");
    // What is known of it stays known.
    for _ in 0..2 {
        bench.cut(0);
        bench.until_wanted(0);
        bench.accept(0);
        assert_eq!(bench.sent(0), ["AUTH secret", "PING"]);
        bench.reply(0, b"+OK\r\n+PONG\r\n");
        assert_eq!((state(&bench), bench.sent(0).len()), (NodeState::Ready, 0));
    }
    bench.try_acquire("orders");
    assert_eq!(bench.sent(0), ["SET orders T1:billing NX PX 10000"], "and no TIME");
}

/// A proxy takes connections before there is a server behind it.
#[test]
fn r22_a_server_that_was_not_there_yet_is_greeted_in_full() {
    for cuts in 1..8 {
        let mut bench = bench_at("redis://h");
        for _ in 0..cuts {
            bench.until_wanted(0);
            bench.accept(0);
            bench.cut(0);
        }
        bench.forget();
        bench.until_wanted(0);
        bench.up(0);
        assert_eq!(bench.client.node(node(0)).unwrap().server.as_deref(), Some("redis 8.4.0"), "{cuts}");
    }
}

/// The server that is greeted with the new ones answers none of what the old connection was asked.
#[test]
fn credentials_that_change_during_a_login_begin_it_anew() {
    let mut bench = bench_at("redis://:old@h");
    bench.accept(0);
    assert_eq!(bench.sent(0), ["HELLO 3 AUTH default old SETNAME billing"]);
    bench.forget();
    let now = bench.now;
    bench.client.set_credentials("", "new", now);
    bench.drain();
    assert_eq!((bench.disconnects(0), bench.connects(0)), (1, 2));
    bench.accept(0);
    assert_eq!(bench.sent(0), ["HELLO 3 AUTH default new SETNAME billing"]);
    bench.reply(0, &hello("redis", "8.4.0"));
    bench.reply(0, &info(1));
    bench.reply(0, b"+PONG\r\n");
    assert_eq!(state(&bench), NodeState::Ready);
}
