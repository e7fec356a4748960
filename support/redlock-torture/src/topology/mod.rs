//! `--topology`: the workers share one Sentinel group or cluster while it fails over and reshards.
//!
//! The deployment is the only vote, so no quorum can hide a command that goes to the wrong server.

mod deployment;

use crate::check::{self, Report};
use crate::clock;
use crate::options::Topology;
use crate::record::{Flavour, What};
use crate::tail::Tail;
use crate::workers::Workers;
use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;
use redlock_proof::simulate::Dice;
use std::path::Path;
use std::{io, thread};

use deployment::Deployment;

/// How long the workers may take to acquire a lock after an event, or to exit.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Repeats all events of the topology until `duration` has passed. Returns how often each one happened.
///
/// `workers` creates the workers for the deployment's URL.
pub(crate) fn run(
    (topology, program): (Topology, &Path),
    duration: Duration,
    seed: u64,
    workers: impl FnOnce(String) -> io::Result<Workers>,
) -> io::Result<(Report, Tail, BTreeMap<&'static str, u64>)> {
    let deployment = Deployment::start(topology, program);
    let mut workers = workers(deployment.url())?;
    let mut tail = Tail::open(&workers.school.record)?;
    let (mut dice, mut counts) = (Dice::seeded(seed), BTreeMap::new());
    workers.open();
    workers.tend(&mut dice)?;
    await_grants(&mut tail)?;
    let end = clock::now().saturating_add(duration);
    while clock::now() < end {
        for (name, event) in deployment.events() {
            workers.school.recorder.write(clock::now(), What::Chaos(name.into()));
            event(&mut dice);
            *counts.entry(name).or_default() += 1;
            await_grants(&mut tail)?;
        }
    }
    workers.dismiss(TIMEOUT)?;
    tail.read()?;
    if tail.is_cut() || !tail.unreadable.is_empty() {
        return Err(io::Error::other("the event log has invalid lines"));
    }
    Ok((check::check(&tail.records), tail, counts))
}

/// Waits until every adapter and the CLI have acquired another lock.
fn await_grants(tail: &mut Tail) -> io::Result<()> {
    tail.read()?;
    let (first, end) = (tail.records.len(), clock::now().saturating_add(TIMEOUT));
    let mut waiting = BTreeSet::from(Flavour::ALL);
    while !waiting.is_empty() {
        if clock::now() >= end {
            return Err(io::Error::other(format!("{waiting:?} acquired no lock within {TIMEOUT:?}")));
        }
        thread::sleep(Duration::from_millis(50));
        tail.read()?;
        for record in tail.records.iter().skip(first) {
            if let What::Enter { flavour, .. } = &record.what {
                waiting.remove(flavour);
            }
        }
    }
    Ok(())
}
