//! The summary at the end of a run.

use crate::check::{Overlap, Report};
use crate::record::{Record, What};
use core::time::Duration;
use redlock_blocking::Instant;

/// How much time before and after a violation is shown.
const AROUND: Duration = Duration::from_millis(100);
/// The maximum length of a timeline.
const MAX_LINES: usize = 80;
/// How many violations get a timeline.
const MAX_SHOWN: usize = 3;

/// Describes how the grants ended, and the first violations.
pub(crate) fn render(report: &Report, records: &[Record]) -> String {
    let mut text = format!("  {:?}\n", report.ends);
    for Overlap { first, second } in report.overlaps.iter().take(MAX_SHOWN) {
        text += &format!("TWO HOLDERS AT ONCE: {first:?} and {second:?}\n");
        text += &timeline(records, first.start.min(second.start), first.end.max(second.end));
    }
    for interval in report.fence_regressions.iter().take(MAX_SHOWN) {
        text += &format!(
            "FENCING TOKEN DID NOT INCREASE: {interval:?}\n{}",
            timeline(records, interval.start, interval.end)
        );
    }
    for (at, job) in report.repeated_jobs.iter().take(MAX_SHOWN) {
        text += &format!("JOB RAN TWICE: {job} ({at:?})\n");
    }
    for (at, fault) in report.faults.iter().take(MAX_SHOWN * 3) {
        text += &format!("FAILURE: {fault} ({at:?})\n");
    }
    for (at, _) in report.faults.iter().take(MAX_SHOWN) {
        text += &timeline(records, *at, *at);
    }
    text
}

/// Lists the events from shortly before `from` until shortly after `to`.
fn timeline(records: &[Record], from: Instant, to: Instant) -> String {
    let (from, to) = (from.saturating_sub(AROUND), to.saturating_add(AROUND));
    // Omit the heartbeat that the child of `redlock run` writes every few milliseconds.
    let is_relevant =
        |record: &&Record| !matches!(&record.what, What::Until { until, .. } if *until == record.at);
    let within = records.iter().filter(|record| record.at >= from && record.at <= to);
    let mut around: Vec<&Record> = within.filter(is_relevant).collect();
    around.sort_by_key(|record| record.at);
    let lines = around.iter().take(MAX_LINES).map(|Record { at, what }| format!("    {at:?} {what:?}\n"));
    let more = around.len().saturating_sub(MAX_LINES);
    lines.chain((more > 0).then(|| format!("    … {more} more\n"))).collect()
}
