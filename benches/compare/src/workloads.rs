//! The workloads, generic over [`Locker`].

use crate::locker::{Boxed, Locker, Params, Tasks};
use crate::measure::{Cpu, Figures, monotonic_ns, percentile};
use crate::partner::Partner;
use redlock_test::ms;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    pub(crate) seconds: f64,
    pub(crate) cycles: u64,
}

/// The number of tasks in `throughput`.
pub(crate) const MANY_TASKS: usize = 200;
/// The number of tasks in `few-tasks`.
pub(crate) const FEW_TASKS: usize = 8;

const PARAMS: Params = Params {
    ttl: Duration::from_secs(10),
    wait: Duration::from_secs(10),
};

impl Plan {
    fn until(self) -> Instant {
        Instant::now() + Duration::from_secs_f64(self.seconds)
    }
}

/// `latency`: one client, a fresh resource each time.
pub(crate) async fn latency<L: Locker>(locker: L, plan: Plan) -> Figures {
    let run = std::process::id();
    let mut acquires = vec![];
    let mut releases = vec![];
    let mut cycles = vec![];
    let mut failed = 0_u64;
    let cpu = Cpu::start();
    let until = plan.until();

    for cycle in 0..plan.cycles {
        let resource = format!("alone:{run}:{cycle}");
        let start = Instant::now();
        if start >= until {
            break;
        }

        let params = Params {
            wait: Duration::ZERO,
            ..PARAMS
        };
        let Ok(held) = locker.acquire(&resource, params).await else {
            failed += 1;
            continue;
        };
        let granted = Instant::now();
        let released = locker.release(held).await;
        let end = Instant::now();

        failed += u64::from(released.is_err());
        acquires.push(granted - start);
        releases.push(end - granted);
        cycles.push(end - start);
    }

    let cpu_micros = cpu.micros();
    latency_figures(acquires, releases, cycles, failed, cpu_micros)
}

pub(crate) fn latency_figures(
    mut acquires: Vec<Duration>,
    mut releases: Vec<Duration>,
    mut cycles: Vec<Duration>,
    failed: u64,
    cpu: f64,
) -> Figures {
    let mut figures = Figures::default();
    let count = cycles.len().max(1) as f64;
    for (step, samples) in [
        ("acquire", &mut acquires),
        ("release", &mut releases),
        ("cycle", &mut cycles),
    ] {
        samples.sort_unstable();
        figures.put(&format!("{step} p50 µs"), percentile(samples, 0.50));
        figures.put(&format!("{step} p99 µs"), percentile(samples, 0.99));
    }

    figures.put("cycles", count);
    figures.put("client CPU µs/cycle", cpu / count);
    figures.put("failed", failed as f64);
    figures
}

/// How a task of `throughput` takes and ends each lock.
#[derive(Clone, Copy)]
pub(crate) enum Cycle {
    /// Awaits the release.
    Release,
    /// Drops the guard.
    Drop,
    /// Calls `hold` with no work.
    Hold,
}

impl Cycle {
    async fn run(self, locker: &impl Locker, resource: &str) -> Result<(), String> {
        match self {
            Self::Release => {
                locker
                    .release(locker.acquire(resource, PARAMS).await?)
                    .await
            }
            Self::Drop => {
                let held = locker.acquire(resource, PARAMS).await?;
                locker.drop_guard(held).await;
                Ok(())
            }
            Self::Hold => locker.hold(resource, PARAMS).await,
        }
    }
}

/// `throughput` and `few-tasks`: `task_count` tasks, each with its own resource.
pub(crate) async fn throughput<L: Locker>(
    locker: L,
    tasks: impl Tasks,
    plan: Plan,
    cycle: Cycle,
    task_count: usize,
) -> Figures {
    let cpu = Cpu::start();
    let start = Instant::now();
    let until = plan.until();
    let failed = Arc::new(AtomicU64::new(0));
    let workers: Vec<Boxed<u64>> = (0..task_count)
        .map(|task| {
            let locker = locker.clone();
            let failed = failed.clone();
            tasks.spawn(async move {
                let resource = format!("many:{task}");
                let mut cycles = 0;
                while Instant::now() < until {
                    let done = cycle.run(&locker, &resource).await;
                    cycles += u64::from(done.is_ok());
                    failed.fetch_add(u64::from(done.is_err()), Ordering::Relaxed);
                }
                cycles
            })
        })
        .collect();

    let mut cycles = 0;
    for worker in workers {
        cycles += worker.await;
    }
    throughput_figures(
        cycles,
        failed.load(Ordering::Relaxed),
        start.elapsed(),
        cpu.micros(),
    )
}

pub(crate) fn throughput_figures(cycles: u64, failed: u64, elapsed: Duration, cpu: f64) -> Figures {
    let mut figures = Figures::default();
    figures.put("cycles", cycles as f64);
    figures.put("cycles/s", cycles as f64 / elapsed.as_secs_f64());
    figures.put("client CPU µs/cycle", cpu / cycles.max(1) as f64);
    figures.put("peak MiB", crate::measure::peak_memory());
    figures.put("failed", failed as f64);
    figures
}

/// `contention`: 50 tasks, one resource, a critical section of 1 ms.
pub(crate) async fn contended<L: Locker>(locker: L, tasks: impl Tasks, plan: Plan) -> Figures {
    let until = plan.until();
    let inside = Arc::new(AtomicBool::new(false));
    let overlaps = Arc::new(AtomicU64::new(0));
    let workers: Vec<Boxed<Vec<Duration>>> = (0..50)
        .map(|_| {
            let locker = locker.clone();
            let inside = inside.clone();
            let overlaps = overlaps.clone();
            tasks.spawn(async move {
                let mut waits = Vec::new();
                loop {
                    let requested = Instant::now();
                    if requested >= until {
                        return waits;
                    }
                    let Ok(held) = locker.acquire("contended", PARAMS).await else {
                        continue;
                    };

                    let is_in_time = Instant::now() < until;
                    if inside.swap(true, Ordering::SeqCst) {
                        overlaps.fetch_add(1, Ordering::Relaxed);
                    }
                    if is_in_time {
                        waits.push(requested.elapsed());
                    }

                    tasks.sleep(Duration::from_millis(1)).await;
                    inside.store(false, Ordering::SeqCst);
                    let _may_fail = locker.release(held).await;
                }
            })
        })
        .collect();

    let mut waits = Vec::new();
    for worker in workers {
        waits.push(worker.await);
    }
    contended_figures(waits, overlaps.load(Ordering::Relaxed), plan.seconds)
}

pub(crate) fn contended_figures(waits: Vec<Vec<Duration>>, overlaps: u64, seconds: f64) -> Figures {
    let served: Vec<usize> = waits.iter().map(Vec::len).collect();
    let mut all: Vec<Duration> = waits.into_iter().flatten().collect();
    all.sort_unstable();

    let mut figures = Figures::default();
    figures.put("grants/s", all.len() as f64 / seconds);
    figures.put("wait p50 ms", percentile(&all, 0.50) / 1000.0);
    figures.put("wait p99 ms", percentile(&all, 0.99) / 1000.0);
    figures.put("wait max ms", percentile(&all, 1.0) / 1000.0);
    figures.put(
        "min grants",
        served.iter().min().copied().unwrap_or(0) as f64,
    );
    figures.put(
        "max grants",
        served.iter().max().copied().unwrap_or(0) as f64,
    );
    figures.put("grants", all.len() as f64);
    figures.put("overlaps", overlaps as f64);
    figures
}

/// The grant and release time of each hold, from [`monotonic_ns`].
pub(crate) type Holds = Vec<(u64, u64)>;

/// `handover`: releases a lock that a client in another process is waiting for. For comparison, it
/// also times an uncontended acquire after a similar idle period.
pub(crate) async fn handover<L: Locker>(
    locker: L,
    tasks: impl Tasks,
    plan: Plan,
    mut partner: Partner,
) -> Result<Figures, String> {
    let until = plan.until();
    let mut uncontended = Vec::new();
    let mut held = Holds::new();
    while Instant::now() < until {
        let start = Instant::now();
        // A separate name, because a client goes straight to the queue of a lock that it has just
        // handed over.
        let lock = locker.acquire("uncontended", PARAMS).await?;
        uncontended.push(start.elapsed());
        locker.release(lock).await?;

        let lock = locker.acquire("handed over", PARAMS).await?;
        let granted = monotonic_ns();
        tasks.sleep(ms(20)).await;
        held.push((granted, monotonic_ns()));
        locker.release(lock).await?;
        tasks.sleep(ms(30)).await;
    }

    let remote: Holds = partner.figures()?;
    let after = |granted: u64| {
        held.iter()
            .map(|(_, released)| *released)
            .filter(|released| *released <= granted)
            .max()
    };
    let mut times: Vec<Duration> = remote
        .iter()
        .filter_map(|(granted, _)| Some(Duration::from_nanos(granted - after(*granted)?)))
        .collect();
    let overlaps = held.iter().flat_map(|(from, to)| {
        remote
            .iter()
            .filter(move |(other, end)| other < to && from < end)
    });

    let mut figures = Figures::default();
    figures.put("overlaps", overlaps.count() as f64);
    figures.put("handovers", times.len() as f64);
    times.sort_unstable();
    uncontended.sort_unstable();
    figures.put("handover p50 µs", percentile(&times, 0.50));
    figures.put("handover p99 µs", percentile(&times, 0.99));
    figures.put("uncontended acquire p50 µs", percentile(&uncontended, 0.50));
    figures.put(
        "handover ÷ acquire",
        percentile(&times, 0.50) / percentile(&uncontended, 0.50),
    );
    Ok(figures)
}

/// The waiter of `handover`: requests the lock while [`handover`] holds it, then holds it for
/// 10 ms.
pub(crate) async fn successor<L: Locker>(
    locker: L,
    tasks: impl Tasks,
    plan: Plan,
) -> Result<Holds, String> {
    let until = plan.until();
    let mut held = Holds::new();
    tasks.sleep(ms(5)).await;
    while Instant::now() < until {
        let lock = locker.acquire("handed over", PARAMS).await?;
        let granted = monotonic_ns();
        tasks.sleep(ms(10)).await;
        held.push((granted, monotonic_ns()));
        locker.release(lock).await?;
        tasks.sleep(ms(25)).await;
    }
    Ok(held)
}
