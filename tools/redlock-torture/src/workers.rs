//! The processes of the workers, as their parent sees them.

use crate::clock;
use crate::options::Plant;
use crate::record::{Flavour, Recorder, What};
use crate::worker::Orders;
use core::time::Duration;
use redlock_blocking::Instant;
use redlock_proof::simulate::Dice;
use rustix::process::{Pid, Signal, kill_process};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::{fs, io, thread};

/// Where a worker is, or will be.
#[derive(Debug)]
enum Place {
    Taken(Worker),
    /// Somebody comes then.
    Vacant(Instant),
}

/// A worker that runs.
#[derive(Debug)]
struct Worker {
    /// Its number, which no other ever has.
    process: u32,
    /// Until when it is stopped, if it is.
    stopped: Option<Instant>,
    child: Child,
    /// It works until this is closed.
    orders: Option<ChildStdin>,
}

/// What is common to all of them.
#[derive(Debug)]
pub(crate) struct School {
    pub(crate) recorder: Recorder,
    /// Where the worker of each place finds the nodes.
    pub(crate) nodes: Vec<Vec<String>>,
    /// The `redlock` of those that use it.
    pub(crate) command: PathBuf,
    pub(crate) record: PathBuf,
    pub(crate) plant: Option<Plant>,
    pub(crate) has_readers: bool,
    pub(crate) has_failovers: bool,
    /// How many locks each keeps, in a day of operations; otherwise 0.
    pub(crate) keeps: u32,
    /// What makes up that names lead nowhere, while there is this file.
    pub(crate) shim: Option<PathBuf>,
    pub(crate) nameless: PathBuf,
}

/// All workers.
#[derive(Debug)]
pub(crate) struct Workers {
    pub(crate) school: School,
    places: Vec<Place>,
    /// How many were started so far.
    started: u32,
    /// Until when names lead nowhere, if they do.
    nameless: Option<Instant>,
}

impl School {
    /// Starts a worker for this place.
    fn start(&self, process: u32, place: usize, dice: &mut Dice<'_>) -> io::Result<Worker> {
        let nodes = self.nodes.get(place).map(Vec::as_slice).unwrap_or_default();
        // So many that their majority is half of all nodes, and for each worker others.
        let known = match self.plant {
            Some(Plant::HalfQuorum) => (nodes.len() / 2 * 2).saturating_sub(1).max(1),
            Some(Plant::Forgetting) | None => nodes.len(),
        };
        let orders = Orders {
            process,
            flavour: flavour(place),
            record: self.record.clone(),
            command: self.command.clone(),
            seed: dice.seed(),
            keeps: self.keeps,
            has_readers: self.has_readers,
            has_failovers: self.has_failovers,
            is_forgetful: self.plant == Some(Plant::Forgetting),
            nodes: nodes.iter().cycle().skip(place * known.div_ceil(2)).take(known).cloned().collect(),
        };
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("work").arg(serde_json::to_string(&orders)?).stdin(Stdio::piped()).stdout(Stdio::null());
        if let Some(shim) = &self.shim {
            command.env("LD_PRELOAD", shim).env("NAMES_HANG", &self.nameless);
        }
        // In a group of its own, so that the terminal's Ctrl-C comes to us alone.
        command.process_group(0);
        let mut child = command.spawn()?;
        let orders = child.stdin.take();
        Ok(Worker { process, stopped: None, child, orders })
    }
}

impl Workers {
    pub(crate) const fn new(school: School) -> Self {
        Self { school, places: Vec::new(), started: 0, nameless: None }
    }

    /// Has somebody come to each place.
    pub(crate) fn open(&mut self) {
        self.places = self.school.nodes.iter().map(|_| Place::Vacant(Instant::ZERO)).collect();
    }

    /// Starts those who are due, and has those go on whose time is over.
    ///
    /// # Errors
    ///
    /// Those of the system.
    pub(crate) fn tend(&mut self, dice: &mut Dice<'_>) -> io::Result<()> {
        self.look_after()?;
        let now = clock::now();
        if self.nameless.take_if(|until| *until <= now).is_some() {
            fs::remove_file(&self.school.nameless)?;
        }
        for (number, place) in self.places.iter_mut().enumerate() {
            match place {
                Place::Taken(worker) => {
                    if worker.stopped.take_if(|until| *until <= now).is_some() {
                        worker.signal(Signal::CONT);
                    }
                }
                Place::Vacant(from) if *from <= now => {
                    self.started += 1;
                    *place = Place::Taken(self.school.start(self.started, number, dice)?);
                }
                Place::Vacant(_) => {}
            }
        }
        Ok(())
    }

    /// Takes away workers that have ended by themselves, and tells of those that failed.
    fn look_after(&mut self) -> io::Result<()> {
        for place in &mut self.places {
            let Place::Taken(worker) = place else { continue };
            if let Some(status) = worker.child.try_wait()? {
                if !status.success() {
                    let text = format!("the worker exited unexpectedly with {status}");
                    let process = worker.process;
                    self.school.recorder.write(clock::now(), What::Broken { process, text });
                }
                *place = Place::Vacant(Instant::MAX);
            }
        }
        Ok(())
    }

    /// The time of everything is over.
    pub(crate) fn mend(&mut self) {
        self.nameless = self.nameless.map(|_| Instant::ZERO);
        for place in &mut self.places {
            match place {
                Place::Taken(worker) => worker.stopped = worker.stopped.map(|_| Instant::ZERO),
                Place::Vacant(from) => *from = Instant::ZERO,
            }
        }
    }

    /// Whether everybody is there, and finds the nodes.
    pub(crate) fn are_well(&self) -> bool {
        let is_taken = |place: &Place| matches!(place, Place::Taken(_));
        self.nameless.is_none() && self.places.iter().all(is_taken)
    }

    /// Any worker, or, half of the time, the one who holds the lock.
    fn victim(&mut self, holder: Option<u32>, dice: &mut Dice<'_>) -> Option<&mut Place> {
        let holder = holder.filter(|_| dice.chance(50));
        let is_it = |place: &&mut Place| match place {
            Place::Taken(worker) => holder.is_none_or(|holder| worker.process == holder),
            Place::Vacant(_) => false,
        };
        let mut candidates: Vec<&mut Place> = self.places.iter_mut().filter(is_it).collect();
        let index = dice.index(candidates.len());
        (index < candidates.len()).then(|| candidates.swap_remove(index))
    }

    /// Stops somebody until then; whom.
    pub(crate) fn stop(&mut self, holder: Option<u32>, until: Instant, dice: &mut Dice<'_>) -> Option<u32> {
        let Some(Place::Taken(worker)) = self.victim(holder, dice) else { return None };
        if worker.stopped.replace(until).is_none() {
            worker.signal(Signal::STOP);
        }
        Some(worker.process)
    }

    /// Kills somebody, in whose place another one comes then; whom.
    pub(crate) fn kill(&mut self, holder: Option<u32>, until: Instant, dice: &mut Dice<'_>) -> Option<u32> {
        let place = self.victim(holder, dice)?;
        let Place::Taken(worker) = core::mem::replace(place, Place::Vacant(until)) else { return None };
        let process = worker.process;
        drop(worker);
        self.school.recorder.write(clock::now(), What::Dead { process });
        Some(process)
    }

    /// Names lead nowhere until then.
    ///
    /// # Errors
    ///
    /// Those of the file system.
    pub(crate) fn lose_names(&mut self, until: Instant) -> io::Result<()> {
        fs::write(&self.school.nameless, "")?;
        self.nameless = Some(until);
        Ok(())
    }

    /// Sends everyone home. Who has not gone in an orderly way by then is killed, and told of.
    ///
    /// # Errors
    ///
    /// Those of the system.
    pub(crate) fn dismiss(&mut self, patience: Duration) -> io::Result<()> {
        let until = clock::now().saturating_add(patience);
        loop {
            self.look_after()?;
            self.places.retain(|place| matches!(place, Place::Taken(_)));
            if self.places.is_empty() || clock::now() >= until {
                break;
            }
            for place in &mut self.places {
                if let Place::Taken(worker) = place {
                    worker.orders = None;
                }
            }
            thread::sleep(Duration::from_millis(5));
        }
        for place in self.places.drain(..) {
            let Place::Taken(worker) = place else { continue };
            let process = worker.process;
            let text = format!("the worker did not exit within {patience:?}");
            self.school.recorder.write(clock::now(), What::Broken { process, text });
            drop(worker);
            self.school.recorder.write(clock::now(), What::Dead { process });
        }
        Ok(())
    }
}

/// What runs the locks of the worker of this place: each kind once, and again.
fn flavour(place: usize) -> Flavour {
    Flavour::ALL.into_iter().cycle().nth(place % Flavour::ALL.len()).unwrap_or(Flavour::Blocking)
}

impl Worker {
    fn signal(&self, signal: Signal) {
        // It was not waited for, so this is still its number.
        let _gone = kill_process(Pid::from_child(&self.child), signal);
    }
}

impl Drop for Worker {
    /// Kills it, and waits until it is gone.
    fn drop(&mut self) {
        let _gone = (self.child.kill(), self.child.wait());
    }
}
