//! Everything that things can be done to. Whatever is done has an end, which those know to whom it is done: `tend` brings back
//! whose time is over.

use crate::chaos::Target;
use crate::clock;
use crate::record::{Health, Recorder, What};
use crate::server::Server;
use crate::worker::RESOURCES;
use crate::workers::Workers;
use alloc::collections::BTreeMap;
use core::time::Duration;
use redlock_blocking::Instant;
use redlock_proof::simulate::Dice;
use redlock_test::{Program, Proxy};
use std::path::PathBuf;
use std::{io, thread};

/// Between two looks at what is left.
const SOON: Duration = Duration::from_millis(50);

/// All of it.
#[derive(Debug)]
pub(crate) struct World {
    pub(crate) servers: Vec<Server>,
    /// For each server the replica that is about to take its place.
    pub(crate) replicas: Vec<Option<Server>>,
    /// Whose servers they may be.
    pub(crate) programs: Vec<Program>,
    /// Where servers have their folders.
    pub(crate) folder: PathBuf,
    pub(crate) proxies: Vec<Proxy>,
    /// How each node was when that was written down last.
    pub(crate) health: Vec<Health>,
    pub(crate) workers: Workers,
    pub(crate) recorder: Recorder,
    pub(crate) dice: Dice<'static>,
    /// What is to be done when, of things that take several steps.
    pub(crate) agenda: Vec<(Instant, &'static str, Target)>,
    /// How often each thing was done.
    pub(crate) done: BTreeMap<&'static str, u64>,
}

impl World {
    pub(crate) fn new(
        servers: Vec<Server>,
        programs: Vec<Program>,
        folder: PathBuf,
        proxies: Vec<Proxy>,
        workers: Workers,
        recorder: Recorder,
        dice: Dice<'static>,
    ) -> Self {
        let replicas = servers.iter().map(|_| None).collect();
        let health = vec![Health::Ill; servers.len()];
        let (agenda, done) = (Vec::new(), BTreeMap::new());
        Self { servers, replicas, programs, folder, proxies, health, workers, recorder, dice, agenda, done }
    }

    /// A moment passes: what was begun goes on, and whose time is over comes back.
    ///
    /// # Errors
    ///
    /// Those of the system, which cannot start a process.
    pub(crate) fn tend(&mut self) -> io::Result<()> {
        let now = clock::now();
        for (_, name, target) in self.agenda.extract_if(.., |(at, ..)| *at <= now).collect::<Vec<_>>() {
            self.act(name, target);
        }
        for server in self.servers.iter_mut().chain(self.replicas.iter_mut().flatten()) {
            server.tend()?;
        }
        self.promote();
        self.workers.tend(&mut self.dice)?;
        self.look_at_nodes();
        Ok(())
    }

    /// The time of everything is over.
    pub(crate) fn mend(&mut self) {
        self.agenda.clear();
        for replica in self.replicas.iter_mut().filter_map(Option::take) {
            replica.retire();
        }
        self.servers.iter_mut().for_each(Server::mend);
        self.proxies.iter().for_each(Proxy::heal);
        self.workers.mend();
    }

    /// Whether everything is as it should be.
    pub(crate) fn is_well(&self) -> bool {
        self.health.iter().all(|health| *health == Health::Well)
            && self.replicas.iter().all(Option::is_none)
            && self.workers.are_well()
            && self.agenda.is_empty()
    }

    /// Lets clients through to the servers that they may reach, and writes down how the nodes are.
    pub(crate) fn look_at_nodes(&mut self) {
        let nodes = self.servers.iter().zip(&self.proxies).zip(&mut self.health);
        for (node, ((server, proxy), known)) in nodes.enumerate() {
            proxy.set_target((!server.is_away()).then(|| server.addr()));
            let health = match (server.is_away(), server.is_well() && proxy.is_healthy()) {
                (true, _) => Health::Away,
                (false, false) => Health::Ill,
                (false, true) => Health::Well,
            };
            if health != core::mem::replace(known, health) {
                self.recorder.write(clock::now(), What::Node { node, health });
            }
        }
    }

    /// Puts replicas that have all that there is in the place of their servers.
    fn promote(&mut self) {
        let nodes = self.servers.iter_mut().zip(&mut self.replicas).zip(&self.proxies);
        for ((server, slot), proxy) in nodes {
            let Some(replica) = slot.take_if(|replica| replica.is_in_step()) else { continue };
            proxy.set_target(None);
            core::mem::replace(server, replica).retire();
            server.promote();
        }
    }

    /// Looks, after everyone has gone, whether locks are left on nodes beyond the time of any ttl.
    pub(crate) fn look_for_locks(&self, patience: Duration) {
        self.look_for(&format!("EXISTS {}", RESOURCES.join(" ")), ":0\r\n", patience);
    }

    /// Looks, after a day of operations, whether any of its locks is left.
    pub(crate) fn look_for_kept_locks(&self, patience: Duration) {
        // Their fences' counters stay.
        self.look_for("KEYS day-*[0-9]", "*0\r\n", patience);
    }

    fn look_for(&self, line: &str, nothing: &str, patience: Duration) {
        let until = clock::now().saturating_add(patience);
        for (node, server) in self.servers.iter().enumerate() {
            while !server.says(line, nothing) {
                if clock::now() >= until {
                    let said = server.ask(line, SOON).unwrap_or_else(|| server.last_words());
                    let text = format!("server {node} still has locks after all workers have exited: {said}");
                    self.recorder.write(clock::now(), What::Broken { process: 0, text });
                    break;
                }
                thread::sleep(SOON);
            }
        }
    }
}
