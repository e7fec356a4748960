//! Sentinel groups and clusters in paused time.

use redlock_sim::Topology;
use redlock_tokio::Redlock;
use std::time::Duration;
use tokio::time::sleep;

const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn a_holder_and_a_waiter_follow_a_planned_failover() {
    for topology in [Topology::sentinel(), Topology::cluster()] {
        let (holder, nodes): (Redlock, _) = topology.simulated();
        let waiter: Redlock = nodes.client();
        let old = nodes.primary("job");
        let guard = holder
            .acquire("job")
            .auto_renew(Duration::MAX)
            .await
            .unwrap();

        let hold = async {
            nodes.fail_over("job");
            sleep(MINUTE).await;
            guard.release().await.unwrap().is_clean()
        };
        let (is_clean, next) =
            tokio::join!(hold, async { waiter.acquire("job").wait(2 * MINUTE).await });

        assert!(is_clean && next.is_ok(), "{topology:?}");
        assert_ne!(nodes.primary("job"), old);
    }
}

#[tokio::test(start_paused = true)]
async fn a_fenced_acquire_waits_for_the_end_of_a_migration() {
    let (redlock, nodes): (Redlock, _) = Topology::cluster().simulated();
    let guard = redlock.acquire("job").fenced().await.unwrap();
    guard.release().await.unwrap();

    nodes.begin_migration("job");
    assert!(redlock.try_acquire("job").fenced().await.is_err());

    nodes.finish_migration("job");
    assert!(redlock.acquire("job").fenced().wait(MINUTE).await.is_ok());
}
