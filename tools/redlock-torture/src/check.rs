//! Whether everything went right, judged afterwards from the record alone.
//!
//! What exclusion promises is that no two *believed* intervals of one resource overlap: from an instant after the grant to
//! the last one after which the lock was seen to be held; or, where nobody could look any more, to the deadline that the
//! holder believed in last. Somebody that was stopped beyond that deadline and has not looked yet believes in nothing. The child of
//! a `redlock run` believes nothing at all: it works for as long as it lives, and that is its interval.

use crate::record::{ADOPTED, Flavour, Grant, Health, Loss, Record, What};
use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;
use redlock_blocking::Instant;

/// One grant, from its start to its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Visit {
    pub(crate) grant: Grant,
    pub(crate) flavour: Flavour,
    pub(crate) resources: Vec<String>,
    pub(crate) fence: Option<u64>,
    pub(crate) is_shared: bool,
    pub(crate) start: Instant,
    pub(crate) end: Instant,
}

/// Two who believed to hold one resource at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Overlap {
    pub(crate) first: Visit,
    pub(crate) second: Visit,
}

/// How grants ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ends {
    pub(crate) left: u64,
    pub(crate) expired: u64,
    pub(crate) closed: u64,
    /// Nodes had forgotten them.
    pub(crate) gone: u64,
    pub(crate) killed: u64,
}

/// What came of it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    pub(crate) grants: u64,
    pub(crate) ends: Ends,
    pub(crate) overlaps: Vec<Overlap>,
    /// Grants whose fence was not above that of an earlier one, or was given twice.
    pub(crate) fence_regressions: Vec<Visit>,
    /// How many grants have a fence.
    pub(crate) fenced: u64,
    /// How many grants went to readers.
    pub(crate) shared: u64,
    /// How many grants were adoptions.
    pub(crate) adopted: u64,
    /// How many different jobs ran.
    pub(crate) jobs: usize,
    /// The runs of jobs that had run before.
    pub(crate) repeated_jobs: Vec<(Instant, u64)>,
    /// Everything else that must not be, in words, and when.
    pub(crate) faults: Vec<(Instant, String)>,
}

impl Report {
    /// Whether nothing is wrong.
    pub(crate) fn is_clean(&self) -> bool {
        self.overlaps.is_empty()
            && self.fence_regressions.is_empty()
            && self.repeated_jobs.is_empty()
            && self.faults.is_empty()
    }
}

/// A grant that has not ended yet, as far as was read.
#[derive(Debug)]
struct Open {
    visit: Visit,
    /// Where it ends if its process is killed.
    promised: Instant,
}

/// How long after it is well again a node may not be used yet: by then each client has a connection to it, and has put the keys
/// there that it missed.
const RECOVERY: Duration = Duration::from_secs(3);

/// How the nodes were.
#[derive(Debug, Default)]
struct Nodes(BTreeMap<usize, Vec<(Instant, Health)>>);

impl Nodes {
    /// Whether a lock that was held from `start` may be gone from a majority by `end`.
    fn may_lose(&self, start: Instant, end: Instant) -> bool {
        let has_forgotten = |changes: &&Vec<(Instant, Health)>| {
            changes.iter().any(|(at, health)| *health == Health::Away && *at >= start && *at <= end)
        };
        let was_well = |changes: &&Vec<(Instant, Health)>| {
            let (before, since) = changes.split_at(changes.partition_point(|(at, _)| *at <= start));
            let is_well = before
                .last()
                .is_some_and(|(at, health)| *health == Health::Well && at.saturating_add(RECOVERY) <= start);
            is_well && since.iter().all(|(at, _)| *at > end)
        };
        let well = self.0.values().filter(was_well).count();
        self.0.values().any(|changes| has_forgotten(&changes)) && well <= self.0.len() / 2
    }
}

/// Reads the record, in whatever order its lines are.
pub(crate) fn check(records: &[Record]) -> Report {
    let mut report = Report::default();
    let mut dead = BTreeSet::new();
    let mut open: BTreeMap<Grant, Open> = BTreeMap::new();
    let mut visits = Vec::new();
    let mut nodes = Nodes::default();
    let mut missing = Vec::new();
    let mut jobs = BTreeSet::new();
    // A worker writes its own lines in order; those of others may be anywhere between.
    for Record { at, what } in records {
        let at = *at;
        let mut unknown = |grant: &Grant| {
            report.faults.push((at, format!("{grant:?} has an event before its grant or after its end")));
        };
        match what {
            What::Enter { grant, flavour, resources, until, fence, is_shared, style } => {
                report.adopted += u64::from(style == ADOPTED);
                report.shared += u64::from(*is_shared);
                report.grants += 1;
                report.fenced += u64::from(fence.is_some());
                let visit = Visit {
                    grant: *grant,
                    flavour: *flavour,
                    resources: resources.clone(),
                    fence: *fence,
                    is_shared: *is_shared,
                    start: at,
                    end: at,
                };
                if open.insert(*grant, Open { visit, promised: *until }).is_some() {
                    report.faults.push((at, format!("{grant:?} was granted twice")));
                }
            }
            What::Until { grant, until } => match open.get_mut(grant) {
                Some(open) => {
                    open.visit.end = at;
                    open.promised = *until;
                }
                None => unknown(grant),
            },
            What::Leave { grant } => match open.remove(grant) {
                Some(Open { visit, .. }) => {
                    report.ends.left += 1;
                    visits.push(Visit { end: at, ..visit });
                }
                None => unknown(grant),
            },
            What::Lost { grant, until, reason } => match open.remove(grant) {
                Some(Open { visit, .. }) => {
                    let end = match reason {
                        Loss::Expired => at.max(*until),
                        Loss::Closed | Loss::Gone => at,
                    };
                    match reason {
                        Loss::Expired => report.ends.expired += 1,
                        Loss::Closed => report.ends.closed += 1,
                        Loss::Gone => {
                            report.ends.gone += 1;
                            missing.push((*grant, at));
                        }
                    }
                    visits.push(Visit { end, ..visit });
                }
                None => unknown(grant),
            },
            What::Broken { process, text } => report.faults.push((at, format!("process {process}: {text}"))),
            What::Dead { process } => {
                dead.insert(*process);
            }
            What::Missing { grant } => missing.push((*grant, at)),
            What::Node { node, health } => nodes.0.entry(*node).or_default().push((at, *health)),
            What::Job { job, .. } => report.repeated_jobs.extend((!jobs.insert(*job)).then_some((at, *job))),
            What::Chaos(_) => {}
        }
    }
    report.jobs = jobs.len();
    for Open { visit, promised } in open.into_values() {
        if visit.flavour == Flavour::Command {
            report.ends.killed += 1;
            visits.push(visit);
        } else if dead.contains(&visit.grant.process) {
            report.ends.killed += 1;
            visits.push(Visit { end: visit.end.max(promised), ..visit });
        } else {
            report.faults.push((
                visit.start,
                format!("{:?} never ended, although its process was not killed", visit.grant),
            ));
        }
    }
    for (grant, at) in missing {
        let start = visits.iter().find(|visit| visit.grant == grant).map_or(at, |visit| visit.start);
        if !nodes.may_lose(start, at) {
            report.faults.push((at, format!("{grant:?} disappeared from the nodes before its deadline")));
        }
    }
    visits.sort_by_key(|visit| (visit.start, visit.end));
    let resources: BTreeSet<&String> = visits.iter().flat_map(|visit| &visit.resources).collect();
    for resource in resources {
        // Who was stopped between its grant and its first look may have had nothing any more by then.
        let of_it = |visit: &&Visit| visit.resources.contains(resource) && visit.end > visit.start;
        report.overlaps.extend(overlaps(visits.iter().filter(of_it)));
        report.fence_regressions.extend(regressions(visits.iter().filter(of_it)));
        // No two have the same, whether or not they ever believed to hold it.
        let mut fences = BTreeSet::new();
        let late = visits.iter().filter(|visit| visit.resources.contains(resource));
        let twice = late.filter(|visit| visit.fence.is_some_and(|fence| !fences.insert(fence)));
        for visit in twice {
            if !report.fence_regressions.contains(visit) {
                report.fence_regressions.push(visit.clone());
            }
        }
    }
    report.overlaps.sort_by_key(|overlap| overlap.second.start);
    report.faults.sort();
    report
}

/// Overlaps among the visits of one resource, ordered by their start; each is the second one at most once.
fn overlaps<'v>(visits: impl Iterator<Item = &'v Visit>) -> Vec<Overlap> {
    let mut found = Vec::new();
    // Of all before, the one that stayed longest.
    let mut longest: Option<&Visit> = None;
    let mut longest_writer: Option<&Visit> = None;
    for visit in visits {
        let rival = if visit.is_shared { longest_writer } else { longest };
        // At one and the same instant the first has left before the second came: a lock is held before its deadline, not at it.
        if let Some(first) = rival.filter(|first| first.end > visit.start) {
            found.push(Overlap { first: first.clone(), second: visit.clone() });
        }
        if !visit.is_shared && longest_writer.is_none_or(|first| first.end < visit.end) {
            longest_writer = Some(visit);
        }
        if longest.is_none_or(|first| first.end < visit.end) {
            longest = Some(visit);
        }
    }
    found
}

/// Visits of one resource, ordered by their start, whose fence is not above all before.
fn regressions<'v>(visits: impl Iterator<Item = &'v Visit>) -> Vec<Visit> {
    let mut highest = None;
    let mut found = Vec::new();
    for visit in visits {
        let Some(fence) = visit.fence else { continue };
        if highest.is_some_and(|highest| fence <= highest) {
            found.push(visit.clone());
        }
        highest = highest.max(Some(fence));
    }
    found
}

#[cfg(test)]
mod tests;
