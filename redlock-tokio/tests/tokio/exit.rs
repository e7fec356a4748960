//! The wait for the last releases when the runtime shuts down. The process may exit next, and a
//! server then discards the commands that it has not run (R20).

use redlock_test::nodes::{Nodes as _, SimulatedNodes};
use redlock_test::{Direction, Proxy, ms};
use redlock_tokio::config::{Clock, Instant};
use redlock_tokio::{Guard, Redlock};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

const GUARDS: usize = 3;
const TTL: Duration = Duration::from_hours(1);
/// A drop that waits for this fails its test.
const NEVER: Duration = Duration::from_mins(30);
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
enum Flavor {
    CurrentThread,
    MultiThread,
    /// The driver ends with the runtime.
    SpawnWith,
}

/// When the guards are dropped, relative to the runtime's shutdown.
#[derive(Clone, Copy, Debug)]
enum Order {
    Before,
    /// Tasks own the guards.
    During,
    After,
}

fn in_every_case(test: impl Fn(Flavor, Order) + Sync) {
    let test = &test;
    thread::scope(|scope| {
        for flavor in [
            Flavor::CurrentThread,
            Flavor::MultiThread,
            Flavor::SpawnWith,
        ] {
            for order in [Order::Before, Order::During, Order::After] {
                let thread = thread::Builder::new().name(format!("{flavor:?}, {order:?}"));
                let case = move || test(flavor, order);
                thread.spawn_scoped(scope, case).unwrap();
            }
        }
    });
}

/// Keeps the engine's own timeouts from ending a wait.
struct StoppedClock;

impl Clock for StoppedClock {
    fn now(&self) -> Instant {
        Instant::from_millis(1_000_000)
    }
}

struct Program {
    runtime: Runtime,
    redlock: Redlock,
    guards: Vec<Guard>,
}

impl Program {
    fn start(flavor: Flavor, proxy: &Proxy, node_timeout: Duration) -> Self {
        let mut runtime = match flavor {
            Flavor::CurrentThread => Builder::new_current_thread(),
            Flavor::MultiThread | Flavor::SpawnWith => Builder::new_multi_thread(),
        };
        let runtime = runtime.worker_threads(2).enable_all().build().unwrap();

        let mut builder = Redlock::builder()
            .node(proxy.url())
            .clock(StoppedClock)
            .watch_clocks(false)
            .default_ttl(TTL)
            .node_timeout(node_timeout);
        if matches!(flavor, Flavor::SpawnWith) {
            builder = builder.spawn_with(|driver| drop(tokio::spawn(driver)));
        }
        let redlock = runtime.block_on(builder.connect()).unwrap();

        let acquire = |index| redlock.acquire(format!("door:{index}")).into_future();
        let guards = (0..GUARDS).map(|index| runtime.block_on(acquire(index)).unwrap());
        let guards = guards.collect();
        Self {
            runtime,
            redlock,
            guards,
        }
    }

    /// Returns the client, which outlives everything else, as one in a `static` does.
    fn end(self, order: Order) -> Redlock {
        match order {
            Order::Before => drop((self.guards, self.runtime)),
            Order::During => {
                for guard in self.guards {
                    self.runtime.spawn(async move {
                        let _guard = guard;
                        std::future::pending::<()>().await;
                    });
                }
                drop(self.runtime);
            }
            Order::After => drop((self.runtime, self.guards)),
        }
        self.redlock
    }
}

#[track_caller]
fn assert_returns<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || sender.send(work()));
    receiver.recv_timeout(TEST_TIMEOUT).expect("a drop blocks")
}

#[test]
fn r20_the_last_of_the_runtime_and_the_guards_waits_for_the_node() {
    in_every_case(|flavor, order| {
        let nodes = SimulatedNodes::start(1);
        let proxy = Proxy::start(nodes.addrs()[0]);
        let program = Program::start(flavor, &proxy, NEVER);

        proxy.stall(Direction::Requests, ms(500));
        let redlock = assert_returns(move || program.end(order));

        assert!(proxy.is_healthy(), "no drop has waited for the node");
        assert!(redlock.is_closed());
        nodes.wait_until_empty();
    });
}

#[test]
fn a_silent_node_delays_the_exit_only_until_the_node_timeout() {
    in_every_case(|flavor, order| {
        let nodes = SimulatedNodes::start(1);
        let proxy = Proxy::start(nodes.addrs()[0]);
        let program = Program::start(flavor, &proxy, ms(100));

        proxy.stall(Direction::Requests, NEVER);
        let redlock = assert_returns(move || program.end(order));

        assert!(redlock.is_closed());
        proxy.heal();
    });
}

#[test]
fn no_drop_waits_while_the_runtime_runs() {
    for is_closed in [false, true] {
        let nodes = SimulatedNodes::start(1);
        let proxy = Proxy::start(nodes.addrs()[0]);
        let program = Program::start(Flavor::MultiThread, &proxy, NEVER);
        if is_closed {
            program.runtime.block_on(program.redlock.close());
        }

        proxy.stall(Direction::Requests, NEVER);
        assert_returns(move || drop((program.redlock, program.guards)));
        proxy.heal();
    }
}

#[test]
fn only_the_last_guard_waits_after_the_shutdown() {
    for flavor in [Flavor::MultiThread, Flavor::SpawnWith] {
        let nodes = SimulatedNodes::start(1);
        let proxy = Proxy::start(nodes.addrs()[0]);
        let mut program = Program::start(flavor, &proxy, NEVER);
        let _last = program.guards.pop();

        proxy.stall(Direction::Requests, NEVER);
        assert_returns(move || drop(program.end(Order::After)));
        proxy.heal();
    }
}
