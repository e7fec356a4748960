//! A check for the examples that loop over blocking steps.

use redlock_blocking::Redlock;
use std::cell::Cell;
use std::time::Duration;

/// Cuts the holder off during its first step, for a time that only the client's default TTL
/// outlasts. Asserts that the holder keeps its lock.
pub(crate) fn assert_keeps_default_ttl<T>(
    name: &str,
    longest_step: Duration,
    example: impl FnOnce(&Redlock, &dyn Fn()) -> T,
) {
    let stall = 10 * longest_step;
    let (rival, nodes): (Redlock, _) = redlock_sim::simulated_manual(3);
    let builder = nodes.builder::<Redlock>().default_ttl(10 * stall);
    let redlock = builder.connect().unwrap();

    let is_kept = Cell::new(false);
    example(&redlock, &|| {
        nodes.partition(&redlock);
        nodes.advance(stall);

        let taken = rival.try_acquire(name).lock();
        is_kept.set(taken.is_err_and(|error| error.is_contended()));
        redlock.close();
    });

    assert!(is_kept.get(), "the example lowered the TTL");
}
