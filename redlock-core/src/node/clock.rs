//! Detects steps in a node's wall clock by comparing it with the local monotonic clock.
//!
//! Servers expire keys by wall time. A step forward drops locks early and a step back keeps them
//! too long. The drift allowance covers neither.

use crate::time::{Drift, Instant};
use core::time::Duration;

/// The sampling interval while the connection is in use.
const INTERVAL: Duration = Duration::from_secs(10);

/// Smaller steps are within what scheduling and the drift allowance (2 ms) hide.
const MIN_STEP: Duration = Duration::from_millis(10);

const MICROS_PER_SECOND: i128 = 1_000_000;

/// What is known of one node's clock.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClockWatch {
    last: Option<Sample>,
    /// When the last `TIME` was sent.
    requested_at: Option<Instant>,
    /// When to send the next `TIME`; `None` before the first handshake.
    due: Option<Instant>,
    /// Whether a `TIME` is unanswered.
    is_outstanding: bool,
    /// The server refuses `TIME`.
    is_refused: bool,
    is_off: bool,
}

/// A server time, with the local times of the request and the reply.
#[derive(Clone, Copy, Debug)]
struct Sample {
    sent: Instant,
    received: Instant,
    micros: i128,
}

/// A detected clock step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClockStep {
    /// A lower bound on its size.
    pub(crate) by: Duration,
    /// Its direction.
    pub(crate) is_forward: bool,
}

impl ClockWatch {
    pub(crate) fn new(is_on: bool) -> Self {
        Self {
            is_off: !is_on,
            ..Self::default()
        }
    }

    /// Handles a new connection. A new server process may run on another machine, so it is sampled
    /// afresh as soon as possible.
    pub(crate) const fn on_handshake(&mut self, is_same_process: bool, now: Instant) {
        self.is_outstanding = false;
        if !is_same_process {
            self.last = None;
            self.is_refused = false;
        }
        if !is_same_process || self.due.is_none() {
            self.due = Some(now);
        }
    }

    /// Asks again although `TIME` was refused.
    pub(super) const fn forget_refusal(&mut self) {
        self.is_refused = false;
    }

    /// Returns whether to send `TIME` now.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        !self.is_off
            && !self.is_refused
            && !self.is_outstanding
            && self.due.is_some_and(|due| now >= due)
    }

    /// Records a request.
    pub(crate) const fn on_request(&mut self, now: Instant) {
        self.requested_at = Some(now);
        self.due = Some(now.saturating_add(INTERVAL));
        self.is_outstanding = true;
    }

    /// Records an error that may be temporary. Sampling continues.
    pub(crate) const fn on_failed(&mut self) {
        self.is_outstanding = false;
        self.is_refused = false;
    }

    /// Records a permanent refusal, which stops the sampling.
    pub(crate) const fn on_refused(&mut self) {
        self.is_outstanding = false;
        self.is_refused = true;
    }

    /// Records a reply. Returns a step if the difference exceeds what the round-trip times and
    /// the `drift` allowance can explain.
    pub(crate) fn on_time(
        &mut self,
        secs: i64,
        micros: i64,
        drift: Drift,
        now: Instant,
    ) -> Option<ClockStep> {
        self.is_outstanding = false;
        let sent = self.requested_at?;
        let micros = i128::from(secs) * MICROS_PER_SECOND + i128::from(micros);
        let sample = Sample {
            sent,
            received: now,
            micros,
        };
        let last = self.last.replace(sample)?;

        // The server read its clock at some point between each request and its reply, so the local
        // time between the two readings is known only within these bounds.
        let least = micros_of(sent.saturating_duration_since(last.received));
        let most = micros_of(now.saturating_duration_since(last.sent));

        let passed = sample.micros - last.micros;
        let is_forward = passed > most;
        let excess = if is_forward {
            passed - most
        } else {
            least - passed
        };

        let slew = most * i128::from(drift.parts_per_million()) / i128::from(Drift::ALL_PARTS);
        let by = excess - slew;
        if by < micros_of(MIN_STEP) {
            return None;
        }

        Some(ClockStep {
            by: Duration::from_micros(u64::try_from(by).unwrap_or(u64::MAX)),
            is_forward,
        })
    }
}

fn micros_of(span: Duration) -> i128 {
    i128::try_from(span.as_micros()).unwrap_or(i128::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DRIFT: Drift = Drift::from_parts_per_million(10_000);

    const fn ms(millis: u64) -> Instant {
        Instant::from_millis(millis)
    }

    /// Takes a sample between the local times `sent` and `received`. The server reports `millis`.
    fn ask(watch: &mut ClockWatch, sent: u64, received: u64, millis: i64) -> Option<ClockStep> {
        watch.on_request(ms(sent));
        watch.on_time(millis / 1_000, millis % 1_000 * 1_000, DRIFT, ms(received))
    }

    #[test]
    fn a_clock_that_runs_is_no_step() {
        let mut watch = ClockWatch::default();
        assert_eq!(
            ask(&mut watch, 1_000, 1_002, 50_000_001),
            None,
            "the first time"
        );
        assert_eq!(ask(&mut watch, 11_000, 11_002, 50_010_001), None);
        assert_eq!(
            ask(&mut watch, 21_000, 21_002, 50_020_041),
            None,
            "0.4 % fast: slewed"
        );
        assert_eq!(
            ask(&mut watch, 31_000, 31_400, 50_030_011),
            None,
            "a slow answer tells little"
        );
    }

    #[test]
    fn a_clock_that_was_set_is_a_step_of_that_size() {
        let mut watch = ClockWatch::default();
        ask(&mut watch, 1_000, 1_002, 50_000_001);

        let step = ask(&mut watch, 11_000, 11_002, 50_070_001).unwrap();
        assert!(
            step.is_forward
                && step.by > Duration::from_secs(59)
                && step.by <= Duration::from_secs(60),
            "{step:?}"
        );

        assert_eq!(
            ask(&mut watch, 21_000, 21_002, 50_080_001),
            None,
            "reported once"
        );

        let step = ask(&mut watch, 31_000, 31_002, 50_085_001).unwrap();
        assert!(
            !step.is_forward
                && step.by > Duration::from_secs(4)
                && step.by <= Duration::from_secs(5),
            "{step:?}"
        );
    }

    #[test]
    fn microseconds_are_added_to_the_seconds() {
        let mut watch = ClockWatch::default();
        watch.on_request(ms(1_000));
        assert_eq!(watch.on_time(50_000, 900_000, DRIFT, ms(1_000)), None);
        watch.on_request(ms(11_000));
        assert_eq!(watch.on_time(50_010, 900_000, DRIFT, ms(11_000)), None);
        watch.on_request(ms(11_200));
        assert_eq!(watch.on_time(50_011, 100_000, DRIFT, ms(11_200)), None);
    }

    #[test]
    fn a_step_within_the_round_trip_is_not_detected() {
        let mut watch = ClockWatch::default();
        ask(&mut watch, 1_000, 1_900, 50_000_000);
        assert_eq!(ask(&mut watch, 11_000, 11_900, 50_010_700), None);
    }

    #[test]
    fn no_numbers_overflow() {
        let mut watch = ClockWatch::default();
        watch.on_request(ms(0));
        watch.on_time(i64::MIN, i64::MIN, DRIFT, ms(1));
        watch.on_request(Instant::MAX);
        assert!(
            watch
                .on_time(i64::MAX, i64::MAX, DRIFT, Instant::MAX)
                .is_some()
        );
    }

    #[test]
    fn samples_every_ten_seconds_unless_refused() {
        let mut watch = ClockWatch::default();
        assert!(!watch.is_due(ms(1_000_000)), "not before a handshake");

        watch.on_handshake(false, ms(1_000));
        assert!(
            watch.is_due(ms(1_000)),
            "what happens from now on is to show"
        );

        watch.on_request(ms(1_000));
        watch.on_time(40, 0, DRIFT, ms(1_002));
        watch.on_handshake(true, ms(2_000));
        assert!(!watch.is_due(ms(10_999)));
        assert!(watch.is_due(ms(11_000)));

        watch.on_request(ms(11_000));
        assert!(!watch.is_due(ms(30_000)), "one at a time");
        watch.on_time(50, 0, DRIFT, ms(11_002));
        assert!(!watch.is_due(ms(20_999)));
        assert!(watch.is_due(ms(21_000)));

        watch.on_refused();
        assert!(!watch.is_due(ms(90_000)));

        watch.on_handshake(false, ms(90_000));
        assert!(watch.is_due(ms(90_000)), "another server may not");
    }
}
