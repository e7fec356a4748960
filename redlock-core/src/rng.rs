//! A pseudorandom generator for jitter. It is not used for secrets.

use core::time::Duration;

/// Returns `span × random / 2³²`.
pub(crate) fn fraction(span: Duration, random: u32) -> Duration {
    let nanos = span.as_nanos().saturating_mul(random.into()) >> 32;
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

/// Maps `random` uniformly onto the range from `min` to `max`.
pub(crate) fn between((min, max): (Duration, Duration), random: u32) -> Duration {
    min.saturating_add(fraction(max.saturating_sub(min), random))
}

/// SplitMix64 (Steele, Lea, Flood 2014), which is fast and works with any seed.
#[derive(Clone, Debug)]
pub struct Rng(u64);

impl Rng {
    /// Creates a generator.
    pub const fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns a uniformly distributed `u64`.
    pub const fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a uniformly distributed `u32`.
    pub(crate) const fn next_u32(&mut self) -> u32 {
        (self.next_u64() >> 32) as u32
    }
}
