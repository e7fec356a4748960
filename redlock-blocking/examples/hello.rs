//! Runs a closure under a lock on a local Redis server.
#![expect(clippy::print_stdout, reason = "as users write it")]

use redlock_blocking::Redlock;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let redlock = Redlock::connect(["redis://localhost"])?;
    redlock.acquire("lock:invoice:42").hold(|guard| {
        println!(
            "lock held and renewed automatically; valid for {:?}",
            guard.remaining()
        );
    })?;
    Ok(())
}
