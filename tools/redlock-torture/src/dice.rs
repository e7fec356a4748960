//! The seeded random choices of a run.

use redlock_sim::Random;

/// A source of choices. The same seed gives the same choices.
#[derive(Clone, Debug)]
pub(crate) struct Dice(Random);

impl Dice {
    pub(crate) const fn seeded(seed: u64) -> Self {
        Self(Random::new(seed))
    }

    /// Returns a number below `range`, or 0 if `range` is 0.
    pub(crate) const fn below(&mut self, range: u64) -> u64 {
        self.0.below(range)
    }

    /// Returns a number in `least..=most`.
    pub(crate) const fn between(&mut self, least: u64, most: u64) -> u64 {
        least + self.below(most.saturating_sub(least).saturating_add(1))
    }

    /// Returns an index below `len`, or 0 if `len` is 0.
    pub(crate) fn index(&mut self, len: usize) -> usize {
        self.0.index(len)
    }

    /// Returns one of the choices, of which there must be at least one.
    #[expect(clippy::indexing_slicing, reason = "the index is below the length")]
    pub(crate) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.index(choices.len())]
    }

    /// Returns `true` with the given probability.
    pub(crate) const fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// Returns a seed for another generator.
    pub(crate) const fn seed(&mut self) -> u64 {
        self.below(u64::MAX)
    }
}
