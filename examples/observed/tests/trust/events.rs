//! Events that change no call's result, so that operators see them only in the log and the metrics.

use super::{Log, secs, simulated};
use metrics::with_local_recorder;
use metrics_exporter_prometheus::PrometheusBuilder;
use redlock_sim::{Memory, Topology};
use redlock_tokio::transport::Runtime as _;
use redlock_tokio::{Redlock, Tokio};
use std::io::ErrorKind;
use tokio::net::TcpStream;
use tokio::runtime::Builder;
use tokio::time::sleep;
use tracing::Level;

/// The log and the metrics of one scenario.
struct Observed {
    log: Log,
    metrics: String,
}

impl Observed {
    /// Runs `scenario` in paused time. Then closes the client that it returns, to flush its log.
    fn run(scenario: impl Future<Output = Redlock>) -> Self {
        let (log, _default) = Log::start(Level::DEBUG);
        let recorder = PrometheusBuilder::new().build_recorder();
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();

        with_local_recorder(&recorder, || {
            let redlock = runtime.block_on(scenario);
            runtime.block_on(redlock.close());
        });

        let metrics = recorder.handle().render();
        Self { log, metrics }
    }

    #[track_caller]
    fn assert_logged(&self, text: &str) {
        let lines = self.log.lines(text);
        assert!(!lines.is_empty(), "{text} in {:#?}", self.log.lines(""));
    }

    /// Returns the sum of the series that start with `prefix`.
    fn total(&self, prefix: &str) -> u64 {
        let series = self.metrics.lines().filter(|line| line.starts_with(prefix));
        series
            .map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap())
            .sum()
    }
}

#[test]
fn a_repair_is_reported() {
    let observed = Observed::run(async {
        let (redlock, nodes) = simulated(3).await;
        let guard = redlock.acquire("job").await.unwrap();

        nodes.with(0, |server, now| server.remove(b"job", now));
        guard.extend(secs(10)).await.unwrap();
        sleep(secs(2)).await;
        redlock
    });

    observed.assert_logged("INFO redlock: restored the lock key");
    assert_eq!(observed.total("redlock_repairs_total"), 1);
}

#[test]
fn a_suspected_duplicate_is_reported() {
    let observed = Observed::run(async {
        let (redlock, nodes) = simulated(3).await;
        nodes.with(0, |server, now| server.put(b"job", b"rival", None, now));
        let guard = redlock.acquire("job").await.unwrap();
        sleep(secs(1)).await;

        // The node that refused the lock now has its token, like a second address of one server.
        let token = nodes.with(1, |server, now| server.value(b"job", now).unwrap());
        nodes.with(0, |server, now| server.put(b"job", &token, None, now));
        guard.extend(secs(10)).await.unwrap();
        redlock
    });

    observed.assert_logged("ERROR redlock: suspected duplicate node");
    assert_eq!(observed.total("redlock_aliases_total"), 1);
}

#[test]
fn a_node_without_a_run_id_is_reported() {
    let observed = Observed::run(async {
        // Only a client without the restart guard accepts a server that lacks `INFO`.
        let (_, nodes) = simulated(1).await;
        let builder = nodes.builder().restart_guard(secs(0));
        let redlock = builder.connect().await.unwrap();

        nodes.with(0, |server, _| {
            server.fail_always("INFO", "ERR unknown command 'INFO'")
        });
        nodes.cut(0);
        sleep(secs(5)).await;
        redlock
    });

    observed.assert_logged("WARN redlock: node reports no run ID");
}

#[test]
fn an_unusable_queue_is_reported() {
    let observed = Observed::run(async {
        let (redlock, nodes) = simulated(1).await;
        nodes.with(0, |server, now| {
            server.put(b"job", b"rival", Some(secs(60)), now);
            server.put(b"job:redlock-waiting", b"not a sorted set", None, now);
        });

        redlock.acquire("job").wait(secs(1)).await.unwrap_err();
        redlock
    });

    observed.assert_logged("WARN redlock: wait queue unavailable");
}

#[test]
fn a_node_that_rejects_a_granted_lock_is_reported() {
    let observed = Observed::run(async {
        let (redlock, nodes) = simulated(3).await;
        nodes.with(0, |server, _| server.enforce_slots());

        let _guard = redlock.acquire_all(["a", "b"]).await.unwrap();
        redlock
    });

    observed.assert_logged("WARN redlock: node rejects some locks");
}

#[test]
fn a_default_ttl_that_a_failover_outlasts_is_reported() {
    let observed = Observed::run(async {
        let (redlock, _nodes): (Redlock, _) = Topology::sentinel().replicas(1).simulated();

        redlock.acquire("job").hold(async |_| ()).await.unwrap();
        redlock
    });

    observed.assert_logged("WARN redlock: with replicas=N");
}

#[test]
fn rejected_credentials_are_reported() {
    let observed = Observed::run(async {
        let (redlock, _nodes) = simulated(1).await;

        redlock.set_credentials("unknown", "wrong");
        sleep(secs(1)).await;
        redlock
    });

    observed.assert_logged("WARN redlock: node rejected the new credentials");
}

#[test]
fn the_start_and_the_end_of_a_quarantine_are_reported() {
    let observe_for = |span| {
        Observed::run(async move {
            let (_, nodes) = simulated(1).await;
            nodes.kill(0);
            nodes.revive(0, Memory::Lose);

            let builder = nodes.builder().restart_guard(secs(30));
            let redlock = builder.connect_lazy().unwrap();
            sleep(span).await;
            redlock
        })
    };

    let during = observe_for(secs(5));
    during.assert_logged("WARN redlock: node may have lost locks; the restart guard");
    assert_eq!(during.total("redlock_node_quarantined"), 1);

    let after = observe_for(secs(60));
    after.assert_logged("INFO redlock: node votes again");
    assert_eq!(after.total("redlock_node_quarantined"), 0);
}

#[test]
fn a_node_is_named_without_the_parameters_of_its_guard() {
    for parameter in ["guard=off", "durable=true", "eviction=allow"] {
        let observed = Observed::run(async {
            let url = format!("redis://127.0.0.1:1?{parameter}");
            let refuse = |_, _| async { Err::<TcpStream, _>(ErrorKind::ConnectionRefused.into()) };
            let builder = Redlock::builder().node(url).connector(refuse);
            let builder = builder.spawn_with(|driver| drop(tokio::spawn(driver)));
            let redlock = builder.clock(Tokio::timers()).connect_lazy().unwrap();
            sleep(secs(1)).await;
            redlock
        });

        observed.assert_logged("node down");
        assert_eq!(observed.log.lines(parameter), [""; 0]);
        let series = "redlock_node_failures_total{node=\"redis://127.0.0.1:1\"}";
        assert_eq!(observed.total(series), 1, "{}", observed.metrics);
    }
}

#[test]
fn a_clock_jump_is_reported() {
    let observed = Observed::run(async {
        let (redlock, nodes) = simulated(1).await;

        let held = redlock.acquire("job").hold(async |_| {
            sleep(secs(30)).await;
            nodes.with(0, |server, now| server.jump_clock(-60_000, now));
            sleep(secs(30)).await;
        });
        held.await.unwrap();
        redlock
    });

    observed.assert_logged("WARN redlock: node's clock jumped");
    assert_eq!(observed.total("redlock_node_clock_steps_total"), 1);
}
