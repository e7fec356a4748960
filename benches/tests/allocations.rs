//! The heap use of a held lock. The limit catches accidental growth.

use redlock_benches::{Dialect, Rig};

/// In bytes, with five nodes and 10,000 locks.
const MOST_PER_LOCK: i64 = 1520;

#[test]
fn what_a_held_lock_keeps() {
    const LOCKS: usize = 10_000;
    let mut rig = Rig::new(5, Dialect::Delifeq);
    let mut locks = Vec::with_capacity(LOCKS);
    // The request, with the resource's name, is made inside: the lock keeps it.
    let counted = allocation_counter::measure(|| {
        for _ in 0..LOCKS {
            let request = rig.request();
            locks.push(rig.acquire(request));
        }
    });
    let per_lock = counted.bytes_current / i64::try_from(LOCKS).expect("a small number");
    println!("{per_lock} bytes for a held lock");
    assert!(per_lock <= MOST_PER_LOCK, "{per_lock}");
}
