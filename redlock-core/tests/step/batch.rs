//! Releases and extensions that are drained together share a script.

use redlock_core::{Config, Event, LockId, LostReason, ReleaseOutcome};
use redlock_sim::{Dialect, Link, World};

use crate::harness::*;

const CROSSSLOT: &[u8] = b"-CROSSSLOT Keys in request don't hash to the same slot\r\n";
const RELEASED_ALONE: [&str; 2] = ["EVAL release 1 k1 T1", "EVAL release 1 k2 T2"];

/// Returns a client that holds `k1` to `kN` on one node, which has answered the probe with `reply`.
fn probed(count: usize, reply: &[u8]) -> (Bench, Vec<LockId>) {
    let mut bench = Bench::of(1, REDIS_7);
    let locks: Vec<_> = (1..=count).map(|number| bench.hold(&format!("k{number}"))).collect();
    assert_eq!(
        extend(&mut bench, &locks[..2], 10_000),
        ["EVAL extend 1 k1 T1 10000", "EVAL extend 1 k2 T2 10000", "EVAL batch 2 k1 k2"]
    );
    bench.reply(0, &[ONE, ONE, reply].concat());
    bench.told();
    (bench, locks)
}

fn batching(count: usize) -> (Bench, Vec<LockId>) {
    probed(count, bulk("00").as_bytes())
}

fn extend(bench: &mut Bench, locks: &[LockId], millis: u64) -> Vec<String> {
    for lock in locks {
        bench.client.extend(*lock, ms(millis), bench.now).unwrap();
    }
    bench.drain();
    bench.sent(0)
}

fn release(bench: &mut Bench, locks: &[LockId]) -> Vec<String> {
    for lock in locks {
        bench.client.release(*lock, bench.now).unwrap();
    }
    bench.drain();
    bench.sent(0)
}

fn start_acquire(bench: &mut Bench, resource: &str) {
    let request = bench.request(resource).wait(ms(0));
    bench.client.acquire(request, bench.now);
}

#[test]
fn each_lock_gets_its_own_result() {
    let (mut bench, locks) = batching(2);
    bench.client.extend(locks[0], ms(20_000), bench.now).unwrap();
    assert_eq!(release(&mut bench, &locks[1..]), ["EVAL batch 2 k1 k2 T1 20000 T2 0"]);
    bench.reply(0, bulk("11").as_bytes());
    assert_eq!(bench.deadline(locks[0]), 19_798);
    let events = bench.told();
    assert!(
        matches!(
            events[..],
            [.., Event::Extended { .. }, Event::Released { outcome: ReleaseOutcome::Released, .. }]
        ),
        "{events:?}"
    );
}

#[test]
fn a_single_release_goes_out_at_once_and_its_refusal_is_final() {
    let (mut bench, locks) = batching(2);
    assert_eq!(release(&mut bench, &locks[..1]), RELEASED_ALONE[..1]);
    bench.reply(0, ZERO);
    assert_eq!(bench.released(), ReleaseOutcome::NotMine);
}

#[test]
fn a_batch_has_at_most_64_operations() {
    let (mut bench, locks) = batching(130);
    let sent = release(&mut bench, &locks);
    let sizes: Vec<_> = sent.iter().map(|command| command.split(' ').nth(2).unwrap()).collect();
    assert_eq!(sizes, ["64", "64", "2"]);
}

#[test]
fn a_release_passes_a_set_on_another_key_only() {
    let (mut bench, locks) = batching(3);
    bench.client.release(locks[0], bench.now).unwrap();
    start_acquire(&mut bench, "k1");
    start_acquire(&mut bench, "k3");
    assert_eq!(
        release(&mut bench, &locks[1..]),
        [
            "EVAL batch 2 k1 k2 T1 0 T2 0",
            "SET k1 T4 NX PX 10000",
            "SET k3 T5 NX PX 10000",
            "EVAL release 1 k3 T3"
        ]
    );
    bench.reply(0, bulk("11").as_bytes());
    assert_eq!(bench.told().len(), 2);
    bench.reply(0, OK);
    assert_eq!(bench.acquired().1, 9_898);
}

/// A sharding proxy runs the script where its first key is, so the other keys appear to be missing.
#[test]
fn a_lock_is_lost_only_if_its_own_command_fails_too() {
    let (mut bench, locks) = batching(3);
    extend(&mut bench, &locks, 20_000);
    bench.reply(0, bulk("100").as_bytes());
    assert_eq!(bench.sent(0), ["EVAL extend 1 k2 T2 20000", "EVAL extend 1 k3 T3 20000"]);
    assert_eq!(bench.deadline(locks[1]), 9_898);
    bench.reply(0, &[ONE, ZERO].concat());
    assert_eq!(bench.deadline(locks[1]), 19_798);
    assert!(bench.told().contains(&Event::Lost { lock: locks[2], reason: LostReason::TokenGone }));
}

#[test]
fn r15_a_node_that_fails_after_the_quorum_is_checked_and_repaired() {
    let mut bench = Bench::of(3, REDIS_7);
    let locks = [bench.hold("k1"), bench.hold("k2")];
    extend(&mut bench, &locks, 10_000);
    bench.reply_all(&[ONE, ONE, bulk("00").as_bytes()].concat());
    extend(&mut bench, &locks, 10_000);
    (1..3).for_each(|node| bench.reply(node, bulk("11").as_bytes()));
    bench.reply(0, bulk("10").as_bytes());
    assert_eq!(bench.sent(0), ["EVAL look 1 k2 T2"]);
    bench.reply(0, ZERO);
    bench.at(100);
    assert!(bench.sent(0)[0].starts_with("SET k2 T2 NX"));
}

#[test]
fn a_server_that_refuses_the_probe_gets_no_batches() {
    let (mut bench, locks) = probed(2, CROSSSLOT);
    assert_eq!(release(&mut bench, &locks), RELEASED_ALONE);
}

#[test]
fn a_server_that_does_not_identify_itself_gets_no_probe() {
    let mut bench = Bench::of(1, Says::NoHello);
    let locks = [bench.hold("k1"), bench.hold("k2")];
    assert_eq!(release(&mut bench, &locks), RELEASED_ALONE);
}

#[test]
fn a_refused_batch_is_repeated_as_separate_commands_and_is_the_last() {
    for error in [CROSSSLOT, b"-NOPERM No permissions to access a key\r\n"] {
        let (mut bench, locks) = batching(4);
        release(&mut bench, &locks[..2]);
        bench.reply(0, error);
        assert_eq!(bench.sent(0), RELEASED_ALONE);
        assert_eq!(release(&mut bench, &locks[2..]), ["EVAL release 1 k3 T3", "EVAL release 1 k4 T4"]);
    }
}

#[test]
fn r14_an_unknown_error_may_have_shortened_every_lock_and_reveals_no_token() {
    let (mut bench, locks) = batching(2);
    extend(&mut bench, &locks, 1_000);
    let tokens = [bench.token(1), bench.token(2)];
    bench.reply(0, format!("-ERR backend timeout: {tokens:?}\r\n").as_bytes());
    assert_eq!([bench.deadline(locks[0]), bench.deadline(locks[1])], [988, 988]);
    let events = format!("{:?}", bench.told());
    assert_eq!(events.matches("ExtendFailed").count(), 2);
    assert!(!tokens.iter().any(|token| events.contains(token)), "{events}");
}

#[test]
fn r21_a_malformed_reply_or_a_fatal_error_closes_the_connection_and_the_releases_are_repeated() {
    let lines =
        ["+OK", ":11", "-LOADING the dataset", "-ERR Protocol error"].map(|line| format!("{line}\r\n"));
    for reply in ["1", "111", "12"].map(bulk).into_iter().chain(lines) {
        let (mut bench, locks) = batching(2);
        release(&mut bench, &locks);
        bench.reply(0, reply.as_bytes());
        assert!(!bench.is_connected(0), "{reply}");
        bench.until_wanted(0);
        bench.up_as(0, REDIS_7);
        assert_eq!(bench.sent(0)[..2], RELEASED_ALONE);
    }
}

/// Two clients make several calls per drain on twelve locks, while connections break and deliver commands late.
#[test]
fn seeded_batches_keep_locks_exclusive() {
    let names: Vec<_> = (0..12).map(|number| format!("k{number}")).collect();
    for seed in 0..20 {
        let mut world = World::new(seed);
        let link = Link { latency: ms(1), jitter: ms(2), fragments: true, late: ms(20), ..Link::default() };
        world.with_network(|network, now| network.set_default_link(link, now));
        for dialect in [Dialect::Redis7, Dialect::Redis7, Dialect::Valkey81] {
            world.add_server(dialect);
        }
        let mut held = [0, 1].map(|_| {
            world.add_client(Config::builder().nodes(["a", "b", "c"]).build().unwrap());
            Vec::new()
        });
        world.keep_sent(0);
        for client in [0, 1].repeat(60) {
            random_calls(&mut world, client, &names, &mut held[client]);
            let end = world.now().saturating_add(ms(10));
            while world.step_until(end) {
                assert!(names.iter().all(|name| world.holders(name.as_bytes()).len() <= 1), "seed {seed}");
            }
            world.run_until(end);
        }
        let sent = world.take_sent(0).into_iter().flat_map(|(_, payload)| decode(&payload));
        let batches = sent
            .filter(|it| it.get(1).is_some_and(|it| it == redlock_core::internals::script::BATCH.as_bytes()));
        assert!(batches.count() > 30, "seed {seed}");
    }
}

fn random_calls(world: &mut World, client: usize, names: &[String], held: &mut Vec<LockId>) {
    for (_, event) in world.take_events(client) {
        if let Event::Acquired { lock, .. } = event {
            held.push(lock);
        }
    }
    let dice = world.entropy();
    let requests: Vec<_> =
        dice[..6].iter().map(|die| world.request(&names[usize::from(*die) % names.len()])).collect();
    world.with_client(client, |engine, now| {
        for (request, die) in requests.into_iter().zip(&dice[6..]) {
            match held.pop() {
                Some(lock) if die % 2 == 0 => drop(engine.release(lock, now)),
                Some(lock) if engine.extend(lock, ms(10 + u64::from(*die)), now).is_ok() => {
                    held.insert(0, lock)
                }
                _ => {}
            }
            engine.acquire(request.ttl(ms(200)).wait(ms(0)), now);
        }
    });
    if dice[15] < 12 {
        world.with_network(|network, now| network.strand(client, node(dice[15] % 3), now));
    }
}
