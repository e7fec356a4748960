//! Chooses the exit code of `redlock run`, and how long closing the client may delay it.

use std::time::Duration;

use redlock_blocking::LostReason;

use crate::exit::{self, Exit};

/// After a termination, closing the client may take the TTL divided by this.
const CLOSE_DIVISOR: u32 = 40;
/// How long the other nodes may delay the exit once a quorum has confirmed the release. A node that
/// has paused writes discards the release when its client exits, so this is just above the longest
/// default node timeout.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(1_100);

/// What has become of the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LockOutcome {
    /// It was held until the command exited, and is free now.
    Free,
    /// No loss is reported, but its release may not have reached a quorum yet.
    Unconfirmed,
    /// It was lost before its release.
    Lost,
    /// The command was terminated, so that it would not outlive the lock.
    Terminated,
}

/// The release of a lock whose command has ended by itself.
#[derive(Clone, Copy, Debug)]
pub(super) struct Release {
    /// Whether the lock was still held when the command exited.
    pub(super) was_held: bool,
    /// Whether `redlock run` has tried to lower the TTL since then, as it does after Ctrl-C.
    pub(super) was_shortened: bool,
    /// Whether a quorum has confirmed the release, or the loss that it has found.
    pub(super) is_clean: Result<bool, LostReason>,
}

impl Release {
    pub(super) const fn outcome(self) -> LockOutcome {
        // Another holder may have run beside the command, whatever the release has found.
        if !self.was_held {
            return LockOutcome::Lost;
        }

        match self.is_clean {
            Ok(true) => LockOutcome::Free,
            // The lock was held until the command exited, so an unconfirmed release is not a loss.
            // Neither is the end of a TTL that was shortened afterwards.
            Ok(false) => LockOutcome::Unconfirmed,
            Err(LostReason::Expired) if self.was_shortened => LockOutcome::Unconfirmed,
            Err(_) => LockOutcome::Lost,
        }
    }
}

/// How `redlock run` exits.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Ending {
    pub(super) exit: Exit,
    /// How long closing the client may take.
    pub(super) close_limit: Duration,
}

/// Returns how to exit, given the command's exit code if it has one.
pub(super) fn choose(outcome: LockOutcome, code: Option<u8>, ttl: Duration) -> Ending {
    let code = match outcome {
        LockOutcome::Free | LockOutcome::Unconfirmed => code.unwrap_or(exit::LOST),
        // The command did not finish its work, or another holder may have run beside it. Its own
        // exit code would mislead.
        LockOutcome::Lost | LockOutcome::Terminated => exit::LOST,
    };

    let close_limit = match outcome {
        LockOutcome::Free => CLOSE_TIMEOUT,
        // The release gets all the time that the client allows.
        LockOutcome::Unconfirmed | LockOutcome::Lost => Duration::MAX,
        // Silent nodes must not delay the exit until the lock has expired. SIGKILL leaves an eighth
        // of the validity.
        LockOutcome::Terminated => ttl / CLOSE_DIVISOR,
    };

    Ending {
        exit: Exit(code),
        close_limit,
    }
}

#[cfg(test)]
mod tests {
    use super::LockOutcome::{Free, Lost, Terminated, Unconfirmed};
    use super::*;

    #[test]
    fn only_the_expiry_of_a_shortened_lock_is_no_loss() {
        let expired = Err(LostReason::Expired);
        let gone = Err(LostReason::TokenGone);
        let table = [
            (true, false, Ok(true), Free),
            (true, false, Ok(false), Unconfirmed),
            (true, false, expired, Lost),
            (true, false, gone, Lost),
            // After Ctrl-C.
            (true, true, Ok(true), Free),
            (true, true, expired, Unconfirmed),
            (true, true, gone, Lost),
            // Lost before the command exited.
            (false, false, Ok(true), Lost),
            (false, false, Ok(false), Lost),
            (false, false, expired, Lost),
        ];

        for (was_held, was_shortened, is_clean, outcome) in table {
            let release = Release {
                was_held,
                was_shortened,
                is_clean,
            };
            assert_eq!(release.outcome(), outcome, "{release:?}");
        }
    }

    #[test]
    fn command_keeps_its_exit_code_only_if_the_lock_was_not_lost() {
        let ms = Duration::from_millis;
        let table = [
            (Free, Some(3), 3, ms(1_100)),
            (Unconfirmed, Some(3), 3, Duration::MAX),
            (Unconfirmed, None, 70, Duration::MAX),
            (Lost, Some(0), 70, Duration::MAX),
            (Terminated, Some(0), 70, ms(250)),
        ];

        for (outcome, code, exit, close_limit) in table {
            let expected = Ending {
                exit: Exit(exit),
                close_limit,
            };
            assert_eq!(choose(outcome, code, ms(10_000)), expected, "{outcome:?}");
        }
    }
}
