//! Random plans for an actor's next lock.

use super::adapter::Request;
use crate::dice::Dice;
use crate::server::MAX_TTL;
use std::time::Duration;

/// How to acquire, use and release one lock.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) request: Request,
    /// How long to work, unless the lock is lost.
    pub(super) work_time: Duration,
    /// The interval between checks that the lock is still held.
    pub(super) poll_interval: Duration,
    /// Whether to block the thread, and its other tasks, between checks.
    pub(super) blocks: bool,
    /// Whether to wait for the loss notification, or to hold an extended lock until it is lost.
    pub(super) watches: bool,
    pub(super) style: Style,
    /// The pause after the release.
    pub(super) pause: Duration,
    /// Whether to create a new client afterwards.
    pub(super) changes_client: bool,
}

/// The way in which a lock is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    /// The acquire is cancelled after this time, unless it has finished.
    Cancel(Duration),
    /// The client is closed while the lock is held.
    Close,
    /// The guard is dropped.
    Drop,
    /// The lock is extended several times, with longer and shorter TTLs.
    Extend,
    /// The body of a `hold`.
    Hold,
    /// The body of a `hold`, renewed.
    HoldRenew,
    /// The holder sleeps past the deadline, and must notice the loss.
    Oversleep,
    /// It is released.
    Release,
    /// It is renewed, up to `max_hold`.
    Renew,
    /// A second handle takes over from the first.
    Share,
    /// It is detached, and adopted by the same or a new client.
    Transfer,
    /// The lock that a transfer has led to.
    Adopted,
    /// The acquire makes only one attempt.
    Try,
}

/// The lock names. The first is the most contended. The last nine are so rare that a node can miss
/// many changes between two uses.
pub(crate) const RESOURCES: [&str; 12] = [
    "door",
    "{door}:side",
    "{door}:gate",
    "shed-1",
    "shed-2",
    "shed-3",
    "shed-4",
    "shed-5",
    "shed-6",
    "shed-7",
    "shed-8",
    "shed-9",
];
// These are locked together, so in a cluster they must share a slot.
const DOOR: &str = "door";
const SIDE: &str = "{door}:side";
const GATE: &str = "{door}:gate";

/// A wait that spans at least one phase without faults. An acquire that times out after it has
/// starved.
pub(super) const STARVED_AFTER: Duration = Duration::from_secs(60);

/// A TTL or node timeout that allows for the highest latency between faults.
pub(super) const ATTAINABLE: Duration = Duration::from_millis(300);

/// The TTL of all locks on servers that evict. A client waits only for its own TTL after an eviction
/// (R37), so it could get the lock of a holder with a longer one.
pub(super) const EVICTION_TTL: Duration = MAX_TTL;

/// A wait in which a new client can get a lock from servers that have evicted keys.
pub(super) const EVICTION_WAIT: Duration = EVICTION_TTL.saturating_mul(2);

impl Plan {
    /// Adapts the plan to servers that evict.
    pub(super) fn with_evictions(mut self) -> Self {
        self.request.ttl = EVICTION_TTL;
        self.request.max_hold = self.request.max_hold.map(|limit| limit.max(EVICTION_TTL));
        self
    }

    /// Adapts the plan to a run with readers. Their holds overlap, so a writer depends on the
    /// queue.
    pub(super) fn among_readers(mut self, dice: &mut Dice) -> Self {
        // A shared lock cannot be transferred.
        if self.request.resources.len() == 1 && self.style != Style::Transfer && dice.chance(80) {
            self.request.is_shared = true;
            self.request.is_fenced = false;
            self.request.resources = vec![DOOR.to_owned()];
            self.work_time = self
                .work_time
                .max(Duration::from_millis(dice.between(20, 80)));
        }

        // A short TTL can be impossible to acquire over a slow network, which is not starvation.
        if self.style != Style::Try && self.request.ttl >= ATTAINABLE {
            self.request.wait = STARVED_AFTER;
        }
        self
    }

    /// Adapts the plan to servers that lose locks. Two holders meet only if one works until a rival
    /// has acquired its lost lock, which takes far longer than the usual work on a busy machine.
    pub(super) fn with_data_loss(mut self, dice: &mut Dice) -> Self {
        if dice.chance(20) {
            self.style = Style::Release;
            self.request.ttl = MAX_TTL;
            self.request.max_hold = None;
            self.work_time = MAX_TTL / 3;
        }
        self
    }

    pub(super) fn next(dice: &mut Dice) -> Self {
        let millis =
            |dice: &mut Dice, least, most| Duration::from_millis(dice.between(least, most));
        let style = match dice.below(100) {
            0..10 => Style::Cancel(millis(dice, 0, 40)),
            10..12 => Style::Close,
            12..24 => Style::Drop,
            24..36 => Style::Extend,
            36..46 => Style::Hold,
            46..52 => Style::HoldRenew,
            52..54 => Style::Oversleep,
            54..66 => Style::Release,
            66..76 => Style::Transfer,
            76..82 => Style::Renew,
            82..88 => Style::Share,
            _ => Style::Try,
        };

        let ttl = match dice.below(10) {
            0..4 => millis(dice, 40, 150),
            4..8 => millis(dice, 150, 500),
            _ => millis(dice, 500, 1_000),
        };

        let work_time = match style {
            // Work long enough to need the renewal.
            Style::HoldRenew | Style::Renew => ttl
                .min(Duration::from_millis(200))
                .saturating_mul(u32::try_from(dice.between(1, 3)).unwrap_or(1)),
            Style::Extend => ttl.min(Duration::from_millis(150)) / 2,
            Style::Cancel(_)
            | Style::Close
            | Style::Drop
            | Style::Hold
            | Style::Oversleep
            | Style::Release
            | Style::Share
            | Style::Transfer
            | Style::Adopted
            | Style::Try => {
                let most = if dice.chance(90) { 10 } else { 150 };
                millis(dice, 0, most)
            }
        };

        let resources = match dice.below(20) {
            0..3 => vec![SIDE],
            3 => vec![SIDE, DOOR],
            4 => vec![DOOR, GATE],
            5 => vec![GATE],
            6..11 => vec![RESOURCES.get(3 + dice.index(9)).copied().unwrap_or(DOOR)],
            _ => vec![DOOR],
        };

        let is_renewed = matches!(style, Style::HoldRenew | Style::Renew);
        let request = Request {
            resources: resources.into_iter().map(str::to_owned).collect(),
            ttl,
            wait: if style == Style::Try {
                Duration::ZERO
            } else {
                millis(dice, 50, 2_000)
            },
            is_fenced: dice.chance(70),
            is_shared: false,
            at_least: Duration::ZERO,
            max_hold: if style != Style::Oversleep && dice.chance(40) {
                Some(Duration::MAX)
            } else if is_renewed {
                Some(ttl * u32::try_from(dice.between(1, 8)).unwrap_or(1))
            } else {
                None
            },
        };

        Self {
            request,
            work_time,
            poll_interval: millis(dice, 1, 10),
            blocks: dice.chance(10),
            watches: dice.chance(50),
            style,
            pause: millis(dice, 0, 10),
            changes_client: style == Style::Close || dice.chance(2),
        }
    }

    /// Returns the TTL of an extension: longer, shorter or unchanged.
    pub(super) fn extension(&self, dice: &mut Dice) -> Duration {
        match dice.below(5) {
            0 => self.request.ttl.saturating_mul(2).min(MAX_TTL),
            1 | 2 => (self.request.ttl / 3).max(Duration::from_millis(10)),
            _ => self.request.ttl,
        }
    }
}
