//! Checks that the exporter gets the right values.
#![cfg(test)]

use redlock_tokio::Redlock;
use std::time::Duration;
use tokio::time::sleep;

const BUCKETS: &[f64] = &[0.1, 1.0, 100.0];

/// Renews, releases and loses locks.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn use_locks() {
    let (redlock, nodes): (Redlock, _) = redlock_sim::simulated(3);
    let work = || sleep(Duration::from_secs(30));

    let renewed = redlock.acquire("job").hold(async |_guard| work().await);
    renewed.await.unwrap();

    let lost = redlock.acquire("job").hold(async |_guard| {
        nodes.lose("job");
        work().await;
    });
    lost.await.unwrap_err();

    redlock.close().await;
}

#[test]
fn the_recorder_counts_each_acquire_and_loss_once() {
    let builder = metrics_exporter_prometheus::PrometheusBuilder::new();
    let recorder = builder.set_buckets(BUCKETS).unwrap().build_recorder();
    metrics::with_local_recorder(&recorder, use_locks);
    let text = recorder.handle().render();

    for line in [
        r#"redlock_acquire_seconds_count{outcome="acquired"} 2"#,
        r#"redlock_lost_total{reason="token_gone"} 1"#,
        "redlock_held 0",
    ] {
        assert!(text.lines().any(|it| it == line), "{line} is not in {text}");
    }
}
