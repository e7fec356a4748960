//! Checks for the examples that loop over blocking steps.

use redlock_blocking::Redlock;
use redlock_sim::ManualNodes;
use std::cell::Cell;
use std::time::Duration;

/// An outage can begin at this many points of a step.
const SLICES: u32 = 9;

/// Runs `example` on healthy nodes, behind another holder and with steps of the longest duration.
/// Returns its result and the number of steps.
pub(crate) fn run_healthy<T>(
    name: &str,
    longest_step: Duration,
    example: impl FnOnce(&Redlock, &dyn Fn()) -> T,
) -> (T, u32) {
    let (redlock, nodes): (Redlock, _) = redlock_sim::simulated_manual(3);
    for node in 0..3 {
        nodes.set_delay(node, Duration::from_millis(50));
    }

    // The first step must find enough time left even after a wait in the queue.
    let rival: Redlock = nodes.client();
    let earlier = rival.acquire(name).lock().unwrap();
    let holder = nodes.clock().spawn(move |clock| {
        clock.sleep(Duration::from_secs(8));
        earlier.release().unwrap();
    });

    let steps = Cell::new(0);
    let result = example(&redlock, &|| {
        nodes.advance(longest_step);
        steps.set(steps.get() + 1);
    });
    holder.join();
    (result, steps.get())
}

/// Cuts the holder off at each point of its first four steps, which include a renewal. Asserts
/// that `example` fails, and that no other client can get the lock before a step has ended.
pub(crate) fn assert_no_overlap_in_outage<E>(
    name: &str,
    longest_step: Duration,
    example: impl Fn(&Redlock, &ManualNodes, &dyn Fn()) -> Result<(), E>,
) {
    // Slightly shorter steps do not keep in phase with the renewals.
    let slice = longest_step / (SLICES + 1);

    for cut_at in 0..4 * SLICES {
        let (redlock, nodes): (Redlock, _) = redlock_sim::simulated_manual(3);
        let rival: Redlock = nodes.client();
        let elapsed = Cell::new(0);
        let step = || {
            for _ in 0..SLICES {
                if elapsed.get() == cut_at {
                    nodes.partition(&redlock);
                }
                nodes.advance(slice);
                elapsed.set(elapsed.get() + 1);
            }

            let taken = rival.try_acquire(name).lock();
            assert!(
                taken.is_err_and(|error| error.is_contended()),
                "a step outlasted its lock after a cut at slice {cut_at}"
            );
        };

        assert!(example(&redlock, &nodes, &step).is_err());
        assert!(elapsed.get() > cut_at, "it gave up before the outage");
    }
}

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
