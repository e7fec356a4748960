//! Clients in several processes compete for one lock through the latency proxy. Each runs a closed
//! loop of acquire, hold and drop.

use crate::locker::{Boxed, Locker, Params, Polling, Tasks as _, Tokio};
use crate::measure::{Figures, monotonic_ns, percentile};
use crate::network::Network;
use crate::partner::Partner;
use crate::report::Table;
use crate::servers::Servers;
use crate::{peers, send_figures, wait_for_start};
use indicatif::ProgressBar;
use serde::{Deserialize, Serialize};
use std::error::Error;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// One-way latency in milliseconds to the first three nodes and to the other two.
const LATENCIES: [(f64, f64); 5] = [
    (0.05, 0.05),
    (0.25, 0.25),
    (1.0, 1.0),
    (10.0, 10.0),
    (0.25, 2.5),
];
/// How long the lock is held, in milliseconds.
const HOLDS: [u64; 2] = [0, 5];
const CLIENTS: [usize; 3] = [2, 10, MAX_CLIENTS];
const MAX_CLIENTS: usize = 50;
/// The maximum number of processes for one library's clients.
const PROCESSES: usize = 5;
/// Runs last long enough for this many grants per client. With fewer, a difference of one would
/// look unfair.
const MIN_GRANTS: f64 = 30.0;
/// The other three are a single client, both libraries together, and rslock alone.
const RUNS_PER_SCENARIO: usize = CLIENTS.len() + 3;

/// Ends the name of a row without redlock clients, to which no target applies.
pub(crate) const RSLOCK_CLIENTS: &str = "`rslock` clients";

/// One client's timestamps, from [`monotonic_ns`].
#[derive(Default, Serialize, Deserialize)]
struct History {
    /// The request, grant and release time of each hold.
    turns: Vec<(u64, u64, u64)>,
    /// The start and end of the last wait, which the end of the run cut short.
    waits: (u64, u64),
}

// ---- the client process ----

/// `args` are the library, the number of clients, the hold time in ms, the duration in seconds and
/// the ports.
pub(crate) fn clients(args: &[String]) -> Result<(), Box<dyn Error>> {
    let [name, clients, hold, seconds, ports @ ..] = args else {
        return Err("missing arguments for `clients`".into());
    };
    let clients = clients.parse()?;
    let hold = Duration::from_millis(hold.parse()?);
    let seconds = Duration::from_secs_f64(seconds.parse()?);
    let urls: Vec<String> = ports
        .iter()
        .map(|port| format!("redis://127.0.0.1:{port}"))
        .collect();

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    match name.as_str() {
        "rslock" => runtime.block_on(run_clients::<peers::Rslock>(&urls, clients, hold, seconds)),
        "polling" => runtime.block_on(run_clients::<Polling>(&urls, clients, hold, seconds)),
        _ => runtime.block_on(run_clients::<redlock_tokio::Redlock>(
            &urls, clients, hold, seconds,
        )),
    }
}

async fn run_clients<L: Locker>(
    urls: &[String],
    clients: usize,
    hold: Duration,
    seconds: Duration,
) -> Result<(), Box<dyn Error>> {
    let mut lockers = Vec::new();
    for _ in 0..clients {
        let locker = L::connect(urls).await?;
        // Some libraries connect on first use.
        let params = Params {
            ttl: Duration::from_secs(10),
            wait: Duration::from_secs(5),
            renew: false,
        };
        let resource = format!("warm:{}", std::process::id());
        let held = locker.acquire(&resource, params).await?;
        locker.release(held).await?;
        lockers.push(locker);
    }

    wait_for_start()?;
    let until = monotonic_ns() + u64::try_from(seconds.as_nanos())?;
    let tasks: Vec<Boxed<History>> = lockers
        .iter()
        .map(|locker| Tokio.spawn(run_until(until, locker.clone(), hold)))
        .collect();
    let mut clients = Vec::new();
    for client in tasks {
        clients.push(client.await);
    }

    let should_stop = send_figures(&clients)?;
    while !should_stop.load(Ordering::Relaxed) {
        Tokio.sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

async fn run_until<L: Locker>(until: u64, locker: L, hold: Duration) -> History {
    let mut client = History::default();
    loop {
        let requested = monotonic_ns();
        let wait = Duration::from_nanos(until.saturating_sub(requested));
        let params = Params {
            ttl: Duration::from_secs(10),
            wait,
            renew: false,
        };
        let held = locker.acquire("turns", params).await;
        let granted = monotonic_ns();

        if granted >= until {
            client.waits = (requested, until);
            if let Ok(held) = held {
                let _may_fail = locker.release(held).await;
            }
            return client;
        }

        let Ok(held) = held else { continue };
        if !hold.is_zero() {
            Tokio.sleep(hold).await;
        }
        client.turns.push((requested, granted, monotonic_ns()));
        locker.drop_guard(held).await;
    }
}

// ---- the parent process ----

/// The network and the hold time that a group of runs shares.
struct Scenario {
    title: String,
    /// One-way latency to each node.
    latencies: [Duration; 5],
    /// In milliseconds.
    hold: u64,
}

/// Returns the scenarios whose title contains `only`.
fn scenarios(only: Option<&str>) -> Vec<Scenario> {
    let mut scenarios = Vec::new();
    for (near, far) in LATENCIES {
        let latencies = [near, near, near, far, far];
        let link = if near == far {
            format!("{near} ms")
        } else {
            format!("{near} ms, two nodes {far} ms")
        };
        for hold in HOLDS {
            scenarios.push(Scenario {
                title: format!("{link}, held {hold} ms"),
                latencies: latencies.map(|latency| Duration::from_secs_f64(latency / 1000.0)),
                hold,
            });
        }
    }

    scenarios.retain(|scenario| only.is_none_or(|only| scenario.title.contains(only)));
    scenarios
}

pub(crate) fn run_count(only: Option<&str>) -> usize {
    scenarios(only).len() * RUNS_PER_SCENARIO
}

/// Adds a row for each latency, hold time and number of clients. Returns the failed checks.
pub(crate) fn compare(
    servers: &Servers,
    seconds: f64,
    only: Option<&str>,
    table: &mut Table,
    bar: &ProgressBar,
) -> Result<Vec<String>, Box<dyn Error>> {
    let network = Network::start(&servers.ports())?;
    let mut failures = Vec::new();
    for scenario in scenarios(only) {
        network.set_latencies(scenario.latencies);
        let mut run = |ours: usize, others: usize, seconds: f64| {
            let label = match ours {
                0 => format!("{others} {RSLOCK_CLIENTS}"),
                1 => "1 client".to_owned(),
                _ => format!("{ours} clients"),
            };
            let title = format!("{}, {label}", scenario.title);
            bar.set_message(format!("fairness: {title}"));
            let result = run(servers, &network, scenario.hold, ours, others, seconds);
            bar.inc(1);

            let (figures, left) = result.map_err(|error| format!("fairness: {title}: {error}"))?;
            if ours > 0 && (left > 0 || figures.get("overlaps") != Some(0.0)) {
                failures.push(format!(
                    "fairness: {title}: left {left} keys, {:?} overlaps",
                    figures.get("overlaps")
                ));
            }
            Ok::<_, Box<dyn Error>>((title, figures))
        };

        let (title, single) = run(1, 0, seconds)?;
        let single_rate = single.get("grants/s").unwrap_or(f64::NAN);
        table.add(&title, single, 0);
        // rslock retries only about every 200 ms, so measuring its share needs a longer run.
        let (_, mixed) = run(2, 1, 8.0 * seconds)?;

        // A handover takes about two uncontended cycles. Later runs use the measured rate.
        let mut rate = single_rate / 2.0;
        for clients in CLIENTS {
            let duration = seconds.max(MIN_GRANTS * clients as f64 / rate);
            let (title, mut figures) = run(clients, 0, duration)?;
            rate = figures.get("grants/s").unwrap_or(rate).max(1.0);
            figures.put(
                "÷ single client",
                figures.get("grants/s").unwrap_or(0.0) / single_rate,
            );
            if clients == 2
                && let Some(share) = mixed.get("last client's share %")
            {
                figures.put("rslock share with wake_ups(false) %", share);
            }
            table.add(&title, figures, 0);

            if clients == MAX_CLIENTS {
                let (title, figures) = run(0, clients, duration)?;
                table.add(&title, figures, 0);
            }
        }
    }
    Ok(failures)
}

/// Runs `ours` redlock clients and `others` rslock clients. Returns the figures and the number of
/// keys left.
fn run(
    servers: &Servers,
    network: &Network,
    hold: u64,
    ours: usize,
    others: usize,
    seconds: f64,
) -> Result<(Figures, u64), Box<dyn Error>> {
    servers.all("FLUSHALL")?;

    // Queued clients would starve a polling library, so mixed deployments use `wake_ups(false)`.
    let name = if others > 0 {
        "polling"
    } else {
        "redlock-tokio"
    };
    let mut parts = Vec::new();
    for (library, clients) in [(name, ours), ("rslock", others)] {
        let processes = clients.min(PROCESSES);
        parts.extend((0..processes).map(|_| (library, clients / processes)));
    }

    let start = |(name, clients): &(&str, usize)| {
        let args = [
            "clients",
            name,
            &clients.to_string(),
            &hold.to_string(),
            &seconds.to_string(),
        ];
        Partner::spawn(&args, &network.ports)
    };
    let mut partners = parts.iter().map(start).collect::<Result<Vec<_>, _>>()?;

    let before = network.commands();
    for partner in &mut partners {
        partner.go()?;
    }
    let mut clients: Vec<History> = Vec::new();
    for partner in &mut partners {
        clients.extend(partner.figures::<Vec<History>>()?);
    }

    let sent = network.commands() - before;
    Ok((
        figures(&clients, hold as f64, sent),
        servers.keys_left(Duration::from_secs(2))?,
    ))
}

fn figures(clients: &[History], hold: f64, commands: f64) -> Figures {
    // Processes start and end at different times, so only count grants while all clients are
    // running.
    let began = |client: &History| {
        client
            .turns
            .first()
            .map_or(client.waits.0, |(requested, ..)| *requested)
    };
    let from = clients.iter().map(began).max().unwrap_or(0);
    let until = clients
        .iter()
        .map(|client| client.waits.1)
        .min()
        .unwrap_or(0);
    let seconds = until.saturating_sub(from) as f64 / 1e9;

    let in_window = |(_, granted, _): &&(u64, u64, u64)| (from..until).contains(granted);
    let served: Vec<usize> = clients
        .iter()
        .map(|client| client.turns.iter().filter(in_window).count())
        .collect();
    let grants = served.iter().sum::<usize>() as f64;
    let last = served.last().copied().unwrap_or(0);
    let least = served.iter().min().copied().unwrap_or(0);
    let most = served.iter().max().copied().unwrap_or(0);

    let mut turns: Vec<_> = clients.iter().flat_map(|client| &client.turns).collect();
    turns.sort_unstable_by_key(|(_, granted, _)| granted);
    let overlaps = turns
        .windows(2)
        .filter(|pair| pair[1].1 < pair[0].2)
        .count();

    // Include unfinished waits as lower bounds.
    let waits = turns
        .iter()
        .map(|(requested, granted, _)| granted - requested);
    let unserved = clients
        .iter()
        .map(|client| client.waits.1.saturating_sub(client.waits.0));
    let mut waits: Vec<Duration> = waits.chain(unserved).map(Duration::from_nanos).collect();
    waits.sort_unstable();
    let p99 = percentile(&waits, 0.99) / 1000.0;
    // In a fair queue, a client waits for one grant to every other client, at this run's rate.
    let fair = 1000.0 * clients.len() as f64 * seconds / grants.max(1.0) - hold;

    let mut figures = Figures::default();
    figures.put("grants/s", grants / seconds);
    figures.put("least served", least as f64);
    figures.put("most served", most as f64);
    figures.put("least ÷ most served", least as f64 / most.max(1) as f64);
    figures.put("wait p50 ms", percentile(&waits, 0.5) / 1000.0);
    figures.put("wait p99 ms", p99);
    figures.put("÷ fair queue", p99 / fair);
    figures.put(
        "wait p99 ÷ (1.2 × fair queue + 100 ms)",
        p99 / (1.2 * fair + 100.0),
    );
    figures.put(
        "commands/grant/node",
        commands / turns.len().max(1) as f64 / 5.0,
    );
    figures.put(
        "last client's share %",
        100.0 * last as f64 / grants.max(1.0),
    );
    figures.put("overlaps", overlaps as f64);
    figures
}
