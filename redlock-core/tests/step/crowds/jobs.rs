//! Callers that each wait for a slot, hold it for the length of a job, and release it.

use crate::harness::*;
use redlock_core::{
    AcquireError, AcquireRequest, Config, ConfigBuilder, Event, Fence, Instant, LockId, OperationId,
};
use redlock_sim::{Dialect, Link, World};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

pub(super) const HOUR: Duration = ms(3_600_000);

/// The time from a command to its reply, without the jitter.
pub(super) const ROUND_TRIP: Duration = ms(2);

#[derive(Debug)]
pub(super) struct Grant {
    pub(super) slot: String,
    pub(super) ttl: Duration,
    pub(super) fence: Option<Fence>,
}

#[derive(Debug)]
pub(super) struct Caller {
    client: usize,
    operation: OperationId,
    start: Instant,
    job: Duration,
    /// The time until the result.
    pub(super) waited: Duration,
    pub(super) result: Option<Result<Grant, AcquireError>>,
}

pub(super) struct Jobs {
    pub(super) world: World,
    /// In arrival order.
    pub(super) callers: Vec<Caller>,
    /// The indices of the callers, in the order of their grants.
    pub(super) served: Vec<usize>,
    pending: BTreeMap<(usize, OperationId), usize>,
    releases: BTreeSet<(Instant, usize, LockId)>,
}

pub(super) fn names(slots: Range<usize>) -> Vec<String> {
    slots.map(|slot| format!("slot:{slot}")).collect()
}

impl Jobs {
    const CLIENTS: usize = 2;

    pub(super) fn new(nodes: usize) -> Self {
        Self::with(nodes, |config| config)
    }

    pub(super) fn with(nodes: usize, options: impl FnOnce(ConfigBuilder) -> ConfigBuilder) -> Self {
        let mut world = world_with_servers(7, nodes, Dialect::Redis84);
        world.set_default_link(Link {
            latency: ROUND_TRIP / 2,
            jitter: ROUND_TRIP / 10,
            ..Link::default()
        });
        world.disable_server_logs();

        let config = Config::builder().nodes((0..nodes).map(|node| format!("s{node}")));
        world.add_clients(Self::CLIENTS, options(config));
        world.run_for(ms(500));
        Self {
            world,
            callers: Vec::new(),
            served: Vec::new(),
            pending: BTreeMap::new(),
            releases: BTreeSet::new(),
        }
    }

    /// Gives the slots to a client that never releases them.
    pub(super) fn occupy(&mut self, slots: &[String]) {
        for server in 0..self.world.servers().len() {
            self.world.with_server(server, |server, now| {
                for slot in slots {
                    server.put(slot.as_bytes(), b"other", Some(HOUR * 2), now);
                }
            });
        }
    }

    /// Takes away the optional permission with which a search skips busy slots.
    pub(super) fn refuse_pttl(&mut self) {
        let error = "NOPERM User u has no permissions to run the 'pttl' command";
        for server in 0..self.world.servers().len() {
            self.world
                .with_server(server, |server, _| server.fail_always("PTTL", error));
        }
    }

    pub(super) fn request(&mut self, slots: &[String]) -> AcquireRequest {
        AcquireRequest::all(slots.iter().cloned(), self.world.entropy()).wait(HOUR)
    }

    /// Starts a caller, and returns its index.
    pub(super) fn start(&mut self, client: usize, request: AcquireRequest, job: Duration) -> usize {
        let start = |engine: &mut redlock_core::Client, now| engine.acquire_any(request, now);
        let operation = self.world.with_client(client, start).unwrap();

        let index = self.callers.len();
        self.pending.insert((client, operation), index);
        self.callers.push(Caller {
            client,
            operation,
            start: self.world.now(),
            job,
            waited: Duration::MAX,
            result: None,
        });
        index
    }

    /// Starts `count` callers of client 0, and returns their indices.
    pub(super) fn crowd(
        &mut self,
        count: usize,
        slots: &[String],
        wait: Duration,
        job: Duration,
    ) -> Range<usize> {
        let first = self.callers.len();
        let request = self.request(slots).wait(wait);
        for _ in 0..count {
            let request = request.clone().entropy(self.world.entropy());
            self.start(0, request, job);
        }
        first..self.callers.len()
    }

    pub(super) fn cancel(&mut self, index: usize) {
        let caller = &self.callers[index];
        self.world.with_client(caller.client, |engine, now| {
            engine.cancel(caller.operation, now);
        });
    }

    pub(super) fn run_for(&mut self, span: Duration) {
        let end = self.world.now().saturating_add(span);
        while self.world.now() < end {
            self.step(end);
        }
    }

    /// Runs until every job has ended, which must take at most `limit`.
    pub(super) fn finish_within(&mut self, limit: Duration) {
        let end = self.world.now().saturating_add(limit);
        while !self.pending.is_empty() || !self.releases.is_empty() {
            assert!(self.world.now() < end, "{} still wait", self.pending.len());
            self.step(end);
        }
    }

    fn step(&mut self, end: Instant) {
        self.collect_results();
        let next = self.releases.first().map_or(end, |(at, ..)| end.min(*at));
        self.world.step_or_advance_to(next);

        while let Some(&(at, client, lock)) = self.releases.first()
            && at <= self.world.now()
        {
            self.releases.pop_first();
            self.world.release(client, lock);
        }
        self.collect_results();
    }

    fn collect_results(&mut self) {
        for client in 0..Self::CLIENTS {
            for (at, event) in self.world.take_events(client) {
                self.on_event(client, at, event);
            }
        }
    }

    fn on_event(&mut self, client: usize, at: Instant, event: Event) {
        let (Event::Acquired { operation, .. } | Event::AcquireFailed { operation, .. }) = event
        else {
            return;
        };
        let index = self
            .pending
            .remove(&(client, operation))
            .expect("one result");
        let caller = &mut self.callers[index];
        caller.waited = at.saturating_duration_since(caller.start);

        if let Event::Acquired { lock, fence, .. } = event {
            let view = self.world.client(client).unwrap().lock(lock).unwrap();
            caller.result = Some(Ok(Grant {
                slot: view.resources().map(String::from_utf8_lossy).collect(),
                ttl: view.ttl(),
                fence,
            }));
            self.served.push(index);
            self.releases
                .insert((at.saturating_add(caller.job), client, lock));
        } else if let Event::AcquireFailed { error, .. } = event {
            caller.result = Some(Err(error));
        }
    }

    pub(super) fn grant(&self, index: usize) -> &Grant {
        match &self.callers[index].result {
            Some(Ok(grant)) => grant,
            other => panic!("caller {index}: {other:?}"),
        }
    }

    pub(super) fn error(&self, index: usize) -> &AcquireError {
        match &self.callers[index].result {
            Some(Err(error)) => error,
            other => panic!("caller {index}: {other:?}"),
        }
    }

    pub(super) fn assert_all_served(&self) {
        for index in 0..self.callers.len() {
            self.grant(index);
        }
    }
}
