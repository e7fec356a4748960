//! Benchmarks the adapters against a raw socket loop (the "floor") and other clients, on local
//! servers. Clients alternate, each run in a new process. Ratios within a table are more reliable
//! than absolute figures.

mod coordinators;
mod counts;
mod fairness;
mod floor;
mod label;
mod lock_types;
mod locker;
mod measure;
mod network;
mod overload;
mod partner;
mod peers;
mod profile;
mod report;
mod scale;
mod servers;
mod targets;
mod threaded;
mod workloads;

use clap::{Parser, ValueEnum};
use coordinators::Cluster;
use floor::Floor;
use indicatif::{ProgressBar, ProgressStyle};
use locker::{AsyncStd, Locker, Tasks, Threads, Tokio};
use measure::Figures;
use network::Network;
use partner::Partner;
use profile::Profile;
use report::Table;
use rustix::process::Signal;
use serde::Serialize;
use servers::Servers;
use std::error::Error;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use workloads::{Cycle, Plan};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Workload {
    /// One client acquires and releases a new resource each time.
    #[value(alias = "w1")]
    Latency,
    /// 200 tasks, each with its own resource.
    #[value(alias = "w2")]
    Throughput,
    /// Instructions, system calls, allocations and copied bytes per `throughput` cycle on one
    /// server. Needs `valgrind` and `strace`.
    Counts,
    /// Like `throughput` on one server, for each lock type. Also counts its round trips.
    LockTypes,
    /// 50 tasks of one client share one resource and hold it for 1 ms.
    #[value(alias = "w3")]
    Contention,
    /// Like `latency`, with one node killed, one paused, and both.
    #[value(alias = "w4")]
    Failures,
    /// Time from a release in one process to the grant in another.
    #[value(alias = "w5")]
    Handover,
    /// 1,000 locks with a TTL of 3 s.
    #[value(alias = "w6")]
    Renewal,
    /// Like `contention`, with one more waiter in another process.
    #[value(alias = "w7")]
    LoneWaiter,
    /// 200 clients wait for a lock that each holds for 3 s.
    #[value(alias = "w8")]
    ManyWaiters,
    /// 2, 10 and 50 clients in several processes share one lock, at 0.05 to 10 ms one-way latency.
    /// 50 `rslock` clients then do the same.
    #[value(alias = "w9")]
    Fairness,
    /// Up to 100,000 held locks, 1,000 clients, 5,000 waiters and a million resources.
    Scale,
    /// Bursts of up to 90,000 acquires and 10,000 queued readers beside renewed locks, also with a
    /// stalling server.
    Overload,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Kind {
    Redis,
    Valkey,
}

/// Benchmarks the adapters against a raw socket loop (the "floor") and other clients, on local
/// servers.
#[derive(Debug, Parser)]
struct Options {
    /// Workloads to run (default: all).
    workloads: Vec<Workload>,
    /// Servers to use; runs `redis-server` or `valkey-server` from PATH.
    #[arg(long, value_delimiter = ',', default_value = "redis")]
    servers: Vec<Kind>,
    /// Also runs `latency` and `throughput` on a single server, and `latency` on one that is
    /// 0.25 ms away. All other runs use five.
    #[arg(long)]
    one_server: bool,
    /// Number of runs per client; `fairness`, scale and overload always run once.
    #[arg(long, default_value_t = 5)]
    repeats: u32,
    /// Duration of one run. `fairness` has 60 runs: ten last eight times as long, and the rest are
    /// extended if needed to give each client 30 grants.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Maximum number of lock cycles per run of `latency` and `failures`.
    #[arg(long, default_value_t = 5000)]
    cycles: u64,
    /// Runs only the clients whose name contains this text, and the floors. In `fairness`, it
    /// selects by latency and hold time instead, as in "0.25 ms, held 5 ms".
    #[arg(long)]
    only: Option<String>,
    /// Prints JSON instead of tables.
    #[arg(long)]
    json: bool,
    /// Prints a CPU profile of each client, using `perf` (except in `fairness`).
    #[arg(long)]
    profile: bool,
    /// Writes a chart of `latency` and `throughput` to this file.
    #[arg(long)]
    svg: Option<PathBuf>,
    /// Compares `latency` and `throughput` with the --json output of an earlier run on this
    /// machine.
    #[arg(long, conflicts_with = "json")]
    baseline: Option<PathBuf>,
}

/// Each client's name, whether it belongs to this project (and must leave no keys), and its
/// workloads.
const CONTESTANTS: &[(&str, bool, &str)] = &[
    (
        label::FLOOR_QUORUM,
        true,
        "latency throughput contention failures renewal",
    ),
    (label::FLOOR_ALL, true, "latency throughput contention"),
    (label::FLOOR_BATCHED, true, "throughput"),
    (
        label::BLOCKING,
        true,
        "latency throughput contention failures handover renewal lone-waiter",
    ),
    (
        label::TOKIO_CURRENT,
        true,
        "latency throughput contention failures handover renewal lone-waiter many-waiters",
    ),
    (label::HOLD_CURRENT, true, "throughput"),
    (label::TOKIO_DROPPING, true, "throughput"),
    (
        label::TOKIO_MULTI,
        true,
        "latency throughput contention failures handover renewal lone-waiter",
    ),
    (label::HOLD_MULTI, true, "throughput"),
    (label::TOKIO_TASK, true, "latency throughput handover"),
    (
        label::ASYNC_STD,
        true,
        "latency throughput contention failures handover renewal lone-waiter",
    ),
    (label::TOKIO_POLLING, true, "many-waiters"),
    (
        label::MINIMAL_CURRENT,
        false,
        "latency throughput contention failures handover renewal",
    ),
    (label::MINIMAL_MULTI, false, "latency throughput"),
    (label::MINIMAL_SYNC, false, "latency throughput"),
    (
        label::RSLOCK_CURRENT,
        false,
        "latency throughput contention failures handover renewal lone-waiter many-waiters",
    ),
    (
        label::RSLOCK_MULTI,
        false,
        "latency throughput contention failures handover renewal",
    ),
    #[cfg(feature = "coordinators")]
    ("etcd", false, "latency throughput"),
    #[cfg(feature = "coordinators")]
    ("ZooKeeper", false, "latency throughput"),
];

/// The title of `latency` behind the latency proxy.
const LATENCY_DELAYED: &str = "latency, 0.25 ms to one server";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let result = match args.split_first() {
        Some((first, rest)) if first == "serve" => Err(servers::become_server(rest).into()),
        Some((first, rest)) if first == "contestant" => contestant(rest),
        Some((first, rest)) if first == "clients" => fairness::clients(rest),
        Some((first, rest)) if first == "lock-types-part" => lock_types::part(rest),
        Some((first, rest)) if first == "scale-part" => scale::part(rest),
        Some((first, rest)) if first == "overload-part" => overload::part(rest),
        _ => compare(&Options::parse()),
    };

    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

// ---- the client process ----

fn contestant(args: &[String]) -> Result<(), Box<dyn Error>> {
    let [name, workload, native, seconds, cycles, ports @ ..] = args else {
        return Err("missing arguments for `contestant`".into());
    };
    let plan = Plan {
        seconds: seconds.parse()?,
        cycles: cycles.parse()?,
    };
    let ports: Vec<u16> = ports
        .iter()
        .map(|port| port.parse())
        .collect::<Result<_, _>>()?;
    let urls: Vec<String> = ports
        .iter()
        .map(|port| format!("redis://127.0.0.1:{port}"))
        .collect();

    let current = || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
    };
    let multi = || {
        tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .build()
    };

    let workload = workload.as_str();
    let job = Job {
        name,
        workload,
        plan,
        ports: &ports,
    };

    match name.as_str() {
        label::FLOOR_QUORUM | label::FLOOR_ALL | label::FLOOR_BATCHED => {
            let need = if name == label::FLOOR_QUORUM {
                ports.len() / 2 + 1
            } else {
                ports.len()
            };
            let mut floor = Floor::connect(&ports, need, native == "native")?;

            wait_for_start()?;
            let figures = match workload {
                "throughput" => floor.throughput(plan, name == label::FLOOR_BATCHED)?,
                "contention" => floor.contended(plan)?,
                "renewal" => floor.renewal(plan)?,
                _ => floor.latency(plan)?,
            };

            let should_stop = send_figures(&figures)?;
            while !should_stop.load(Ordering::Relaxed) {
                floor.poll_once(Some(Duration::from_millis(20)))?;
            }
        }
        label::BLOCKING => smol::block_on(run::<redlock_blocking::Redlock>(Threads, job, urls))?,
        label::ASYNC_STD => {
            async_std::task::block_on(run::<redlock_async_std::Redlock>(AsyncStd, job, urls))?
        }
        label::TOKIO_CURRENT | label::HOLD_CURRENT | label::TOKIO_DROPPING => {
            current()?.block_on(run::<redlock_tokio::Redlock>(Tokio, job, urls))?
        }
        label::TOKIO_MULTI | label::HOLD_MULTI => {
            multi()?.block_on(run::<redlock_tokio::Redlock>(Tokio, job, urls))?
        }
        label::TOKIO_TASK => multi()?.block_on(run::<locker::DriverTask>(Tokio, job, urls))?,
        label::TOKIO_POLLING => current()?.block_on(run::<locker::Polling>(Tokio, job, urls))?,
        label::MINIMAL_CURRENT => current()?.block_on(run::<peers::Minimal>(Tokio, job, urls))?,
        label::MINIMAL_MULTI => multi()?.block_on(run::<peers::Minimal>(Tokio, job, urls))?,
        label::MINIMAL_SYNC => smol::block_on(run::<threaded::Threaded>(Threads, job, urls))?,
        label::RSLOCK_CURRENT => current()?.block_on(run::<peers::Rslock>(Tokio, job, urls))?,
        label::RSLOCK_MULTI => multi()?.block_on(run::<peers::Rslock>(Tokio, job, urls))?,
        #[cfg(feature = "coordinators")]
        "etcd" => current()?.block_on(run::<coordinators::clients::Etcd>(Tokio, job, urls))?,
        #[cfg(feature = "coordinators")]
        "ZooKeeper" => {
            current()?.block_on(run::<coordinators::clients::ZooKeeper>(Tokio, job, urls))?
        }
        _ => return Err(format!("unknown client {name}").into()),
    }
    Ok(())
}

/// Reports that the client is connected and waits for the parent, which injects any faults first.
fn wait_for_start() -> std::io::Result<()> {
    println!("ready");
    std::io::stdout().flush()?;
    std::io::stdin().read_line(&mut String::new())?;
    Ok(())
}

/// Prints the figures and returns a flag that is set when the client may exit. It must keep running
/// until the parent has restored the nodes and counted their keys, so that it can deliver pending
/// releases.
fn send_figures(figures: &impl Serialize) -> Result<Arc<AtomicBool>, Box<dyn Error>> {
    println!("{}", serde_json::to_string(figures)?);
    std::io::stdout().flush()?;

    let should_stop = Arc::new(AtomicBool::new(false));
    let flag = should_stop.clone();
    std::thread::spawn(move || {
        let _ended = std::io::stdin().read_line(&mut String::new());
        flag.store(true, Ordering::Relaxed);
    });
    Ok(should_stop)
}

#[derive(Clone, Copy)]
struct Job<'a> {
    name: &'a str,
    workload: &'a str,
    plan: Plan,
    ports: &'a [u16],
}

/// Prints the holds for the process that started this one, and waits to be killed.
fn send_holds(holds: &workloads::Holds) -> Result<(), Box<dyn Error>> {
    println!("{}", serde_json::to_string(holds)?);
    std::io::stdout().flush()?;
    std::io::stdin().read_line(&mut String::new())?;
    Ok(())
}

async fn run<L: Locker>(
    tasks: impl Tasks,
    job: Job<'_>,
    urls: Vec<String>,
) -> Result<(), Box<dyn Error>> {
    let Job {
        name,
        workload,
        plan,
        ports,
    } = job;
    let locker = L::connect(&urls).await?;

    // Warm up before any fault is injected. This also connects the clients that connect lazily.
    let params = locker::Params {
        ttl: Duration::from_secs(10),
        wait: Duration::from_secs(5),
        renew: false,
    };
    for warm in 0..200 {
        let resource = format!("warm:{}:{warm}", std::process::id());
        locker
            .release(locker.acquire(&resource, params).await?)
            .await?;
    }

    if workload == "counts" {
        return Ok(counts::cycles(locker, tasks, plan.cycles).await?);
    }

    let mut partner = match workload {
        "handover" => Some(Partner::start(name, "handover-other", plan, ports)?),
        "lone-waiter" => Some(Partner::start(name, "lone-waiter-other", plan, ports)?),
        _ => None,
    };

    let mut waiters = Vec::new();
    if workload == "many-waiters" {
        for _ in 0..200 {
            let client = L::connect(&urls).await?;
            let resource = format!("warm:{}", waiters.len());
            client
                .release(client.acquire(&resource, params).await?)
                .await?;
            waiters.push(client);
        }
    }

    wait_for_start()?;
    if let Some(partner) = &mut partner {
        partner.go()?;
    }

    let figures = match (workload, partner) {
        ("throughput", _) => {
            let cycle = match name {
                label::HOLD_CURRENT | label::HOLD_MULTI => Cycle::Hold,
                label::TOKIO_DROPPING => Cycle::Drop,
                _ => Cycle::Release,
            };
            workloads::throughput(locker.clone(), tasks, plan, cycle).await
        }
        ("contention", _) => workloads::contended(locker.clone(), tasks, plan).await,
        ("handover", Some(partner)) => {
            workloads::handover(locker.clone(), tasks, plan, partner).await?
        }
        ("renewal", _) => workloads::renewal(locker.clone(), tasks, plan).await,
        ("lone-waiter", Some(partner)) => {
            workloads::with_lone_waiter(locker.clone(), tasks, plan, partner).await?
        }
        ("many-waiters", _) => workloads::many_waiters(waiters, tasks, plan).await,
        ("handover-other", _) => {
            return send_holds(&workloads::successor(locker, tasks, plan).await?);
        }
        ("lone-waiter-other", _) => {
            return send_holds(&workloads::lone_waiter(locker, tasks, plan).await?);
        }
        // Run in a spawned task, as application code normally does.
        _ => tasks.spawn(workloads::latency(locker.clone(), plan)).await,
    };

    let should_stop = send_figures(&figures)?;
    while !should_stop.load(Ordering::Relaxed) {
        tasks.sleep(Duration::from_millis(20)).await;
    }
    drop(locker);
    Ok(())
}

// ---- the parent process ----

/// The faults to inject while a client runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Fault {
    killed: bool,
    stopped: bool,
}

impl Fault {
    const NONE: Self = Self {
        killed: false,
        stopped: false,
    };
    const KILLED: Self = Self {
        killed: true,
        stopped: false,
    };
    const STOPPED: Self = Self {
        killed: false,
        stopped: true,
    };
    const BOTH: Self = Self {
        killed: true,
        stopped: true,
    };
}

/// Returns the title of each of the workload's tables, and the faults to inject for it.
fn variants(workload: Workload, options: &Options) -> Vec<(&'static str, Fault)> {
    let titles: &[&str] = match workload {
        Workload::Failures => {
            return vec![
                ("failures, healthy", Fault::NONE),
                ("failures, one killed", Fault::KILLED),
                ("failures, one paused", Fault::STOPPED),
                ("failures, one killed, one paused", Fault::BOTH),
            ];
        }
        Workload::Latency if options.one_server => {
            &["latency", "latency, one server", LATENCY_DELAYED]
        }
        Workload::Latency => &["latency"],
        Workload::Throughput if options.one_server => &["throughput", "throughput, one server"],
        Workload::Throughput => &["throughput"],
        Workload::Counts => &["counts, one server"],
        Workload::LockTypes => &["lock-types, one server"],
        Workload::Contention => &["contention"],
        Workload::Handover => &["handover"],
        Workload::Renewal => &["renewal"],
        Workload::LoneWaiter => &["lone-waiter"],
        Workload::ManyWaiters => &["many-waiters"],
        Workload::Fairness => &["fairness"],
        Workload::Scale => &["scale"],
        Workload::Overload => &[
            "overload, one server",
            "overload, three servers",
            "overload, stalling, one server",
            "overload, one stalling, three servers",
        ],
    };

    titles.iter().map(|title| (*title, Fault::NONE)).collect()
}

/// Returns the workload's name, with which a table's title starts.
fn workload_name(title: &str) -> &str {
    title.split_once(',').map_or(title, |(name, _)| name)
}

fn server_count(title: &str) -> usize {
    if title.ends_with("one server") {
        1
    } else if title.ends_with("three servers") {
        3
    } else {
        5
    }
}

fn compare(options: &Options) -> Result<(), Box<dyn Error>> {
    let workloads = if options.workloads.is_empty() {
        Workload::value_variants()
    } else {
        options.workloads.as_slice()
    };
    let baseline = match &options.baseline {
        Some(path) => report::read_json(path)
            .map_err(|error| format!("cannot read the baseline {}: {error}", path.display()))?,
        None => Vec::new(),
    };

    let mut jobs = Vec::new();
    for kind in &options.servers {
        for workload in workloads {
            for (title, fault) in variants(*workload, options) {
                jobs.push((*kind, title, fault));
            }
        }
    }

    let chosen = |name: &str| {
        label::is_floor(name)
            || options
                .only
                .as_ref()
                .is_none_or(|only| name.contains(only.as_str()))
    };
    let runs = |title: &str| {
        CONTESTANTS
            .iter()
            .filter(|(name, _, list)| list.contains(workload_name(title)) && chosen(name))
            .count()
    };
    let repeats = |title: &str| {
        if title == "fairness" {
            fairness::run_count(options.only.as_deref())
        } else {
            runs(title) * options.repeats as usize
        }
    };
    let total: usize = jobs.iter().map(|(_, title, _)| repeats(title)).sum();
    // The bar is hidden unless stderr is a terminal.
    let bar = ProgressBar::new(total as u64);
    bar.set_style(ProgressStyle::with_template("{bar:30} {pos}/{len} {msg}")?);

    let mut tables = Vec::new();
    let mut failures = Vec::new();
    for (kind, title, fault) in jobs {
        let program = match kind {
            Kind::Redis => "redis-server",
            Kind::Valkey => "valkey-server",
        };
        let mut servers = Servers::start(program, server_count(title))?;
        let mut table = Table::new(title, program);

        if title == "fairness" {
            failures.extend(fairness::compare(
                &servers,
                options.seconds,
                options.only.as_deref(),
                &mut table,
                &bar,
            )?);
        }
        if title.starts_with("overload") {
            failures.extend(overload::compare(
                &mut servers,
                title.contains("stalling"),
                &mut table,
                &bar,
            )?);
        }
        if title.starts_with("counts") {
            counts::compare(&servers, &mut table)?;
        }
        if title.starts_with("lock-types") {
            lock_types::compare(&servers, options.seconds, options.repeats, &mut table, &bar)?;
        }

        let ports = if title == LATENCY_DELAYED {
            let network = Network::start(&servers.ports())?;
            network.set_latencies([Duration::from_micros(250)]);
            network.ports
        } else {
            servers.ports()
        };

        if title == "scale" {
            scale::compare(&servers, options.seconds, &mut table, &bar)?;
        }

        for _ in 0..options.repeats {
            for &(name, ours, list) in CONTESTANTS {
                if !list.contains(workload_name(title)) || !chosen(name) {
                    continue;
                }
                // These always start five servers of their own.
                if matches!(name, "etcd" | "ZooKeeper") && server_count(title) == 1 {
                    bar.inc(1);
                    continue;
                }

                bar.set_message(format!("{title}, {program}: {name}"));
                match one_run(&mut servers, &ports, options, kind, title, name, fault) {
                    Ok((figures, left)) => {
                        let overlaps = figures.get("overlaps").unwrap_or(0.0);
                        if ours && (left > 0 || overlaps > 0.0) {
                            failures.push(format!(
                                "{title}, {program}: {name} left {left} keys, {overlaps} overlaps"
                            ));
                        }
                        table.add(name, figures, left);
                    }
                    Err(error) if ours => {
                        return Err(format!("{title}, {program}: {name}: {error}").into());
                    }
                    Err(error) => {
                        eprintln!("{title}, {program}: {name} produced no results: {error}")
                    }
                }
                bar.inc(1);
            }
        }

        if !options.json {
            bar.suspend(|| println!("{}", table.markdown()));
        }
        tables.push(table);
    }
    bar.finish_and_clear();

    if options.json {
        println!("{}", report::json(&tables)?);
    } else {
        println!("{}", targets::markdown(&tables, &baseline));
    }
    if let Some(path) = &options.svg {
        std::fs::write(path, report::chart(&tables))?;
    }

    if failures.is_empty() {
        Ok(())
    } else {
        Err(failures.join("\n").into())
    }
}

/// Runs one client once. Returns its figures and the number of keys that it left behind.
fn one_run(
    servers: &mut Servers,
    ports: &[u16],
    options: &Options,
    kind: Kind,
    title: &str,
    name: &str,
    fault: Fault,
) -> Result<(Figures, u64), Box<dyn Error>> {
    servers.all("FLUSHALL")?;

    let native = if kind == Kind::Valkey {
        "native"
    } else {
        "scripts"
    };
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["contestant", name, workload_name(title), native]);
    command.args([options.seconds.to_string(), options.cycles.to_string()]);
    let cluster = Cluster::start(name)?;
    let ports = cluster.as_ref().map_or(ports, |cluster| &cluster.ports);
    command.args(ports.iter().map(u16::to_string));

    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let stdout = child
        .stdout
        .take()
        .ok_or("cannot open the child's stdout")?;
    let mut lines = BufReader::new(stdout).lines();

    let connected = lines
        .next()
        .transpose()?
        .is_some_and(|line| line == "ready");
    if !connected {
        let _ended = child.wait();
        return Err("could not connect".into());
    }

    servers.all("CONFIG RESETSTAT")?;
    if fault.killed {
        servers.0[4].kill();
    }
    if fault.stopped {
        servers.0[3].signal(Signal::STOP);
    }
    let profile = if options.profile {
        Some(Profile::start(&child)?)
    } else {
        None
    };

    // Give the client time to notice a closed connection, as it would have in production.
    std::thread::sleep(Duration::from_millis(100));
    let mut stdin = child.stdin.take().ok_or("cannot open the child's stdin")?;
    stdin.write_all(b"go\n")?;

    let mut enqueue_commands = 0.0;
    let cpu = servers.cpu();
    if title == "many-waiters" {
        // All clients are queued by then. The commands to join the queue are counted separately.
        std::thread::sleep(Duration::from_millis(2_500));
        enqueue_commands = servers.commands()?;
        servers.all("CONFIG RESETSTAT")?;
    }
    let output = lines.next().transpose();
    let cpu = servers.cpu() - cpu;
    if let Some(profile) = profile {
        println!("\n**{title}**, {name}\n\n{}", profile.end()?);
    }

    if fault.stopped {
        servers.0[3].signal(Signal::CONT);
    }
    if fault.killed {
        servers.0[4].restart()?;
    }
    let left = servers.keys_left(Duration::from_secs(2))?;
    drop(stdin);
    let ended = child.wait()?;
    let output = output?.ok_or_else(|| format!("exited without results: {ended}"))?;

    let mut figures: Figures = serde_json::from_str(&output)?;
    match workload_name(title) {
        "many-waiters" => {
            // The first grant happened before the statistics were reset.
            let grants = (figures.get("grants").unwrap_or(0.0) - 1.0).max(1.0);
            figures.put("commands/grant", servers.commands()? / grants);
            figures.put("commands to enqueue", enqueue_commands);
        }
        "renewal" => {
            // Each of the 1,000 locks was set once before its renewals.
            let counted = servers.ttl_updates()? - 1000.0;
            let renewals = figures.get("renewals").unwrap_or(counted);
            if figures.get("renewals").is_none() {
                figures.put("renewals", renewals);
            }
            let cpu = figures.get("client CPU ms").unwrap_or(f64::NAN);
            figures.put("client CPU µs/renewal", 1000.0 * cpu / renewals.max(1.0));
        }
        _ => {}
    }

    // Server costs are totals over all nodes. In `renewal`, each of the 1,000 locks is also set and
    // deleted.
    let (done, unit) = match workload_name(title) {
        "latency" => (figures.get("pairs"), "pair"),
        "throughput" => (figures.get("cycles"), "cycle"),
        "contention" => (figures.get("grants"), "grant"),
        "renewal" => (
            figures.get("renewals").map(|renewals| renewals + 2000.0),
            "renewal",
        ),
        _ => (None, ""),
    };
    if let Some(done) = done
        && cluster.is_none()
    {
        figures.put(&format!("servers' CPU µs/{unit}"), cpu / done.max(1.0));
        figures.put(
            &format!("commands/{unit}"),
            servers.commands()? / done.max(1.0),
        );
    }
    Ok((figures, left))
}
