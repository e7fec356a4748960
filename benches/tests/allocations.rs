//! The heap use of the engine. The limits catch accidental growth.

use redlock_benches::{Dialect, Harness};

/// Applies to 10,000 locks on five nodes.
const MAX_BYTES_PER_LOCK: i64 = 2000;

/// Includes the request. One is for the key of the last release, which a polling client like this
/// one keeps.
const MAX_ALLOCATIONS_PER_CYCLE: u64 = 9;

/// Applies to five nodes, and leaves half of 2 MB for the adapter.
const MAX_BYTES_AFTER_BURST: i64 = 1_000_000;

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

#[test]
fn allocations_per_cycle_are_within_the_limit() {
    const CYCLES: u64 = 1_000;
    for dialect in [Dialect::Delifeq, Dialect::Script] {
        let mut harness = Harness::new(5, dialect);
        let mut run = || {
            for _ in 0..CYCLES {
                let request = harness.request();
                harness.cycle(request);
            }
        };
        run();

        let count = allocation_counter::measure(run).count_total;
        println!("{count} allocations for {CYCLES} cycles");
        assert!(
            count <= MAX_ALLOCATIONS_PER_CYCLE * CYCLES,
            "{dialect:?}: {count}"
        );
    }
}

/// The last lock of the burst stays held, and must not keep the memory of the others.
#[test]
fn heap_shrinks_after_a_burst() {
    let mut harness = Harness::new(5, Dialect::Delifeq);
    let heap = allocation_counter::measure(|| {
        let mut locks = harness.acquire_burst(90_000);
        locks.pop();
        harness.release_burst(&locks);
    });

    println!(
        "{} bytes at the peak, {} afterwards",
        heap.bytes_max, heap.bytes_current
    );
    assert!(
        heap.bytes_current <= MAX_BYTES_AFTER_BURST,
        "{}",
        heap.bytes_current
    );
}
