//! Repeats an acquire through transient faults, and through the guards that a job may wait for.

use std::time::Duration;

use redlock_blocking::error::AcquireError;
use redlock_blocking::{Guard, Redlock};

use super::decision::{Context, Decision, decide};
use super::{Plan, busy, delay, failure};
use crate::exit::Failure;
use crate::retry::{self, Retry};

/// How often a pending try checks whether it has met a guard.
const GUARD_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Acquires the lock. Transient faults are retried even if `--wait` has already elapsed.
pub(super) fn acquire(plan: &Plan, redlock: &Redlock) -> Result<Guard, Failure> {
    let args = &plan.args.lock;
    let mut retry = plan.retry;
    let mut has_seen_pause = false;
    let mut split_vote_window = None;

    // The client lets a wait outlast a guard that starts later only if nobody has chosen it.
    let mut wait = args.chosen_wait().map(|_| wait_left(plan));

    loop {
        let asked_at = plan.elapsed();
        let delay = plan.full_request(redlock, wait).guard_delay();
        let error = match attempt(plan, redlock, wait)? {
            Ok(guard) => return Ok(guard),
            Err(error) => error,
        };

        // If the client has waited beyond `--wait` until a guard ended, all hosts now try at once.
        // Without time for retries, a split vote would make each of them skip the job.
        let waited = plan.elapsed().saturating_sub(asked_at);
        if let Some(delay) = delay.filter(|delay| delay.left <= waited) {
            let overrun = waited.saturating_sub(wait.unwrap_or_else(|| args.wait()));
            retry = retry.extended(overrun.min(delay.left));
        }

        if let Some(window) = window_for_guard(plan, &error) {
            retry = retry.max(window);
        }

        // A failover may start when little of the window is left. A whole window outlasts its
        // pause.
        if failure::is_paused(&error) && !has_seen_pause {
            has_seen_pause = true;
            retry = retry.max(Retry::start(retry::WINDOW));
        }

        // A vote that stays split is another holder with one of its nodes down, and not an outage.
        if !error.kind.is_contended() {
            split_vote_window = None;
        } else if split_vote_window.is_none() {
            split_vote_window = Some(Retry::start(retry::WINDOW));
        }

        let window = split_vote_window.unwrap_or(retry).min(retry);
        let context = Context {
            has_at_least: !plan.args.at_least.is_zero(),
            has_time: !window.remaining().is_zero(),
        };
        match decide(&error, context) {
            Decision::Retry => _ = window.pause(),
            Decision::Skip => return Err(busy::explain(&error.nodes, plan, redlock)),
            Decision::Fail => {
                let advice = delay::advice_for_refusal(&error, plan);
                return Err(failure::explain(&error, args).with_details(advice));
            }
        }
        wait = Some(wait_left(plan));
    }
}

/// Returns the result of one acquire. Fails if the wait is over, and guarded servers show a holder.
fn attempt(
    plan: &Plan,
    redlock: &Redlock,
    wait: Option<Duration>,
) -> Result<Result<Guard, AcquireError>, Failure> {
    let request = || plan.full_request(redlock, wait);
    let mut acquiring = request().start();
    if wait != Some(Duration::ZERO) {
        return Ok(acquiring.wait());
    }

    // The client learns of a guard when it connects, which can be later for the lock's shard or for
    // a slow node.
    while request().guard_delay().is_none() {
        if let Some(result) = acquiring.wait_for(GUARD_CHECK_INTERVAL).transpose() {
            return Ok(result);
        }
    }

    // The holder's key could expire during the guard, and this host would then repeat its job.
    if busy::is_held(plan, redlock) {
        // If the guard has just ended, that holder may be this client.
        return match acquiring.wait_for(Duration::ZERO) {
            Ok(Some(guard)) => Ok(Ok(guard)),
            Ok(None) | Err(_) => {
                drop(acquiring);
                Err(busy::explain(&[], plan, redlock))
            }
        };
    }
    Ok(acquiring.wait())
}

/// Returns what is left of `--wait`.
fn wait_left(plan: &Plan) -> Duration {
    match plan.args.lock.wait() {
        Duration::MAX => Duration::MAX,
        wait => wait.saturating_sub(plan.elapsed()),
    }
}

/// Returns the retry window that outlasts the guard which has caused `error`, if `--at-least` or
/// `--keep-on-success` covers that guard.
fn window_for_guard(plan: &Plan, error: &AcquireError) -> Option<Retry> {
    let guard = delay::left_for_job(error)?;

    // An explicit guard is as long as the whole period of `--keep-on-success`. A job that ran hours
    // late would keep its lock into the next period, which would then be skipped.
    let has_default_guard = plan.args.lock.restart_guard.is_none();
    let period = plan.args.keep_on_success.filter(|_| has_default_guard);

    // After that time, the lock of a host that has run the job may have expired, and this one would
    // run it again.
    let kept_for = period.unwrap_or(plan.args.at_least);
    let covered = kept_for.saturating_sub(plan.elapsed());
    (guard < covered).then(|| Retry::start(guard.saturating_add(retry::WINDOW).min(covered)))
}
