//! Votes that count only once replicas have acknowledged them (R28).

use redlock_core::{
    AcquireRequest, Address, AddressErrorKind, Config, ConfigBuilder, Event, LockId, NodeFault, NodeOutcome,
    ReleaseOutcome,
};

use crate::harness::*;
use crate::server_queue::notify;

const WAIT: &str = "WAIT 2 125";
const TWO: &[u8] = b":2\r\n";
const TOO_FEW: NodeOutcome = NodeOutcome::Failed(NodeFault::TooFewReplicas { acknowledged: 1, required: 2 });
const NO_WAIT: &[u8] = b"-ERR unknown command 'WAIT', with args beginning with: '0' '1'\r\n";

fn config() -> ConfigBuilder {
    Config::builder().node("primary?replicas=2").watch_clocks(false).wake_ups(false)
}

fn accept_wait(bench: &mut Bench) {
    assert_eq!(bench.next_command(0).unwrap(), "WAIT 0 1");
    bench.reply(0, TWO);
}

fn connected_as(config: ConfigBuilder, says: Says) -> Bench {
    let mut bench = Bench::over(config.build().unwrap());
    bench.up_as(0, says);
    accept_wait(&mut bench);
    bench.forget();
    bench
}

fn connected() -> Bench {
    connected_as(config(), REDIS_8_4)
}

fn hold_by(bench: &mut Bench, request: AcquireRequest) -> LockId {
    bench.ask(request);
    let is_script = bench.sent(0)[0].starts_with("EVAL");
    bench.reply(0, &[if is_script { ONE } else { OK }, TWO].concat());
    bench.acquired().0
}

fn hold(bench: &mut Bench, resource: &str) -> LockId {
    let request = bench.request(resource);
    hold_by(bench, request)
}

fn detached(bench: &mut Bench) -> String {
    let lock = hold(bench, "orders");
    let token = bench.client.detach(lock, bench.now).unwrap();
    bench.drain();
    bench.forget();
    token
}

#[test]
fn every_url_form_takes_the_option() {
    for url in [
        "redis://a:6379/1?replicas=2",
        "unix:///run/redis.sock?db=1&replicas=2",
        "redis+sentinel://a:26379,b:26379/locks?sentinel_username=s&replicas=2",
        "rediss+cluster://a:6379,b:6379?replicas=2",
    ] {
        let address = Address::parse(url).unwrap();
        assert_eq!((address.replicas(), address.to_string().as_str()), (2, url));
        assert!(address.sentinels().iter().all(|sentinel| sentinel.replicas() == 0));
        for count in ["", "all", "-1", "+1", "256"] {
            let error = Address::parse(&url.replace("replicas=2", &format!("replicas={count}"))).unwrap_err();
            assert_eq!(error.kind(), &AddressErrorKind::Replicas, "{url} {count}");
        }
        assert!(Address::parse(&format!("{url}&replicas=1")).is_err(), "{url}");
    }
}

#[test]
fn r28_a_lone_acquire_is_one_round_trip() {
    let mut bench = connected();
    bench.try_acquire("orders");
    assert_eq!(bench.payloads(0).len(), 1);
    assert_eq!(bench.sent(0), ["SET orders T1 NX PX 10000", WAIT]);
    bench.reply(0, OK);
    bench.nothing_told();
    bench.at(40);
    bench.reply(0, TWO);
    let (lock, deadline) = bench.acquired();
    assert_eq!(deadline, 9_898, "the wait comes out of the validity");
    assert!(bench.sent(0).is_empty());
    bench.release(lock);
    assert_eq!(bench.sent(0), ["DELEX orders IFEQ T1"]);
}

#[test]
fn r28_nothing_extra_is_sent_without_the_option() {
    for url in ["primary", "primary?replicas=0"] {
        let mut bench =
            Bench::over(Config::builder().node(url).watch_clocks(false).wake_ups(false).build().unwrap());
        bench.up(0);
        let lock = bench.hold("orders");
        bench.extend(lock, 10_000);
        bench.reply(0, OK);
        bench.release(lock);
        let commands = bench.payloads(0).iter().flat_map(|payload| decode(payload)).collect::<Vec<_>>();
        let names: Vec<_> = commands.iter().map(|command| str::from_utf8(&command[0]).unwrap()).collect();
        assert_eq!(names, ["HELLO", "INFO", "PING", "SET", "SET", "DELEX"]);
    }
}

#[test]
fn r28_one_wait_is_in_flight_and_covers_only_earlier_writes() {
    let mut bench = connected();
    ["a", "b", "c"].into_iter().for_each(|name| _ = bench.try_acquire(name));
    assert_eq!(bench.sent(0), ["SET a T1 NX PX 10000", WAIT, "SET b T2 NX PX 10000", "SET c T3 NX PX 10000"]);
    bench.reply(0, &[OK, TWO, OK, OK].concat());
    bench.acquired();
    assert_eq!(bench.sent(0), [WAIT]);
    bench.reply(0, TWO);
    assert!(matches!(bench.told()[..], [Event::Acquired { .. }, Event::Acquired { .. }]));
    assert!(bench.sent(0).is_empty());
}

#[test]
fn r28_an_unacknowledged_grant_is_released_and_retried() {
    let mut bench = connected();
    let request = bench.request("orders").wait(ms(5_000));
    bench.ask(request);
    bench.forget();
    bench.reply(0, &[OK, ONE].concat());
    assert_eq!(bench.sent(0), ["DELEX orders IFEQ T1"]);
    bench.reply(0, ONE);
    bench.at(250);
    assert_eq!(bench.sent(0).last().unwrap(), WAIT);
    bench.reply(0, &[OK, TWO].concat());
    bench.acquired();

    bench.try_acquire("other");
    bench.reply(0, &[OK, ONE].concat());
    let error = bench.acquire_failed();
    assert!(error.kind.is_no_quorum() && error.nodes[0].outcome == TOO_FEW, "{error}");
}

#[test]
fn r28_a_refusal_does_not_wait_for_replicas() {
    let mut bench = connected();
    bench.try_acquire("orders");
    bench.forget();
    bench.reply(0, NIL);
    assert_eq!(bench.sent(0), ["DELEX orders IFEQ T1", "PTTL orders"]);
    bench.reply(0, &[ZERO, ZERO, b":500\r\n"].concat());
    assert!(bench.acquire_failed().kind.is_contended());
}

#[test]
fn r28_an_unacknowledged_renewal_keeps_the_key_and_the_deadline() {
    let mut bench = connected();
    let request = bench.request("orders").auto_renew(ms(60_000));
    let lock = hold_by(&mut bench, request);
    for acknowledged in [ONE, TWO] {
        assert_eq!(bench.deadline(lock), 9_898);
        while bench.client.node(node(0)).unwrap().in_flight == 0 {
            bench.until(bench.client.poll_timeout().unwrap().at);
        }
        assert_eq!(bench.sent(0), ["SET orders T1 IFEQ T1 PX 10000", WAIT]);
        bench.reply(0, &[OK, acknowledged].concat());
    }
    assert!(bench.deadline(lock) > 12_000);
    let events = bench.told();
    assert!(
        matches!(&events[..], [Event::RenewalFailed { error, .. }, .., Event::Renewed { .. }] if error.nodes[0].outcome == TOO_FEW),
        "{events:?}"
    );
}

#[test]
fn r28_an_extension_by_token_is_retried_until_it_is_acknowledged() {
    let mut bench = connected();
    let token = detached(&mut bench);
    bench.client.extend_by_token(&token, ms(10_000), ms(5_000), bench.now);
    bench.drain();
    for acknowledged in [ONE, TWO] {
        bench.nothing_told();
        assert_eq!(bench.sent(0), ["SET orders T1 IFEQ T1 PX 10000", WAIT]);
        bench.reply(0, &[OK, acknowledged].concat());
        bench.until(bench.now.saturating_add(ms(250)));
    }
    assert!(matches!(bench.one(), Event::ExtendedByToken { result: Ok(_), .. }));
}

#[test]
fn r28_an_unacknowledged_adoption_keeps_the_key_and_is_retried() {
    let mut bench = connected();
    let token = detached(&mut bench);
    bench.ask(AcquireRequest::adopt(&token, [7; 16]).wait(ms(5_000)));
    assert_eq!(bench.sent(0), ["EVAL adopt 1 orders T2 10000 T1 1", WAIT]);
    bench.reply(0, &[ONE, ONE].concat());
    assert_eq!(bench.sent(0), ["EVAL adopt-undo 1 orders T2 T1"]);
    bench.reply(0, ONE);
    bench.at(250);
    assert_eq!(bench.sent(0), ["EVAL adopt 1 orders T3 10000 T1 1", WAIT]);
    bench.reply(0, &[ONE, TWO].concat());
    bench.acquired();
}

#[test]
fn r28_a_handover_counts_after_its_own_write_is_acknowledged() {
    let mut bench = connected_as(config().wake_ups(true), REDIS_8_4);
    let request = bench.request("orders").wait(ms(60_000));
    bench.ask(request);
    bench.reply(0, &[NIL, TWO].concat());
    assert!(bench.sent(0).last().unwrap().contains("queue-join"));
    bench.reply(0, &[ZERO, b"*6\r\n:0\r\n:3\r\n:0\r\n:1\r\n$3\r\nann\r\n:5000\r\n"].concat());
    bench.forget();
    notify(&mut bench, 0, "have", 2);
    assert_eq!(bench.sent(0), ["SET orders T2 IFEQ T2 PX 10000", WAIT]);
    bench.reply(0, OK);
    bench.nothing_told();
    bench.reply(0, TWO);
    bench.acquired();
}

#[test]
fn r28_both_steps_of_a_fence_are_acknowledged() {
    for acknowledged in [ONE, TWO] {
        let mut bench = connected();
        let request = AcquireRequest::all(["a", "b"], [1; 16]).fenced().wait(ms(0));
        bench.ask(request);
        bench.reply(0, &counters(&[3, 7]));
        assert_eq!(bench.sent(0)[1..], [WAIT]);
        bench.reply(0, TWO);
        assert_eq!(bench.sent(0), ["EVAL fenced-raise 4 a b a:fence b:fence T1 0 0 7", WAIT]);
        bench.reply(0, &[ONE, acknowledged].concat());
        assert_eq!(matches!(bench.one(), Event::Acquired { .. }), acknowledged == TWO);
    }
}

#[test]
fn r28_a_batch_shares_one_wait_that_only_its_extensions_need() {
    let mut bench = connected_as(config(), REDIS_7);
    let locks = ["a", "b"].map(|name| hold(&mut bench, name));
    locks.iter().for_each(|lock| _ = bench.client.extend(*lock, ms(10_000), bench.now).unwrap());
    bench.drain();
    bench.reply(0, &[ONE, ONE, bulk("00").as_bytes(), TWO].concat());
    bench.forget();
    bench.client.extend(locks[0], ms(20_000), bench.now).unwrap();
    bench.release(locks[1]);
    assert_eq!(bench.sent(0), ["EVAL batch 2 a b T1 20000 T2 0", WAIT]);
    bench.reply(0, &[bulk("11").as_bytes(), ONE].concat());
    let events = bench.told();
    assert!(
        matches!(
            events[..],
            [Event::ExtendFailed { .. }, Event::Released { outcome: ReleaseOutcome::Released, .. }]
        ),
        "{events:?}"
    );
    assert_eq!(bench.deadline(locks[0]), 9_898);
}

#[test]
fn r28_a_repeated_command_gets_another_wait() {
    let mut bench = connected();
    let lock = hold(&mut bench, "orders");
    bench.extend(lock, 20_000);
    bench.forget();
    bench.reply(0, &[OOM, TWO].concat());
    assert_eq!(bench.sent(0), ["EVAL extend 1 orders T1 20000", WAIT]);
    bench.reply(0, ONE);
    bench.nothing_told();
    bench.reply(0, TWO);
    assert_eq!(bench.extended(), 19_798);
}

#[test]
fn r28_a_new_connection_does_not_acknowledge_the_old_one() {
    let mut bench = connected();
    let lock = hold(&mut bench, "orders");
    bench.at(1_000);
    bench.extend(lock, 20_000);
    bench.reply(0, OK);
    bench.reconnect(0);
    accept_wait(&mut bench);
    assert_eq!(bench.deadline(lock), 9_898);
    assert_eq!(bench.sent(0), ["SET orders T1 IFEQ T1 PX 20000", WAIT]);
}

#[test]
fn r28_a_redirect_waits_for_the_held_votes() {
    let mut bench = connected_as(config(), Says::Member(1));
    ["a", "b", "c"].into_iter().for_each(|name| _ = bench.try_acquire(name));
    assert_eq!(bench.sent(0).len(), 4);
    bench.reply(0, &[OK, TWO, OK, b"-MOVED 1 other:6379\r\n"].concat());
    bench.acquired();
    assert_eq!(bench.sent(0), [WAIT]);
    bench.reply(0, TWO);
    bench.acquired();
    bench.up_as(0, Says::Member(1));
    accept_wait(&mut bench);
    let sent = bench.sent(0);
    assert_eq!([&sent[0], sent.last().unwrap()], ["SET c T3 NX PX 10000", WAIT]);
}

#[test]
fn r28_a_server_without_wait_is_rejected() {
    for (reply, words) in
        [(NO_WAIT, "needs WAIT"), (b"-NOPERM no permissions to run the 'wait' command\r\n", "+wait")]
    {
        let mut bench = Bench::over(config().build().unwrap());
        bench.client.connect(ms(5_000), bench.now);
        bench.up(0);
        bench.reply(0, reply);
        let Event::ConnectFailed { error, .. } = bench.one() else { panic!() };
        assert!(error.to_string().contains(words), "{error}");

        let mut bench = connected();
        let request = bench.request("orders").wait(ms(5_000));
        bench.ask(request);
        bench.reply(0, &[OK, reply].concat());
        let error = bench.acquire_failed();
        assert!(error.to_string().contains(words), "{error}");
    }
}

#[test]
fn r21_a_wrong_reply_to_wait_closes_the_connection() {
    let mut bench = connected();
    bench.try_acquire("orders");
    bench.reply(0, &[OK, OK].concat());
    assert!(!bench.is_connected(0));
    assert!(bench.acquire_failed().to_string().contains("answered WAIT"));
}

/// A server drops the commands behind a blocked `WAIT` if the connection closes.
#[test]
fn r20_closing_waits_for_a_release_behind_a_wait() {
    let mut bench = connected();
    let lock = hold(&mut bench, "orders");
    bench.extend(lock, 10_000);
    bench.client.close(bench.now);
    bench.reply(0, OK);
    bench.at(225);
    bench.reply(0, ZERO);
    assert!(bench.is_connected(0));
    bench.reply(0, ONE);
    assert!(bench.client.is_closed());
}
