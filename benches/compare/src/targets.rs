//! Performance targets, and whether a run met them.

use crate::label::{self, ASYNC_STD, BLOCKING, TOKIO_CURRENT, TOKIO_MULTI};
use crate::report::Table;
use std::fmt::Write as _;

const OURS: [&str; 4] = [BLOCKING, TOKIO_CURRENT, TOKIO_MULTI, ASYNC_STD];

/// What a limit is relative to.
#[derive(Clone, Copy)]
enum Against {
    /// Nothing: the limit is absolute.
    Number,
    /// The same figure of another client.
    Contestant(&'static str),
    /// The same client's figure when all nodes are healthy.
    Healthy,
    /// The same client's figure in the run given with `--baseline`.
    Baseline,
}

#[derive(Clone, Copy)]
enum Limit {
    AtMost(f64),
    AtLeast(f64),
}

use Against::{Baseline, Contestant, Healthy, Number};
use Limit::{AtLeast, AtMost};

const RSLOCK_CURRENT: Against = Contestant(label::RSLOCK_CURRENT);
const RSLOCK_MULTI: Against = Contestant(label::RSLOCK_MULTI);

/// Workload, clients, figure, limit and reference. If no client is listed, the worst row counts.
const TARGETS: &[(&str, &[&str], &str, Limit, Against)] = &[
    ("latency", &OURS, "pair p50 µs", AtMost(1.05), Baseline),
    ("throughput", &OURS, "cycles/s", AtLeast(0.95), Baseline),
    (
        "latency",
        &[TOKIO_CURRENT],
        "pair p50 µs",
        AtMost(1.15),
        Contestant(label::FLOOR_QUORUM),
    ),
    // A blocking caller reads its own replies, while the other two have a driver thread.
    (
        "latency",
        &[TOKIO_CURRENT, BLOCKING],
        "pair p50 µs",
        AtMost(1.0),
        RSLOCK_CURRENT,
    ),
    (
        "latency",
        &[TOKIO_MULTI, ASYNC_STD],
        "pair p50 µs",
        AtMost(1.0),
        RSLOCK_MULTI,
    ),
    (
        "throughput",
        &[TOKIO_CURRENT],
        "cycles/s",
        AtLeast(0.9),
        Contestant(label::FLOOR_ALL),
    ),
    (
        "throughput",
        &[TOKIO_CURRENT],
        "cycles/s",
        AtLeast(2.5),
        RSLOCK_CURRENT,
    ),
    (
        "throughput",
        &OURS,
        "cycles/s",
        AtLeast(1.3),
        RSLOCK_CURRENT,
    ),
    (
        "throughput, one server",
        &[TOKIO_CURRENT],
        "cycles/s",
        AtLeast(1.3),
        RSLOCK_CURRENT,
    ),
    (
        "throughput, one server",
        &[TOKIO_MULTI, ASYNC_STD],
        "cycles/s",
        AtLeast(1.3),
        RSLOCK_MULTI,
    ),
    (
        "throughput, one server",
        &[label::HOLD_MULTI],
        "cycles/s",
        AtLeast(1.15),
        RSLOCK_MULTI,
    ),
    (
        "throughput",
        &[label::HOLD_MULTI],
        "cycles/s",
        AtLeast(3.0),
        RSLOCK_MULTI,
    ),
    (
        "throughput, one server",
        &[BLOCKING],
        "cycles/s",
        AtLeast(2.0),
        Contestant(label::MINIMAL_SYNC),
    ),
    (
        crate::LATENCY_DELAYED,
        &[TOKIO_CURRENT, BLOCKING],
        "pair p50 µs",
        AtMost(1.1),
        RSLOCK_CURRENT,
    ),
    (
        crate::LATENCY_DELAYED,
        &[TOKIO_MULTI, ASYNC_STD],
        "pair p50 µs",
        AtMost(1.1),
        RSLOCK_MULTI,
    ),
    (
        "scale",
        &["100000 locks held"],
        "client MiB",
        AtMost(200.0),
        Number,
    ),
    (
        "scale",
        &["100000 locks held"],
        "client MiB",
        AtMost(10.0),
        Contestant("10000 locks held"),
    ),
    (
        "scale",
        &["100000 locks held"],
        "client CPU µs/operation",
        AtMost(1.0),
        Contestant("10000 locks held"),
    ),
    (
        "contention",
        &OURS,
        "grants/s",
        AtLeast(0.95),
        Contestant(label::FLOOR_QUORUM),
    ),
    (
        "contention",
        &OURS,
        "wait p99 ms",
        AtMost(1.2),
        Contestant(label::FLOOR_QUORUM),
    ),
    (
        "contention",
        &OURS,
        "least ÷ most served",
        AtLeast(0.9),
        Number,
    ),
    ("contention", &OURS, "commands/grant", AtMost(11.0), Number),
    ("failures", &OURS, "acquire p50 µs", AtMost(1.1), Healthy),
    ("failures", &OURS, "acquire p99 µs", AtMost(2.0), Healthy),
    ("failures", &OURS, "success %", AtLeast(100.0), Number),
    ("handover", &OURS, "handover ÷ acquire", AtMost(2.2), Number),
    (
        "renewal",
        &[TOKIO_CURRENT, BLOCKING],
        "client CPU µs/renewal",
        AtMost(1.0),
        Contestant(label::FLOOR_QUORUM),
    ),
    (
        "renewal",
        &[ASYNC_STD],
        "client CPU µs/renewal",
        AtMost(1.1),
        Contestant(label::FLOOR_QUORUM),
    ),
    (
        "renewal",
        &[TOKIO_MULTI],
        "client CPU µs/renewal",
        AtMost(1.2),
        Contestant(label::FLOOR_QUORUM),
    ),
    ("renewal", &OURS, "locks lost", AtMost(0.0), Number),
    (
        "lone-waiter",
        &OURS,
        "lone waiter's share %",
        AtLeast(1.0),
        Number,
    ),
    (
        "many-waiters",
        &[TOKIO_CURRENT],
        "commands/grant",
        AtMost(0.1),
        Contestant(label::TOKIO_POLLING),
    ),
    ("fairness", &[], "least ÷ most served", AtLeast(0.9), Number),
    (
        "fairness",
        &[],
        "wait p99 ÷ (1.2 × fair queue + 100 ms)",
        AtMost(1.0),
        Number,
    ),
    ("fairness", &[], "commands/grant/node", AtMost(4.0), Number),
];

/// Returns a table of the targets that were measured. Compares medians.
pub(crate) fn markdown(tables: &[Table], baseline: &[Table]) -> String {
    let mut text = String::from(
        "\n**targets**\n\n| | client | limit | measured | |\n| --- | --- | ---: | ---: | --- |\n",
    );
    let mut met = 0;
    let mut total = 0;

    for &(workload, contestants, figure, limit, against) in TARGETS {
        // A target for one server names its table in full.
        let applies = |title: &str| {
            if title.ends_with("one server") {
                title == workload
            } else {
                title.starts_with(workload)
            }
        };
        for table in tables.iter().filter(|table| applies(&table.title)) {
            let healthy = tables.iter().find(|other| {
                other.program == table.program && other.title == format!("{workload}, healthy")
            });
            let earlier = baseline
                .iter()
                .find(|other| other.program == table.program && other.title == table.title);

            let median =
                |table: &Table, name: &str| table.figure(name, figure).map(|(median, ..)| median);
            let worst = || {
                let rows = table
                    .names()
                    .filter(|name| !name.ends_with(crate::fairness::RSLOCK_CLIENTS))
                    .filter_map(|name| Some((name, median(table, name)?)));
                let rows = rows.max_by(|(_, one), (_, other)| match limit {
                    AtMost(_) => one.total_cmp(other),
                    AtLeast(_) => other.total_cmp(one),
                });
                rows.map(|(name, _)| name)
            };
            let names = if contestants.is_empty() {
                worst().into_iter().collect()
            } else {
                contestants.to_vec()
            };

            for name in names {
                let Some(measured) = median(table, name) else {
                    continue;
                };
                let (unit, suffix) = match against {
                    Number => (Some(1.0), String::new()),
                    Contestant(other) => (median(table, other), format!(" × {other}")),
                    Baseline => (
                        earlier.and_then(|earlier| median(earlier, name)),
                        " × baseline".to_owned(),
                    ),
                    Healthy => (
                        healthy.and_then(|healthy| median(healthy, name)),
                        " × healthy".to_owned(),
                    ),
                };
                let Some(unit) = unit else { continue };

                let measured = measured / unit;
                let (sign, limit, is_met) = match limit {
                    AtMost(most) => ("≤", most, measured <= most),
                    AtLeast(least) => ("≥", least, measured >= least),
                };

                let verdict = if is_met { "met" } else { "**missed**" };
                let _infallible = writeln!(
                    text,
                    "| {}, {}: {figure} | {name} | {sign} {limit}{suffix} | {measured:.2} \
                     | {verdict} |",
                    table.title, table.program
                );
                met += usize::from(is_met);
                total += 1;
            }
        }
    }

    let _infallible = writeln!(text, "\n{met} of {total} targets met");
    text
}
