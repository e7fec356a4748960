//! Which thread takes the driver's turns. The behaviour suite tests the takeover after a stall.

use redlock_test::nodes::{Nodes as _, SimulatedNodes};
use redlock_test::{eventually, ms};
use redlock_tokio::Redlock;
use std::future::poll_fn;
use std::net::TcpStream;
use std::pin::pin;
use std::sync::{Arc, Mutex, mpsc};
use std::task::{Context, Wake, Waker};
use std::thread::{self, ThreadId};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};

/// Long enough for an unwanted wake-up. A driver with a lock reads its clock once per second.
const QUIET: Duration = ms(1_500);

fn current_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// Records the thread that wakes a task.
struct Spy {
    task: Waker,
    woken_by: Arc<Mutex<Option<ThreadId>>>,
}

impl Wake for Spy {
    fn wake(self: Arc<Self>) {
        *self.woken_by.lock().unwrap() = Some(thread::current().id());
        self.task.wake_by_ref();
    }
}

/// Acquires and releases a lock. Returns whether the grant was read on the caller's thread.
async fn is_read_by_caller(redlock: &Redlock) -> bool {
    let woken_by = Arc::default();
    let mut acquiring = pin!(redlock.acquire("door").into_future());
    let guard = poll_fn(|cx| {
        let waker = Waker::from(Arc::new(Spy {
            task: cx.waker().clone(),
            woken_by: Arc::clone(&woken_by),
        }));
        acquiring.as_mut().poll(&mut Context::from_waker(&waker))
    });

    assert!(guard.await.unwrap().release().await.unwrap().is_clean());
    *woken_by.lock().unwrap() == Some(thread::current().id())
}

fn wait_until_the_task_reads(runtime: &Runtime, redlock: &Redlock) {
    eventually("the task reads ten grants in a row", || {
        (0..10).all(|_| runtime.block_on(is_read_by_caller(redlock)))
    });
}

#[test]
fn the_task_reads_the_replies_while_its_runtime_keeps_up() {
    let nodes = SimulatedNodes::start(1);
    let runtime = current_thread();
    let redlock = runtime.block_on(Redlock::connect(nodes.urls())).unwrap();
    wait_until_the_task_reads(&runtime, &redlock);

    // The thread serves another runtime meanwhile, and then hands the driver back.
    assert!(!current_thread().block_on(is_read_by_caller(&redlock)));
    wait_until_the_task_reads(&runtime, &redlock);
}

#[test]
fn a_runtime_without_io_leaves_the_driver_to_the_thread() {
    let nodes = SimulatedNodes::start(1);
    let runtime = Builder::new_current_thread().build().unwrap();

    let redlock = runtime.block_on(Redlock::connect(nodes.urls())).unwrap();
    assert!(!runtime.block_on(is_read_by_caller(&redlock)));
}

#[test]
fn the_timers_of_a_held_lock_do_not_wake_the_application() {
    let nodes = SimulatedNodes::start(1);
    let mut runtime = Builder::new_multi_thread();
    let runtime = runtime.worker_threads(1).enable_all().build().unwrap();
    let builder = Redlock::builder().nodes(nodes.urls()).watch_clocks(false);
    let redlock = runtime.block_on(builder.connect()).unwrap();

    let acquire = redlock.acquire("door").ttl(Duration::from_hours(1));
    let _guard = runtime.block_on(acquire.into_future()).unwrap();

    eventually("the worker stays asleep", || {
        let parks = runtime.metrics().worker_park_count(0);
        thread::sleep(QUIET);
        runtime.metrics().worker_park_count(0) == parks
    });
}

/// One worker watches both the sockets and the timers. This test uses a socket: on a busy machine,
/// a timer can fire before the holder runs, and Tokio can then leave its task behind the holder.
#[test]
fn a_holder_that_blocks_its_worker_does_not_stall_the_runtime() {
    let nodes = SimulatedNodes::start(1);
    let mut runtime = Builder::new_multi_thread();
    let runtime = runtime.worker_threads(4).enable_all().build().unwrap();
    let redlock = runtime.block_on(Redlock::connect(nodes.urls())).unwrap();

    // Whether the holder runs on that worker is a race, hence the rounds.
    for round in 0..50 {
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap();
        let (sender, accepted) = mpsc::channel();
        runtime.spawn(async move { sender.send(listener.accept().await.is_ok()) });

        // The fault needs workers that have gone to sleep.
        thread::sleep(ms(10));

        let redlock = redlock.clone();
        let holder = runtime.spawn(async move {
            let _guard = redlock.acquire(format!("report:{round}")).await.unwrap();
            let _stream = TcpStream::connect(address).unwrap();
            accepted.recv_timeout(Duration::from_secs(20))
        });
        assert_eq!(runtime.block_on(holder).unwrap(), Ok(true), "round {round}");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn the_thread_of_an_idle_client_stays_asleep() {
    use redlock_tokio::config::{Clock, Instant, SystemClock};
    use std::fs;
    use std::path::{Path, PathBuf};
    use std::sync::OnceLock;

    /// Finds the driver's thread in `/proc`.
    #[derive(Default)]
    struct Finder(OnceLock<PathBuf>);

    impl Clock for Finder {
        fn now(&self) -> Instant {
            if thread::current().name() == Some("redlock") {
                let own_folder = || fs::canonicalize("/proc/thread-self").unwrap();
                self.0.get_or_init(own_folder);
            }
            SystemClock.now()
        }
    }

    fn switches(thread: &Path) -> Vec<String> {
        let status = fs::read_to_string(thread.join("status")).unwrap();
        let lines = status.lines().filter(|line| line.contains("ctxt_switches"));
        lines.map(String::from).collect()
    }

    let nodes = SimulatedNodes::start(1);
    let runtime = current_thread();
    let finder = Arc::<Finder>::default();
    let builder = Redlock::builder().nodes(nodes.urls());
    let connecting = builder.clock(Arc::clone(&finder)).connect();
    let redlock = runtime.block_on(connecting).unwrap();
    wait_until_the_task_reads(&runtime, &redlock);

    let driver_thread = finder.0.get().unwrap();
    eventually("the thread stays asleep", || {
        let before = switches(driver_thread);
        runtime.block_on(async { tokio::time::sleep(QUIET).await });
        switches(driver_thread) == before
    });
}
