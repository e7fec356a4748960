//! Compares implementations in `latency`, `throughput`, `few-tasks`, `contention` and `handover`.
//! They take turns, and each run has a new process.

mod child;

use crate::coordinators::Cluster;
use crate::label;
use crate::measure::Figures;
use crate::network::Network;
use crate::options::Options;
use crate::options::Workload::{self, Contention, FewTasks, Handover, Latency, Throughput};
use crate::partner::Partner;
use crate::report::Table;
use crate::servers::{Servers, Setup};
pub(crate) use child::{Role, part};
use indicatif::ProgressBar;
use std::error::Error;
use std::time::Duration;

const ALL: &[Workload] = &[Latency, Throughput, FewTasks, Contention, Handover];
const UNCONTENDED: &[Workload] = &[Latency, Throughput, FewTasks];

/// Each implementation's name and workloads.
const CONTESTANTS: &[(&str, &[Workload])] = &[
    (label::FLOOR_QUORUM, &[Latency, Throughput, Contention]),
    (label::FLOOR_ALL, &[Latency, Throughput]),
    (label::FLOOR_BATCHED, &[Throughput]),
    (label::BLOCKING, ALL),
    (label::TOKIO_CURRENT, ALL),
    (label::HOLD_CURRENT, &[Throughput]),
    (label::TOKIO_MULTI, UNCONTENDED),
    (label::TOKIO_DROPPING, &[Throughput]),
    (label::HOLD_MULTI, &[Throughput]),
    (label::ASYNC_STD, ALL),
    (label::SMOL, UNCONTENDED),
    (label::MINIMAL_CURRENT, ALL),
    (label::MINIMAL_MULTI, UNCONTENDED),
    (label::MINIMAL_SYNC, UNCONTENDED),
    (label::RSLOCK_CURRENT, ALL),
    (label::RSLOCK_MULTI, UNCONTENDED),
    (label::RSLOCK_ASYNC_STD, UNCONTENDED),
    (label::RSLOCK_SMOL, UNCONTENDED),
    #[cfg(feature = "coordinators")]
    (label::ETCD, UNCONTENDED),
    #[cfg(feature = "coordinators")]
    (label::ZOOKEEPER, UNCONTENDED),
];

/// Adds a row for each selected implementation. Returns the failed checks.
pub(crate) fn compare(
    servers: &Servers,
    options: &Options,
    table: &mut Table,
    bar: &ProgressBar,
) -> Result<Vec<String>, Box<dyn Error>> {
    let ports = if table.setup == Setup::OneDistant {
        let network = Network::start(&servers.ports())?;
        network.set_latency(Setup::DISTANT_LATENCY);
        network.ports
    } else {
        servers.ports()
    };

    let title = table.title();
    let names = selected(options, table);
    let mut failures = Vec::new();
    for _ in 0..options.repeats {
        for &name in &names {
            bar.set_message(format!("{title}: {name}"));
            let is_ours = label::is_redlock(name) || label::is_floor(name);
            match run_once(servers, &ports, options, table.workload, name) {
                Ok((figures, left)) => {
                    let overlaps = figures.get("overlaps").unwrap_or(0.0);
                    if is_ours && (left > 0 || overlaps > 0.0) {
                        failures.push(format!(
                            "{title}: {name} left {left} keys, {overlaps} overlaps"
                        ));
                    }
                    table.add(name, figures, left);
                }
                Err(error) if is_ours => return Err(format!("{title}: {name}: {error}").into()),
                Err(error) => eprintln!("{title}: {name} produced no results: {error}"),
            }
        }
    }
    Ok(failures)
}

/// Returns the names of the implementations that get a row in `table`.
fn selected(options: &Options, table: &Table) -> Vec<&'static str> {
    let mut names = Vec::new();
    for &(name, workloads) in CONTESTANTS {
        // These always start five servers of their own.
        if matches!(name, label::ETCD | label::ZOOKEEPER) && table.setup != Setup::Five {
            continue;
        }
        if workloads.contains(&table.workload) && (label::is_floor(name) || options.selects(name)) {
            names.push(name);
        }
    }
    names
}

/// Runs one implementation once. Returns its figures and the number of keys that it left behind.
fn run_once(
    servers: &Servers,
    ports: &[u16],
    options: &Options,
    workload: Workload,
    name: &str,
) -> Result<(Figures, u64), Box<dyn Error>> {
    servers.all("FLUSHALL")?;

    let cluster = Cluster::start(name)?;
    let ports = cluster.as_ref().map_or(ports, |cluster| &cluster.ports);
    let args = [
        "contestant",
        name,
        &workload.to_string(),
        &options.seconds.to_string(),
        &options.cycles.to_string(),
    ];
    let mut partner = Partner::spawn(&args, ports)?;

    servers.all("CONFIG RESETSTAT")?;
    // Every run starts after the same idle time.
    std::thread::sleep(Duration::from_millis(100));
    partner.go()?;

    let cpu = servers.cpu();
    let mut figures: Figures = partner.figures()?;
    let cpu = servers.cpu() - cpu;

    // The process must still run here, so that it can deliver pending releases.
    let left = servers.keys_left(Duration::from_secs(2))?;
    drop(partner);

    // Server costs are totals over all nodes.
    let (done, unit) = match workload {
        Latency | Throughput | FewTasks => (figures.get("cycles"), "cycle"),
        Contention => (figures.get("grants"), "grant"),
        _ => (None, ""),
    };
    if let Some(done) = done
        && cluster.is_none()
    {
        figures.put(&format!("server CPU µs/{unit}"), cpu / done.max(1.0));
        figures.put(
            &format!("commands/{unit}"),
            servers.commands()? / done.max(1.0),
        );
    }
    Ok((figures, left))
}
