//! The process in which one implementation runs one workload.

use crate::floor::Floor;
use crate::locker::{self, AsyncStd, Locker, Smol, Tasks, Threads, Tokio};
use crate::measure::Figures;
use crate::options::Workload;
use crate::partner::{Partner, send_figures, wait_for_start};
use crate::workloads::{self, Cycle, FEW_TASKS, MANY_TASKS, Plan};
use crate::{label, peers, threaded};
use clap::ValueEnum as _;
use std::error::Error;
use std::sync::atomic::Ordering;
use std::time::Duration;

#[derive(Clone, Copy)]
pub(crate) enum Role {
    /// The process whose figures go into the table.
    Measured,
    /// The second process of `handover`, which the first one starts.
    Successor,
}

#[derive(Clone, Copy)]
struct Job<'a> {
    name: &'a str,
    workload: Workload,
    role: Role,
    plan: Plan,
    ports: &'a [u16],
}

/// `args` are the implementation, the workload, the duration in seconds, the maximum number of
/// cycles and the ports.
pub(crate) fn part(role: Role, args: &[String]) -> Result<(), Box<dyn Error>> {
    let [name, workload, seconds, cycles, ports @ ..] = args else {
        return Err("missing arguments for `contestant`".into());
    };
    let plan = Plan {
        seconds: seconds.parse()?,
        cycles: cycles.parse()?,
    };
    let ports: Vec<u16> = ports
        .iter()
        .map(|port| port.parse())
        .collect::<Result<_, _>>()?;
    let job = Job {
        name,
        workload: Workload::from_str(workload, false)?,
        role,
        plan,
        ports: &ports,
    };

    let current = || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
    };
    let multi = || {
        tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .build()
    };

    match name.as_str() {
        label::FLOOR_QUORUM | label::FLOOR_ALL | label::FLOOR_BATCHED => run_floor(job),
        label::BLOCKING => smol::block_on(run::<redlock_blocking::Redlock>(Threads, job)),
        label::ASYNC_STD => {
            async_std::task::block_on(run::<redlock_async_std::Redlock>(AsyncStd, job))
        }
        label::SMOL => smol::future::block_on(run::<redlock_async_std::Redlock>(Smol, job)),
        label::TOKIO_CURRENT | label::HOLD_CURRENT => {
            current()?.block_on(run::<redlock_tokio::Redlock>(Tokio, job))
        }
        label::TOKIO_MULTI | label::HOLD_MULTI | label::TOKIO_DROPPING => {
            multi()?.block_on(run::<redlock_tokio::Redlock>(Tokio, job))
        }
        label::MINIMAL_CURRENT => current()?.block_on(run::<peers::Minimal>(Tokio, job)),
        label::MINIMAL_MULTI => multi()?.block_on(run::<peers::Minimal>(Tokio, job)),
        label::MINIMAL_SYNC => smol::block_on(run::<threaded::Threaded>(Threads, job)),
        label::RSLOCK_CURRENT => current()?.block_on(run::<peers::Rslock>(Tokio, job)),
        label::RSLOCK_MULTI => multi()?.block_on(run::<peers::Rslock>(Tokio, job)),
        // Outside a Tokio runtime, the `redis` crate uses smol's sockets and executor.
        label::RSLOCK_ASYNC_STD => async_std::task::block_on(run::<peers::Rslock>(AsyncStd, job)),
        label::RSLOCK_SMOL => smol::future::block_on(run::<peers::Rslock>(Smol, job)),
        #[cfg(feature = "coordinators")]
        label::ETCD => current()?.block_on(run::<crate::coordinators::clients::Etcd>(Tokio, job)),
        #[cfg(feature = "coordinators")]
        label::ZOOKEEPER => {
            current()?.block_on(run::<crate::coordinators::clients::ZooKeeper>(Tokio, job))
        }
        _ => Err(format!("unknown client {name}").into()),
    }
}

fn run_floor(job: Job<'_>) -> Result<(), Box<dyn Error>> {
    let need = if job.name == label::FLOOR_QUORUM {
        job.ports.len() / 2 + 1
    } else {
        job.ports.len()
    };
    let mut floor = Floor::connect(job.ports, need)?;

    wait_for_start()?;
    let figures = match job.workload {
        Workload::Latency => floor.latency(job.plan)?,
        Workload::Throughput => floor.throughput(job.plan, job.name == label::FLOOR_BATCHED)?,
        Workload::Contention => floor.contended(job.plan)?,
        other => return Err(format!("the floor cannot run `{other}`").into()),
    };

    let should_stop = send_figures(&figures)?;
    while !should_stop.load(Ordering::Relaxed) {
        floor.poll_once(Some(Duration::from_millis(20)))?;
    }
    Ok(())
}

async fn run<L: Locker>(tasks: impl Tasks, job: Job<'_>) -> Result<(), Box<dyn Error>> {
    let locker = connect::<L>(job.ports).await?;

    let should_stop = match job.role {
        Role::Measured => send_figures(&measure(locker.clone(), tasks, job).await?)?,
        Role::Successor => {
            wait_for_start()?;
            send_figures(&workloads::successor(locker.clone(), tasks, job.plan).await?)?
        }
    };

    while !should_stop.load(Ordering::Relaxed) {
        tasks.sleep(Duration::from_millis(20)).await;
    }
    drop(locker);
    Ok(())
}

/// Connects and warms up, which also connects the clients that connect lazily.
async fn connect<L: Locker>(ports: &[u16]) -> Result<L, String> {
    let urls: Vec<String> = ports
        .iter()
        .map(|port| format!("redis://127.0.0.1:{port}"))
        .collect();
    let locker = L::connect(&urls).await?;

    let params = locker::Params {
        ttl: Duration::from_secs(10),
        wait: Duration::from_secs(5),
    };
    for warm in 0..200 {
        let resource = format!("warm:{}:{warm}", std::process::id());
        locker
            .release(locker.acquire(&resource, params).await?)
            .await?;
    }
    Ok(locker)
}

async fn measure<L: Locker>(
    locker: L,
    tasks: impl Tasks,
    job: Job<'_>,
) -> Result<Figures, Box<dyn Error>> {
    let plan = job.plan;
    match job.workload {
        Workload::Latency => {
            wait_for_start()?;
            // Run in a spawned task, as application code normally does.
            Ok(tasks.spawn(workloads::latency(locker, plan)).await)
        }
        Workload::Throughput => {
            let cycle = match job.name {
                label::HOLD_CURRENT | label::HOLD_MULTI => Cycle::Hold,
                label::TOKIO_DROPPING => Cycle::Drop,
                _ => Cycle::Release,
            };
            wait_for_start()?;
            Ok(workloads::throughput(locker, tasks, plan, cycle, MANY_TASKS).await)
        }
        Workload::FewTasks => {
            wait_for_start()?;
            Ok(workloads::throughput(locker, tasks, plan, Cycle::Release, FEW_TASKS).await)
        }
        Workload::Contention => {
            wait_for_start()?;
            Ok(workloads::contended(locker, tasks, plan).await)
        }
        Workload::Handover => {
            let mut successor = start_successor(job)?;
            wait_for_start()?;
            successor.go()?;
            Ok(workloads::handover(locker, tasks, plan, successor).await?)
        }
        other => Err(format!("`{other}` starts its own kind of process").into()),
    }
}

fn start_successor(job: Job<'_>) -> Result<Partner, Box<dyn Error>> {
    let args = [
        "successor",
        job.name,
        &job.workload.to_string(),
        &job.plan.seconds.to_string(),
        &job.plan.cycles.to_string(),
    ];
    Partner::spawn(&args, job.ports)
}
