//! Tests locking code under [turmoil](https://docs.rs/turmoil), which simulates hosts, their
//! network and time.
//!
//! `Sim::crash` runs destructors, so partition a host first to imitate a killed process. A panic
//! message from turmoil's stream at the end of a simulation is harmless. Tokens and jitter stay
//! random, because a connector could reach a real server.
//!
//! Run the tests with `cargo test -p redlock-tokio --example tokio-turmoil`.

use redlock_sim::{Dialect, Server};
use redlock_tokio::config::Instant;
use redlock_tokio::error::BuildError;
use redlock_tokio::transport::Runtime as _;
use redlock_tokio::{Redlock, Tokio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};
use turmoil::net::{TcpListener, TcpStream};
use turmoil::{Result, Sim};

const NODES: [&str; 3] = ["redis-1", "redis-2", "redis-3"];
const SECOND: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_millis(10);

/// Creates a client inside a simulated host. It needs turmoil's network, time and runtime.
async fn connect() -> std::result::Result<Redlock, BuildError> {
    Redlock::builder()
        .nodes(NODES)
        .connector(|host, port| TcpStream::connect((host, port)))
        .clock(Tokio::timers())
        .spawn_with(|driver| drop(tokio::spawn(driver)))
        .connect()
        .await
}

/// The time of each step of work, and the host that did it.
type Log = Arc<Mutex<Vec<(Duration, &'static str)>>>;

/// The code under test: does `steps` seconds of work under the lock.
async fn work(host: &'static str, steps: u32, log: Log) -> Result {
    let redlock = connect().await?;
    let job = redlock
        .acquire("job")
        .ttl(10 * SECOND)
        .wait(60 * SECOND)
        .hold(async |_guard| {
            for _ in 0..steps {
                locked(&log).push((elapsed(), host));
                sleep(SECOND).await;
            }
        });

    // Losing the lock is one of the expected outcomes.
    let _outcome = job.await;
    Ok(())
}

/// Runs a holder and a waiter, injects `fault` after 5 s, and returns the log once the waiter has
/// worked.
fn simulate(fault: impl FnOnce(&mut Sim<'_>)) -> Result<Vec<(Duration, &'static str)>> {
    let mut builder = turmoil::Builder::new();
    let mut sim = builder
        .simulation_duration(120 * SECOND)
        .tick_duration(TICK)
        .max_message_latency(TICK)
        .build();
    for (seed, node) in (0..).zip(NODES) {
        sim.host(node, move || serve(Server::new(Dialect::Valkey9, seed)));
    }

    let log = Log::default();
    let holder_log = Arc::clone(&log);
    let waiter_log = Arc::clone(&log);
    sim.host("holder", move || {
        work("holder", 30, Arc::clone(&holder_log))
    });
    sim.client("waiter", async move {
        sleep(SECOND).await;
        work("waiter", 3, waiter_log).await
    });

    while sim.elapsed() < 5 * SECOND {
        sim.step()?;
    }
    fault(&mut sim);
    sim.run()?;
    Ok(locked(&log).clone())
}

/// Runs a simulated Valkey server on turmoil's network.
async fn serve(server: Server) -> Result {
    let server = Arc::new(Mutex::new(server));
    let listener = TcpListener::bind("0.0.0.0:6379").await?;
    let now = || Instant::ZERO.saturating_add(elapsed());

    loop {
        let (mut stream, _) = listener.accept().await?;
        let server = Arc::clone(&server);
        tokio::spawn(async move {
            let session = locked(&server).open(now());
            let mut input = Vec::new();

            // The timeout forwards the notifications that other sessions cause.
            while let Ok(Ok(1..)) | Err(_) = timeout(TICK, stream.read_buf(&mut input)).await {
                locked(&server).receive(session, &std::mem::take(&mut input), now());
                let output = locked(&server).output(session);
                if stream.write_all(&output).await.is_err() {
                    break;
                }
            }

            locked(&server).hang_up(session);
        });
    }
}

fn elapsed() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn partition(sim: &Sim<'_>) {
    for node in NODES {
        sim.partition("holder", node);
    }
}

#[expect(clippy::print_stdout, reason = "as in a program")]
fn main() -> Result {
    for (time, host) in simulate(|sim| partition(sim))? {
        println!("{time:>8.2?} {host}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asserts that the hosts did not overlap. Returns the holder's last step and the waiter's
    /// first.
    fn handover(log: &[(Duration, &str)]) -> (Duration, Duration) {
        let turns: Vec<_> = log.chunk_by(|a, b| a.1 == b.1).collect();
        assert_eq!(
            turns.iter().map(|turn| turn[0].1).collect::<Vec<_>>(),
            ["holder", "waiter"],
            "{log:?}"
        );
        (turns[0].last().unwrap().0, turns[1][0].0)
    }

    #[test]
    fn a_partitioned_holder_stops_before_the_waiter_starts() {
        let (last, first) = handover(&simulate(|sim| partition(sim)).unwrap());
        assert!(
            last > 10 * SECOND && first < 20 * SECOND,
            "{last:?}, {first:?}"
        );
    }

    #[test]
    fn the_lock_of_a_crashed_holder_expires() {
        let crash = |sim: &mut Sim<'_>| {
            // Turmoil runs the host's destructors, which would release the lock.
            partition(sim);
            sim.crash("holder");
        };
        let (last, first) = handover(&simulate(crash).unwrap());
        assert!(
            last <= 5 * SECOND && first > 10 * SECOND && first < 20 * SECOND,
            "{last:?}, {first:?}"
        );
    }

    #[test]
    fn a_simulation_can_end_while_the_lock_is_held() {
        let end =
            |sim: &mut Sim<'_>| sim.client("failing", async { Err("the test gives up".into()) });
        assert_eq!(simulate(end).unwrap_err().to_string(), "the test gives up");
    }
}
