//! Routing clients against simulated clusters and Sentinel groups, in virtual time (R23).

mod cluster;
mod compatible;
mod seeded;
mod sentinel;
mod servers;

use crate::bench::{decode, ms};
use redlock_core::{
    AcquireError, AcquireRequest, Client, Config, ConfigBuilder, ConnectError, ConnectionId,
    DisconnectReason, Event, Instant, LockId, Output, ReleaseOutcome,
};
use redlock_sim::SessionId;
use servers::{Kind, Servers};
use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

const GROUP: &str = "redis+sentinel://s3,s4,s5/locks";

/// One connection. Commands that are on their way still run after the client has closed it.
struct Pipe {
    client: usize,
    id: ConnectionId,
    server: usize,
    session: SessionId,
    is_open: bool,
    is_asking: bool,
    commands: VecDeque<(Instant, Vec<Vec<u8>>)>,
    replies: VecDeque<(Instant, Vec<u8>)>,
}

struct Deployment {
    now: Instant,
    servers: Servers,
    clients: Vec<Client>,
    events: Vec<Vec<Event>>,
    pipes: Vec<Pipe>,
    /// The hostname `nat` reaches server 0 even if it is in this list.
    unreachable: Vec<usize>,
    /// The longest delay in each direction, in milliseconds.
    latency: u64,
    random: DefaultHasher,
}

impl Deployment {
    fn new(kind: Kind, seed: u64) -> Self {
        let mut random = DefaultHasher::new();
        seed.hash(&mut random);
        let (clients, events, pipes, unreachable) = Default::default();
        Self {
            now: Instant::ZERO,
            servers: Servers::new(kind),
            clients,
            events,
            pipes,
            unreachable,
            latency: 1,
            random,
        }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.random.write_u8(0);
        self.random.finish() % bound
    }

    fn arrival(&mut self) -> Instant {
        self.now.saturating_add(ms(1 + self.below(self.latency)))
    }

    // ---- the network ----

    fn run(&mut self, millis: u64) {
        for _ in 0..millis {
            (0..self.clients.len()).for_each(|client| self.drain(client));
            self.now = self.now.saturating_add(ms(1));
            (0..self.pipes.len()).for_each(|pipe| self.deliver(pipe));
            for pipe in self.pipes.extract_if(.., |pipe| !pipe.is_open && pipe.commands.is_empty()) {
                self.servers.all[pipe.server].hang_up(pipe.session);
            }
            (0..self.clients.len()).for_each(|client| self.drain(client));
        }
    }

    fn drain(&mut self, client: usize) {
        if self.clients[client].poll_timeout().is_some_and(|timer| timer.at <= self.now) {
            self.clients[client].handle_timeout(self.now);
        }
        while let Some(output) = self.clients[client].poll_output() {
            let at = self.arrival();
            let mut pipes = self.pipes.iter_mut().filter(|pipe| pipe.client == client);
            match output {
                Output::Event(event) => self.events[client].push(event),
                Output::Connect { connection, address } => {
                    self.dial(client, connection, &address.endpoint().to_string())
                }
                Output::Disconnect { connection } => {
                    pipes.filter(|it| it.id == connection).for_each(|it| it.is_open = false)
                }
                Output::Transmit { connection, payload } => {
                    let pipe = pipes.find(|pipe| pipe.id == connection).unwrap();
                    pipe.commands.extend(decode(&payload).into_iter().map(|command| (at, command)));
                }
            }
        }
    }

    fn dial(&mut self, client: usize, id: ConnectionId, endpoint: &str) {
        let is_nat = endpoint.starts_with("nat");
        let server = if is_nat { 0 } else { endpoint[1..2].parse().unwrap() };
        if !self.servers.all[server].is_up() {
            self.clients[client].handle_disconnected(
                id,
                DisconnectReason::Refused(endpoint.into()),
                self.now,
            );
        } else if is_nat || !self.unreachable.contains(&server) {
            let (session, (commands, replies)) =
                (self.servers.all[server].open(self.now), Default::default());
            self.pipes.push(Pipe {
                client,
                id,
                server,
                session,
                is_open: true,
                is_asking: false,
                commands,
                replies,
            });
            self.clients[client].handle_connected(id, self.now);
        }
    }

    /// Runs at most one command, so that the topology can change in the middle of a pipeline.
    fn deliver(&mut self, index: usize) {
        let (pipe, now) = (&mut self.pipes[index], self.now);
        if self.servers.all[pipe.server].wants_close(pipe.session) {
            pipe.commands.clear();
            return self.cut(index);
        }
        while pipe.is_open && pipe.replies.front().is_some_and(|(at, _)| *at <= now) {
            self.clients[pipe.client].handle_input(pipe.id, &pipe.replies.pop_front().unwrap().1, now);
        }
        let output = if pipe.commands.front().is_some_and(|(at, _)| *at <= now) {
            let (_, command) = pipe.commands.pop_front().unwrap();
            self.servers.run(pipe.server, pipe.session, &mut pipe.is_asking, &command, now)
        } else {
            self.servers.all[pipe.server].output(pipe.session)
        };
        if !output.is_empty() {
            let at = self.arrival();
            self.pipes[index].replies.push_back((at, output));
        }
    }

    fn cut(&mut self, index: usize) {
        let pipe = &mut self.pipes[index];
        pipe.is_open = false;
        self.clients[pipe.client].handle_disconnected(pipe.id, DisconnectReason::Closed, self.now);
    }

    /// Changes the view of the Sentinel with index 0 to 2, which publishes the change.
    fn announce(&mut self, sentinel: usize, view: (u32, usize)) {
        self.servers.views[sentinel] = view;
        let server = &mut self.servers.all[3 + sentinel];
        let session = server.open(self.now);
        server.receive(session, b"PUBLISH +switch-master locks\r\n", self.now);
    }

    // ---- the clients ----

    #[track_caller]
    fn expect<T>(&mut self, client: usize, within: u64, find: impl Fn(Event) -> Option<T>) -> T {
        for _ in 0..within {
            self.run(1);
            if let Some(found) = self.events[client].drain(..).find_map(&find) {
                return found;
            }
        }
        panic!("client {client} did not get the event within {within} ms");
    }

    fn add(&mut self, config: ConfigBuilder) -> usize {
        let seed = self.below(u64::MAX);
        self.clients.push(Client::with_routing(config.build().unwrap(), seed, self.now));
        self.events.push(Vec::new());
        self.clients.len() - 1
    }

    fn connect_with(&mut self, config: ConfigBuilder) -> Result<usize, ConnectError> {
        let client = self.add(config);
        self.clients[client].connect(ms(3_000), self.now);
        self.expect(client, 3_001, |event| match event {
            Event::Connected { .. } => Some(Ok(client)),
            Event::ConnectFailed { error, .. } => Some(Err(error)),
            _ => None,
        })
    }

    fn connect(&mut self, url: &str) -> usize {
        self.connect_with(Config::builder().node(url)).unwrap()
    }

    fn request(&mut self, resource: &str) -> AcquireRequest {
        AcquireRequest::new(resource.to_owned(), [(); 16].map(|()| self.below(256).try_into().unwrap()))
            .wait(Duration::ZERO)
    }

    fn start(
        &mut self,
        client: usize,
        resource: &str,
        options: impl FnOnce(AcquireRequest) -> AcquireRequest,
    ) {
        let request = options(self.request(resource));
        self.clients[client].acquire(request, self.now);
    }

    #[track_caller]
    fn acquired(&mut self, client: usize) -> Result<LockId, AcquireError> {
        self.expect(client, 1_000, |event| match event {
            Event::Acquired { lock, .. } => Some(Ok(lock)),
            Event::AcquireFailed { error, .. } => Some(Err(error)),
            _ => None,
        })
    }

    /// Makes one attempt at a lock that renews itself.
    fn lock(&mut self, client: usize, resource: &str) -> Result<LockId, AcquireError> {
        self.start(client, resource, |request| request.auto_renew(Duration::MAX));
        self.acquired(client)
    }

    #[track_caller]
    fn release(&mut self, client: usize, lock: LockId) {
        self.clients[client].release(lock, self.now).unwrap();
        let outcome = |event| if let Event::Released { outcome, .. } = event { Some(outcome) } else { None };
        assert_eq!(self.expect(client, 1_000, outcome), ReleaseOutcome::Released);
    }

    fn is_held(&self, client: usize, lock: LockId) -> bool {
        self.clients[client].lock(lock).is_some_and(|view| view.is_held(self.now))
    }

    /// Checks for this many milliseconds that `rival` cannot get the lock.
    #[track_caller]
    fn exclude(&mut self, rival: usize, resource: &str, millis: u64) {
        for _ in 0..millis / 100 {
            assert!(self.lock(rival, resource).is_err(), "two holders");
            self.run(100);
        }
    }
}
