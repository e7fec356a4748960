//! The command line.

use clap::{Parser, ValueEnum};
use std::fmt;
use std::path::PathBuf;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Workload {
    /// One client acquires and releases a new resource each time.
    Latency,
    /// 200 tasks, each with its own resource.
    Throughput,
    /// Like `throughput`, with 8 tasks.
    FewTasks,
    /// Like `throughput` on one server, for each lock type. Also counts its round trips.
    LockTypes,
    /// 50 tasks of one client share one resource and hold it for 1 ms.
    Contention,
    /// Time from a release in one process to the grant in another.
    Handover,
    /// 50 clients in five processes share one lock on servers that are 0.25 ms away. 50 `rslock`
    /// clients then do the same.
    Fairness,
    /// Up to 100,000 held locks, 1,000 clients, 5,000 waiters and a million resources.
    Scale,
    /// Bursts of up to 90,000 acquires and 10,000 queued readers beside renewed locks, also with a
    /// stalling server.
    Overload,
}

/// Writes the workload's name on the command line.
impl fmt::Display for Workload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value().ok_or(fmt::Error)?;
        formatter.write_str(value.get_name())
    }
}

/// Benchmarks the adapters against a raw socket loop (the "floor") and other clients. Starts its
/// own servers with `redis-server` from PATH.
#[derive(Debug, Parser)]
pub(crate) struct Options {
    /// Workloads to run (default: all).
    pub(crate) workloads: Vec<Workload>,
    /// Runs `latency`, `throughput` and `few-tasks` on one server as well as on five. Also runs
    /// `latency` on one that is 0.25 ms away, and the others on one that can evict keys.
    #[arg(long)]
    pub(crate) one_server: bool,
    /// Number of runs per row. `fairness` and `scale` always run once, and `overload` repeats only
    /// its loops on one server.
    #[arg(long, default_value_t = 5)]
    pub(crate) repeats: u32,
    /// Duration of one run. `fairness` extends it to give each client 30 grants, `scale` uses at
    /// least 10 s, and `overload` ignores it.
    #[arg(long, default_value_t = 5.0)]
    pub(crate) seconds: f64,
    /// Maximum number of lock cycles per run of `latency`.
    #[arg(long, default_value_t = 5000)]
    pub(crate) cycles: u64,
    /// Runs only the rows whose name contains this text, and the floors. `lock-types`, `fairness`
    /// and `overload` always run all rows.
    #[arg(long)]
    only: Option<String>,
    /// Writes a chart of `latency` and `throughput` on five servers to this file.
    #[arg(long)]
    pub(crate) svg: Option<PathBuf>,
}

impl Options {
    /// Returns whether `--only` selects the row with this name.
    pub(crate) fn selects(&self, row: &str) -> bool {
        self.only.as_deref().is_none_or(|only| row.contains(only))
    }
}
