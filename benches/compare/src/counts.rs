//! Counts the instructions, system calls, allocations and copied bytes of one W2 cycle, using Valgrind.
//!
//! Valgrind runs one thread at a time, so only single-threaded clients give meaningful counts.

use crate::locker::{Ask, Boxed, Locker, Tasks};
use crate::measure::Figures;
use crate::report::Table;
use crate::servers::Servers;
use core::time::Duration;
use std::error::Error;
use std::process::Command;

const CLIENTS: [&str; 2] = ["redlock-tokio, current-thread", "rslock, current-thread"];
const TASKS: u32 = 200;
/// Cycles per task in two runs. Their difference excludes start-up and shutdown.
const SHORT: u32 = 5;
const LONG: u32 = 25;

/// Valgrind's arguments, and for each figure the text before its line of numbers and its position there.
type Tool = (&'static [&'static str], &'static [(&'static str, &'static str, usize)]);

const TOOLS: [Tool; 3] = [
    (
        &["--tool=callgrind", "--collect-systime=yes", "--callgrind-out-file=callgrind.out"],
        &[("instructions", "Collected :", 0), ("system calls", "Collected :", 1)],
    ),
    (&["--tool=dhat", "--dhat-out-file=dhat.out"], &[("allocations", "Total:", 1)]),
    (&["--tool=dhat", "--mode=copy", "--dhat-out-file=dhat.out"], &[("bytes copied", "Total:", 0)]),
];

pub(crate) fn compare(servers: &Servers, table: &mut Table) -> Result<(), Box<dyn Error>> {
    for name in CLIENTS {
        let mut figures = Figures::default();
        for (arguments, counts) in TOOLS {
            let (short, long) = (run(servers, name, arguments, SHORT)?, run(servers, name, arguments, LONG)?);
            for &(figure, label, position) in counts {
                let count =
                    |log: &str| number(log, label, position).ok_or_else(|| format!("no {figure} in: {log}"));
                figures.put(figure, (count(&long)? - count(&short)?) / f64::from(TASKS * (LONG - SHORT)));
            }
        }
        table.add(name, figures, 0);
    }
    Ok(())
}

/// Runs one client under Valgrind and returns Valgrind's log.
fn run(servers: &Servers, name: &str, arguments: &[&str], cycles: u32) -> Result<String, Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let mut command = Command::new("valgrind");
    command.current_dir(&folder).args(arguments).arg(std::env::current_exe()?);
    command.args(["contestant", name, "counts", "scripts", "0", &cycles.to_string()]);
    let output = command.args(servers.ports().iter().map(u16::to_string)).output();
    let output = output.map_err(|error| format!("cannot run valgrind: {error}"))?;
    let log = String::from_utf8_lossy(&output.stderr).into_owned();
    if output.status.success() { Ok(log) } else { Err(log.into()) }
}

fn number(log: &str, label: &str, position: usize) -> Option<f64> {
    let line = log.lines().find_map(|line| line.split_once(label))?.1;
    line.split_whitespace().filter_map(|word| word.replace(',', "").parse().ok()).nth(position)
}

/// Runs `cycles` cycles in each task.
pub(crate) async fn cycles<L: Locker>(locker: L, tasks: impl Tasks, cycles: u64) -> Result<(), String> {
    let ask = Ask { ttl: Duration::from_secs(60), wait: Duration::from_secs(60), renew: false };
    let work = |task| -> Boxed<Result<(), String>> {
        let (locker, resource) = (locker.clone(), format!("many:{task}"));
        tasks.spawn(async move {
            for _ in 0..cycles {
                locker.release(locker.acquire(&resource, ask).await?).await?;
            }
            Ok(())
        })
    };
    for task in (0..TASKS).map(work).collect::<Vec<_>>() {
        task.await?;
    }
    Ok(())
}
