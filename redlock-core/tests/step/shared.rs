//! Shared locks, with whole clients and the shipped scripts in virtual time.

use std::time::Duration;

use redlock_core::{
    AcquireError, AcquireErrorKind, AcquireRequest, Config, Event, Instant, InvalidArgument,
    LockId, NodeId, OperationId,
};
use redlock_sim::{Condition, Dialect, Link, Random, World};

use crate::harness::{WorldExt, decode, ms, world_with_servers};

const ROUND_TRIP: Duration = Duration::from_millis(2);
const LEASES: &[u8] = b"doc:redlock-readers";

/// One acquire. It is released `hold` after its grant.
#[derive(Debug)]
struct Job {
    client: usize,
    operation: OperationId,
    is_shared: bool,
    hold: Duration,
    requested: Instant,
    granted: Option<Instant>,
    lock: Option<LockId>,
    error: Option<AcquireError>,
}

impl Job {
    fn release_at(&self) -> Option<Instant> {
        self.lock
            .and(self.granted)
            .map(|at| at.saturating_add(self.hold))
    }
}

struct Rig {
    world: World,
    clients: usize,
    jobs: Vec<Job>,
}

impl Rig {
    fn new(nodes: usize, clients: usize) -> Self {
        Self::with_queue(nodes, clients, true)
    }

    fn with_queue(nodes: usize, clients: usize, wake_ups: bool) -> Self {
        let mut world = world_with_servers(7, nodes, Dialect::Redis84);
        let link = Link {
            latency: ROUND_TRIP / 2,
            jitter: Duration::ZERO,
            ..Link::default()
        };
        world.set_default_link(link);

        let config = Config::builder()
            .nodes((0..nodes).map(|node| format!("n{node}")))
            .wake_ups(wake_ups);
        world.add_clients(clients, config.default_wait(ms(60_000)));
        world.run_for(ms(100));

        Self {
            world,
            clients,
            jobs: Vec::new(),
        }
    }

    fn start(
        &mut self,
        client: usize,
        hold: u64,
        options: impl FnOnce(AcquireRequest) -> AcquireRequest,
    ) -> usize {
        let request = options(self.world.request("doc"));
        let is_shared = request.is_shared();
        let requested = self.world.now();
        let operation = self.world.acquire(client, request).unwrap();
        self.jobs.push(Job {
            client,
            operation,
            is_shared,
            hold: ms(hold),
            requested,
            granted: None,
            lock: None,
            error: None,
        });
        self.jobs.len() - 1
    }

    fn read(&mut self, client: usize, hold: u64) -> usize {
        self.start(client, hold, AcquireRequest::shared)
    }

    fn write(&mut self, client: usize, hold: u64) -> usize {
        self.start(client, hold, |request| request)
    }

    /// Advances the time, and checks at each grant that a writer is alone.
    fn run(&mut self, millis: u64) {
        let end = self.world.now().saturating_add(ms(millis));
        while self.world.now() < end {
            for client in 0..self.clients {
                self.take_events(client);
            }

            let now = self.world.now();
            for job in self
                .jobs
                .iter_mut()
                .filter(|job| job.release_at().is_some_and(|at| at <= now))
            {
                self.world.release(job.client, job.lock.take().unwrap());
            }

            let next = self
                .jobs
                .iter()
                .filter_map(Job::release_at)
                .fold(end, Instant::min);
            self.world.step_or_advance_to(next);
        }
    }

    fn take_events(&mut self, client: usize) {
        for (at, event) in self.world.take_events(client) {
            let find = |id| {
                self.jobs
                    .iter()
                    .position(|job| (job.client, job.operation) == (client, id))
                    .unwrap()
            };
            match event {
                Event::Acquired {
                    operation, lock, ..
                } => {
                    let job = find(operation);
                    let conflicts =
                        |other: &usize| !(self.jobs[job].is_shared && self.jobs[*other].is_shared);
                    assert!(
                        !self.holders().iter().any(conflicts),
                        "job {job} of {:#?}",
                        self.jobs
                    );
                    self.jobs[job].granted = Some(at);
                    self.jobs[job].lock = Some(lock);
                }
                Event::AcquireFailed { operation, error } => {
                    let job = find(operation);
                    self.jobs[job].error = Some(error);
                }
                _ => {}
            }
        }
    }

    fn holders(&self) -> Vec<usize> {
        let holds = |job: &Job| {
            job.lock
                .is_some_and(|lock| self.world.is_held(job.client, lock))
        };
        (0..self.jobs.len())
            .filter(|job| holds(&self.jobs[*job]))
            .collect()
    }

    #[track_caller]
    fn waited(&self, job: usize) -> Duration {
        self.jobs[job]
            .granted
            .expect("not granted")
            .saturating_duration_since(self.jobs[job].requested)
    }

    #[track_caller]
    fn error(&self, job: usize) -> &AcquireError {
        self.jobs[job].error.as_ref().expect("not failed")
    }

    fn delete(&mut self, node: usize, key: &[u8]) {
        assert!(
            self.world
                .with_server(node, |server, now| server.remove(key, now))
                .unwrap()
        );
    }

    #[track_caller]
    fn assert_no_keys(&self) {
        assert!(self.world.has_no_keys());
    }
}

#[test]
fn uncontended_readers_take_one_round_trip() {
    for nodes in [1, 3, 5] {
        let mut rig = Rig::new(nodes, 2);
        let readers = [0, 0, 0, 1].map(|client| rig.read(client, 50));
        rig.run(100);
        assert_eq!(readers.map(|reader| rig.waited(reader)), [ROUND_TRIP; 4]);
        rig.assert_no_keys();
    }
}

#[test]
fn exclusive_lock_is_one_set_and_one_delete() {
    let mut rig = Rig::new(1, 1);
    rig.read(0, 5);
    rig.run(20);

    rig.world.keep_sent(0);
    let writer = rig.write(0, 5);
    rig.run(20);
    assert_eq!(rig.waited(writer), ROUND_TRIP);

    let sent: Vec<u8> = rig
        .world
        .take_sent(0)
        .into_iter()
        .flat_map(|(_, payload)| payload)
        .collect();
    let commands = decode(&sent);
    let names = commands
        .iter()
        .map(|command| str::from_utf8(&command[0]).unwrap());
    assert_eq!(names.collect::<Vec<_>>(), ["SET", "DELEX"]);
}

#[test]
fn busy_readers_delay_a_writer_by_one_hold() {
    for (nodes, clients) in [(1, 50), (3, 1), (5, 10)] {
        let mut rig = Rig::new(nodes, clients);
        let mut writer = 0;
        for reader in 0..150 {
            if reader == 60 {
                assert!(rig.holders().len() >= 49);
                writer = rig.write(0, 10);
            }
            rig.read(reader % clients, 100);
            rig.run(2);
        }
        rig.run(200);

        assert!(
            rig.waited(writer) <= ms(100) + ROUND_TRIP * 4,
            "{:?}",
            rig.waited(writer)
        );
        assert!((0..rig.jobs.len()).all(|job| rig.waited(job) <= ms(110) + ROUND_TRIP * 8));
        rig.assert_no_keys();
    }
}

#[test]
fn readers_run_together_and_never_pass_a_writer() {
    for (clients, wake_ups) in [
        ([0, 1, 2, 3, 4, 5], true),
        ([0, 1, 2, 2, 3, 2], true),
        ([0; 6], true),
        ([0; 6], false),
    ] {
        let mut rig = Rig::with_queue(3, 6, wake_ups);
        for (client, kind) in clients.into_iter().zip("rwrrwr".chars()) {
            rig.start(client, 2_000, |request| {
                if kind == 'r' {
                    request.shared()
                } else {
                    request
                }
            });
            rig.run(200);
        }

        for holders in [&[0][..], &[1], &[2, 3], &[4], &[5]] {
            assert_eq!(rig.holders(), holders, "{clients:?}, {wake_ups}");
            rig.run(2_000);
        }
        rig.assert_no_keys();
    }
}

#[test]
fn random_arrivals_are_served_in_order() {
    const CLIENTS: usize = 8;
    for seed in 0..150 {
        let mut random = Random::new(seed);
        let nodes: u8 = random.pick(&[1, 3, 5]);
        let mut rig = Rig::new(nodes.into(), CLIENTS);
        for client in 0..CLIENTS {
            for node in (0..nodes).map(NodeId::new) {
                let link = Link {
                    latency: ROUND_TRIP / random.pick(&[2, 4, 20]),
                    ..Link::default()
                };
                rig.world.set_link(client, node, link);
            }

            let hold = random.pick(&[0, 3, 40]);
            rig.start(client, hold, |request| {
                if random.index(3) > 0 {
                    request.shared()
                } else {
                    request
                }
            });
            rig.run(random.pick(&[0, 0, 1, 10]));
        }
        rig.run(1_000);

        for job in &rig.jobs {
            let granted = job
                .granted
                .unwrap_or_else(|| panic!("seed {seed}: {job:?} starved"));
            let mut free_at = job.requested;
            for before in rig
                .jobs
                .iter()
                .filter(|other| other.granted.is_some_and(|at| at < granted))
            {
                // A writer's first `SET` ignores the queue, and can find the key free after a split
                // vote.
                let found_free = !before.is_shared
                    && before.granted <= Some(before.requested.saturating_add(ROUND_TRIP));
                let overtook =
                    !found_free && before.requested > job.requested.saturating_add(ROUND_TRIP * 3);
                assert!(
                    !overtook || (job.is_shared && before.is_shared),
                    "seed {seed}: {before:?} passed {job:?}"
                );
                free_at = free_at.max(before.granted.unwrap().saturating_add(before.hold));
            }

            assert!(
                granted <= free_at.saturating_add(ROUND_TRIP * 20),
                "seed {seed}: {job:?}, free at {free_at:?}"
            );
        }
        rig.assert_no_keys();
    }
}

#[test]
fn readers_proceed_when_the_writer_ahead_gives_up() {
    for writer in [0, 1] {
        let mut rig = Rig::new(3, 2);
        rig.read(0, 5_000);
        rig.run(10);
        rig.start(writer, 1, |request| request.wait(ms(100)));
        rig.run(10);

        let refused = rig.start(0, 1, |request| request.shared().try_once());
        let reader = rig.read(0, 1);
        rig.run(400);

        assert_eq!(rig.error(1).held_here, writer == 0);
        assert_eq!(rig.error(refused).kind, AcquireErrorKind::Contended);
        assert!(rig.waited(reader) >= ms(90));
    }
}

/// The faulty node is the nearest, so it has rejected each join before the others answer.
#[test]
fn reader_is_admitted_beside_a_node_that_rejects_its_entry() {
    let mut rig = Rig::new(3, 3);
    let near = Link {
        latency: ROUND_TRIP / 10,
        ..Link::default()
    };
    rig.world.set_link(2, NodeId::new(0), near);
    rig.world.with_server(0, |server, _| {
        server.set_condition(Some(Condition::Noreplicas));
    });

    rig.read(0, 5_000);
    rig.run(10);
    rig.start(1, 1, |request| request.wait(ms(100)));
    rig.run(50);
    let reader = rig.read(2, 1);
    rig.run(6_000);

    let waited = rig.waited(reader);
    let commands = rig.world.servers()[1].log().len();
    assert!(
        waited < ms(500) && commands < 100,
        "{waited:?}, {commands} commands"
    );
}

/// The nearest node admits the reader while its commands to the others are unanswered. A later
/// writer is then first there.
#[test]
fn reader_asks_slower_nodes_for_admission_too() {
    for delay in 0..20 {
        let mut rig = Rig::new(3, 4);
        for (node, latency) in [(1, 2), (2, 3)] {
            let link = Link {
                latency: ms(latency),
                jitter: Duration::ZERO,
                ..Link::default()
            };
            rig.world.set_link(2, NodeId::new(node), link);
        }

        rig.read(0, 5_000);
        rig.run(10);
        rig.start(1, 1, |request| request.wait(ms(100)));
        rig.run(50);

        let reader = rig.read(2, 1);
        rig.run(50 + delay);
        rig.write(3, 1);
        rig.run(1_000);

        assert!(
            rig.waited(reader) <= ms(50) + ROUND_TRIP * 10,
            "{delay} ms: {:?}",
            rig.waited(reader)
        );
    }
}

#[test]
fn cancelled_reader_leaves_nothing_behind() {
    for (client, delay) in [0, 1]
        .into_iter()
        .flat_map(|client| (0..12).map(move |delay| (client, delay)))
    {
        let mut rig = Rig::new(3, 2);
        rig.write(0, 7);
        rig.run(1);
        let reader = rig.read(client, 1);
        rig.run(delay);
        rig.world.with_client(client, |engine, now| {
            engine.cancel(rig.jobs[reader].operation, now)
        });
        rig.run(50);
        rig.assert_no_keys();
    }
}

#[test]
fn dead_reader_blocks_a_writer_only_for_its_own_ttl() {
    for (other_ttl, other_hold, expected) in [(30_000, 100, 1_000), (600, 5_000, 5_000)] {
        let mut rig = Rig::new(3, 3);
        rig.start(0, 60_000, |request| request.shared().ttl(ms(1_000)));
        rig.start(1, other_hold, |request| {
            request
                .shared()
                .ttl(ms(other_ttl))
                .auto_renew(Duration::MAX)
        });
        rig.run(5);

        rig.world.crash_client(0);
        let writer = rig.write(2, 1);
        rig.run(6_000);

        assert!(
            rig.waited(writer).abs_diff(ms(expected)) <= ROUND_TRIP * 5,
            "{:?}",
            rig.waited(writer)
        );
        rig.assert_no_keys();
    }
}

#[test]
fn r15_reader_repairs_each_node_while_a_writer_waits() {
    for key in [b"doc", LEASES] {
        let mut rig = Rig::new(3, 2);
        let reader = rig.start(0, 60_000, |request| {
            request.shared().ttl(ms(900)).auto_renew(Duration::MAX)
        });
        rig.run(10);
        rig.write(1, 1);
        for node in 0..3 {
            rig.delete(node, key);
            rig.run(3_000);
            assert_eq!(rig.holders(), [reader]);
        }
    }
}

#[test]
fn evicted_leases_still_exclude_writers() {
    let mut rig = Rig::new(1, 3);
    rig.read(0, 60_000);
    rig.read(1, 20);
    rig.run(10);
    rig.delete(0, LEASES);
    rig.start(1, 1, |request| request.shared().ttl(ms(100)));
    let writer = rig.write(2, 1);
    rig.run(11_000);
    assert!(rig.waited(writer) >= ms(9_990));
}

#[test]
fn recreated_key_does_not_hide_a_loss() {
    let mut rig = Rig::new(1, 2);
    let renewed = rig.start(0, 60_000, |request| {
        request.shared().auto_renew(Duration::MAX)
    });
    let watched = rig.start(0, 60_000, |request| request.shared().watch_loss());
    rig.read(1, 10);
    rig.run(50);
    assert_eq!(rig.holders(), [renewed, watched]);
    rig.delete(0, b"doc");
    rig.run(10);
    assert_eq!(rig.holders(), [renewed]);
    let new = rig.read(1, 60_000);
    rig.run(4_000);
    assert_eq!(rig.holders(), [new]);
}

#[test]
fn foreign_data_in_the_readers_key_is_kept() {
    for is_queued in [false, true] {
        let mut rig = Rig::new(1, 2);
        rig.world
            .with_server(0, |server, now| server.put(LEASES, b"data", None, now));
        if is_queued {
            rig.write(1, 50);
            rig.run(10);
        }

        let reader = rig.read(0, 1);
        rig.run(1_000);
        assert!(
            rig.error(reader)
                .to_string()
                .contains("doc:redlock-readers"),
            "{}",
            rig.error(reader)
        );
        assert_eq!(
            rig.world.servers()[0]
                .value(LEASES, rig.world.now())
                .unwrap(),
            b"data"
        );

        rig.delete(0, LEASES);
        rig.assert_no_keys();
    }
}

#[test]
fn r12_options_for_exclusive_locks_send_nothing() {
    let mut rig = Rig::new(1, 1);
    rig.world.keep_sent(0);
    for (option, request) in [
        ("fenced", rig.world.request("doc").fenced()),
        ("at_least", rig.world.request("doc").at_least(ms(1))),
        (
            "several resources",
            AcquireRequest::all(["a", "b"], [1; 16]),
        ),
        (
            "adopt",
            AcquireRequest::adopt(&format!("lock,1000,{:040},doc", 1), [1; 16]),
        ),
    ] {
        let job = rig.start(0, 1, |_| request.shared());
        rig.run(10);
        assert_eq!(
            rig.error(job).kind,
            AcquireErrorKind::Invalid(InvalidArgument::NotWithShared { option })
        );
    }

    assert!(rig.world.take_sent(0).is_empty());
}

#[test]
fn later_writers_do_not_inherit_a_ticket() {
    for nodes in [1, 3] {
        let mut rig = Rig::new(nodes, 3);
        rig.read(0, 60_000);
        rig.run(10);
        rig.start(1, 1, |request| request.wait(ms(1_000)));
        rig.run(300);
        let reader = rig.read(2, 1);
        for _ in 0..5 {
            rig.run(400);
            rig.start(1, 1, |request| request.wait(ms(1_000)));
        }
        assert!(
            rig.waited(reader) <= ms(700) + ROUND_TRIP * 5,
            "{:?}",
            rig.waited(reader)
        );
    }
}

#[test]
fn r15_writer_repairs_a_node_while_readers_wait() {
    for (seed, arrival_gap) in (0..10).flat_map(|seed| [(seed, 20), (seed, 400)]) {
        let mut rig = Rig::new(3, 6);
        let mut random = Random::new(seed);
        for (client, node) in
            (1..6).flat_map(|client| (0..3).map(move |node| (client, NodeId::new(node))))
        {
            let link = Link {
                latency: ms(random.pick(&[1, 2, 3, 5])),
                ..Link::default()
            };
            rig.world.set_link(client, node, link);
        }

        rig.start(0, 600_000, |request| {
            request.ttl(ms(3_000)).auto_renew(Duration::MAX)
        });
        rig.run(10);
        let value =
            |rig: &Rig, node: usize| rig.world.servers()[node].value(b"doc", rig.world.now());

        rig.delete(2, b"doc");
        for reader in 0..6_000 / arrival_gap {
            rig.read(1 + usize::try_from(reader % 5).unwrap(), 1);
            rig.run(if reader < 5 { 1 } else { arrival_gap });
            if value(&rig, 2) == value(&rig, 0) {
                break;
            }
        }

        assert_eq!(
            value(&rig, 2),
            value(&rig, 0),
            "seed {seed}, a reader every {arrival_gap} ms"
        );
    }
}

#[test]
fn watching_reader_reads_about_once_a_second() {
    let mut rig = Rig::new(1, 2);
    let watched = rig.start(0, 60_000, |request| {
        request.shared().ttl(ms(60_000)).watch_loss()
    });
    rig.world.keep_sent(0);

    for _ in 0..200 {
        rig.read(1, 10);
        rig.run(50);
    }

    let sent: Vec<u8> = rig
        .world
        .take_sent(0)
        .into_iter()
        .flat_map(|(_, payload)| payload)
        .collect();
    let reads = str::from_utf8(&sent).unwrap().matches("GETRANGE").count();
    assert!((10..=18).contains(&reads), "{reads}");
    assert_eq!(rig.holders(), [watched]);

    rig.delete(0, b"doc");
    rig.run(1_010);
    assert_eq!(rig.holders(), [0; 0]);
}

/// Another client waits, so the last writer joins the server queues without trying the key first.
#[test]
fn reader_stays_ahead_of_its_clients_next_writer_behind_a_rival() {
    for nodes in [1, 3] {
        let mut rig = Rig::new(nodes, 2);

        // A client that has waited once is subscribed, so the nodes notify it of the rival.
        rig.write(1, 50);
        rig.run(10);
        let holder = rig.write(0, 1_000);
        rig.run(100);

        let rival = rig.write(1, 1_000);
        rig.run(100);
        let reader = rig.read(0, 1_000);
        let writer = rig.write(0, 1_000);

        for job in [holder, rival, reader, writer] {
            assert_eq!(rig.holders(), [job], "{nodes} nodes");
            rig.run(1_000);
        }
        rig.assert_no_keys();
    }
}
