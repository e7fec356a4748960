//! The source of a scenario's choices: a seed or a fuzzer's input.

use std::time::Duration;

use redlock_sim::Random;

/// One in this many choices leaves its usual range. Larger runs cost more, and are harder to read.
const RARITY: u64 = 16;

/// A source of choices. The same source gives the same scenario.
#[derive(Clone, Debug)]
pub struct Dice<'a> {
    random: Random,
    bytes: Option<&'a [u8]>,
}

impl<'a> Dice<'a> {
    /// Derives all choices from a seed.
    #[must_use]
    pub const fn seeded(seed: u64) -> Self {
        Self {
            random: Random::new(seed),
            bytes: None,
        }
    }

    /// Reads choices from bytes. After the last byte every choice is zero, so that the scenario
    /// ends.
    #[must_use]
    pub const fn bytes(bytes: &'a [u8]) -> Self {
        Self {
            random: Random::new(0),
            bytes: Some(bytes),
        }
    }

    /// Returns whether the input is exhausted. A seeded source never is.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_some_and(<[u8]>::is_empty)
    }

    /// Returns the generator's next number, or up to four of the bytes.
    fn next(&mut self, range: u64) -> u64 {
        if let Some(bytes) = &mut self.bytes {
            let wanted = if range <= 256 { 1 } else { 4 };
            let (taken, rest) = bytes.split_at_checked(wanted).unwrap_or((bytes, &[]));
            *bytes = rest;
            return taken
                .iter()
                .fold(0, |value, byte| (value << 8) | u64::from(*byte));
        }
        self.random.next_u64()
    }

    /// Returns a number below `range`, or 0 if `range` is 0.
    pub fn below(&mut self, range: u64) -> u64 {
        self.next(range) % range.max(1)
    }

    /// Returns a number in `least..=most`.
    pub fn between(&mut self, least: u64, most: u64) -> u64 {
        least + self.below((most.saturating_sub(least)).saturating_add(1))
    }

    /// Returns an index below `len`.
    pub fn index(&mut self, len: usize) -> usize {
        usize::try_from(self.below(len.max(1) as u64)).unwrap_or(0)
    }

    /// Returns one of the choices, of which there must be at least one.
    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.index(choices.len())]
    }

    /// Returns `true` with the given probability.
    pub fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// Returns whether a choice leaves its usual range. It never does after the last byte.
    pub fn rarely(&mut self) -> bool {
        self.below(RARITY) == RARITY - 1
    }

    /// Returns one of the `usual` choices, or [rarely](Self::rarely) one of the others.
    pub fn mostly<T: Copy>(&mut self, usual: &[T], rare: &[T]) -> T {
        let choices = if self.rarely() { rare } else { usual };
        self.pick(choices)
    }

    /// Returns a duration of up to `most`.
    pub fn up_to(&mut self, most: Duration) -> Duration {
        most.mul_f64(self.below(1_001) as f64 / 1_000.0)
    }

    /// Returns an independent source without changing this one. Each `purpose` gives another.
    #[must_use]
    pub fn fork(&self, purpose: u64) -> Dice<'static> {
        Dice::seeded(self.clone().seed().wrapping_add(purpose))
    }

    /// Returns a seed for another generator.
    pub fn seed(&mut self) -> u64 {
        self.next(u64::MAX)
    }
}
