//! The simulation's seeded random generator.

use redlock_core::internals::Rng;
use std::time::Duration;

/// A generator whose values depend only on its seed, and are the same on every machine.
#[derive(Clone, Debug)]
pub struct Random(Rng);

impl Random {
    /// Creates a generator.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        Self(Rng::new(seed))
    }

    /// Returns a uniform value.
    pub const fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns 16 uniform bytes.
    pub(super) fn entropy(&mut self) -> [u8; 16] {
        let high = u128::from(self.next_u64());
        let low = u128::from(self.next_u64());
        ((high << 64) | low).to_be_bytes()
    }

    /// Returns a uniform value in `0..bound`, or 0 if `bound` is 0.
    pub const fn below(&mut self, bound: u64) -> u64 {
        // The bias is below bound / 2⁶⁴.
        match self.next_u64().checked_rem(bound) {
            Some(number) => number,
            None => 0,
        }
    }

    /// Returns a uniform index in `0..len`, or 0 if `len` is 0.
    pub fn index(&mut self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).unwrap_or(0)
    }

    /// Returns one of the choices.
    pub fn pick<T: Copy, const N: usize>(&mut self, choices: &[T; N]) -> T {
        const { assert!(N > 0) };
        #[expect(clippy::indexing_slicing, reason = "the index is below `N`")]
        choices[self.index(N)]
    }

    /// Returns a uniform duration in `0..=longest`, with nanosecond resolution.
    pub(super) fn span(&mut self, longest: Duration) -> Duration {
        let nanos = u64::try_from(longest.as_nanos()).unwrap_or(u64::MAX);
        Duration::from_nanos(self.below(nanos.saturating_add(1)))
    }
}
