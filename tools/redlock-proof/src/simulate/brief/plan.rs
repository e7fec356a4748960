//! The parameters of one run.

use crate::simulate::Dice;
use std::time::Duration;

/// When the holder arrives. The first clients have connected by then.
pub(super) const START: Duration = Duration::from_millis(600);

/// How long after joining a waiter refreshes its queue entry.
pub(super) const REFRESH: Duration = Duration::from_millis(2_500);

/// The lock type of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Exclusive,
    /// Readers compete with writers.
    Shared,
    /// A lock on two keys competes with locks on one or both.
    MultiKey,
    Semaphore,
    Election,
}

impl Kind {
    pub(super) const fn names(self) -> &'static [&'static str] {
        match self {
            Self::Exclusive | Self::Shared | Self::Election => &["job"],
            Self::MultiKey => &["job", "{job}2"],
            Self::Semaphore => &["slot:0", "slot:1", "slot:2"],
        }
    }

    pub(super) const fn feature(self) -> &'static str {
        match self {
            Self::Exclusive => "brief fault: exclusive",
            Self::Shared => "brief fault: shared",
            Self::MultiKey => "brief fault: multi-key",
            Self::Semaphore => "brief fault: semaphore",
            Self::Election => "brief fault: election",
        }
    }
}

/// What the clients do at the time of the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// They try to acquire a free lock.
    Attempt,
    /// The holder releases, and no client waits.
    Release,
    /// The holder releases, and others wait.
    Handover,
    /// Waiters join the queue.
    Join,
    /// Waiters refresh their entries, and rejoin if that fails.
    Refresh,
    /// Waiters time out or cancel.
    Leave,
    /// The holder works. Its key vanishes, and other clients try to take that name.
    Work,
}

impl Phase {
    pub(super) const fn has_waiters(self) -> bool {
        !matches!(self, Self::Attempt | Self::Release)
    }

    pub(super) const fn feature(self) -> Option<&'static str> {
        match self {
            Self::Attempt => Some("brief fault at an attempt"),
            Self::Release => Some("brief fault at a release"),
            Self::Handover => Some("brief fault at a handover"),
            Self::Join => Some("brief fault at a join"),
            Self::Refresh => Some("brief fault at a refresh"),
            Self::Leave => Some("brief fault as a waiter leaves"),
            Self::Work => None,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub(super) kind: Kind,
    pub(super) phase: Phase,
    pub(super) ttl: Duration,
    pub(super) at_least: Duration,
    pub(super) is_fenced: bool,
    /// The longest one-way latency.
    pub(super) latency: Duration,
    /// The time of the event that the phase names, from the start of the run.
    pub(super) event: Duration,
    /// How long the fault lasts.
    pub(super) span: Duration,
    /// Whether a key of the holder vanishes, so that two clients may hold the lock.
    pub(super) loses_key: bool,
}

impl Plan {
    pub(super) fn draw(dice: &mut Dice<'_>) -> Self {
        let kind = match dice.below(10) {
            0 | 1 => Kind::Exclusive,
            2 | 3 => Kind::Shared,
            4..=6 => Kind::MultiKey,
            7 | 8 => Kind::Semaphore,
            _ => Kind::Election,
        };
        let phase = match dice.below(20) {
            0 | 1 => Phase::Attempt,
            2..=4 => Phase::Release,
            5..=7 => Phase::Handover,
            8 | 9 => Phase::Join,
            10 | 11 => Phase::Refresh,
            12..=14 => Phase::Leave,
            _ => Phase::Work,
        };

        // The holder and the waiters need time to arrive.
        let mut event = START * 2 + dice.up_to(Duration::from_secs(1));
        if phase == Phase::Refresh {
            event += REFRESH;
        }

        let longest = dice.pick(&[300, 1_500, 3_000, 6_000]);
        let loses_key = phase == Phase::Work || (phase == Phase::Release && dice.chance(25));

        // If a fault refuses to shorten the remaining keys of a lost multi-key lock, they stay
        // until they expire. An error would hide the loss.
        let may_keep_keys = kind == Kind::MultiKey && loses_key && phase != Phase::Work;
        let has_minimum = kind != Kind::Election && !may_keep_keys && dice.chance(10);
        let at_least = if has_minimum {
            Duration::from_millis(dice.pick(&[500, 2_000]))
        } else {
            Duration::ZERO
        };

        Self {
            kind,
            phase,
            ttl: Duration::from_secs(dice.pick(&[10, 10, 30])),
            at_least,
            is_fenced: dice.chance(30),
            latency: Duration::from_micros(dice.pick(&[500, 2_000, 10_000])),
            event,
            span: Duration::from_millis(dice.between(50, longest)),
            loses_key,
        }
    }
}
