//! Tables and a chart.

use crate::measure::{Figures, median};
use crate::options::Workload;
use crate::servers::{PROGRAM, Setup};
use crate::{label, lock_types};
use std::fmt::Write as _;

/// The results of one workload on one set of servers.
pub(crate) struct Table {
    pub(crate) workload: Workload,
    pub(crate) setup: Setup,
    rows: Vec<(String, Vec<Figures>, u64)>,
}

/// Returns the figures that the workload's table shows.
fn columns(workload: Workload) -> &'static [&'static str] {
    match workload {
        Workload::Latency => &[
            "cycle p50 µs",
            "cycle p99 µs",
            "acquire p50 µs",
            "acquire p99 µs",
            "release p50 µs",
            "release p99 µs",
            "client CPU µs/cycle",
            "server CPU µs/cycle",
            "commands/cycle",
            "failed",
        ],
        Workload::Throughput | Workload::FewTasks => &[
            "cycles/s",
            "client CPU µs/cycle",
            "server CPU µs/cycle",
            "commands/cycle",
            "peak MiB",
            "failed",
        ],
        Workload::LockTypes => &[
            "cycles/s",
            "round trips",
            "client CPU µs/cycle",
            "server CPU µs/cycle",
        ],
        Workload::Contention => &[
            "grants/s",
            "wait p50 ms",
            "wait p99 ms",
            "wait max ms",
            "min grants",
            "max grants",
            "commands/grant",
            "server CPU µs/grant",
        ],
        Workload::Handover => &[
            "handover p50 µs",
            "handover p99 µs",
            "uncontended acquire p50 µs",
            "handover ÷ acquire",
        ],
        Workload::Fairness => &[
            "grants/s",
            "wait p50 ms",
            "wait p99 ms",
            "min grants",
            "max grants",
            "p99 ÷ fair queue",
            "commands/grant/node",
        ],
        Workload::Scale => &[
            "operations/s",
            "client CPU µs/operation",
            "client MiB",
            "CPU % per node",
            "MiB per node",
            "lost",
        ],
        Workload::Overload => &[
            "cycles/s",
            "overloaded",
            "failed",
            "locks lost",
            "commands/cycle/node",
            "client CPU µs/cycle",
            "server CPU µs/cycle",
            "peak MiB",
        ],
    }
}

/// A last column, which divides a figure of each row by that of a reference row.
struct Ratio {
    figure: &'static str,
    reference: &'static str,
}

impl Ratio {
    fn of(workload: Workload) -> Option<Self> {
        let (figure, reference) = match workload {
            Workload::Latency => ("cycle p50 µs", label::FLOOR_QUORUM),
            Workload::Throughput => ("cycles/s", label::FLOOR_ALL),
            Workload::FewTasks => ("cycles/s", label::RSLOCK_MULTI),
            Workload::LockTypes => ("cycles/s", lock_types::PLAIN),
            Workload::Contention => ("grants/s", label::FLOOR_QUORUM),
            Workload::Handover | Workload::Fairness | Workload::Scale | Workload::Overload => {
                return None;
            }
        };
        Some(Self { figure, reference })
    }
}

impl Table {
    pub(crate) fn new(workload: Workload, setup: Setup) -> Self {
        Self {
            workload,
            setup,
            rows: Vec::new(),
        }
    }

    pub(crate) fn title(&self) -> String {
        format!("{}, {}", self.workload, self.setup.label())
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
        let columns = columns(self.workload);
        let ratio = Ratio::of(self.workload);

        let mut text = format!("\n**{}**\n\n| |", self.title());
        for figure in columns {
            let _infallible = write!(text, " {figure} |");
        }
        if let Some(Ratio { figure, reference }) = ratio {
            let _infallible = write!(text, " {figure} ÷ {reference} |");
        }
        text.push_str("\n| --- |");
        text.push_str(&" ---: |".repeat(columns.len() + usize::from(ratio.is_some())));
        text.push('\n');

        for (name, _, left) in &self.rows {
            let _infallible = write!(text, "| {name} |");
            for figure in columns {
                let _infallible = match self.figure(name, figure) {
                    Some((median, min, max)) if min < max => {
                        write!(text, " {} ({}–{}) |", short(median), short(min), short(max))
                    }
                    Some((median, ..)) => write!(text, " {} |", short(median)),
                    None => write!(text, " – |"),
                };
            }

            if let Some(Ratio { figure, reference }) = ratio {
                let median_of = |name: &str| self.figure(name, figure).map(|(median, ..)| median);
                let _infallible = match median_of(name).zip(median_of(reference)) {
                    Some((value, reference)) => write!(text, " {:.2} |", value / reference),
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

/// Returns an SVG bar chart of `latency` and `throughput` on five servers.
pub(crate) fn chart(tables: &[Table]) -> String {
    /// Leaves room for the longest label.
    const BAR_LEFT: f64 = 330.0;
    const MAX_BAR_WIDTH: f64 = 380.0;
    const WIDTH: f64 = BAR_LEFT + MAX_BAR_WIDTH + 80.0;

    let panels = [
        (
            Workload::Latency,
            "cycle p50 µs",
            "Acquire and release, one client: median in µs (shorter is better)",
        ),
        (
            Workload::Throughput,
            "cycles/s",
            "200 tasks: acquires and releases per second (longer is better)",
        ),
    ];
    let mut body = String::new();
    let mut y = 24.0;
    for (workload, figure, title) in panels {
        for table in tables
            .iter()
            .filter(|table| table.workload == workload && table.setup == Setup::Five)
        {
            let _infallible = writeln!(
                body,
                r#"<text x="10" y="{y}" font-weight="bold">{title}, {PROGRAM}</text>"#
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
                let fill = if label::is_redlock(name) {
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
