//! A distributed scheduler that runs each tick at most once, however many processes are started.
//!
//! ```text
//! REDLOCK_NODES=redis://10.0.0.1,redis://10.0.0.2,redis://10.0.0.3 scheduler runs.sqlite 60000
//! ```
//!
//! The arguments are the shared database, the tick interval in milliseconds and, optionally, the
//! TTL in milliseconds. Without arguments, it runs a short demo with three candidates on simulated
//! nodes.
//!
//! The elected leader runs the ticks; add your job to `run`. Another process takes over immediately
//! if the leader resigns (SIGTERM or Ctrl-C), or after the TTL if it crashes.
//!
//! A leader that is paused past its TTL may run a tick before it notices the loss. Each tick is
//! therefore first recorded with [`Store::claim`], which rejects duplicates and older epochs. If
//! the leader crashes after claiming a tick, that tick is skipped. To avoid this, do the work and
//! the claim in one transaction.

mod store;

use redlock_sim::{Dialect, Server, TcpNode};
use redlock_tokio::error::AcquireErrorKind;
use redlock_tokio::{Fence, Redlock};
use std::error::Error;
use std::io::{Write as _, stdout};
use std::time::Duration;
use std::{env, path::Path, path::PathBuf};
use store::{Claim, Store};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

type Failure = Box<dyn Error + Send + Sync>;

/// The configuration of one candidate.
struct Settings {
    name: String,
    store: PathBuf,
    every: Duration,
    ttl: Duration,
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let mut arguments = env::args().skip(1);
    let Some(store) = arguments.next() else {
        return demo().await;
    };
    let mut millis = |default: u64| -> Result<Duration, Failure> {
        Ok(Duration::from_millis(
            arguments.next().map_or(Ok(default), |text| text.parse())?,
        ))
    };
    let settings = Settings {
        name: format!("process {}", std::process::id()),
        store: store.into(),
        every: millis(1_000)?,
        ttl: millis(10_000)?,
    };

    let nodes = env::var("REDLOCK_NODES").unwrap_or_else(|_| "redis://localhost".into());
    let redlock = Redlock::builder()
        .nodes(nodes.split(','))
        .client_name("scheduler")
        .connect()
        .await?;

    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let stop = async {
        tokio::select! { _ = terminate.recv() => {}, _ = interrupt.recv() => {} }
    };

    run_candidate(&redlock, &settings, stop).await?;
    redlock.close().await;
    Ok(())
}

// ---- The scheduler ----

/// Campaigns for leadership and runs the ticks while elected, until `stop` completes.
async fn run_candidate(
    redlock: &Redlock,
    settings: &Settings,
    stop: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let name = &settings.name;
    let mut election = redlock
        .elect("example:scheduler")
        .ttl(settings.ttl)
        .fenced();
    let mut stop = std::pin::pin!(stop);
    log(&format!("{name} stands for election"));

    loop {
        let elected = tokio::select! {
            elected = election.campaign() => elected,
            () = &mut stop => break,
        };
        let term = match elected {
            Ok(term) => term,
            Err(error)
                if matches!(
                    error.kind,
                    AcquireErrorKind::Closed | AcquireErrorKind::Invalid(_)
                ) =>
            {
                return Err(error.into());
            }
            // An operator may fix the cause. `campaign` pauses before it retries.
            Err(error) => {
                log(&format!("{name} cannot campaign: {error}"));
                continue;
            }
        };

        let epoch = term.fence().ok_or("the term has no epoch")?;
        log(&format!("{name} leads, epoch {epoch}"));
        tokio::select! {
            // `run` is dropped at its next await point if the term is lost.
            ended = term.until_lost(run(settings, epoch)) => match ended {
                Ok(failed) => failed?,
                Err(loss) => log(&format!("{name} lost leadership: {loss}")),
            },
            () = &mut stop => {
                log(&format!("{name} resigns"));
                match term.release().await {
                    Ok(released) => log(&format!("{name} resigned: {released}")),
                    Err(error) => log(&format!("{name} had already lost leadership: {error}")),
                }
                break;
            }
        }
    }
    Ok(())
}

/// Runs every tick from now on.
async fn run(settings: &Settings, epoch: Fence) -> Result<(), Failure> {
    let store = Store::open(&settings.store)?;
    loop {
        let tick = next_tick(settings.every).await;
        match store.claim(tick, epoch)? {
            Claim::Mine => log(&format!("{} ran tick {tick}, epoch {epoch}", settings.name)),
            Claim::Refused => log(&format!(
                "{} was refused tick {tick}, epoch {epoch}",
                settings.name
            )),
        }
    }
}

/// Waits for the next tick and returns its number, which is the same in all processes.
#[expect(
    clippy::disallowed_types,
    reason = "only the schedule uses the wall clock; the lock does not"
)]
async fn next_tick(every: Duration) -> u64 {
    let every = every.max(Duration::from_millis(1)).as_millis();
    let now = || {
        std::time::SystemTime::UNIX_EPOCH
            .elapsed()
            .unwrap_or_default()
            .as_millis()
    };

    let next = now() / every + 1;
    while now() < next * every {
        sleep(Duration::from_millis(
            u64::try_from(next * every - now()).unwrap_or(1),
        ))
        .await;
    }
    u64::try_from(next).unwrap_or(u64::MAX)
}

// ---- The demo ----

/// Starts and stops three candidates at staggered times. Each leader resigns when it stops.
async fn demo() -> Result<(), Failure> {
    let nodes = (1..=3).map(|seed| TcpNode::start(Server::new(Dialect::Valkey9, seed)));
    let nodes = nodes.collect::<Result<Vec<_>, _>>()?;
    let urls: Vec<String> = nodes
        .iter()
        .map(|node| format!("redis://{}", node.addr()))
        .collect();
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("runs.sqlite");

    let candidate = async |name: &str, from: u64, until: u64| {
        sleep(Duration::from_millis(from)).await;
        // Each candidate has its own client, as separate processes would.
        let redlock = Redlock::connect(&urls).await?;
        let settings = Settings {
            name: name.into(),
            store: path.clone(),
            every: Duration::from_millis(200),
            ttl: Duration::from_secs(1),
        };

        let stop = sleep(Duration::from_millis(until - from));
        run_candidate(&redlock, &settings, stop).await?;
        redlock.close().await;
        Ok::<(), Failure>(())
    };

    let ended = tokio::try_join!(
        candidate("worker-1", 0, 1_000),
        candidate("worker-2", 300, 2_000),
        candidate("worker-3", 600, 3_000)
    );
    ended?;
    log(&format!("{} ticks were run, each once", count(&path)?));
    Ok(())
}

fn count(path: &Path) -> Result<usize, Failure> {
    Ok(Store::open(path)?.claimed()?.len())
}

fn log(line: &str) {
    // A closed stdout must not stop the scheduler.
    drop(writeln!(stdout(), "{line}"));
}
