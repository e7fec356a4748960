//! The heap use of a held lock. The limit catches accidental growth.

use redlock_benches::{Dialect, Harness};

/// Applies to 10,000 locks on five nodes.
const MAX_BYTES_PER_LOCK: i64 = 1520;

#[test]
fn heap_use_per_held_lock_is_within_the_limit() {
    const LOCKS: usize = 10_000;
    let mut harness = Harness::new(5, Dialect::Delifeq);
    let mut locks = Vec::with_capacity(LOCKS);
    // The measurement includes the request, because the lock keeps its resource name.
    let heap = allocation_counter::measure(|| {
        for _ in 0..LOCKS {
            let request = harness.request();
            locks.push(harness.acquire(request));
        }
    });
    let per_lock = heap.bytes_current / i64::try_from(LOCKS).expect("the count fits in an i64");
    println!("{per_lock} bytes for a held lock");
    assert!(per_lock <= MAX_BYTES_PER_LOCK, "{per_lock}");
}
