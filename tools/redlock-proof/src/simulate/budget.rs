//! The verdict on a range of seeds.

use super::Outcome;

/// CI runs the seeds below this number, and none of them may break any rule.
pub const FIXED_SEEDS: u64 = 20_000;

/// One in this many fresh seeds may break a rule that is not critical.
const SEEDS_PER_VIOLATION: u64 = 200_000;

/// The numbers of seeds that have broken a rule.
#[derive(Clone, Copy, Debug, Default)]
pub struct Failures {
    /// The seeds that have panicked or broken a critical rule, and the fixed seeds that have broken
    /// any.
    pub fatal: u64,
    /// The fresh seeds that have broken only other rules.
    pub budgeted: u64,
}

impl Failures {
    /// Counts a seed if it has broken a rule.
    pub fn add(&mut self, seed: u64, outcome: &Outcome) {
        if outcome.violations.is_empty() {
            return;
        }

        if seed < FIXED_SEEDS || outcome.breaks_critical_rule() {
            self.fatal += 1;
        } else {
            self.budgeted += 1;
        }
    }

    /// Returns whether a range of this many seeds passes.
    #[must_use]
    pub const fn are_acceptable(self, seeds: u64) -> bool {
        self.fatal == 0 && self.budgeted <= seeds / SEEDS_PER_VIOLATION
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulate::violations::Violations;
    use crate::simulate::{Coverage, Rule, Timeline, Topology};

    /// Returns whether a range of `seeds` passes if only `seed` breaks these rules.
    fn passes(seed: u64, rules: &[Rule], seeds: u64) -> bool {
        let mut violations = Violations::default();
        for rule in rules {
            violations.add(*rule, "planted");
        }
        let outcome = Outcome::of(
            Topology::Standalone,
            violations,
            Coverage::default(),
            Timeline::default(),
        );

        let mut failures = Failures::default();
        failures.add(seed, &outcome);
        failures.are_acceptable(seeds)
    }

    #[test]
    fn one_in_200_000_fresh_seeds_may_break_lesser_rules() {
        assert!(passes(FIXED_SEEDS, &[Rule::Order, Rule::Time], 200_000));
        assert!(!passes(FIXED_SEEDS, &[Rule::Order], 199_999));
    }

    #[test]
    fn a_fixed_seed_may_break_no_rule() {
        assert!(passes(FIXED_SEEDS - 1, &[], 1));
        assert!(!passes(FIXED_SEEDS - 1, &[Rule::Order], 200_000));
    }

    #[test]
    fn a_budgeted_violation_hides_no_critical_one() {
        assert!(!passes(
            FIXED_SEEDS,
            &[Rule::Order, Rule::Exclusion],
            200_000
        ));
    }
}
