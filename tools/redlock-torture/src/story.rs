//! What is told at the end.

use crate::check::{Overlap, Report};
use crate::record::{Record, What};
use core::time::Duration;
use redlock_blocking::Instant;

/// How much around a violation is told.
const AROUND: Duration = Duration::from_millis(100);
/// How many lines of it at most.
const MOST_LINES: usize = 80;
/// How many violations are told in full.
const MOST_TOLD: usize = 3;

/// How grants ended, and what is wrong.
pub(crate) fn tell(report: &Report, records: &[Record]) -> String {
    let mut text = format!("  {:?}\n", report.ends);
    for Overlap { first, second } in report.overlaps.iter().take(MOST_TOLD) {
        text += &format!("TWO HOLDERS AT ONCE: {first:?} and {second:?}\n");
        text += &timeline(records, first.start.min(second.start), first.end.max(second.end));
    }
    for visit in report.fence_regressions.iter().take(MOST_TOLD) {
        text += &format!(
            "FENCING TOKEN DID NOT INCREASE: {visit:?}\n{}",
            timeline(records, visit.start, visit.end)
        );
    }
    for (at, job) in report.repeated_jobs.iter().take(MOST_TOLD) {
        text += &format!("JOB RAN TWICE: {job} ({at:?})\n");
    }
    for (at, fault) in report.faults.iter().take(MOST_TOLD * 3) {
        text += &format!("FAILURE: {fault} ({at:?})\n");
    }
    for (at, _) in report.faults.iter().take(MOST_TOLD) {
        text += &timeline(records, *at, *at);
    }
    text
}

/// What happened from shortly before `from` until shortly after `to`.
fn timeline(records: &[Record], from: Instant, to: Instant) -> String {
    let (from, to) = (from.saturating_sub(AROUND), to.saturating_add(AROUND));
    // That the child of a `redlock run` lives is written down every few milliseconds.
    let is_news =
        |record: &&Record| !matches!(&record.what, What::Until { until, .. } if *until == record.at);
    let within = records.iter().filter(|record| record.at >= from && record.at <= to);
    let mut around: Vec<&Record> = within.filter(is_news).collect();
    around.sort_by_key(|record| record.at);
    let lines = around.iter().take(MOST_LINES).map(|Record { at, what }| format!("    {at:?} {what:?}\n"));
    let more = around.len().saturating_sub(MOST_LINES);
    lines.chain((more > 0).then(|| format!("    … {more} more\n"))).collect()
}
