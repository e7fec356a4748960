//! The ways in which an acquire can get the lock `job`.

use redlock_core::AcquireRequest;
use redlock_sim::{Condition, Server};

use super::{CALLER, Case, Instant, RIVAL, ROUND_TRIP, ms};

const QUEUE: &[u8] = b"job:redlock-waiting";

pub(super) struct Path {
    pub(super) name: &'static str,
    /// Prepares the path, and returns the caller's job.
    pub(super) start: fn(&mut Case) -> usize,
    /// The time until the grant, which shows that the acquire has taken this path.
    pub(super) millis: u64,
    pub(super) is_for_readers: bool,
}

const fn path(name: &'static str, start: fn(&mut Case) -> usize, millis: u64) -> Path {
    Path {
        name,
        start,
        millis,
        is_for_readers: true,
    }
}

impl Path {
    const fn exclusive(self) -> Self {
        Self {
            is_for_readers: false,
            ..self
        }
    }
}

pub(super) const PATHS: &[Path] = &[
    path("first attempt", first_attempt, 10),
    path("delay", delay, 60),
    path("backlog", backlog, 20),
    path("retry", retry, 120),
    path("local queue", local_queue, 110),
    path("handover", handover, 120),
    path("expiry", expiry, 126),
    path("rejoin", rejoin, 140),
    path("last attempt, local queue", last_in_local_queue, 14),
    path("last attempt, server queue", last_in_server_queue, 20).exclusive(),
    path("extension", extension, 315),
    path("second grant", second_grant, 720),
    path("all keys at once", all_keys, 10).exclusive(),
    path("key by key", key_by_key, 140).exclusive(),
    path("semaphore search", semaphore_search, 30),
    path("semaphore wait", semaphore_wait, 120),
    path("parked caller", parked_caller, 410).exclusive(),
    path("adoption", adoption, 10).exclusive(),
];

impl Case {
    fn request(&mut self, names: &[&'static str]) -> AcquireRequest {
        AcquireRequest::all(names.iter().copied(), self.jobs.world.entropy()).wait(ms(3_000))
    }

    fn server<T>(&mut self, work: impl FnOnce(&mut Server, Instant) -> T) -> T {
        self.jobs.world.with_server(0, work).unwrap()
    }

    /// Gives a key to a client of another library.
    fn occupy(&mut self, key: &[u8], millis: u64) {
        self.server(|server, now| server.put(key, b"other", Some(ms(millis)), now));
    }

    /// Lets a client hold the lock for the next 100 ms.
    fn hold(&mut self, client: usize) -> usize {
        let request = self.request(&["job"]);
        let job = self.jobs.start(client, request, ms(100));
        self.jobs.run_for(ROUND_TRIP);
        job
    }
}

fn first_attempt(case: &mut Case) -> usize {
    let request = case.request(&["job"]);
    case.acquire(request)
}

fn delay(case: &mut Case) -> usize {
    let request = case.request(&["job"]).delay(ms(50));
    case.acquire(request)
}

fn backlog(case: &mut Case) -> usize {
    while case.jobs.world.client(CALLER).unwrap().backlog() == 0 {
        let name = format!("other:{}", case.jobs.all.len());
        let request = case.jobs.world.request(&name);
        case.jobs.start(CALLER, request, ms(60_000));
    }
    first_attempt(case)
}

fn retry(case: &mut Case) -> usize {
    case.server(|server, _| server.set_condition(Some(Condition::Noreplicas)));
    let job = first_attempt(case);
    case.jobs.run_for(ROUND_TRIP);
    case.server(|server, _| server.set_condition(None));
    job
}

// ---- queues ----

fn local_queue(case: &mut Case) -> usize {
    case.hold(CALLER);
    first_attempt(case)
}

fn handover(case: &mut Case) -> usize {
    case.hold(RIVAL);
    first_attempt(case)
}

fn expiry(case: &mut Case) -> usize {
    case.occupy(b"job", 100);
    first_attempt(case)
}

/// The reservation vanishes before the waiter confirms it.
fn rejoin(case: &mut Case) -> usize {
    let job = handover(case);
    case.jobs.run_for(ms(100) + ROUND_TRIP);
    assert!(case.server(|server, now| server.remove(b"job", now)));
    job
}

/// The wait ends while the attempt ahead is unanswered. The key expires between the two attempts.
fn last_in_local_queue(case: &mut Case) -> usize {
    case.occupy(b"job", 7);
    let ahead = case.request(&["job"]).wait(ms(100));
    case.jobs.start(CALLER, ahead, ms(0));

    let request = case.request(&["job"]).wait(ms(4));
    case.acquire(request)
}

/// The join finds the lock free, with a paused waiter ahead. That waiter's entry then vanishes.
fn last_in_server_queue(case: &mut Case) -> usize {
    // After a handover, the caller joins the queue without trying the key.
    case.hold(CALLER);
    case.hold(RIVAL);
    case.jobs.run_for(ms(300));

    case.occupy(b"job", 100);
    case.hold(RIVAL);
    case.jobs.run_for(ms(50));
    case.jobs.world.pause_client(RIVAL);
    case.jobs.run_for(ms(100));

    let request = case.request(&["job"]).wait(ms(1));
    let job = case.acquire(request);
    case.jobs.run_for(ROUND_TRIP);
    assert!(case.server(|server, now| server.remove(QUEUE, now)));
    job
}

// ---- too little validity ----

fn extension(case: &mut Case) -> usize {
    case.server(|server, now| server.pause_for(ms(300), now));
    let request = case.request(&["job"]).min_validity(ms(10_620));
    case.acquire(request)
}

/// The extension is slow too, so the acquire releases the lock and starts again.
fn second_grant(case: &mut Case) -> usize {
    let job = extension(case);
    case.jobs.run_for(ms(305));
    case.server(|server, now| server.pause_for(ms(300), now));
    job
}

// ---- other kinds of acquire ----

fn all_keys(case: &mut Case) -> usize {
    let request = case.request(&["job", "log"]);
    case.acquire(request)
}

fn key_by_key(case: &mut Case) -> usize {
    case.hold(RIVAL);
    all_keys(case)
}

fn semaphore_search(case: &mut Case) -> usize {
    case.occupy(b"busy", 60_000);
    let request = case.request(&["busy", "job"]);
    case.acquire_any(request)
}

fn semaphore_wait(case: &mut Case) -> usize {
    case.hold(RIVAL);
    semaphore_search(case)
}

/// More callers are ahead than may search at a time.
fn parked_caller(case: &mut Case) -> usize {
    for _ in 0..40 {
        let request = case.request(&["busy", "job"]);
        case.jobs.start_any(CALLER, request, ms(0));
    }
    semaphore_search(case)
}

fn adoption(case: &mut Case) -> usize {
    let sender = case.hold(RIVAL);
    let lock = case.jobs.grant(sender).lock;
    let world = &mut case.jobs.world;
    let token = world.with_client(RIVAL, |engine, now| engine.detach(lock, now).unwrap());

    let request = AcquireRequest::adopt(&token.unwrap(), world.entropy());
    case.acquire(request)
}
