//! Clients in several processes compete for one lock through the latency proxy. Each runs a closed
//! loop of acquire, hold and drop.

use crate::locker::{Boxed, Locker, Params, Tasks as _, Tokio};
use crate::measure::{Figures, monotonic_ns, percentile};
use crate::network::Network;
use crate::partner::{Partner, send_figures, wait_for_start};
use crate::peers;
use crate::report::Table;
use crate::servers::{Servers, Setup};
use indicatif::ProgressBar;
use serde::{Deserialize, Serialize};
use std::error::Error;
use std::sync::atomic::Ordering;
use std::time::Duration;

const REDLOCK: &str = "redlock-tokio";
const RSLOCK: &str = "`rslock`";

/// How long the lock is held, in milliseconds.
const HOLDS: [u64; 2] = [5, 0];
const CLIENTS: usize = 50;
/// The numbers of clients in the runs that estimate the rate of grants.
const CALIBRATION_CLIENTS: [usize; 2] = [2, 10];
/// The maximum number of client processes.
const PROCESSES: usize = 5;
/// Runs last long enough for this many grants per client. With fewer, a difference of one would
/// look unfair.
const MIN_GRANTS: f64 = 30.0;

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
        RSLOCK => runtime.block_on(run_clients::<peers::Rslock>(&urls, clients, hold, seconds)),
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

/// Adds a row for each hold time and library. Returns the failed checks.
pub(crate) fn compare(
    servers: &Servers,
    seconds: f64,
    table: &mut Table,
    bar: &ProgressBar,
) -> Result<Vec<String>, Box<dyn Error>> {
    let network = Network::start(&servers.ports())?;
    network.set_latency(Setup::DISTANT_LATENCY);
    let duration = |clients: usize, rate: f64| seconds.max(MIN_GRANTS * clients as f64 / rate);
    let rate_of = |figures: Figures| figures.get("grants/s").unwrap_or(0.0).max(1.0);

    let mut failures = Vec::new();
    for hold in HOLDS {
        let row = |library: &str| format!("{library}, held {hold} ms");
        let mut run = |library: &str, clients: usize, seconds: f64| {
            let title = format!("fairness: {}, {clients} clients", row(library));
            bar.set_message(title.clone());
            let (figures, left) = run(servers, &network, library, hold, clients, seconds)
                .map_err(|error| format!("{title}: {error}"))?;

            let overlaps = figures.get("overlaps");
            if library == REDLOCK && (left > 0 || overlaps != Some(0.0)) {
                failures.push(format!("{title}: left {left} keys, {overlaps:?} overlaps"));
            }
            Ok::<_, String>(figures)
        };

        // A handover takes about two uncontended cycles. Later runs use the measured rate.
        let mut rate = rate_of(run(REDLOCK, 1, seconds)?) / 2.0;
        for clients in CALIBRATION_CLIENTS {
            rate = rate_of(run(REDLOCK, clients, duration(clients, rate))?);
        }

        for library in [REDLOCK, RSLOCK] {
            let figures = run(library, CLIENTS, duration(CLIENTS, rate))?;
            table.add(&row(library), figures, 0);
        }
    }
    Ok(failures)
}

/// Runs `clients` clients of one library. Returns the figures and the number of keys left.
fn run(
    servers: &Servers,
    network: &Network,
    library: &str,
    hold: u64,
    clients: usize,
    seconds: f64,
) -> Result<(Figures, u64), Box<dyn Error>> {
    servers.all("FLUSHALL")?;

    let processes = clients.min(PROCESSES);
    let args = [
        "clients",
        library,
        &(clients / processes).to_string(),
        &hold.to_string(),
        &seconds.to_string(),
    ];
    let start = |_| Partner::spawn(&args, &network.ports);
    let mut partners = (0..processes).map(start).collect::<Result<Vec<_>, _>>()?;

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
    figures.put("min grants", least as f64);
    figures.put("max grants", most as f64);
    figures.put("wait p50 ms", percentile(&waits, 0.5) / 1000.0);
    figures.put("wait p99 ms", p99);
    figures.put("p99 ÷ fair queue", p99 / fair);
    figures.put(
        "commands/grant/node",
        commands / turns.len().max(1) as f64 / 5.0,
    );
    figures.put("overlaps", overlaps as f64);
    figures
}
