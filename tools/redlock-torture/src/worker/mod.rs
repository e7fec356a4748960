//! A worker: a process with clients of its own, in which several want the lock.

mod actor;
mod adapter;
mod commands;
mod failover;
mod keepers;
mod plan;
mod section;
mod transfer;

use crate::clock;
use crate::record::{Flavour, Grant, Recorder, What};
use crate::server::end_with_parent;
use alloc::sync::Arc;
use core::sync::atomic::{AtomicBool, Ordering};
use core::time::Duration;
use futures_lite::future;
use redlock_adapter::task::Redlock;
use redlock_async_std::AsyncIo;
use redlock_blocking::Instant;
use redlock_proof::simulate::Dice;
use redlock_tokio::Tokio;
use serde::{Deserialize, Serialize};
use std::io::{self, Read as _};
use std::path::PathBuf;
use std::thread;

use adapter::Client;
pub(crate) use commands::Errand;
pub(crate) use plan::RESOURCES;

/// A call that takes so much longer than it may has got stuck. Far above what a process that is stopped now and then needs.
const STUCK: Duration = Duration::from_secs(20);

/// Files that the process itself and its runtime have, when no client is left: the standard streams, the record, and what
/// a runtime waits on.
const MOST_FILES: usize = 16;
/// Threads, likewise: its main one, the one that waits for orders, and a runtime's.
const MOST_THREADS: usize = 8;

/// What a worker is told.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Orders {
    pub(crate) process: u32,
    pub(crate) flavour: Flavour,
    pub(crate) record: PathBuf,
    /// The `redlock` to be used, by those who use it.
    pub(crate) command: PathBuf,
    pub(crate) seed: u64,
    /// How many locks it keeps, in a day of operations; otherwise 0.
    pub(crate) keeps: u32,
    /// Whether nodes forget, so that locks vanish before their time.
    pub(crate) is_forgetful: bool,
    /// Whether most acquires are shared.
    pub(crate) has_readers: bool,
    /// Whether it also runs jobs and holds long locks.
    pub(crate) has_failovers: bool,
    pub(crate) nodes: Vec<String>,
}

/// What the actors of a worker share.
#[derive(Debug)]
struct Work {
    orders: Orders,
    recorder: Recorder,
    is_over: AtomicBool,
}

/// Works until its standard input ends.
///
/// # Errors
///
/// Those of the system.
pub(crate) fn work(orders: Orders) -> io::Result<()> {
    end_with_parent();
    let recorder = Recorder::open(&orders.record)?;
    let work = Arc::new(Work { orders, recorder, is_over: AtomicBool::new(false) });
    let listening = Arc::clone(&work);
    thread::Builder::new().name("orders".into()).spawn(move || {
        let _ended = io::stdin().read(&mut [0]);
        listening.is_over.store(true, Ordering::SeqCst);
    })?;
    match work.orders.flavour {
        Flavour::AsyncStd => smol::block_on(work.act::<Redlock<AsyncIo>>()),
        Flavour::Blocking => {
            work.act_on_threads(|actor| future::block_on(actor.act::<redlock_blocking::Redlock>()))
        }
        Flavour::Command if work.orders.keeps > 0 => work.act_on_threads(keepers::keep_by_command),
        Flavour::Command => work.act_on_threads(|actor| match actor.role {
            Role::Contend => commands::act(actor),
            Role::RunJobs => failover::run_jobs_by_command(actor),
            Role::Lead => {}
        }),
        Flavour::TokioCurrent => {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(work.act::<Redlock<Tokio>>());
        }
        Flavour::TokioMulti => {
            let runtime =
                tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
            runtime.block_on(work.act::<Redlock<Tokio>>());
        }
    }
    work.look_for_leaks();
    Ok(())
}

impl Work {
    /// All actors at once, on this thread.
    async fn act<C: Client>(self: &Arc<Self>) {
        let executor = smol::LocalExecutor::new();
        let tasks: Vec<_> = self.actors().into_iter().map(|actor| executor.spawn(actor.act::<C>())).collect();
        for task in tasks {
            executor.run(task).await;
        }
    }

    /// Each actor on a thread of its own.
    fn act_on_threads(self: &Arc<Self>, act: fn(Actor)) {
        let threads: Vec<_> =
            self.actors().into_iter().map(|actor| thread::spawn(move || act(actor))).collect();
        for actor in threads {
            if let Err(panic) = actor.join() {
                std::panic::resume_unwind(panic);
            }
        }
    }

    /// Clients that were closed leave nothing behind, however many there were.
    fn look_for_leaks(&self) {
        let start = clock::now();
        for (folder, most) in [("/proc/self/fd", MOST_FILES), ("/proc/self/task", MOST_THREADS)] {
            let count = || std::fs::read_dir(folder).map_or(0, Iterator::count);
            while count() > most {
                if clock::now().saturating_duration_since(start) > STUCK {
                    self.broken(format!("{} entries are left in {folder}; the limit is {most}", count()));
                    break;
                }
                thread::sleep(Duration::from_millis(5));
            }
        }
    }

    /// Tells of something that must not be.
    fn broken(&self, text: String) {
        self.recorder.write(clock::now(), What::Broken { process: self.orders.process, text });
    }

    fn actors(self: &Arc<Self>) -> Vec<Actor> {
        let mut dice = Dice::seeded(self.orders.seed);
        let extra = self.orders.has_failovers.then_some([Role::RunJobs, Role::Lead]).into_iter().flatten();
        let actor = |(number, role)| Actor {
            work: Arc::clone(self),
            number,
            role,
            grants: 0,
            dice: Dice::seeded(dice.seed()),
        };
        (0..).zip([Role::Contend; 2].into_iter().chain(extra)).map(actor).collect()
    }
}

#[derive(Clone, Copy, Debug)]
enum Role {
    /// Acquires short locks in every style.
    Contend,
    RunJobs,
    /// Holds locks that outlast a failover.
    Lead,
}

/// One who wants the lock, again and again.
#[derive(Debug)]
struct Actor {
    work: Arc<Work>,
    number: u32,
    role: Role,
    grants: u32,
    dice: Dice<'static>,
}

impl Actor {
    async fn act<C: Client>(self) {
        match self.role {
            Role::Contend if self.work.orders.keeps > 0 => keepers::keep::<C>(self).await,
            Role::Contend => actor::act::<C>(self).await,
            Role::RunJobs => failover::run_jobs::<C>(self).await,
            Role::Lead => failover::lead::<C>(self).await,
        }
    }

    /// Returns the actor's latest grant.
    fn grant(&self) -> Grant {
        Grant { process: self.work.orders.process, actor: self.number, number: self.grants }
    }

    fn is_over(&self) -> bool {
        self.work.is_over.load(Ordering::SeqCst)
    }

    fn broken(&self, text: String) {
        self.work.broken(text);
    }

    /// Looks whether a call that may take so long came back in time.
    fn in_time(&self, what: &str, start: Instant, most: Duration) {
        let took = clock::now().saturating_duration_since(start);
        if took > most.saturating_add(STUCK) {
            self.broken(format!("{what} took {took:?}; the limit is {most:?}"));
        }
    }
}
