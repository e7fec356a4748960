//! A client that is paused past a reply timeout reads pending replies before it gives up.

use crate::harness::*;
use redlock_core::{AcquireErrorKind, ReleaseOutcome};

/// Starts an attempt at 0 ms that times out at 500 ms and would be valid until 9,898 ms.
fn attempting() -> Bench {
    let mut bench = Bench::with(3, |config| config.node_timeout(ms(500)));
    let request = bench.request("job").ttl(ms(10_000)).try_once();
    bench.ask(request);
    bench
}

fn resume_at(bench: &mut Bench, millis: u64) {
    bench.stopped_until(millis);
    bench.client.handle_timeout(at(millis));
    bench.drain();
}

#[test]
fn r11_pending_replies_count_and_the_pause_is_deducted() {
    let mut bench = attempting();
    resume_at(&mut bench, 1_000);
    bench.reply_all(OK);
    let (lock, deadline) = bench.acquired();
    assert_eq!(deadline, 9_898);

    bench.extend(lock, 10_000);
    resume_at(&mut bench, 2_000);
    bench.reply_all(OK);
    assert_eq!(bench.extended(), 10_898);

    bench.release(lock);
    resume_at(&mut bench, 3_000);
    bench.reply_all(b":1\r\n");
    assert_eq!(bench.released(), ReleaseOutcome::Released);
}

#[test]
fn r11_silent_nodes_get_only_one_grace_period() {
    for end in [1_100, 1_800] {
        let mut bench = attempting();
        resume_at(&mut bench, 1_000);
        bench.at(1_099);
        bench.nothing_told();
        resume_at(&mut bench, end);
        assert_eq!(bench.acquire_failed().kind, AcquireErrorKind::NoQuorum);
    }
}

#[test]
fn r6_the_grace_period_never_outlasts_the_validity() {
    let mut bench = attempting();
    resume_at(&mut bench, 9_850);
    bench.nothing_told();
    bench.stopped_until(9_898);
    bench.reply_all(OK);
    assert_eq!(bench.acquire_failed().kind, AcquireErrorKind::TooSlow);
}
