//! Detecting steps of a server's wall clock with `TIME`.

use crate::harness::*;
use redlock_core::Event;

const DENIED: &[u8] = b"-NOPERM this user has no permissions to run the 'time' command\r\n";

/// Runs a refused acquire at `millis` and answers `TIME` with each node's time or an error. Returns
/// the commands that node 0 received.
fn exchange(harness: &mut Harness, millis: u64, times: Result<[u64; 3], &[u8]>) -> Vec<String> {
    harness.advance_to(millis);
    harness.try_acquire("orders");

    let mut batches = Vec::new();
    while batches
        .last()
        .is_none_or(|last: &Vec<String>| !last.is_empty())
    {
        let mut round = Vec::new();
        for node in 0..3 {
            let Some(command) = harness.next_command(node) else {
                continue;
            };
            match command.split(' ').next() {
                Some("SET") => harness.reply(node, NIL),
                Some("DELIFEQ") => harness.reply(node, ZERO),
                Some("PTTL") => harness.reply(node, b":-2\r\n"),
                Some("TIME") => match times {
                    Ok(times) => harness.reply(node, &time(times[usize::from(node)])),
                    Err(error) => harness.reply(node, error),
                },
                other => panic!("{other:?}"),
            }
            round.push(command);
        }
        batches.push(round);
    }

    assert!((0..3).all(|node| harness.is_connected(node)));
    batches
        .into_iter()
        .filter_map(|round| round.into_iter().next())
        .collect()
}

fn watching() -> Harness {
    let mut harness = Harness::new(3);
    harness.shows_clock_checks = true;
    harness
}

#[test]
fn time_is_sent_with_other_commands_every_10_s() {
    let mut harness = watching();
    harness.payloads(0);
    let batches = exchange(&mut harness, 1_000, Ok([0; 3]));
    assert_eq!(batches[..2], ["SET orders T1 NX PX 10000", "TIME"]);
    let payloads = harness.payloads(0);
    assert_eq!(
        decode(&payloads[0]).len(),
        3,
        "one payload, with `SUBSCRIBE`"
    );
    let usual = [
        "SET orders T2 NX PX 10000",
        "DELIFEQ orders T2",
        "PTTL orders",
    ];
    assert_eq!(exchange(&mut harness, 10_999, Err(DENIED)), usual);
    harness.advance_to(60_000);
    assert!(harness.sent_to_all().is_empty(), "an idle client is quiet");
    assert!(exchange(&mut harness, 60_000, Ok([0; 3])).contains(&"TIME".to_string()));
    assert!(!exchange(&mut harness, 69_999, Err(DENIED)).contains(&"TIME".to_string()));
    assert!(exchange(&mut harness, 70_000, Ok([0; 3])).contains(&"TIME".to_string()));
}

#[test]
fn clock_step_is_reported_with_its_size() {
    let mut harness = watching();
    exchange(&mut harness, 10_000, Ok([500_000; 3]));
    harness.take_notices();

    exchange(&mut harness, 20_000, Ok([510_000, 570_000, 507_000]));
    let notices = harness.take_notices();
    assert_eq!(notices.len(), 2, "{notices:?}");
    for (notice, of, forward, secs) in [(&notices[0], 1, true, 60), (&notices[1], 2, false, 3)] {
        let Event::ClockStepped {
            node: stepped,
            by,
            is_forward,
        } = notice
        else {
            panic!("{notice:?}")
        };
        assert_eq!((*stepped, *is_forward), (node(of), forward));
        let by = by.as_millis();
        assert_eq!(by, secs * 1_000 - 1_000, "less the drift of 10 s");
    }
}

#[test]
fn clock_step_soon_after_startup_is_reported() {
    let mut harness = watching();
    exchange(&mut harness, 100, Ok([500_000; 3]));
    harness.take_notices();
    // The clock is stepped at 12 s, before the next `TIME`.
    exchange(&mut harness, 15_000, Ok([514_900, 544_900, 514_900]));
    let notices = harness.take_notices();
    let [
        Event::ClockStepped {
            node: stepped,
            is_forward: true,
            ..
        },
    ] = &notices[..]
    else {
        panic!("{notices:?}")
    };
    assert_eq!(*stepped, node(1));
}

#[test]
fn denied_time_is_not_repeated() {
    let mut harness = watching();
    assert!(exchange(&mut harness, 10_000, Err(DENIED)).contains(&"TIME".to_string()));
    assert!(!exchange(&mut harness, 30_000, Err(DENIED)).contains(&"TIME".to_string()));
}

#[test]
fn denied_time_is_repeated_for_a_new_user() {
    let mut harness = watching();
    exchange(&mut harness, 10_000, Err(DENIED));
    harness
        .client
        .set_credentials("new", "password", harness.now);
    harness.drain();
    assert_eq!(harness.sent_to_all(), ["AUTH new password"]);
    harness.reply_all(OK);
    assert!(exchange(&mut harness, 30_000, Ok([0; 3])).contains(&"TIME".to_string()));
}

#[test]
fn only_a_restarted_server_is_sampled_early() {
    for is_restart in [false, true] {
        let mut harness = Harness::with(3, |config| config.restart_guard(ms(0)));
        harness.shows_clock_checks = true;
        exchange(&mut harness, 1_000, Ok([0; 3]));
        if is_restart {
            harness.restart(0);
        }
        harness.reconnect(0);
        harness.try_acquire("orders");
        assert_eq!(harness.sent(0).contains(&"TIME".to_string()), is_restart);
    }
}

#[test]
fn time_is_repeated_after_busy() {
    let mut harness = watching();
    exchange(
        &mut harness,
        10_000,
        Err(b"-BUSY Redis is busy running a script.\r\n"),
    );
    assert!(exchange(&mut harness, 20_000, Ok([0; 3])).contains(&"TIME".to_string()));
}

#[test]
fn invalid_time_reply_closes_the_connection() {
    for invalid in [
        &b"+OK\r\n"[..],
        b"*1\r\n$1\r\n1\r\n",
        b"*2\r\n$1\r\nx\r\n$1\r\n1\r\n",
        b"_\r\n",
    ] {
        let mut harness = watching();
        harness.advance_to(10_000);
        harness.try_acquire("orders");
        harness.reply(0, OK);
        harness.reply(0, invalid);
        assert!(!harness.is_connected(0), "{}", invalid.escape_ascii());
    }
}
