//! `--topology`: the workers share one Sentinel group or cluster while it fails over and reshards.
//!
//! The deployment is the only vote, so no quorum can hide a command that goes to the wrong server.

mod cluster;
mod deployment;
mod faults;
mod network;
mod probe;
mod sentinel;

use crate::check::{self, Report};
use crate::clock;
use crate::dice::Dice;
use crate::options::{Options, Topology};
use crate::record::{Flavour, Recorder, What};
use crate::tail::Tail;
use crate::workers::Workers;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;
use std::{io, panic, thread};

use deployment::Deployment;
use network::MINORITY_PASSWORD;

/// How long the workers may take to acquire a lock after an event, or to exit.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long the workers run undisturbed before each failover.
const HEALTHY: Duration = Duration::from_secs(2);

/// Injects each kind of failover in turn until the run is over. Returns how often each fault
/// happened.
///
/// `workers` creates the workers from two URLs: for the majority and the minority side of a
/// partition.
pub(crate) fn run(
    topology: Topology,
    program: &Path,
    options: &Options,
    seed: u64,
    workers: impl FnOnce([String; 2]) -> io::Result<Workers>,
) -> io::Result<(Report, Tail, BTreeMap<&'static str, u64>)> {
    let deployment: Box<dyn Deployment> = match topology {
        Topology::Sentinel => Box::new(sentinel::Group::start(program, options.replicas.into())),
        Topology::Cluster => Box::new(cluster::Cluster::start(program, options.replicas.into())),
    };
    deployment.settle();

    let required = options.acknowledgements.unwrap_or(options.replicas);
    let url = |password| format!("{}replicas={required}", deployment.url(password));
    let mut workers = workers(["majority-client", MINORITY_PASSWORD].map(url))?;
    let mut tail = Tail::open(&workers.setup.record)?;
    let mut dice = Dice::seeded(seed);
    let mut counts = BTreeMap::new();

    workers.open();
    workers.poll(&mut dice)?;
    await_grants(&mut tail, &workers.setup.recorder)?;

    let probe = deployment.probe();
    let recorder = Recorder::open(&workers.setup.record)?;
    let (probing, stop) = mpsc::channel();
    let probe = thread::Builder::new().spawn(move || probe.run(required, &recorder, &stop))?;

    // Only runs with readers have waits that are long enough to starve, and they need a period in
    // which to succeed.
    let healthy = if options.has_readers {
        HEALTHY + check::ENOUGH_SERVICE
    } else {
        HEALTHY
    };
    let end = clock::now().saturating_add(Duration::from_secs(options.seconds));

    let mut recover = |name: &'static str| {
        workers
            .setup
            .recorder
            .write(clock::now(), What::Chaos(format!("end of: {name}")));
        *counts.entry(name).or_default() += 1;
        deployment.settle();
        await_grants(&mut tail, &workers.setup.recorder)
    };

    let run_faults = || {
        for (number, failover) in (0..).zip(options.faults.iter().cycle()) {
            let is_first_of_round = number % options.faults.len() == 0;
            let is_over = match options.failovers {
                Some(limit) => number >= limit,
                None => is_first_of_round && clock::now() >= end,
            };
            if is_over {
                break;
            }

            if is_first_of_round {
                recover(deployment.disturb(&mut dice))?;
            }
            thread::sleep(healthy);
            workers
                .setup
                .recorder
                .write(clock::now(), What::Chaos(failover.name().into()));
            failover.inject(&*deployment, options.lag, &mut dice);
            recover(failover.name())?;
        }
        Ok(())
    };

    // The fixtures panic if the deployment does not recover. What the workers did until then must
    // still be checked.
    panic::catch_unwind(AssertUnwindSafe(run_faults)).unwrap_or_else(|_| {
        let text = "the deployment did not recover, so the run ended early".into();
        workers
            .setup
            .recorder
            .write(clock::now(), What::Broken { process: 0, text });
        deployment.network().partition([]);
        io::Result::Ok(())
    })?;

    drop(probing);
    if !probe.join().unwrap_or_default() {
        return Err(io::Error::other("the probe never succeeded"));
    }

    workers.shut_down(TIMEOUT)?;
    tail.read()?;
    if tail.is_cut() || !tail.unreadable.is_empty() {
        return Err(io::Error::other("the event log has invalid lines"));
    }

    Ok((check::check(&tail.records), tail, counts))
}

/// Waits until every adapter and the CLI have acquired another lock. A timeout is recorded as a
/// fault.
pub(crate) fn await_grants(tail: &mut Tail, recorder: &Recorder) -> io::Result<()> {
    tail.read()?;
    let first = tail.records.len();
    let end = clock::now().saturating_add(TIMEOUT);
    let mut waiting = BTreeSet::from(Flavour::ALL);

    while !waiting.is_empty() {
        if clock::now() >= end {
            let text = format!("{waiting:?} acquired no lock within {TIMEOUT:?}");
            recorder.write(clock::now(), What::Broken { process: 0, text });
            break;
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
