//! Collects benchmark samples and formats the results.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::Serialize;

/// The width of the histogram's longest bar.
const BAR_WIDTH: usize = 50;

/// Sample counts by latency in microseconds. Counting keeps memory use low in long runs.
#[derive(Debug, Default)]
struct Latencies(BTreeMap<u64, usize>);

impl Latencies {
    fn record(&mut self, latency: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        *self.0.entry(micros).or_default() += 1;
    }

    fn merge(&mut self, other: Self) {
        for (micros, count) in other.0 {
            *self.0.entry(micros).or_default() += count;
        }
    }

    fn count(&self) -> usize {
        self.0.values().sum()
    }

    /// Returns nearest-rank percentiles, or `None` if there are no samples.
    fn percentiles(&self) -> Option<Percentiles> {
        Some(Percentiles {
            p50: self.quantile(500)?,
            p99: self.quantile(990)?,
            p999: self.quantile(999)?,
            max: self.quantile(1_000)?,
        })
    }

    /// Returns the lowest latency that `per_mille` thousandths of the samples do not exceed.
    fn quantile(&self, per_mille: usize) -> Option<u64> {
        let rank = self.count().saturating_mul(per_mille).div_ceil(1_000);

        let mut seen = 0;
        for (micros, count) in &self.0 {
            seen += count;
            if seen >= rank {
                return Some(*micros);
            }
        }
        None
    }
}

/// Draws a histogram with one row per power of two.
impl fmt::Display for Latencies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rows = BTreeMap::<u32, usize>::new();
        for (micros, count) in &self.0 {
            *rows.entry(micros.checked_ilog2().unwrap_or(0)).or_default() += count;
        }

        let Some(largest) = rows.values().max() else {
            return Ok(());
        };
        let first = rows.keys().min().copied().unwrap_or_default();
        let last = rows.keys().max().copied().unwrap_or_default();

        for row in first..=last {
            let count = rows.get(&row).copied().unwrap_or(0);
            let limit = Duration::from_micros(2_u64.saturating_pow(row + 1));
            let bar = "#".repeat((count * BAR_WIDTH).div_ceil(*largest));
            writeln!(f, "below {limit:>9?}  {count:>8}  {bar}")?;
        }
        Ok(())
    }
}

/// The latencies of completed cycles.
#[derive(Debug, Default)]
pub(super) struct Samples {
    acquire: Latencies,
    release: Latencies,
    cycle: Latencies,
}

impl Samples {
    pub(super) fn record(&mut self, acquire: Duration, release: Duration) {
        self.acquire.record(acquire);
        self.release.record(release);
        self.cycle.record(acquire + release);
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.acquire.merge(other.acquire);
        self.release.merge(other.release);
        self.cycle.merge(other.cycle);
    }
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct Percentiles {
    p50: u64,
    p99: u64,
    p999: u64,
    max: u64,
}

/// The results. The field names of the `--json` output are stable.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    nodes: usize,
    threads: u16,
    fenced: bool,
    cycles: usize,
    elapsed_ms: u128,
    cycles_per_second: f64,
    acquire_us: Percentiles,
    release_us: Percentiles,
    cycle_us: Percentiles,
    #[serde(skip)]
    histogram: Latencies,
}

impl Report {
    /// Returns `None` if there are no samples.
    pub(super) fn new(
        samples: Samples,
        elapsed: Duration,
        nodes: usize,
        threads: u16,
        fenced: bool,
    ) -> Option<Self> {
        let cycles = samples.cycle.count();
        Some(Self {
            nodes,
            threads,
            fenced,
            cycles,
            elapsed_ms: elapsed.as_millis(),
            cycles_per_second: (cycles as f64 / elapsed.as_secs_f64()).round(),
            acquire_us: samples.acquire.percentiles()?,
            release_us: samples.release.percentiles()?,
            cycle_us: samples.cycle.percentiles()?,
            histogram: samples.cycle,
        })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            nodes,
            threads,
            cycles,
            elapsed_ms,
            cycles_per_second,
            ..
        } = self;
        writeln!(
            f,
            "{cycles} acquire/release cycles in {elapsed_ms} ms: {cycles_per_second} per second"
        )?;
        writeln!(
            f,
            "nodes: {nodes}, threads: {threads}{}\n",
            if self.fenced { ", fenced" } else { "" }
        )?;

        writeln!(
            f,
            "{:<10}{:>10}{:>10}{:>10}{:>10}",
            "µs", "p50", "p99", "p99.9", "max"
        )?;
        let rows = [
            ("acquire", &self.acquire_us),
            ("release", &self.release_us),
            ("both", &self.cycle_us),
        ];
        for (name, row) in rows {
            writeln!(
                f,
                "{name:<10}{:>10}{:>10}{:>10}{:>10}",
                row.p50, row.p99, row.p999, row.max
            )?;
        }

        write!(f, "\n{}", self.histogram)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn latencies(micros: impl IntoIterator<Item = u64>) -> Latencies {
        let mut latencies = Latencies::default();
        for sample in micros {
            latencies.record(Duration::from_micros(sample));
        }
        latencies
    }

    #[test]
    fn percentiles_use_the_nearest_rank_of_merged_samples() {
        let mut all = latencies(1..=1_000);
        assert_eq!(
            all.percentiles(),
            Some(Percentiles {
                p50: 500,
                p99: 990,
                p999: 999,
                max: 1_000
            })
        );

        all.merge(latencies([1; 1_000]));
        assert_eq!(
            all.percentiles(),
            Some(Percentiles {
                p50: 1,
                p99: 980,
                p999: 998,
                max: 1_000
            })
        );

        assert_eq!(latencies([]).percentiles(), None);
    }

    #[test]
    fn the_histogram_includes_empty_rows_between_samples() {
        let text = latencies([3, 3, 5, 300]).to_string();
        let bars: Vec<usize> = text.lines().map(|line| line.matches('#').count()).collect();
        assert_eq!(bars, [50, 25, 0, 0, 0, 0, 0, 25]);
        assert!(text.starts_with("below       4µs"), "{text}");
    }
}
