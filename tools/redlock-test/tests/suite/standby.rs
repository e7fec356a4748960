//! A Tokio client's thread takes over from its task, whatever the application's runtime does.

use redlock_test::nodes::{Nodes as _, SimulatedNodes};
use redlock_test::tls::{TlsProxy, Upstream};
use redlock_test::{eventually, ms};
use redlock_tls::Tls;
use redlock_tokio::status::NodeState;
use redlock_tokio::{Guard, Redlock};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

const TTL: Duration = Duration::from_secs(6);

/// Enough for the task to have taken over from the thread.
const WARM_UP_CYCLES: usize = 20;

#[derive(Clone, Copy, Debug)]
struct Case {
    is_multi_thread: bool,
    has_tls: bool,
    /// The connection breaks once the runtime has stalled.
    reconnects: bool,
}

impl Case {
    fn all() -> Vec<Self> {
        let mut cases = Vec::new();
        for is_multi_thread in [false, true] {
            for has_tls in [false, true] {
                cases.extend([false, true].map(|reconnects| Self {
                    is_multi_thread,
                    has_tls,
                    reconnects,
                }));
            }
        }
        cases
    }

    fn runtime(self) -> Runtime {
        let mut builder = if self.is_multi_thread {
            Builder::new_multi_thread()
        } else {
            Builder::new_current_thread()
        };
        builder.worker_threads(1).enable_all().build().unwrap()
    }
}

/// Runs the cases concurrently, because each waits for seconds.
fn in_every_case(test: fn(Case)) {
    thread::scope(|scope| {
        for case in Case::all() {
            scope.spawn(move || test(case));
        }
    });
}

struct Holder {
    case: Case,
    redlock: Redlock,
    _guard: Guard,
    _proxy: TlsProxy,
    nodes: SimulatedNodes,
}

impl Holder {
    async fn start(case: Case) -> Self {
        let nodes = SimulatedNodes::start(1);
        let proxy = TlsProxy::start(Upstream::Node(nodes.addrs()[0]));
        let builder = Redlock::builder()
            .restart_guard(Duration::ZERO)
            .node_timeout(TTL / 3);
        let builder = if case.has_tls {
            let tls = Tls::builder().ca_der(proxy.ca_der()).build().unwrap();
            builder.node(proxy.url()).tls(tls)
        } else {
            builder.nodes(nodes.urls())
        };
        let redlock = builder.connect().await.unwrap();

        for _ in 0..WARM_UP_CYCLES {
            let guard = redlock.acquire("other").await.unwrap();
            assert!(guard.release().await.unwrap().is_clean());
        }

        Self {
            case,
            _guard: redlock.acquire("door").ttl(TTL).await.unwrap(),
            redlock,
            _proxy: proxy,
            nodes,
        }
    }

    /// Blocks until the client has read the replies to two renewals.
    fn assert_renews(&self) {
        let node = || self.redlock.nodes().remove(0);
        if self.case.reconnects {
            self.nodes.cut(0);
        }

        for _ in 0..2 {
            let granted = node().votes.granted;
            eventually(&format!("a renewal in {:?}", self.case), || {
                node().votes.granted > granted
            });
        }
        assert_eq!(node().state, NodeState::Ready);
        assert!(self.nodes.value(0, "door").is_some());
    }
}

#[test]
fn locks_are_renewed_while_the_runtime_is_blocked() {
    in_every_case(|case| {
        let runtime = case.runtime();
        let job = runtime.spawn(async move { Holder::start(case).await.assert_renews() });
        runtime.block_on(job).unwrap();
    });
}

#[test]
fn locks_are_renewed_while_other_tasks_starve_the_runtime() {
    /// One round of these tasks takes several TTLs.
    const BUSY_TASKS: usize = 100;
    const STEP: Duration = ms(200);

    in_every_case(|case| {
        let runtime = case.runtime();
        let holder = runtime.block_on(Holder::start(case));

        let is_done = Arc::new(AtomicBool::new(false));
        for _ in 0..BUSY_TASKS {
            let is_done = Arc::clone(&is_done);
            runtime.spawn(async move {
                while !is_done.load(Ordering::SeqCst) {
                    thread::sleep(STEP);
                    tokio::task::yield_now().await;
                }
            });
        }

        let check = runtime.spawn_blocking(move || {
            holder.assert_renews();
            is_done.store(true, Ordering::SeqCst);
        });
        runtime.block_on(check).unwrap();
    });
}

#[test]
fn locks_are_renewed_outside_block_on() {
    in_every_case(|case| {
        let runtime = case.runtime();
        runtime.block_on(Holder::start(case)).assert_renews();
    });
}

#[test]
fn locks_are_renewed_after_the_runtime_has_shut_down() {
    in_every_case(|case| {
        let runtime = case.runtime();
        let holder = runtime.block_on(Holder::start(case));

        drop(runtime);
        holder.assert_renews();
    });
}
