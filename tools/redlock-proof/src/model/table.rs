//! Hash tables with a fixed hash function, which makes searches reproducible.

use std::hash::{BuildHasherDefault, Hash, Hasher};

/// An unseeded 128-bit fingerprint hasher with two lanes of folded multiplication.
///
/// The search treats states with the same fingerprint as equal. With 10⁸ states, the probability of
/// a collision is about 10⁻²³. XXH3 is several times slower here, because states are hashed one
/// small field at a time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fingerprint {
    a: u64,
    b: u64,
}

impl Default for Fingerprint {
    /// The initial values and the multipliers are arbitrary constants taken from the digits of π.
    fn default() -> Self {
        Self {
            a: 0x243f_6a88_85a3_08d3,
            b: 0x1319_8a2e_0370_7344,
        }
    }
}

impl Fingerprint {
    pub(super) fn of(value: &impl Hash) -> u128 {
        let mut hasher = Self::default();
        value.hash(&mut hasher);
        hasher.mix(0x2d);
        (u128::from(hasher.a) << 64) | u128::from(hasher.b)
    }

    const fn mix(&mut self, word: u64) {
        self.a = fold(self.a ^ word, 0xa409_3822_299f_31d1);
        self.b = fold(self.b ^ word.rotate_left(32), 0x082e_fa98_ec4e_6c89);
    }
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "splits the product into its two halves"
)]
const fn fold(a: u64, b: u64) -> u64 {
    let product = (a as u128) * (b as u128);
    (product as u64) ^ ((product >> 64) as u64)
}

impl Hasher for Fingerprint {
    fn finish(&self) -> u64 {
        self.a ^ self.b.rotate_left(17)
    }

    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.mix(u64::from_le_bytes(word));
        }
    }

    fn write_u8(&mut self, value: u8) {
        self.mix(value.into());
    }

    fn write_u16(&mut self, value: u16) {
        self.mix(value.into());
    }

    fn write_u32(&mut self, value: u32) {
        self.mix(value.into());
    }

    fn write_u64(&mut self, value: u64) {
        self.mix(value);
    }

    fn write_usize(&mut self, value: usize) {
        self.mix(value as u64);
    }

    #[expect(clippy::cast_sign_loss, reason = "distinct values stay distinct")]
    fn write_isize(&mut self, value: isize) {
        self.mix(value as u64);
    }
}

/// Uses the first eight bytes of a fingerprint as its hash.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        let mut word = [0; 8];
        let len = bytes.len().min(8);
        word[..len].copy_from_slice(&bytes[..len]);
        self.0 = u64::from_le_bytes(word);
    }
}

#[expect(
    clippy::disallowed_types,
    reason = "unseeded and never iterated, so its order has no effect"
)]
pub(super) type Table<K, V> = std::collections::HashMap<K, V, BuildHasherDefault<Fingerprint>>;

/// The fingerprints of visited states.
#[expect(
    clippy::disallowed_types,
    reason = "unseeded and never iterated, so its order has no effect"
)]
pub(super) type Seen = std::collections::HashSet<u128, BuildHasherDefault<IdentityHasher>>;

/// Interns values, so that a state consists of a few indices.
#[derive(Debug)]
pub(super) struct Pool<T> {
    items: Vec<T>,
    numbers: Table<T, u32>,
}

impl<T: Hash + Eq + Clone> Pool<T> {
    pub(super) fn new() -> Self {
        Self {
            items: Vec::new(),
            numbers: Table::default(),
        }
    }

    /// Interns `value`. Returns its index and whether it was newly added.
    pub(super) fn number(&mut self, value: T) -> (u32, bool) {
        if let Some(number) = self.numbers.get(&value) {
            return (*number, false);
        }

        let number = u32::try_from(self.items.len()).unwrap_or(u32::MAX);
        self.items.push(value.clone());
        self.numbers.insert(value, number);
        (number, true)
    }

    pub(super) fn get(&self, number: u32) -> &T {
        &self.items[number as usize]
    }
}
