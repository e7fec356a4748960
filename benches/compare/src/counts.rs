//! Counts the instructions, system calls, allocations and copied bytes of one `throughput` cycle,
//! using Valgrind and strace.
//!
//! Valgrind runs one thread at a time, so only single-threaded clients give meaningful counts.

use crate::label;
use crate::locker::{Boxed, Locker, Params, Tasks};
use crate::measure::Figures;
use crate::report::Table;
use crate::servers::Servers;
use std::error::Error;
use std::process::Command;
use std::time::Duration;

const CLIENTS: [&str; 2] = [label::TOKIO_CURRENT, label::RSLOCK_CURRENT];
const TASKS: u32 = 200;
/// Cycles per task in two runs. Their difference excludes start-up and shutdown.
const SHORT: u32 = 5;
const LONG: u32 = 25;

/// Each figure, its tool, the text that marks its line in the tool's log, and its position among
/// the numbers there.
const COUNTS: [(&str, &[&str], &str, usize); 4] = [
    (
        "instructions",
        &["valgrind", "--tool=callgrind"],
        "Collected",
        0,
    ),
    // Valgrind turns every clock reading into a system call.
    (
        "system calls",
        &["strace", "-f", "-c", "-U", "calls"],
        "total",
        0,
    ),
    ("allocations", &["valgrind", "--tool=dhat"], "Total:", 1),
    (
        "bytes copied",
        &["valgrind", "--tool=dhat", "--mode=copy"],
        "Total:",
        0,
    ),
];

pub(crate) fn compare(servers: &Servers, table: &mut Table) -> Result<(), Box<dyn Error>> {
    for name in CLIENTS {
        let mut figures = Figures::default();
        for (figure, tool, marker, position) in COUNTS {
            let count = |cycles| -> Result<f64, Box<dyn Error>> {
                let log = run(servers, name, tool, cycles)?;
                let count = number(&log, marker, position);
                Ok(count.ok_or_else(|| format!("no {figure} in: {log}"))?)
            };
            let difference = count(LONG)? - count(SHORT)?;
            figures.put(figure, difference / f64::from(TASKS * (LONG - SHORT)));
        }
        table.add(name, figures, 0);
    }
    Ok(())
}

/// Runs one client under `tool` and returns the tool's log.
fn run(
    servers: &Servers,
    name: &str,
    tool: &[&str],
    cycles: u32,
) -> Result<String, Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let mut command = Command::new(tool[0]);
    command
        .current_dir(&folder)
        .args(&tool[1..])
        .arg(std::env::current_exe()?);
    command.args([
        "contestant",
        name,
        "counts",
        "scripts",
        "0",
        &cycles.to_string(),
    ]);

    let output = command
        .args(servers.ports().iter().map(u16::to_string))
        .output();
    let output = output.map_err(|error| format!("cannot run {}: {error}", tool[0]))?;
    let log = String::from_utf8_lossy(&output.stderr).into_owned();
    if output.status.success() {
        Ok(log)
    } else {
        Err(log.into())
    }
}

fn number(log: &str, marker: &str, position: usize) -> Option<f64> {
    let line = log.lines().find(|line| line.contains(marker))?;
    line.split_whitespace()
        .filter_map(|word| word.replace(',', "").parse().ok())
        .nth(position)
}

pub(crate) async fn cycles<L: Locker>(
    locker: L,
    tasks: impl Tasks,
    cycles: u64,
) -> Result<(), String> {
    let params = Params {
        ttl: Duration::from_secs(60),
        wait: Duration::from_secs(60),
        renew: false,
    };
    let work = |task| -> Boxed<Result<(), String>> {
        let locker = locker.clone();
        let resource = format!("many:{task}");
        tasks.spawn(async move {
            for _ in 0..cycles {
                locker
                    .release(locker.acquire(&resource, params).await?)
                    .await?;
            }
            Ok(())
        })
    };

    for task in (0..TASKS).map(work).collect::<Vec<_>>() {
        task.await?;
    }
    Ok(())
}
