//! Guards, and the runtimes that they are used in, left, and outlive.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::std_instead_of_core,
    clippy::std_instead_of_alloc,
    clippy::disallowed_methods,
    missing_docs,
    reason = "a test may fail by panicking, and may look at the time"
)]

use redlock_adapter::dial::on_a_thread;
use redlock_sim::TcpNode;
use redlock_test::nodes::{Nodes as _, SimulatedNodes};
use redlock_tokio::{
    AcquireErrorKind, BoxFuture, BuildError, Events, ExtendErrorKind, Guard, LostReason, NodeState, NodeVote,
    Redlock, Runtime as _, Socket, Tokio, Transport,
};
use std::io;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, mpsc};
use std::task::{Context, Poll};
use std::thread;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};

const LONG: Duration = Duration::from_secs(3_600);

async fn acquire_guard(nodes: &SimulatedNodes) -> Guard {
    acquire_guards(nodes, 1).await.remove(0)
}

async fn acquire_guards(nodes: &SimulatedNodes, count: usize) -> Vec<Guard> {
    let redlock = Redlock::connect(nodes.urls()).await.unwrap();
    let mut guards = Vec::new();
    for index in 0..count {
        let acquire = redlock.acquire(format!("door:{index}")).ttl(LONG).auto_renew(Duration::MAX);
        let guard = acquire.await.unwrap();
        // Its SETs are answered: what is written from now on is a release.
        while guard.votes().iter().any(|vote| !matches!(vote.vote, NodeVote::Confirmed { .. })) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        guards.push(guard);
    }
    guards
}

fn current_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

fn multi_thread() -> Runtime {
    Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

/// Dropping takes no time to speak of: the best of some, since other tests run meanwhile.
fn drop_quickly(guards: Vec<Guard>) {
    let took = guards.into_iter().map(|guard| {
        let start = Instant::now();
        drop(guard);
        start.elapsed()
    });
    let best = took.min().unwrap();
    assert!(best < Duration::from_millis(5), "{best:?}");
}

#[test]
fn dropped_in_a_current_thread_runtime() {
    let nodes = SimulatedNodes::start(3);
    current_thread().block_on(async { drop_quickly(acquire_guards(&nodes, 5).await) });
    nodes.wait_until_empty();
}

#[test]
fn dropped_in_a_multi_thread_runtime() {
    let nodes = SimulatedNodes::start(3);
    let runtime = multi_thread();
    runtime.block_on(async {
        let guards = acquire_guards(&nodes, 5).await;
        tokio::spawn(async move { drop_quickly(guards) }).await.unwrap();
        nodes.wait_until_empty();
    });
}

#[test]
fn dropped_on_a_plain_thread_while_the_runtime_lives() {
    let nodes = SimulatedNodes::start(3);
    let runtime = multi_thread();
    let guards = runtime.block_on(acquire_guards(&nodes, 5));
    thread::spawn(move || drop_quickly(guards)).join().unwrap();
    nodes.wait_until_empty();
}

#[test]
fn dropped_on_a_plain_thread_after_the_runtime_is_gone() {
    for runtime in [current_thread(), multi_thread()] {
        let nodes = SimulatedNodes::start(3);
        let guards = runtime.block_on(acquire_guards(&nodes, 5));
        drop(runtime);
        for guard in &guards {
            assert!(!guard.is_held(), "nobody renews it");
            assert_eq!(guard.lost_reason(), Some(LostReason::Closed));
        }
        // Who has a guard may be at work: nobody else gets the lock.
        nodes.assert_majority_keeps(5);
        thread::spawn(move || drop_quickly(guards)).join().unwrap();
        nodes.wait_until_empty();
    }
}

/// A booking by a synchronous driver, say, while a new version is deployed.
#[test]
fn work_on_a_thread_of_its_own_keeps_its_lock_while_the_runtime_ends() {
    for runtime in [current_thread(), multi_thread()] {
        let nodes = SimulatedNodes::start(3);
        let guard = runtime.block_on(acquire_guard(&nodes));
        let ((tell, told), (finish, finished)) = (mpsc::channel(), mpsc::channel());
        runtime.spawn_blocking(move || {
            while guard.is_held() {
                thread::sleep(Duration::from_millis(1));
            }
            tell.send(()).unwrap();
            finished.recv().unwrap();
            drop(guard);
        });
        let ends = thread::spawn(move || drop(runtime));
        told.recv().unwrap();
        nodes.assert_majority_keeps(1);
        finish.send(()).unwrap();
        ends.join().unwrap();
        nodes.wait_until_empty();
    }
}

#[test]
fn dropped_during_the_shutdown_of_its_runtime() {
    for background in [false, true] {
        for runtime in [current_thread(), multi_thread()] {
            let nodes = SimulatedNodes::start(3);
            let guard = runtime.block_on(acquire_guard(&nodes));
            let (said, heard) = mpsc::channel();
            runtime.spawn(async move {
                said.send(()).unwrap();
                std::future::pending::<()>().await;
                drop(guard);
            });
            runtime.block_on(tokio::task::yield_now());
            heard.recv().unwrap();
            if background {
                runtime.shutdown_background();
            } else {
                drop(runtime);
            }
            nodes.wait_until_empty();
        }
    }
}

#[test]
fn dropped_during_unwinding() {
    let nodes = SimulatedNodes::start(3);
    let runtime = current_thread();
    runtime.block_on(async {
        let guard = acquire_guard(&nodes).await;
        let unwound = catch_unwind(AssertUnwindSafe(move || {
            let _guard = guard;
            panic!("a test panics with a lock in its hands");
        }));
        assert!(unwound.is_err());
        nodes.wait_until_empty();
    });
    // And where the panic ends a task, and a runtime.
    let nodes = SimulatedNodes::start(3);
    let unwound = catch_unwind(AssertUnwindSafe(|| {
        current_thread().block_on(async {
            let _guard = acquire_guard(&nodes).await;
            panic!("a test panics with a lock in its hands");
        });
    }));
    assert!(unwound.is_err());
    nodes.wait_until_empty();
}

#[test]
fn made_in_one_runtime_and_dropped_in_another() {
    let nodes = SimulatedNodes::start(3);
    let (first, second) = (multi_thread(), current_thread());
    let guard = first.block_on(acquire_guard(&nodes));
    second.block_on(async {
        assert!(guard.extend(LONG).await.is_ok(), "used there, too");
        let shared = guard.share();
        assert!(shared.release().await.unwrap().is_clean());
        drop(guard);
    });
    nodes.wait_until_empty();
    // Its own runtime ends first.
    let nodes = SimulatedNodes::start(3);
    let guard = first.block_on(acquire_guard(&nodes));
    drop(first);
    second.block_on(async {
        assert_eq!(guard.lost().await, LostReason::Closed);
        assert_eq!(guard.extend(LONG).await.unwrap_err().kind, ExtendErrorKind::Lost(LostReason::Closed));
        guard.release().await.unwrap_err();
    });
}

#[test]
fn r20_whoever_waits_elsewhere_gets_an_answer_when_the_runtime_ends() {
    let nodes = SimulatedNodes::start(3);
    let (first, second) = (multi_thread(), multi_thread());
    let redlock = first.block_on(Redlock::connect(nodes.urls())).unwrap();
    let holder = second.block_on(redlock.acquire("door").into_future()).unwrap();
    for node in &nodes.0 {
        node.freeze();
    }
    let waiting = {
        let redlock = redlock.clone();
        second.spawn(async move { redlock.acquire("door").wait(Duration::MAX).await })
    };
    let extending = {
        let holder = holder.share();
        second.spawn(async move { holder.extend(LONG).await })
    };
    let losing = second.spawn(async move { holder.lost().await });
    thread::sleep(Duration::from_millis(20));
    drop(first);
    second.block_on(async {
        assert_eq!(waiting.await.unwrap().unwrap_err().kind, AcquireErrorKind::Closed);
        let extended = extending.await.unwrap().unwrap_err().kind;
        assert!(matches!(extended, ExtendErrorKind::Closed | ExtendErrorKind::Lost(_)), "{extended:?}");
        assert_eq!(losing.await.unwrap(), LostReason::Closed);
        redlock.close().await;
        assert!(redlock.is_closed());
        assert_eq!(redlock.acquire("door").await.unwrap_err().kind, AcquireErrorKind::Closed);
    });
    nodes.0.iter().for_each(TcpNode::thaw);
    nodes.wait_until_empty();
}

/// Ends the runtime, which must not take as long as what goes on in it.
#[track_caller]
fn ends_soon(runtime: Runtime) {
    let (said, heard) = mpsc::channel();
    thread::spawn(move || {
        drop(runtime);
        said.send(()).unwrap();
    });
    assert_eq!(heard.recv_timeout(Duration::from_secs(5)), Ok(()), "the runtime does not end");
}

#[test]
fn a_runtime_ends_while_its_tasks_try_again_and_again() {
    let nodes = SimulatedNodes::start(3);
    let runtime = multi_thread();
    let redlock = runtime.block_on(Redlock::connect(nodes.urls())).unwrap();
    let guard = runtime.block_on(redlock.acquire("held").ttl(LONG).into_future()).unwrap();
    let urls = nodes.urls();
    // None of them waits for anything once the client is closed.
    let again = redlock.clone();
    runtime
        .spawn(async move { while again.acquire("door").await.map(drop).is_err() || !again.is_closed() {} });
    runtime.spawn(async move { while guard.extend(LONG).await.is_ok() || !guard.is_held() {} });
    let mut election = redlock.elect("leader");
    runtime.spawn(async move { while election.campaign().await.map(drop).is_ok() || redlock.is_closed() {} });
    runtime
        .spawn(async move { while Redlock::connect(&urls).await.map(drop).is_ok() || !urls.is_empty() {} });
    thread::sleep(Duration::from_millis(100));
    ends_soon(runtime);
    nodes.wait_until_empty();
}

/// A resolver that does not answer, as long as this process lives.
struct Unanswered(mpsc::Sender<()>);

impl Transport for Unanswered {
    fn resolve(&self, _host: String, _port: u16) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        let asked = self.0.clone();
        Box::pin(on_a_thread(move || {
            asked.send(()).unwrap();
            loop {
                thread::park();
            }
        }))
    }

    fn connect(&self, _address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Socket>>> {
        Box::pin(std::future::pending())
    }

    fn connect_unix(&self, _path: String) -> BoxFuture<io::Result<Box<dyn Socket>>> {
        Box::pin(std::future::pending())
    }
}

#[test]
fn a_runtime_ends_while_a_name_is_looked_up() {
    let runtime = multi_thread();
    let (asks, asked) = mpsc::channel();
    let builder = Redlock::builder().node("redis://redis-1.example.com").transport(Unanswered(asks));
    let redlock = runtime.block_on(async { builder.connect_lazy() }).unwrap();
    asked.recv().unwrap();
    ends_soon(runtime);
    assert!(redlock.is_closed());
}

/// Tokio's sockets, over which the node takes its time to read what was written last.
struct Slow(Arc<dyn Transport>, mpsc::Sender<u32>);

struct SlowSocket {
    socket: Box<dyn Socket>,
    asked: u32,
    closed: mpsc::Sender<u32>,
}

impl Transport for Slow {
    fn connect(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Socket>>> {
        let (connecting, closed) = (self.0.connect(address), self.1.clone());
        Box::pin(async move {
            let socket: Box<dyn Socket> =
                Box::new(SlowSocket { socket: connecting.await?, asked: 0, closed });
            Ok(socket)
        })
    }

    fn connect_unix(&self, path: String) -> BoxFuture<io::Result<Box<dyn Socket>>> {
        self.0.connect_unix(path)
    }
}

impl Socket for SlowSocket {
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        self.socket.poll_read(cx, buffer)
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.socket.poll_write(cx, bytes)
    }

    fn see_off(&mut self) -> bool {
        self.asked += 1;
        self.asked > 5 && self.socket.see_off()
    }
}

impl Drop for SlowSocket {
    fn drop(&mut self) {
        let _nobody_asks = self.closed.send(self.asked);
    }
}

#[test]
fn nodes_have_read_what_was_written_last_before_their_sockets_are_closed() {
    for runtime in [current_thread(), multi_thread()] {
        let nodes = SimulatedNodes::start(3);
        let (closes, closed) = mpsc::channel();
        let builder = Redlock::builder().nodes(nodes.urls()).transport(Slow(Tokio::transport(), closes));
        let guard = runtime.block_on(async {
            let redlock = builder.connect().await.unwrap();
            while redlock.nodes().iter().any(|node| node.state != NodeState::Ready) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            redlock.acquire("door").ttl(LONG).await.unwrap()
        });
        ends_soon(runtime);
        drop(guard);
        assert!((0..3).all(|_| closed.recv().unwrap() > 5));
        nodes.wait_until_empty();
    }
}

#[test]
fn a_client_needs_a_runtime_and_says_so() {
    let nodes = SimulatedNodes::start(3);
    let error = Redlock::builder().nodes(nodes.urls()).connect_lazy().unwrap_err();
    assert!(matches!(&error, BuildError::NoRuntime(text) if text.contains("no Tokio runtime")), "{error}");
    // Or is told where its driver runs.
    let runtime = multi_thread();
    let handle = runtime.handle().clone();
    let builder = Redlock::builder().nodes(nodes.urls()).spawn_with(move |driver| drop(handle.spawn(driver)));
    let redlock = builder.connect_lazy().unwrap();
    let other = current_thread();
    assert!(other.block_on(redlock.acquire("door").into_future()).unwrap().is_held());
    nodes.wait_until_empty();
}

/// A synchronous database driver, a password's hash: it should not be there, and often is.
#[test]
fn a_handler_that_blocks_its_thread_keeps_nobody_else_waiting() {
    let nodes = SimulatedNodes::start(3);
    let runtime = Builder::new_multi_thread().worker_threads(4).enable_all().build().unwrap();
    let redlock = runtime.block_on(Redlock::connect(nodes.urls())).unwrap();
    for round in 0..20 {
        let (mine, theirs) = (redlock.clone(), redlock.clone());
        let (said, heard) = mpsc::channel();
        let blocks = runtime.spawn(async move {
            let guard = mine.acquire("mine").await.unwrap();
            let guard = Some(guard).filter(|_| round % 2 == 0);
            said.send(()).unwrap();
            thread::sleep(Duration::from_millis(300));
            drop(guard);
        });
        heard.recv().unwrap();
        let start = Instant::now();
        let other = runtime.spawn(async move { drop(theirs.acquire("theirs").await.unwrap()) });
        runtime.block_on(other).unwrap();
        assert!(start.elapsed() < Duration::from_millis(250), "round {round}: {:?}", start.elapsed());
        runtime.block_on(blocks).unwrap();
    }
}

/// Three of four threads are idle; the fourth is the one that looked at sockets and timers.
#[test]
fn work_that_blocks_its_thread_keeps_its_lock() {
    let nodes = SimulatedNodes::start(3);
    let runtime = Builder::new_multi_thread().worker_threads(4).enable_all().build().unwrap();
    let redlock = runtime.block_on(Redlock::connect(nodes.urls())).unwrap();
    for _ in 0..4 {
        let redlock = redlock.clone();
        let works = runtime.spawn(async move {
            let acquire = redlock.acquire("payments").ttl(Duration::from_millis(600));
            acquire.hold(async |_| thread::sleep(Duration::from_millis(1_500))).await
        });
        runtime.block_on(works).unwrap().unwrap();
    }
}

/// What was woken last by a thread is run by that thread only.
#[test]
fn a_handler_that_asks_for_a_lock_and_blocks_its_thread_costs_nobody_else_his() {
    let nodes = SimulatedNodes::start(3);
    let runtime = Builder::new_multi_thread().worker_threads(4).enable_all().build().unwrap();
    let redlock = runtime.block_on(Redlock::connect(nodes.urls())).unwrap();
    let works = redlock.clone();
    let (said, heard) = mpsc::channel();
    let works = runtime.spawn(async move {
        let acquire = works.acquire("payments").ttl(Duration::from_millis(600));
        let hold = acquire.hold(async |_| {
            said.send(()).unwrap();
            tokio::time::sleep(Duration::from_millis(1_500)).await;
        });
        hold.await
    });
    heard.recv().unwrap();
    for _ in 0..8 {
        let waits = redlock.clone();
        runtime.spawn(async move { waits.acquire("payments").wait(LONG).await.map(drop) });
    }
    runtime.spawn(async move {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let blocks = async { thread::sleep(Duration::from_millis(1_500)) };
        tokio::join!(redlock.acquire("another").into_future(), blocks)
    });
    runtime.block_on(works).unwrap().unwrap();
    runtime.shutdown_background();
}

/// Tokio has a task that did much let others go first, and it could write nothing before that.
#[test]
fn r20_a_guard_that_is_dropped_late_in_a_turn_releases_its_lock_all_the_same() {
    let nodes = SimulatedNodes::start(3);
    let runtime = multi_thread();
    runtime.block_on(async {
        let guard = acquire_guard(&nodes).await;
        let (sender, mut items) = tokio::sync::mpsc::unbounded_channel();
        (0..1_000).for_each(|item| sender.send(item).unwrap());
        let (go_on, goes_on) = mpsc::channel();
        let dropped = runtime.spawn(async move {
            while tokio::task::coop::has_budget_remaining() {
                items.recv().await.unwrap();
            }
            drop(guard);
            goes_on.recv().unwrap();
        });
        nodes.wait_until_empty();
        go_on.send(()).unwrap();
        dropped.await.unwrap();
    });
}

/// As a client in a `static` for tests that each have a runtime of their own, of which this one blocks its only thread.
#[test]
fn a_client_with_a_thread_of_its_own_serves_runtimes_that_come_and_go() {
    let nodes = SimulatedNodes::start(3);
    let own = |driver| {
        let runtime = current_thread();
        drop(thread::spawn(move || runtime.block_on(driver)));
    };
    let redlock = Redlock::builder().nodes(nodes.urls()).spawn_with(own).connect_lazy().unwrap();
    for _ in 0..3 {
        let works = async {
            let acquire = redlock.acquire("payments").ttl(Duration::from_millis(600));
            acquire.hold(async |_| thread::sleep(Duration::from_millis(1_000))).await
        };
        current_thread().block_on(works).unwrap();
    }
}

#[test]
fn a_driver_that_is_never_run_leaves_nobody_waiting() {
    let nodes = SimulatedNodes::start(3);
    let error = current_thread().block_on(async {
        let builder = Redlock::builder().nodes(nodes.urls());
        builder.spawn_with(drop).connect().await.unwrap_err()
    });
    assert!(matches!(error, BuildError::Connect(_)), "{error}");
}

#[test]
fn r20_many_guards_are_dropped_while_their_runtime_ends() {
    for _ in 0..20 {
        let nodes = SimulatedNodes::start(3);
        let runtime = multi_thread();
        let redlock = runtime.block_on(Redlock::connect(nodes.urls())).unwrap();
        let guards: Vec<Guard> = (0..8)
            .map(|index| {
                let acquire = redlock.acquire(format!("door:{index}")).ttl(LONG);
                runtime.block_on(acquire.into_future()).unwrap()
            })
            .collect();
        thread::scope(|scope| {
            for guard in guards {
                scope.spawn(move || drop(guard));
            }
            scope.spawn(move || drop(runtime));
        });
        nodes.wait_until_empty();
    }
}

/// Compiles: every future can be sent to another thread, wherever it waits.
#[expect(dead_code, reason = "it is compiled, not called")]
fn futures_are_send(redlock: &'static Redlock, guard: &'static Guard, events: &'static mut Events) {
    fn sent<T: Send>(_: T) {}
    sent(Redlock::connect(["redis://localhost"]));
    sent(Redlock::builder().connect());
    sent(redlock.acquire("door").into_future());
    sent(redlock.acquire("door").hold(async |guard| guard.lost().await));
    sent(redlock.close());
    sent(guard.extend(LONG));
    sent(guard.lost());
    sent(guard.share().release());
    sent(events.next());
}
