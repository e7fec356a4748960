//! Measures the time to the first grant after a promotion, the load on each shard of a cluster, and
//! the cost of replica acknowledgement.
//!
//! Run it with `cargo bench -p redlock-test --bench deployments`. Add `-- replicas` for only the
//! last.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    clippy::disallowed_methods,
    reason = "a benchmark prints its results, fails by panicking, and measures elapsed time"
)]

use std::hash::BuildHasher as _;
use std::hash::RandomState;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use redlock_blocking::Redlock;
use redlock_test::{RealCluster, RealServer, SentinelGroup, converge, installed};

const FAILOVERS: usize = 5;
const CYCLES: u32 = 20_000;
const TASKS: u32 = 200;
const ROUNDS: usize = 7;
const ROUND: Duration = Duration::from_secs(1);

fn main() {
    // `cargo test --all-targets` runs this program too, without the argument.
    if !std::env::args().any(|argument| argument == "--bench") {
        return;
    }

    let program = installed().pop().unwrap();
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    println!("{program}; load average {}", load.trim());

    replica_cost(&program.path);
    if std::env::args().any(|argument| argument == "replicas") {
        return;
    }

    for shards in [1, 3, 6] {
        shard_load(&program.path, shards);
    }

    for (name, measure) in [
        ("Sentinel", sentinel_failover as fn(&Path) -> Duration),
        ("Cluster", cluster_failover),
    ] {
        let mut delays = [(); FAILOVERS].map(|()| measure(&program.path));
        delays.sort_unstable();
        println!("{name}: first grant after a promotion: {delays:.0?}");
    }
}

fn connect(url: &str) -> Redlock {
    Redlock::builder()
        .node(url)
        .default_wait(Duration::from_secs(60))
        .connect()
        .unwrap()
}

fn cycle(client: &Redlock, name: &str) {
    client.acquire(name).lock().unwrap().release().unwrap();
}

/// Alternates short rounds with and without `replicas=1` on the same servers, so that other load
/// affects both alike.
fn replica_cost(program: &Path) {
    let [primary, _replica] = RealServer::start_replicated(program);
    for tasks in [1, TASKS] {
        let mut rounds = [(); ROUNDS].map(|()| {
            [0, 1].map(|replicas| {
                throughput(&format!("{}?replicas={replicas}", primary.url()), tasks)
            })
        });

        let ratio = |[off, on]: &[f64; 2]| on / off;
        rounds.sort_by(|a, b| ratio(a).total_cmp(&ratio(b)));
        let median @ [off, on] = rounds[ROUNDS / 2];
        let least = ratio(&rounds[0]);
        let most = ratio(&rounds[ROUNDS - 1]);
        println!(
            "{tasks} tasks: {on:.0} cycles/s with replicas=1, {off:.0} without; ratio {:.2} \
             ({least:.2} to {most:.2})",
            ratio(&median)
        );
    }
}

/// Returns the acquire-and-release cycles per second of tasks that share one Tokio thread and have
/// a lock each.
fn throughput(url: &str, tasks: u32) -> f64 {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();

    runtime.block_on(async {
        let client = redlock_tokio::Redlock::connect([url]).await.unwrap();
        let start = Instant::now();
        let work = |client: redlock_tokio::Redlock, name: String| async move {
            let mut cycles = 0_u32;
            while start.elapsed() < ROUND {
                let guard = client.acquire(&name).await.unwrap();
                guard.release().await.unwrap();
                cycles += 1;
            }
            cycles
        };

        let workers: tokio::task::JoinSet<u32> = (0..tasks)
            .map(|task| work(client.clone(), format!("lock:{task}")))
            .collect();
        let cycles: u32 = workers.join_all().await.into_iter().sum();
        f64::from(cycles) / start.elapsed().as_secs_f64()
    })
}

/// A server's totals since it started.
struct Usage {
    cpu_seconds: f64,
    commands: f64,
}

fn usage(server: &RealServer) -> Usage {
    let info = server.text(&["INFO"]);
    let field = |name| {
        info.lines()
            .find_map(|line| line.strip_prefix(name))
            .unwrap()
            .parse::<f64>()
            .unwrap()
    };

    Usage {
        cpu_seconds: field("used_cpu_user:") + field("used_cpu_sys:"),
        commands: field("total_commands_processed:"),
    }
}

/// Locks random names one at a time, so that no server benefits from pipelining.
fn shard_load(program: &Path, shards: usize) {
    let cluster = RealCluster::start(program, shards, 0);
    let client = connect(&cluster.url());
    let random = RandomState::new();
    let snapshot = || cluster.servers.iter().map(usage).collect::<Vec<_>>();

    let before = snapshot();
    for number in 0..CYCLES {
        cycle(&client, &format!("lock:{:x}", random.hash_one(number)));
    }

    let mut cpu = Vec::new();
    let mut commands = Vec::new();
    for (end, start) in snapshot().iter().zip(before) {
        cpu.push(end.cpu_seconds - start.cpu_seconds);
        commands.push(end.commands - start.commands);
    }

    let shares: Vec<f64> = commands
        .iter()
        .map(|count| 100.0 * count / commands.iter().sum::<f64>())
        .collect();
    let micros = 1e6 * cpu.iter().sum::<f64>() / f64::from(CYCLES);
    // With one core per shard, the busiest shard saturates first.
    let capacity = f64::from(CYCLES) / cpu.into_iter().fold(0.0, f64::max);
    println!(
        "{shards} shards: {shares:.1?} % of commands, {micros:.1} µs per cycle, projected \
         {capacity:.0} cycles/s"
    );
}

/// Kills the primary under a connected client. Returns the time from the announcement to the next
/// grant.
fn grant_delay(url: &str, primary: &RealServer, is_announced: impl FnMut() -> bool) -> Duration {
    let client = connect(url);
    cycle(&client, "{job}:warm-up");

    primary.kill();
    let waiter = thread::spawn(move || client.acquire("job").lock().map(|_guard| Instant::now()));
    converge("a replica is promoted", is_announced);
    let announced = Instant::now();

    waiter
        .join()
        .unwrap()
        .unwrap()
        .saturating_duration_since(announced)
}

fn sentinel_failover(program: &Path) -> Duration {
    let group = SentinelGroup::start(program);
    let primary =
        |sentinel: &RealServer| sentinel.ask(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "locks"]);
    let old = primary(&group.sentinels[0]);
    grant_delay(&group.url(), &group.servers[0], || {
        group.sentinels.iter().any(|it| primary(it) != old)
    })
}

fn cluster_failover(program: &Path) -> Duration {
    let cluster = RealCluster::start(program, 3, 1);
    let owner = cluster.owner("job");
    let primary = &cluster.servers[owner];
    let replica = &cluster.servers[cluster.replica_of(owner)];
    grant_delay(&primary.url(), primary, || {
        replica
            .text(&["INFO", "replication"])
            .contains("role:master")
    })
}
