//! Measures the time to the first grant after a promotion, and the load on each shard of a cluster.
//!
//! Run it with `cargo bench -p redlock-test --bench deployments`. `docs/performance.md` has the results.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    clippy::disallowed_methods,
    reason = "a benchmark prints its results, fails by panicking, and measures elapsed time"
)]

use core::hash::BuildHasher as _;
use core::time::Duration;
use std::hash::RandomState;
use std::path::Path;
use std::thread;
use std::time::Instant;

use redlock_blocking::Redlock;
use redlock_test::{RealCluster, RealServer, SentinelGroup, converge, installed};

const FAILOVERS: usize = 5;
const CYCLES: u32 = 20_000;

fn main() {
    // `cargo test --all-targets` runs this program too, without the argument.
    if !std::env::args().any(|argument| argument == "--bench") {
        return;
    }
    let program = installed().pop().unwrap();
    println!(
        "{program}; load average {}",
        std::fs::read_to_string("/proc/loadavg").unwrap_or_default().trim()
    );
    for shards in [1, 3, 6] {
        shard_load(&program.path, shards);
    }
    for (name, measure) in
        [("Sentinel", sentinel_failover as fn(&Path) -> Duration), ("Cluster", cluster_failover)]
    {
        let mut delays = [(); FAILOVERS].map(|()| measure(&program.path));
        delays.sort_unstable();
        println!("{name}: first grant after a promotion: {delays:.0?}");
    }
}

fn connect(url: &str) -> Redlock {
    Redlock::builder().node(url).default_wait(Duration::from_secs(60)).connect().unwrap()
}

fn cycle(client: &Redlock, name: &str) {
    client.acquire(name).lock().unwrap().release().unwrap();
}

/// Returns the CPU seconds that the server has used, and the commands that it has run.
fn usage(server: &RealServer) -> [f64; 2] {
    let info = server.text(&["INFO"]);
    let field = |name| info.lines().find_map(|line| line.strip_prefix(name)).unwrap().parse::<f64>().unwrap();
    [field("used_cpu_user:") + field("used_cpu_sys:"), field("total_commands_processed:")]
}

/// Locks random names one at a time, so that no server benefits from pipelining.
fn shard_load(program: &Path, shards: usize) {
    let cluster = RealCluster::start(program, shards, 0);
    let (client, random) = (connect(&cluster.url()), RandomState::new());
    let snapshot = || cluster.servers.iter().map(usage).collect::<Vec<_>>();
    let before = snapshot();
    for number in 0..CYCLES {
        cycle(&client, &format!("lock:{:x}", random.hash_one(number)));
    }
    let (cpu, commands): (Vec<f64>, Vec<f64>) =
        snapshot().iter().zip(before).map(|(end, start)| (end[0] - start[0], end[1] - start[1])).unzip();
    let shares: Vec<f64> =
        commands.iter().map(|count| 100.0 * count / commands.iter().sum::<f64>()).collect();
    let micros = 1e6 * cpu.iter().sum::<f64>() / f64::from(CYCLES);
    // With one core per shard, the busiest shard saturates first.
    let capacity = f64::from(CYCLES) / cpu.into_iter().fold(0.0, f64::max);
    println!(
        "{shards} shards: {shares:.1?} % of commands, {micros:.1} µs per cycle, projected {capacity:.0} cycles/s"
    );
}

/// Kills the primary under a connected client. Returns the time from the announcement to the next grant.
fn grant_delay(url: &str, primary: &RealServer, is_announced: impl FnMut() -> bool) -> Duration {
    let client = connect(url);
    cycle(&client, "{job}:warm-up");
    primary.kill();
    let waiter = thread::spawn(move || client.acquire("job").lock().map(|_guard| Instant::now()));
    converge("a replica is promoted", is_announced);
    let announced = Instant::now();
    waiter.join().unwrap().unwrap().saturating_duration_since(announced)
}

fn sentinel_failover(program: &Path) -> Duration {
    let group = SentinelGroup::start(program);
    let primary = |sentinel: &RealServer| sentinel.ask(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "locks"]);
    let old = primary(&group.sentinels[0]);
    grant_delay(&group.url(), &group.servers[0], || group.sentinels.iter().any(|it| primary(it) != old))
}

fn cluster_failover(program: &Path) -> Duration {
    let cluster = RealCluster::start(program, 3, 1);
    let owner = cluster.owner("job");
    let (primary, replica) = (&cluster.servers[owner], &cluster.servers[cluster.replica_of(owner)]);
    grant_delay(&primary.url(), primary, || replica.text(&["INFO", "replication"]).contains("role:master"))
}
