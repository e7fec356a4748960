//! How long `close` waits for the releases of many locks (R20).

use crate::harness::*;

/// Closes a client with this many locks at 0 ms. Each release is a command of its own, and the node
/// timeout is 500 ms.
fn closing(locks: usize) -> Harness {
    let mut harness = Harness::new(1);
    for job in 0..locks {
        let request = harness.request(&format!("job:{job}"));
        harness.acquire(request);
        harness.reply(0, OK);
        harness.clear();
    }

    harness.client.close(harness.now);
    harness.drain();
    harness
}

#[test]
fn r20_close_waits_one_node_timeout_for_up_to_1024_locks() {
    let mut harness = closing(1_024);

    harness.advance_to(499);
    assert!(!harness.client.is_closed());
    harness.advance_to(500);
    assert!(harness.client.is_closed());
}

#[test]
fn r20_a_lock_beyond_1024_adds_a_millisecond() {
    let mut harness = closing(1_025);

    harness.advance_to(500);
    assert!(!harness.client.is_closed());
    harness.advance_to(501);
    assert!(harness.client.is_closed());
}

#[test]
fn r20_close_waits_for_a_server_that_works_through_many_releases() {
    let mut harness = closing(3_000);

    for millis in 1..=1_500 {
        harness.advance_to(millis);
        assert!(harness.is_connected(0), "closed after {millis} ms");
        harness.reply(0, &ONE.repeat(2));
    }
    assert!(harness.client.is_closed());
}

#[test]
fn r20_the_time_to_encode_many_releases_is_not_the_servers_silence() {
    let mut harness = closing(20_000);

    // The driver is busy with the releases, and reads the first reply after the usual limit of 2 s.
    harness.advance_to(2_500);
    assert!(harness.is_connected(0));

    harness.reply(0, &ONE.repeat(20_000));
    assert!(harness.client.is_closed());
}

#[test]
fn r20_a_frozen_server_ends_the_close_of_many_locks() {
    let mut harness = closing(8_000);

    // The connection times out long before the close would.
    harness.advance_to(2_250);
    assert!(harness.client.is_closed());
}
