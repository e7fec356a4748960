//! Runs the selected workloads, each on new servers, and prints their tables.

use crate::options::{Options, Workload};
use crate::report::{self, Table};
use crate::servers::{Servers, Setup};
use crate::{contestant, fairness, lock_types, overload, scale};
use clap::ValueEnum as _;
use indicatif::{ProgressBar, ProgressStyle};
use std::error::Error;

/// Returns the servers for each of the workload's tables.
fn setups(workload: Workload, one_server: bool) -> &'static [Setup] {
    match workload {
        Workload::Latency if one_server => &[Setup::Five, Setup::One, Setup::OneDistant],
        Workload::Throughput | Workload::FewTasks if one_server => {
            &[Setup::Five, Setup::One, Setup::OneEvicting]
        }
        Workload::Latency
        | Workload::Throughput
        | Workload::FewTasks
        | Workload::Contention
        | Workload::Handover
        | Workload::Fairness
        | Workload::Scale => &[Setup::Five],
        Workload::LockTypes => &[Setup::One],
        Workload::Overload => &[
            Setup::One,
            Setup::Three,
            Setup::OneStalling,
            Setup::ThreeWithOneStalling,
        ],
    }
}

pub(crate) fn run(options: &Options) -> Result<(), Box<dyn Error>> {
    let workloads = if options.workloads.is_empty() {
        Workload::value_variants()
    } else {
        options.workloads.as_slice()
    };
    let mut tables = Vec::new();
    for &workload in workloads {
        for &setup in setups(workload, options.one_server) {
            tables.push(Table::new(workload, setup));
        }
    }

    // The bar is hidden unless stderr is a terminal.
    let bar = ProgressBar::new(tables.len() as u64);
    bar.set_style(ProgressStyle::with_template("{bar:30} {pos}/{len} {msg}")?);

    let mut failures = Vec::new();
    for table in &mut tables {
        failures.extend(measure(options, table, &bar)?);
        bar.suspend(|| println!("{}", table.markdown()));
        bar.inc(1);
    }
    bar.finish_and_clear();

    if let Some(summary) = tables.iter().find_map(overload::summary) {
        println!("{summary}");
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

/// Adds the rows to `table`, and returns the failed checks.
fn measure(
    options: &Options,
    table: &mut Table,
    bar: &ProgressBar,
) -> Result<Vec<String>, Box<dyn Error>> {
    let mut servers = Servers::start(table.setup.count())?;
    if table.setup == Setup::OneEvicting {
        servers.allow_evictions()?;
    }

    match table.workload {
        Workload::Latency
        | Workload::Throughput
        | Workload::FewTasks
        | Workload::Contention
        | Workload::Handover => contestant::compare(&servers, options, table, bar),
        Workload::LockTypes => {
            lock_types::compare(&servers, options.seconds, options.repeats, table, bar)?;
            Ok(Vec::new())
        }
        Workload::Fairness => fairness::compare(&servers, options.seconds, table, bar),
        Workload::Scale => {
            scale::compare(&servers, options, table, bar)?;
            Ok(Vec::new())
        }
        Workload::Overload => overload::compare(&mut servers, options.repeats, table, bar),
    }
}
