//! The rules by name, and the violations of one run.

use std::fmt::{self, Display};

/// A rule of the simulation. The crate's README gives each one's requirement and precondition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the README describes the rules")]
pub enum Rule {
    Exclusion,
    Support,
    Replicated,
    Fencing,
    StoredFence,
    Expiry,
    Pause,
    Durability,
    Lookup,
    Periods,
    Patience,
    Truth,
    Busy,
    FalseLoss,
    HiddenLoss,
    Spin,
    Traffic,
    Interface,
    Time,
    Outage,
    Availability,
    IdleTime,
    Progress,
    Order,
    Fairness,
    Fallback,
    Cleanup,
    Survival,
    Repair,
    Liveness,
    OldEvent,
    Recovery,
    Isolation,
}

impl Rule {
    /// Returns whether the rule is about safety or correct results. The others are about progress.
    #[must_use]
    pub const fn is_critical(self) -> bool {
        !matches!(
            self,
            Self::Time
                | Self::Outage
                | Self::Availability
                | Self::IdleTime
                | Self::Progress
                | Self::Order
                | Self::Fairness
                | Self::Fallback
                | Self::Cleanup
                | Self::Survival
                | Self::Repair
                | Self::Liveness
                | Self::OldEvent
                | Self::Recovery
                | Self::Isolation
        )
    }

    /// Stopping at a lesser violation could hide two holders later in the run. After a violation
    /// in the servers' data, the rest of the run shows what it leads to.
    const fn ends_run(self) -> bool {
        self.is_critical() && !matches!(self, Self::Support | Self::Replicated | Self::StoredFence)
    }
}

/// A broken rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The rule that was broken.
    pub rule: Rule,
    /// What has happened.
    pub text: String,
}

impl Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.rule, self.text)
    }
}

/// The first violation of each rule. Most would otherwise be reported again after every step.
#[derive(Debug, Default)]
pub(super) struct Violations(Vec<Violation>);

impl Violations {
    pub(super) fn add(&mut self, rule: Rule, what: impl Display) {
        if !self.has(rule) {
            let text = what.to_string();
            self.0.push(Violation { rule, text });
        }
    }

    fn has(&self, rule: Rule) -> bool {
        self.0.iter().any(|it| it.rule == rule)
    }

    pub(super) fn may_continue(&self) -> bool {
        !self.0.iter().any(|it| it.rule.ends_run())
    }

    /// Returns whether a driver may wait for its pending operations. A late one may never end.
    pub(super) fn may_await_operations(&self) -> bool {
        self.may_continue() && !self.has(Rule::Time)
    }

    pub(super) fn into_vec(self) -> Vec<Violation> {
        self.0
    }
}
