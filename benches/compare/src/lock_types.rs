//! Measures the uncontended cycle of each lock type beside that of the plain lock.

use crate::measure::{Cpu, Figures, percentile};
use crate::network::Network;
use crate::partner::{Partner, send_figures, wait_for_start};
use crate::report::Table;
use crate::servers::Servers;
use crate::workloads::throughput_figures;
use indicatif::ProgressBar;
use redlock_tokio::Redlock;
use std::error::Error;
use std::time::{Duration, Instant};

/// The row to which the others are compared.
pub(crate) const PLAIN: &str = "Plain";

const ROWS: [(&str, LockType); 8] = [
    (PLAIN, LockType::Plain),
    ("`hold`", LockType::Hold),
    ("`at_least`", LockType::AtLeast),
    ("Fenced", LockType::Fenced),
    ("Multi-key, two names", LockType::MultiKey),
    ("Shared", LockType::Shared),
    ("Semaphore, 16 free slots", LockType::Semaphore { busy: 0 }),
    (
        "Semaphore, first 12 of 16 slots busy",
        LockType::Semaphore { busy: BUSY_SLOTS },
    ),
];

const TASKS: usize = 200;
const SLOTS: usize = 16;
const BUSY_SLOTS: usize = 12;

/// Longer than a cycle, so that each release keeps the key.
const AT_LEAST: Duration = Duration::from_millis(200);

/// Long enough for the processing time not to add up to another round trip.
const ROUND_TRIP: Duration = Duration::from_millis(40);
const TIMED_CYCLES: u64 = 3;

#[derive(Clone, Copy)]
enum LockType {
    Plain,
    Hold,
    AtLeast,
    Fenced,
    MultiKey,
    Shared,
    /// The first `busy` slots have a holder.
    Semaphore {
        busy: usize,
    },
}

type TaskResult<T> = Result<T, Box<dyn Error + Send + Sync>>;

// ---- the client process ----

/// One task, whose locks no other task requests.
struct Worker {
    client: Redlock,
    lock_type: LockType,
    names: Vec<String>,
}

impl Worker {
    fn new(client: Redlock, lock_type: LockType, task: usize) -> Self {
        let name = |slot| match lock_type {
            LockType::Semaphore { busy } if slot < busy => busy_slot(slot),
            _ => format!("own:{task}:{slot}"),
        };
        Self {
            client,
            lock_type,
            names: (0..SLOTS).map(name).collect(),
        }
    }

    async fn cycle(&self, number: u64) -> TaskResult<()> {
        let client = &self.client;
        let name = &self.names[0];
        let acquire = match self.lock_type {
            LockType::Plain => client.acquire(name),
            LockType::Hold => return Ok(client.acquire(name).hold(async |_| ()).await?),
            // The previous cycle's key is still there.
            LockType::AtLeast => client
                .acquire(format!("{name}:{number}"))
                .at_least(AT_LEAST),
            LockType::Fenced => client.acquire(name).fenced(),
            LockType::MultiKey => client.acquire_all(&self.names[..2]),
            LockType::Shared => client.acquire(name).shared(),
            LockType::Semaphore { .. } => client.acquire_any(&self.names),
        };

        // The parent process checks that no key is left.
        let _outcome = acquire.await?.release().await;
        Ok(())
    }

    async fn count_cycles(self, until: Instant) -> TaskResult<u64> {
        let mut cycles = 0;
        while Instant::now() < until {
            self.cycle(cycles).await?;
            cycles += 1;
        }
        Ok(cycles)
    }

    /// Returns the round trips of a cycle. The server must be [`ROUND_TRIP`] away.
    async fn count_round_trips(&self) -> TaskResult<f64> {
        let mut times = Vec::new();
        for number in 0..TIMED_CYCLES {
            let start = Instant::now();
            self.cycle(number).await?;
            times.push(start.elapsed());
        }

        times.sort_unstable();
        Ok((percentile(&times, 0.5) / ROUND_TRIP.as_micros() as f64).floor())
    }
}

fn busy_slot(slot: usize) -> String {
    format!("busy:{slot}")
}

/// `args` are the row, the duration in seconds, the server's port and that of its latency proxy.
pub(crate) fn part(args: &[String]) -> Result<(), Box<dyn Error>> {
    let [row, seconds, port, delayed_port] = args else {
        return Err("missing arguments for `lock-types-part`".into());
    };
    let row = ROWS.iter().find(|(name, _)| name == row);
    let (_, lock_type) = row.ok_or("unknown lock type")?;
    let duration = Duration::from_secs_f64(seconds.parse()?);

    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    let figures = runtime
        .block_on(measure(*lock_type, duration, port, delayed_port))
        .map_err(|error| error.to_string())?;
    send_figures(&figures)?;
    Ok(())
}

async fn measure(
    lock_type: LockType,
    duration: Duration,
    port: &str,
    delayed_port: &str,
) -> TaskResult<Figures> {
    let connect = |port: &str| Redlock::connect([format!("redis://127.0.0.1:{port}")]);
    let holder = connect(port).await?;
    let busy_slots = holder.acquire_all((0..BUSY_SLOTS).map(busy_slot));
    let _guard = busy_slots.await?;

    let distant = Worker::new(connect(delayed_port).await?, lock_type, TASKS);
    let round_trips = distant.count_round_trips().await?;

    let client = connect(port).await?;
    tokio::task::spawn_blocking(wait_for_start).await??;
    let cpu = Cpu::start();
    let start = Instant::now();
    let mut tasks = Vec::new();
    for task in 0..TASKS {
        let worker = Worker::new(client.clone(), lock_type, task);
        tasks.push(tokio::spawn(worker.count_cycles(start + duration)));
    }

    let mut cycles = 0;
    for task in tasks {
        cycles += task.await??;
    }
    let mut figures = throughput_figures(cycles, 0, start.elapsed(), cpu.micros());
    figures.put("round trips", round_trips);

    holder.close().await;
    Ok(figures)
}

// ---- the parent process ----

pub(crate) fn compare(
    servers: &Servers,
    seconds: f64,
    repeats: u32,
    table: &mut Table,
    bar: &ProgressBar,
) -> Result<(), Box<dyn Error>> {
    let network = Network::start(&servers.ports())?;
    network.set_latency(ROUND_TRIP / 2);
    let ports = [servers.ports(), network.ports].concat();

    for _ in 0..repeats {
        for (row, _) in ROWS {
            bar.set_message(format!("lock-types: {row}"));
            servers.all("FLUSHALL")?;
            let args = ["lock-types-part", row, &seconds.to_string()];
            let mut partner = Partner::spawn(&args, &ports)?;

            let cpu_before = servers.cpu();
            partner.go()?;
            let mut figures: Figures = partner.figures()?;
            let cpu = servers.cpu() - cpu_before;
            let cycles = figures.get("cycles").unwrap_or(f64::NAN);
            figures.put("server CPU µs/cycle", cpu / cycles);

            let left = servers.keys_left(Duration::from_secs(2))?;
            if left > 0 {
                return Err(format!("lock-types: {row} left {left} keys").into());
            }
            table.add(row, figures, left);
        }
    }
    Ok(())
}
