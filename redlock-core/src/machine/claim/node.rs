//! What a claim knows of one node.

use super::Reach;
use crate::machine::cleanup::Cleanup;
use crate::machine::quorum::Vote;
use crate::machine::support::Support;
use crate::time::Instant;

/// How far the claim's SET is with one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum SetState {
    /// The node is connecting.
    Waiting,
    Sent,
    /// The attempt has an entry in the node's queue.
    Queued,
    /// The node reports that it has set the key for this waiter. That is not a vote yet.
    Reserved,
    /// The confirmation is unanswered.
    Confirming,
    Granted,
    Refused,
    Failed,
    Ambiguous,
    Unsent,
}

/// How far the claim's repair is with one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum RepairState {
    None,
    Sent,
    Granted,
    Refused,
    Ambiguous,
}

/// How far the raise of the node's counters to the claim's fence is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum RaiseState {
    None,
    Sent,
    Done,
    /// The key was not ours any more.
    Refused,
    Failed,
}

/// What the claim knows of one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct NodeState {
    pub(super) reach: Reach,
    pub(super) set: SetState,
    pub(super) repair: RepairState,
    /// The lowest of its keys' counters, as its grant told; of a fenced claim only.
    pub(super) counter: Option<u64>,
    /// The highest of them.
    pub(super) highest: u64,
    pub(super) raise: RaiseState,
    pub(super) cleanup: Cleanup,
    /// Out of every count: another node's second name (R24).
    pub(super) void: bool,
    /// A command of this claim, the release not counted, was sent to it.
    pub(super) touched: bool,
    /// A connection broke with a SET, repair or extension of ours unanswered: it may run at any later time.
    pub(super) doubt: bool,
    /// A connection broke with a release unanswered: that one may have deleted the key, so that the next finds nothing.
    pub(super) release_in_doubt: bool,
    /// Its latest answer is that the token is not there, and no repair was granted since.
    pub(super) gone: bool,
    /// A refresh of the queue entry is unanswered.
    pub(super) refreshing: bool,
    /// When it last answered a SET, repair or extension.
    pub(super) last_answer: Instant,
    pub(super) support: Support,
}

impl NodeState {
    /// What is known of a node before it is asked anything.
    pub(super) fn new(reach: Reach, now: Instant) -> Self {
        Self {
            reach: if reach == Reach::Busy { Reach::Ready } else { reach },
            set: if matches!(reach, Reach::Busy | Reach::Down) {
                SetState::Unsent
            } else {
                SetState::Waiting
            },
            repair: RepairState::None,
            counter: None,
            highest: 0,
            raise: RaiseState::None,
            cleanup: Cleanup::Idle,
            void: false,
            touched: false,
            doubt: false,
            release_in_doubt: false,
            gone: false,
            refreshing: false,
            last_answer: now,
            support: Support::default(),
        }
    }

    pub(super) fn vote(&self) -> Option<Vote> {
        if self.void {
            return Some(Vote::Failed);
        }
        match self.set {
            SetState::Waiting
            | SetState::Sent
            | SetState::Queued
            | SetState::Reserved
            | SetState::Confirming => None,
            SetState::Granted => Some(Vote::Granted),
            SetState::Refused => Some(Vote::Refused),
            SetState::Failed => Some(Vote::Failed),
            SetState::Ambiguous => Some(Vote::Ambiguous),
            SetState::Unsent => Some(Vote::Unsent),
        }
    }

    /// Whether a confirmation from this node can be of its own key (R14a).
    pub(super) fn may_confirm(&self) -> bool {
        self.has_joined()
            || matches!(self.set, SetState::Granted | SetState::Confirming | SetState::Ambiguous)
            || matches!(self.repair, RepairState::Sent | RepairState::Granted | RepairState::Ambiguous)
            || self.doubt
    }

    /// Whether the token may be there, as far as the node has said.
    pub(super) fn may_have_key(&self) -> bool {
        let was_set = matches!(self.set, SetState::Granted | SetState::Reserved | SetState::Ambiguous);
        self.repair == RepairState::Ambiguous
            || (!self.gone && (was_set || self.repair == RepairState::Granted))
    }

    /// Returns whether the attempt has a queue entry or an unconfirmed reservation here.
    pub(super) const fn has_joined(&self) -> bool {
        matches!(self.set, SetState::Queued | SetState::Reserved)
    }

    /// Returns whether a command that can create the key is unanswered.
    pub(super) fn is_setting(&self) -> bool {
        self.set == SetState::Sent || self.repair == RepairState::Sent || self.refreshing
    }

    /// Whether it does not support a lock that is held, could, and nothing is under way that may change it.
    pub(super) fn is_missing(&self) -> bool {
        !self.support.is_there() && self.reach == Reach::Ready && !self.is_waiting() && !self.void
    }

    /// Whether a SET, repair or extension is unanswered on the connection that stands.
    pub(super) fn is_waiting(&self) -> bool {
        self.is_setting() || self.support.unanswered() > 0
    }
}
