//! Tables and a chart.

use crate::measure::{Figures, median};
use crate::{label, lock_types};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, BufReader};
use std::path::Path;

/// The results of one workload on one kind of server.
pub(crate) struct Table {
    pub(crate) title: String,
    pub(crate) program: String,
    rows: Vec<(String, Vec<Figures>, u64)>,
}

/// Each table's title prefix and columns, then the figure and reference row for its ratio column.
const COLUMNS: &[(&str, &[&str], &str, &str)] = &[
    (
        "counts",
        &[
            "instructions",
            "system calls",
            "allocations",
            "bytes copied",
        ],
        "",
        "",
    ),
    (
        "latency",
        &[
            "pair p50 µs",
            "pair p99 µs",
            "acquire p50 µs",
            "acquire p99 µs",
            "release p50 µs",
            "release p99 µs",
            "client CPU µs/pair",
            "servers' CPU µs/pair",
            "commands/pair",
        ],
        "pair p50 µs",
        label::FLOOR_QUORUM,
    ),
    (
        "throughput",
        &[
            "cycles/s",
            "client CPU µs/cycle",
            "servers' CPU µs/cycle",
            "commands/cycle",
            "peak MiB",
            "failed",
        ],
        "cycles/s",
        label::FLOOR_ALL,
    ),
    (
        "lock-types",
        &[
            "cycles/s",
            "round trips",
            "client CPU µs/cycle",
            "servers' CPU µs/cycle",
        ],
        "cycles/s",
        lock_types::PLAIN,
    ),
    (
        "contention",
        &[
            "grants/s",
            "wait p50 ms",
            "wait p99 ms",
            "wait max ms",
            "least served",
            "most served",
            "commands/grant",
            "servers' CPU µs/grant",
        ],
        "grants/s",
        label::FLOOR_QUORUM,
    ),
    (
        "failures",
        &["acquire p50 µs", "acquire p99 µs", "success %"],
        "acquire p50 µs",
        label::FLOOR_QUORUM,
    ),
    (
        "handover",
        &[
            "handover p50 µs",
            "handover p99 µs",
            "uncontended acquire p50 µs",
            "handover ÷ acquire",
        ],
        "",
        "",
    ),
    (
        "renewal",
        &[
            "client CPU µs/renewal",
            "servers' CPU µs/renewal",
            "renewals",
            "locks lost",
        ],
        "client CPU µs/renewal",
        label::FLOOR_QUORUM,
    ),
    (
        "lone-waiter",
        &[
            "grants to 50 tasks",
            "grants to lone waiter",
            "lone waiter's share %",
        ],
        "",
        "",
    ),
    (
        "many-waiters",
        &["grants", "commands/grant", "commands to enqueue"],
        "commands/grant",
        label::TOKIO_POLLING,
    ),
    (
        "fairness",
        &[
            "grants/s",
            "÷ single client",
            "least served",
            "most served",
            "wait p50 ms",
            "wait p99 ms",
            "÷ fair queue",
            "commands/grant/node",
            "rslock share with wake_ups(false) %",
        ],
        "",
        "",
    ),
    (
        "scale",
        &[
            "operations/s",
            "client CPU µs/operation",
            "client MiB",
            "CPU % per node",
            "MiB per node",
            "lost",
        ],
        "",
        "",
    ),
    (
        "overload",
        &[
            "cycles/s",
            "overloaded",
            "failed",
            "locks lost",
            "commands/cycle/node",
            "client CPU µs/cycle",
            "servers' CPU µs/cycle",
            "peak MiB",
        ],
        "",
        "",
    ),
];

impl Table {
    pub(crate) fn new(title: &str, program: &str) -> Self {
        Self {
            title: title.to_owned(),
            program: program.to_owned(),
            rows: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, name: &str, figures: Figures, left: u64) {
        match self.rows.iter_mut().find(|(row, ..)| row == name) {
            Some((_, runs, max)) => {
                runs.push(figures);
                *max = left.max(*max);
            }
            None => self.rows.push((name.to_owned(), vec![figures], left)),
        }
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.rows.iter().map(|(name, ..)| name.as_str())
    }

    pub(crate) fn figure(&self, name: &str, figure: &str) -> Option<(f64, f64, f64)> {
        let (_, runs, _) = self.rows.iter().find(|(row, ..)| row == name)?;
        let values: Vec<f64> = runs.iter().filter_map(|run| run.get(figure)).collect();
        (!values.is_empty()).then(|| median(values))
    }

    /// Formats the medians, each with the minimum and maximum over all runs.
    pub(crate) fn markdown(&self) -> String {
        let Some((_, columns, key, floor)) = COLUMNS
            .iter()
            .find(|(prefix, ..)| self.title.starts_with(prefix))
        else {
            return String::new();
        };

        let mut text = format!("\n**{}**, {}\n\n| |", self.title, self.program);
        for figure in *columns {
            let _infallible = write!(text, " {figure} |");
        }
        let ratio = !key.is_empty();
        text.push_str(if ratio {
            " ratio |\n| --- |"
        } else {
            "\n| --- |"
        });
        text.push_str(&" ---: |".repeat(columns.len() + usize::from(ratio)));
        text.push('\n');

        for (name, _, left) in &self.rows {
            let _infallible = write!(text, "| {name} |");
            for figure in *columns {
                let _infallible = match self.figure(name, figure) {
                    Some((median, min, max)) if min < max => {
                        write!(text, " {} ({}–{}) |", short(median), short(min), short(max))
                    }
                    Some((median, ..)) => write!(text, " {} |", short(median)),
                    None => write!(text, " – |"),
                };
            }

            if ratio {
                let median_of = |name: &str| self.figure(name, key).map(|(median, ..)| median);
                let _infallible = match median_of(name).zip(median_of(floor)) {
                    Some((value, floor_figure)) => {
                        let unit = if label::is_floor(floor) {
                            "floor"
                        } else if *floor == lock_types::PLAIN {
                            floor
                        } else {
                            "polling"
                        };
                        write!(text, " {:.2} × {unit} |", value / floor_figure)
                    }
                    None => write!(text, " – |"),
                };
            }

            if *left > 0 {
                let _infallible = write!(text, " left {left} keys");
            }
            text.push('\n');
        }
        text
    }
}

/// Formats `value` with about three significant digits. Never rounds off integer digits.
fn short(value: f64) -> String {
    let decimals = match value.abs() {
        _ if value.fract() == 0.0 => 0,
        100.0.. => 0,
        10.0.. => 1,
        _ => 2,
    };
    format!("{value:.decimals$}")
}

pub(crate) fn json(tables: &[Table]) -> Result<String, serde_json::Error> {
    let tables: Vec<_> = tables
        .iter()
        .map(|table| {
            let rows: Vec<_> = table
                .rows
                .iter()
                .map(|(name, runs, left)| {
                    let runs: Vec<serde_json::Map<_, _>> = runs
                        .iter()
                        .map(|run| {
                            run.0
                                .iter()
                                .map(|(name, value)| (name.clone(), (*value).into()))
                                .collect()
                        })
                        .collect();
                    serde_json::json!({ "contestant": name, "runs": runs, "keys left": left })
                })
                .collect();
            serde_json::json!({ "workload": table.title, "servers": table.program, "rows": rows })
        })
        .collect();
    serde_json::to_string_pretty(&tables)
}

/// Reads the measurements from a file written by [`json`].
pub(crate) fn read_json(path: &Path) -> io::Result<Vec<Table>> {
    #[derive(Deserialize)]
    struct SavedTable {
        workload: String,
        servers: String,
        rows: Vec<SavedRow>,
    }
    #[derive(Deserialize)]
    struct SavedRow {
        contestant: String,
        runs: Vec<BTreeMap<String, Option<f64>>>,
    }

    let saved: Vec<SavedTable> = serde_json::from_reader(BufReader::new(File::open(path)?))?;
    let tables = saved.into_iter().map(|saved| {
        // Files from before the workloads had names identify them by number.
        let title = saved
            .workload
            .replace("w1", "latency")
            .replace("w2", "throughput");
        let mut table = Table::new(&title, &saved.servers);
        for row in saved.rows {
            for run in row.runs {
                let figures = run
                    .into_iter()
                    .filter_map(|(name, value)| Some((name, value?)));
                table.add(&row.contestant, Figures(figures.collect()), 0);
            }
        }
        table
    });
    Ok(tables.collect())
}

/// Returns an SVG bar chart of `latency` and `throughput`.
pub(crate) fn chart(tables: &[Table]) -> String {
    /// Leaves room for the longest label.
    const BAR_LEFT: f64 = 330.0;
    const MAX_BAR_WIDTH: f64 = 380.0;
    const WIDTH: f64 = BAR_LEFT + MAX_BAR_WIDTH + 80.0;

    let panels = [
        (
            "latency",
            "pair p50 µs",
            "Acquire and release, one client: median in µs (shorter is better)",
        ),
        (
            "throughput",
            "cycles/s",
            "200 tasks: acquires and releases per second (longer is better)",
        ),
    ];
    let mut body = String::new();
    let mut y = 24.0;
    for (workload, figure, title) in panels {
        for table in tables.iter().filter(|table| table.title == workload) {
            let _infallible = writeln!(
                body,
                r#"<text x="10" y="{y}" font-weight="bold">{title}, {}</text>"#,
                table.program
            );
            y += 10.0;

            let bars: Vec<(&str, f64)> = table
                .rows
                .iter()
                .filter_map(|(name, ..)| Some((name.as_str(), table.figure(name, figure)?.0)))
                .collect();
            let max = bars.iter().map(|(_, value)| *value).fold(1.0, f64::max);

            for (name, value) in bars {
                let width = MAX_BAR_WIDTH * value / max;
                let fill = if name.starts_with("redlock") {
                    "#2b7a3d"
                } else if label::is_floor(name) {
                    "#999"
                } else {
                    "#b5652b"
                };

                let _infallible = writeln!(
                    body,
                    concat!(
                        r#"<text x="{label_x}" y="{text_y}" text-anchor="end">{label}</text>"#,
                        r#"<rect x="{x}" y="{y}" width="{width:.1}" height="14" fill="{fill}"/>"#,
                        r#"<text x="{value_x:.1}" y="{text_y}">{value}</text>"#,
                    ),
                    label = name.replace('`', ""),
                    label_x = BAR_LEFT - 8.0,
                    text_y = y + 11.0,
                    x = BAR_LEFT,
                    y = y,
                    width = width,
                    fill = fill,
                    value = short(value),
                    value_x = BAR_LEFT + width + 6.0,
                );
                y += 19.0;
            }
            y += 26.0;
        }
    }

    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" height=\"{y:.0}\" \
         viewBox=\"0 0 {WIDTH} {y:.0}\" font-family=\"sans-serif\" font-size=\"12\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\n{body}</svg>\n"
    )
}
