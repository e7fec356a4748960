//! Tests of the interpreter, and of what the shipped scripts guarantee about other clients' keys.

use std::time::Duration;

use redlock_core::internals::{command, script};
use redlock_core::{Config, Event, Instant};

use crate::{Dialect, Server, World};

const NOW: Instant = Instant::from_secs(50);
const HOUR: Option<Duration> = Some(Duration::from_hours(1));

fn server() -> Server {
    Server::new(Dialect::Valkey9, 1)
}

/// Runs a script. `words` holds the number of keys, the keys and the arguments.
fn eval(server: &mut Server, script: &str, words: &str) -> String {
    let words: Vec<_> = ["EVAL", script]
        .into_iter()
        .chain(words.split(' '))
        .map(str::as_bytes)
        .collect();

    let session = server.open(NOW);
    server.receive(session, &command::encode(&words), NOW);
    String::from_utf8(server.output(session)).unwrap()
}

#[test]
fn a_server_can_move_to_another_thread_with_its_script_cache() {
    let mut server = server();
    assert_eq!(eval(&mut server, "return 1", "0"), ":1\r\n");

    let thread = std::thread::spawn(move || {
        let session = server.open(NOW);
        server.receive(
            session,
            b"EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0\r\n",
            NOW,
        );
        server.output(session)
    });
    assert_eq!(thread.join().unwrap(), b":1\r\n");
}

#[test]
fn a_faulty_script_gets_an_error_and_does_not_affect_the_next() {
    for (script, error) in [
        ("return (", "Error compiling script"),
        ("leak = 1", "readonly table"),
        ("redis.call = nil", "readonly table"),
        ("return os.time()", "nonexistent global variable 'os'"),
        (
            "while true do pcall(function() while true do end end) end",
            "ran for too long",
        ),
        ("local t = {} t[1] = t return t", "nested too deeply"),
        (
            "return redis.call('eval', 'return 1', 0)",
            "not allowed from script",
        ),
        ("\n\nredis.call('get')", "on @user_script:3."),
    ] {
        let reply = eval(&mut server(), script, "0");
        assert!(
            reply.starts_with("-ERR ") && reply.contains(error),
            "{script}: {reply}"
        );

        assert_eq!(
            eval(&mut server(), "return redis.call('ping')", "0"),
            "+PONG\r\n"
        );
    }
}

#[test]
fn an_injected_failure_keeps_the_earlier_writes_of_a_script() {
    let mut server = server();
    let script = "redis.call('incr', KEYS[1]) return redis.call('publish', 'channel', 'hello')";

    server.fail_in_scripts("publish", "ERR disabled");
    assert_eq!(
        eval(&mut server, script, "1 k"),
        "-ERR disabled script: on @user_script:1.\r\n"
    );
    assert_eq!(server.value(b"k", NOW).unwrap(), b"1");

    server.clear_failures();
    assert_eq!(eval(&mut server, script, "1 k"), ":0\r\n");
}

/// Imitates a server without atomic scripts: a rival sends `SET NX` before the script's command
/// number `step`.
fn with_rival(script: &str, step: usize, acl_check: &str) -> String {
    format!(
        "local step = 0
         local function call(...)
           step = step + 1
           if step == {step} and redis.call('set', 'k', 'rival', 'NX', 'PX', 60000) then
             redis.call('set', 'rival-won', 1)
           end
           return redis.call(...)
         end
         local redis = {{ call = call, pcall = call, acl_check_cmd = {acl_check} }}
         {script}"
    )
}

#[test]
fn acquiring_one_key_is_exclusive_without_atomic_scripts() {
    for (script, words) in [
        (script::FIRST_SET, "1 k ours 1000 1"),
        (script::FENCED_SET, "2 k k:fence ours 1000 0 1"),
    ] {
        for acl_check in ["nil", "redis.acl_check_cmd"] {
            for step in 1.. {
                let mut server = server();
                let reply = eval(&mut server, &with_rival(script, step, acl_check), words);
                let key = (
                    server.value(b"k", NOW).unwrap(),
                    server.pttl(b"k", NOW).unwrap(),
                );

                if server.value(b"rival-won", NOW).is_none() {
                    assert!(step > 2, "the rival must also run between two commands");
                    assert_eq!(key, (b"ours".to_vec(), 1_000));
                    break;
                }

                assert_eq!(
                    (reply.as_str(), key),
                    (":0\r\n", (b"rival".to_vec(), 60_000)),
                    "step {step}"
                );
            }
        }
    }
}

const COLLISION: &str = "-KEYCOLLISION key \"b:fence\" is not a fencing counter\r\n";

#[test]
fn fenced_scripts_change_nothing_if_a_counter_key_holds_other_data() {
    let snapshot = |server: &Server| -> Vec<_> {
        let keys = server.keys(NOW).into_iter();
        keys.map(|key| (server.value(&key, NOW), server.pttl(&key, NOW), key))
            .collect()
    };

    for (script, held, arguments) in [
        (script::FENCED_SET, None, "1"),
        (script::FENCED_ADOPT, Some("old"), "1 old old 2"),
        (script::FENCED_COUNT, Some("ours"), "1"),
        (script::FENCED_RAISE, Some("ours"), "1900000000000000"),
        (script::FENCED_REPAIR, None, "1900000000000000"),
    ] {
        for other in [
            Some("a lock"),
            Some(""),
            Some("1.5"),
            Some("120"),
            Some("999999999999999"),
            Some(&"1".repeat(40)),
            None,
        ] {
            let mut server = server();
            if let Some(value) = held {
                server.put(b"a", value.as_bytes(), HOUR, NOW);
                server.put(b"b", value.as_bytes(), HOUR, NOW);
            }
            match other {
                Some(value) => server.put(b"b:fence", value.as_bytes(), HOUR, NOW),
                None => server.put_list(b"b:fence", &[b"item"], HOUR, NOW),
            }

            let before = snapshot(&server);
            let reply = eval(
                &mut server,
                script,
                &format!("4 a b a:fence b:fence ours 1000 0 {arguments}"),
            );

            assert_eq!(
                (reply.as_str(), snapshot(&server)),
                (COLLISION, before),
                "{other:?}"
            );
        }
    }
}

#[test]
fn a_fenced_lock_cannot_include_its_own_counter() {
    let mut server = server();
    let words = "4 b b:fence b:fence b:fence:fence ours 1000 0 1";
    assert_eq!(eval(&mut server, script::FENCED_SET, words), COLLISION);
    assert!(server.keys(NOW).is_empty());
}

#[test]
fn confirming_a_fenced_reservation_sets_the_ttl_and_counts_exactly() {
    let mut server = server();
    server.put(b"k", b"ours", Some(Duration::from_secs(2)), NOW);
    server.put(b"k:fence", b"9007199254740992", None, NOW);

    let reply = eval(
        &mut server,
        script::FENCED_COUNT,
        "2 k k:fence ours 30000 0 1",
    );

    assert_eq!(reply, "*1\r\n$16\r\n9007199254740993\r\n");
    assert_eq!(server.pttl(b"k", NOW), Some(30_000));
}

#[test]
fn a_counter_collision_ends_a_waiting_acquire() {
    for (nodes, must_queue) in [(1, false), (1, true), (3, false), (3, true)] {
        let mut world = World::new(1);
        for node in 0..nodes {
            world.add_server(Dialect::Redis7);
            world.with_server(node, |server, now| {
                server.put(b"job:fence", b"another lock", HOUR, now);
                if must_queue {
                    server.put(b"job", b"holder", Some(Duration::from_secs(1)), now);
                }
            });
        }

        let config = Config::builder().nodes((0..nodes).map(|node| format!("n{node}")));
        let client = world.add_client(config.build().unwrap());
        let request = world.request("job").fenced().wait(Duration::MAX);
        world.acquire(client, request);

        let failure = world.wait_for(client, Duration::from_secs(2), |event| {
            matches!(event, Event::AcquireFailed { .. })
        });
        let Some((_, Event::AcquireFailed { error, .. })) = failure else {
            panic!("still waiting with {nodes} nodes (queued: {must_queue})");
        };
        assert!(error.to_string().contains("job:fence"), "{error}");
    }
}

#[test]
fn a_small_number_is_a_counter_only_if_the_clock_is_small_too() {
    let words = "2 b b:fence ours 1000 0 1";
    let mut server = server();
    server.put(b"b:fence", b"120", None, NOW);

    assert_eq!(eval(&mut server, script::FENCED_SET, words), COLLISION);
    assert_eq!(server.value(b"b:fence", NOW).unwrap(), b"120");

    server.jump_clock(-1_799_999_000_000, NOW);
    assert!(eval(&mut server, script::FENCED_SET, words).starts_with("*1"));
}
