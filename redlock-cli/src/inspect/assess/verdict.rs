//! One finding of `redlock check`.

use serde::Serialize;

use super::Advice;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(into = "&'static str")]
pub(crate) enum Severity {
    Ok,
    /// Informational. Whether to act depends on facts that the check does not have.
    Note,
    /// Locks are safe unless a further fault occurs.
    Warning,
    /// The node cannot grant locks or can lose them. The check does not count it, but clients may
    /// use it.
    Problem,
}

impl Severity {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Problem => "problem",
        }
    }
}

impl From<Severity> for &'static str {
    fn from(severity: Severity) -> Self {
        severity.name()
    }
}

/// The subject of a verdict. The serialised names are part of the JSON output and must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Topic {
    /// Whether the node accepts connections and replies.
    Reach,
    /// Whether the user, password and database are accepted.
    Login,
    /// Whether the server is an independent primary.
    Role,
    /// Whether the replicas are synchronised, and locks wait for their acknowledgement.
    Replicas,
    /// Which TTL outlasts a failover.
    Failover,
    /// Whether the address leads to exactly one server, distinct from the other nodes.
    Identity,
    /// Whether clients can follow a failover or a slot migration.
    Routing,
    /// Which conditional commands and known defects the server has.
    Version,
    /// Whether a lock can be acquired, extended and released.
    Locking,
    /// Whether the server has the required commands, and the ACL allows them.
    #[serde(rename = "rights")]
    Permissions,
    /// Whether the server queue works.
    WakeUps,
    /// Whether a lock with a fencing token can be acquired.
    Fencing,
    /// Whether scripts run atomically.
    Scripts,
    /// How many more connections `maxclients` allows.
    Connections,
    /// Whether the server can evict locks.
    Eviction,
    /// Whether locks survive a restart.
    Persistence,
    /// Whether the restart guard lets the server vote.
    RestartGuard,
    Latency,
    Clock,
    NodeCount,
    /// Whether enough nodes pass.
    Quorum,
    /// Whether clients of two node lists exclude each other.
    Like,
}

/// A finding with its severity and remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Verdict {
    pub(crate) topic: Topic,
    pub(crate) severity: Severity,
    pub(crate) finding: String,
    /// What to change. `None` if the severity is `Ok`.
    pub(crate) advice: Option<Advice>,
    /// Whether the user has anything to change or verify. Other verdicts need `--verbose`.
    #[serde(skip)]
    pub(crate) is_actionable: bool,
    /// Whether it says that the server grants no new lock now. The text starts with these.
    #[serde(skip)]
    pub(crate) is_running_guard: bool,
}

impl Verdict {
    pub(super) fn ok(topic: Topic, finding: impl Into<String>) -> Self {
        Self {
            topic,
            severity: Severity::Ok,
            finding: finding.into(),
            advice: None,
            is_actionable: false,
            is_running_guard: false,
        }
    }

    pub(super) fn note(
        topic: Topic,
        finding: impl Into<String>,
        advice: impl Into<Advice>,
    ) -> Self {
        Self {
            severity: Severity::Note,
            advice: Some(advice.into()),
            is_actionable: true,
            ..Self::ok(topic, finding)
        }
    }

    /// Creates a note that needs no action.
    pub(super) fn verbose_note(
        topic: Topic,
        finding: impl Into<String>,
        advice: impl Into<Advice>,
    ) -> Self {
        Self {
            is_actionable: false,
            ..Self::note(topic, finding, advice)
        }
    }

    pub(super) fn warning(
        topic: Topic,
        finding: impl Into<String>,
        advice: impl Into<Advice>,
    ) -> Self {
        Self {
            severity: Severity::Warning,
            ..Self::note(topic, finding, advice)
        }
    }

    pub(super) fn problem(
        topic: Topic,
        finding: impl Into<String>,
        advice: impl Into<Advice>,
    ) -> Self {
        Self {
            severity: Severity::Problem,
            ..Self::note(topic, finding, advice)
        }
    }
}

/// Capitalises `text` and ends it with a full stop.
pub(super) fn sentence(text: &str) -> String {
    let text = capitalized(text.trim_end_matches('.'));
    format!("{text}.")
}

pub(super) fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    let Some(first) = letters.next() else {
        return String::new();
    };
    format!("{}{}", first.to_ascii_uppercase(), letters.as_str())
}
