//! Jobs that each acquire a lock, hold it for a while and release it, with a record of the results.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use redlock_core::{AcquireError, AcquireRequest, Event, Fence, Instant, LockId, OperationId};
use redlock_sim::World;

use super::WorldExt;

#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) client: usize,
    pub(crate) requested: Instant,
    pub(crate) hold: Duration,
    pub(crate) is_shared: bool,
    pub(crate) result: Option<Result<Grant, AcquireError>>,
    operation: OperationId,
}

#[derive(Debug)]
pub(crate) struct Grant {
    pub(crate) at: Instant,
    pub(crate) lock: LockId,
    pub(crate) resources: Vec<String>,
    pub(crate) ttl: Duration,
    pub(crate) fence: Option<Fence>,
}

/// When a looping client starts its next job.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// It does not wait for the result of its release.
    Pipelined,
    AfterRelease,
}

struct Loop {
    request: AcquireRequest,
    hold: Duration,
    repeat: Repeat,
    /// The current job. The client may have others outside the loop.
    job: usize,
}

/// Runs jobs, and checks at each grant that only readers share a resource.
pub(crate) struct Jobs {
    pub(crate) world: World,
    /// In arrival order. A job is identified by its index here.
    pub(crate) all: Vec<Job>,
    /// The granted jobs, in the order of their grants.
    pub(crate) served: Vec<usize>,
    /// The clients from this index on have no jobs.
    clients: usize,
    /// By client.
    loops: BTreeMap<usize, Loop>,
    /// The jobs without a result, by client and operation.
    pending: BTreeMap<(usize, OperationId), usize>,
    /// The granted jobs, by the time at which their release is due.
    releases: BTreeSet<(Instant, usize)>,
    /// The same jobs, by resource.
    unreleased: BTreeMap<String, BTreeSet<usize>>,
}

impl Jobs {
    pub(crate) fn new(world: World) -> Self {
        Self {
            world,
            all: Vec::new(),
            served: Vec::new(),
            clients: 0,
            loops: BTreeMap::new(),
            pending: BTreeMap::new(),
            releases: BTreeSet::new(),
            unreleased: BTreeMap::new(),
        }
    }

    // ---- starting ----

    /// Starts a job that releases its lock `hold` after the grant.
    pub(crate) fn start(
        &mut self,
        client: usize,
        request: AcquireRequest,
        hold: Duration,
    ) -> usize {
        let is_shared = request.is_shared();
        let operation = self.world.acquire(client, request);
        self.add(client, operation.unwrap(), hold, is_shared)
    }

    /// Like [`start`](Self::start), for one slot of a semaphore.
    pub(crate) fn start_any(
        &mut self,
        client: usize,
        request: AcquireRequest,
        hold: Duration,
    ) -> usize {
        let is_shared = request.is_shared();
        let operation = self
            .world
            .with_client(client, |engine, now| engine.acquire_any(request, now));
        self.add(client, operation.unwrap(), hold, is_shared)
    }

    /// Makes a client run one job after another. None of them may fail or lose its lock.
    pub(crate) fn start_loop(
        &mut self,
        client: usize,
        request: AcquireRequest,
        hold: Duration,
        repeat: Repeat,
    ) {
        let job = self.start(client, request.clone(), hold);
        self.loops.insert(
            client,
            Loop {
                request,
                hold,
                repeat,
                job,
            },
        );
    }

    fn continue_loop(&mut self, client: usize, released: LockId, moment: Repeat) {
        if let Some(next) = self.loops.get(&client)
            && next.repeat == moment
            && matches!(&self.all[next.job].result, Some(Ok(grant)) if grant.lock == released)
        {
            let request = next.request.clone().entropy(self.world.entropy());
            self.start_loop(client, request, next.hold, moment);
        }
    }

    fn add(
        &mut self,
        client: usize,
        operation: OperationId,
        hold: Duration,
        is_shared: bool,
    ) -> usize {
        let job = self.all.len();
        self.clients = self.clients.max(client + 1);
        self.pending.insert((client, operation), job);
        self.all.push(Job {
            client,
            requested: self.world.now(),
            hold,
            is_shared,
            result: None,
            operation,
        });
        job
    }

    pub(crate) fn cancel(&mut self, job: usize) {
        let job = &self.all[job];
        self.world
            .with_client(job.client, |engine, now| engine.cancel(job.operation, now));
    }

    // ---- running ----

    pub(crate) fn run_for(&mut self, span: Duration) {
        let end = self.world.now().saturating_add(span);
        while self.world.now() < end {
            self.step(end);
        }
    }

    /// Runs until every job has ended, which must take at most `limit`.
    pub(crate) fn finish_within(&mut self, limit: Duration) {
        let end = self.world.now().saturating_add(limit);
        while !self.pending.is_empty() || !self.releases.is_empty() {
            assert!(self.world.now() < end, "{} still wait", self.pending.len());
            self.step(end);
        }
    }

    fn step(&mut self, end: Instant) {
        self.take_events();
        let next = self.releases.first().map_or(end, |(at, _)| end.min(*at));
        self.world.step_or_advance_to(next);

        // A grant must be checked against the holders that release in the same instant.
        self.take_events();
        while let Some(&(at, job)) = self.releases.first()
            && at <= self.world.now()
        {
            self.releases.pop_first();
            self.release(job);
        }
    }

    fn release(&mut self, job: usize) {
        for resource in self.grant(job).resources.clone() {
            self.unreleased.entry(resource).or_default().remove(&job);
        }

        let client = self.all[job].client;
        let lock = self.grant(job).lock;
        self.world.release(client, lock);
        self.continue_loop(client, lock, Repeat::Pipelined);
    }

    fn take_events(&mut self) {
        for client in 0..self.clients {
            for (at, event) in self.world.take_events(client) {
                self.on_event(client, at, event);
            }
        }
    }

    fn on_event(&mut self, client: usize, at: Instant, event: Event) {
        match event {
            Event::AcquireFailed { .. } | Event::Lost { .. }
                if self.loops.contains_key(&client) =>
            {
                panic!("client {client}: {event}");
            }
            Event::Acquired {
                operation,
                lock,
                fence,
                ..
            } => {
                let view = self.world.client(client).unwrap().lock(lock).unwrap();
                let resources = view.resources().map(String::from_utf8_lossy);
                let grant = Grant {
                    at,
                    lock,
                    resources: resources.map(String::from).collect(),
                    ttl: view.ttl(),
                    fence,
                };
                let job = self.take_pending(client, operation);
                self.on_grant(job, grant);
            }
            Event::AcquireFailed { operation, error } => {
                let job = self.take_pending(client, operation);
                self.all[job].result = Some(Err(error));
            }
            Event::Released { lock, .. } => self.continue_loop(client, lock, Repeat::AfterRelease),
            _ => {}
        }
    }

    fn take_pending(&mut self, client: usize, operation: OperationId) -> usize {
        self.pending
            .remove(&(client, operation))
            .expect("one result")
    }

    fn on_grant(&mut self, job: usize, grant: Grant) {
        let new = &self.all[job];
        for resource in &grant.resources {
            for holder in self.holders(resource) {
                let old = &self.all[holder];
                assert!(
                    old.is_shared && new.is_shared,
                    "two holders: {old:?} and {new:?}"
                );
            }
            self.unreleased
                .entry(resource.clone())
                .or_default()
                .insert(job);
        }

        self.served.push(job);
        self.releases
            .insert((grant.at.saturating_add(new.hold), job));
        self.all[job].result = Some(Ok(grant));
    }

    // ---- results ----

    /// Returns the jobs that consider the resource held, in arrival order.
    pub(crate) fn holders(&self, resource: &str) -> Vec<usize> {
        let holds = |job: &usize| {
            self.world
                .is_held(self.all[*job].client, self.grant(*job).lock)
        };
        let unreleased = self.unreleased.get(resource).into_iter().flatten();
        unreleased.copied().filter(holds).collect()
    }

    #[track_caller]
    pub(crate) fn grant(&self, job: usize) -> &Grant {
        match &self.all[job].result {
            Some(Ok(grant)) => grant,
            other => panic!("job {job}: {other:?}"),
        }
    }

    #[track_caller]
    pub(crate) fn error(&self, job: usize) -> &AcquireError {
        match &self.all[job].result {
            Some(Err(error)) => error,
            other => panic!("job {job}: {other:?}"),
        }
    }

    /// Returns the time from a job's request to its grant.
    #[track_caller]
    pub(crate) fn waited(&self, job: usize) -> Duration {
        self.grant(job)
            .at
            .saturating_duration_since(self.all[job].requested)
    }

    /// Returns the number of grants of each client.
    pub(crate) fn grant_counts(&self) -> Vec<u32> {
        let mut counts = vec![0; self.clients];
        for job in &self.served {
            counts[self.all[*job].client] += 1;
        }
        counts
    }

    /// Returns the longest wait of each client, including the waits that have not ended.
    pub(crate) fn longest_waits(&self) -> Vec<Duration> {
        let mut longest = vec![Duration::ZERO; self.clients];
        for (index, job) in self.all.iter().enumerate() {
            let waited = match job.result {
                Some(_) => self.waited(index),
                None => self.world.now().saturating_duration_since(job.requested),
            };
            longest[job.client] = longest[job.client].max(waited);
        }
        longest
    }

    #[track_caller]
    pub(crate) fn assert_all_served(&self) {
        for job in 0..self.all.len() {
            self.grant(job);
        }
    }
}
