//! Decides whether an acquire that did not get its lock met a busy lock or an outage (R35).
//!
//! Callers skip their work if a lock is busy, so that result needs proof and is never a default.

use super::quorum::{Quorum, RoundLoss};

/// What the client knows about one key. The default is that it knows nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Evidence {
    /// The attempt's validity ended before it was decided.
    pub(crate) has_expired: bool,
    /// A lock of this client excludes the caller.
    pub(crate) is_held_here: bool,
    /// The number of nodes that granted, refused or queued the attempt.
    pub(crate) answered: u8,
    /// One of them has shown the key or the queue entry of another attempt.
    pub(crate) has_rival: bool,
    /// The number of nodes that are unreachable, or replied with an error.
    pub(crate) faulty: u8,
    /// The time for further replies is over.
    pub(crate) is_final: bool,
    /// The attempt has not waited for a late node, which might have granted it (R9).
    pub(crate) is_cut_short: bool,
}

impl Evidence {
    /// Returns why the caller has not got the lock, or `None` if only further replies can tell.
    #[must_use]
    pub const fn cause(self, quorum: Quorum) -> Option<RoundLoss> {
        if self.has_expired {
            return Some(RoundLoss::TooSlow);
        }
        if self.is_held_here {
            return Some(RoundLoss::Contended);
        }

        // Without a majority, the rival may be an attempt that the same outage is about to fail.
        if self.answered >= quorum.needed() && self.has_rival {
            return Some(RoundLoss::Contended);
        }

        if self.faulty >= quorum.blocking() || self.is_final {
            return Some(RoundLoss::NoQuorum);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUSY: Option<RoundLoss> = Some(RoundLoss::Contended);
    const OUTAGE: Option<RoundLoss> = Some(RoundLoss::NoQuorum);
    const TOO_SLOW: Option<RoundLoss> = Some(RoundLoss::TooSlow);

    /// Each node has shown a `r`ival, has answered that the key is `f`ree, has failed (`x`) or is
    /// silent (`.`).
    #[rustfmt::skip]
    const TABLE: &[(&str, &str, Option<RoundLoss>)] = &[
        (".",     "",             None),
        ("r",     "",             BUSY),
        ("x",     "",             OUTAGE),
        (".",     "final",        OUTAGE),
        ("f",     "",             None),

        ("r.",    "",             None),
        ("rf",    "",             BUSY),
        ("rx",    "",             OUTAGE),

        ("rr.",   "",             BUSY),
        ("rf.",   "",             BUSY),
        ("rfx",   "final",        BUSY),
        ("rx.",   "",             None),
        ("rx.",   "final",        OUTAGE),
        ("r..",   "final",        OUTAGE),
        ("rxx",   "",             OUTAGE),
        (".xx",   "",             OUTAGE),
        ("ffx",   "",             None),

        ("rr..",  "",             None),
        ("rrf.",  "",             BUSY),
        ("rrxx",  "",             OUTAGE),

        ("rrxx.", "",             None),
        ("rrxxf", "",             BUSY),
        ("rrxxx", "",             OUTAGE),

        ("...",   "held",         BUSY),
        ("xxx",   "held final",   BUSY),
        ("rr.",   "expired",      TOO_SLOW),
        ("xxx",   "expired held", TOO_SLOW),
    ];

    #[test]
    fn r35_the_first_matching_rule_decides() {
        for &(nodes, facts, expected) in TABLE {
            let count = |states: &[char]| u8::try_from(nodes.matches(states).count()).unwrap();
            let evidence = Evidence {
                has_expired: facts.contains("expired"),
                is_held_here: facts.contains("held"),
                answered: count(&['r', 'f']),
                has_rival: nodes.contains('r'),
                faulty: count(&['x']),
                is_final: facts.contains("final"),
                is_cut_short: false,
            };

            let quorum = Quorum::majority(u8::try_from(nodes.len()).unwrap());
            assert_eq!(evidence.cause(quorum), expected, "{nodes} {facts}");
        }
    }
}
