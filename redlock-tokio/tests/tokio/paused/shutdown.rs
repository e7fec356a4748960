//! The end of the runtime that runs the driver.

use super::harness::{Harness, poll_once, secs};
use redlock_test::ms;
use redlock_tokio::Event;
use std::pin::pin;

#[test]
fn the_client_closes_with_any_number_of_unanswered_releases() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();

    let (redlock, mut last_release) = runtime.block_on(async {
        let harness = Harness::new(1);
        let builder = harness
            .builder()
            .default_ttl(secs(600))
            .node_timeout(secs(60));
        let redlock = builder.connect().await.unwrap();
        let mut guards = Vec::new();
        for job in 0..1_500 {
            guards.push(redlock.acquire(format!("job:{job}")).await.unwrap());
        }
        let last = guards.pop().unwrap();

        // Each release times out at a different time.
        harness.nodes.set_delay(0, secs(600));
        for guard in guards {
            drop(guard);
            tokio::time::advance(ms(20)).await;
        }
        let mut last_release = Box::pin(last.release());
        assert!(poll_once(&mut last_release).is_pending());
        (redlock, last_release)
    });
    let mut events = redlock.events();
    drop(runtime);

    assert!(redlock.is_closed());
    assert!(poll_once(&mut last_release).is_ready());
    assert!(poll_once(&mut pin!(redlock.close())).is_ready());
    assert_eq!(
        std::iter::from_fn(|| events.try_next()).last(),
        Some(Event::Closed)
    );
}
