//! `redlock bench`: measures uncontended acquire and release cycles.

mod report;

use std::sync::OnceLock;
use std::thread;
use std::time::Duration;

use clap::Args;
use redlock_blocking::{Redlock, ReleaseOutcome};

use self::report::{Report, Samples};
use crate::exit::{self, Exit, Failure};
use crate::options::NodeOptions;
use crate::{clock, durations, errors, out, retry, text};

/// Measure lock latency and throughput on your nodes
///
/// Repeatedly acquires and releases a lock, using a new key under redlock:bench: each time. If any
/// cycle fails, the benchmark stops and prints the error instead of results.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  redlock bench                              # latency
  redlock bench --threads 64 --duration 30s  # throughput
  redlock bench --json | jq .acquire_us.p99

Exit codes:
  0    the results were printed
  64   invalid arguments
  69   no quorum, or a cycle failed")]
pub(crate) struct BenchArgs {
    #[command(flatten)]
    nodes: NodeOptions,
    /// How long to measure
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = durations::parse)]
    duration: Duration,
    /// Number of threads, which share one client
    #[arg(long, value_name = "N", default_value = "1")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1024))]
    threads: u16,
    /// TTL of each lock
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = durations::parse)]
    ttl: Duration,
    /// Timeout for a node's reply during the measurement [default: as for `redlock run`]
    #[arg(long, value_name = "DURATION", value_parser = durations::parse)]
    node_timeout: Option<Duration>,
    /// Request a fencing token with each lock
    #[arg(long)]
    fenced: bool,
    /// Print JSON, with latencies in microseconds
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &BenchArgs) -> Result<Exit, Failure> {
    let redlock = connect(args)?;
    if out::stderr_is_terminal() {
        out::log(format_args!(
            "measuring for {}",
            text::duration(args.duration)
        ));
    }

    let start = clock::now();
    let samples = measure(&redlock, args);
    let elapsed = clock::now().saturating_duration_since(start);
    redlock.close();

    let node_count = redlock.config().nodes().len();
    let report = Report::new(samples?, elapsed, node_count, args.threads, args.fenced)
        .ok_or_else(|| failed("no cycle completed; increase --duration"))?;
    if args.json {
        out::print_json(&report)?;
    } else {
        out::print(&report.to_string())?;
    }
    Ok(Exit(0))
}

fn connect(args: &BenchArgs) -> Result<Redlock, Failure> {
    let (builder, nodes) = args.nodes.named.builder()?;
    let node_count = nodes.len();

    let mut builder = builder
        .client_name("redlock-bench")
        .default_ttl(args.ttl)
        // These locks protect nothing, and the guard adds no command to a cycle.
        .restart_guard(Duration::ZERO)
        .handshake_timeout(args.nodes.timeout())
        .connect_timeout(args.nodes.timeout().max(retry::WINDOW))
        // Keys are never reused, so their fence counters must not accumulate on the servers.
        .fence_retention(Duration::from_secs(1));
    if let Some(timeout) = args.node_timeout {
        builder = builder.node_timeout(timeout);
    }

    builder
        .connect()
        .map_err(|error| errors::connect(&error, node_count, errors::TIMEOUT))
}

/// Runs cycles on all threads until the time is up or one of them fails.
fn measure(redlock: &Redlock, args: &BenchArgs) -> Result<Samples, Failure> {
    // Process IDs would collide between containers that run the benchmark at the same time.
    let run_id = getrandom::u32().map_err(failed)?;
    let deadline = clock::now().saturating_add(args.duration);
    let first_failure = OnceLock::new();
    let fail = |failure| drop(first_failure.set(failure));

    let work = |thread: u16| {
        let mut samples = Samples::default();
        for number in 0_u64.. {
            if clock::now() >= deadline || first_failure.get().is_some() {
                break;
            }

            let name = format!("redlock:bench:{run_id}:{thread}:{number}");
            if let Err(failure) = cycle(redlock, &name, args.fenced, &mut samples) {
                fail(failure);
            }
        }
        samples
    };

    let mut total = Samples::default();
    thread::scope(|scope| {
        let mut workers = Vec::new();
        for number in 0..args.threads {
            match thread::Builder::new().spawn_scoped(scope, move || work(number)) {
                Ok(worker) => workers.push(worker),
                Err(error) => {
                    // This also stops the threads that have started.
                    fail(failed(format_args!("cannot start a thread: {error}")));
                    break;
                }
            }
        }

        for worker in workers {
            match worker.join() {
                Ok(samples) => total.merge(samples),
                Err(_) => fail(failed("a thread panicked")),
            }
        }
    });

    match first_failure.into_inner() {
        Some(failure) => Err(failure),
        None => Ok(total),
    }
}

fn cycle(
    redlock: &Redlock,
    name: &str,
    fenced: bool,
    samples: &mut Samples,
) -> Result<(), Failure> {
    let request = redlock.try_acquire(name);
    let request = if fenced { request.fenced() } else { request };

    let start = clock::now();
    let guard = request.lock().map_err(|error| {
        failed(&error.kind).with_details(errors::node_lines_with_advice(
            &error.nodes,
            errors::NODE_TIMEOUT,
        ))
    })?;
    let granted = clock::now();

    let released = guard.release().map_err(failed)?;
    if released.outcome != ReleaseOutcome::Released {
        return Err(failed(format_args!("release: {released}")));
    }

    samples.record(
        granted.saturating_duration_since(start),
        clock::now().saturating_duration_since(granted),
    );
    Ok(())
}

fn failed(cause: impl std::fmt::Display) -> Failure {
    Failure::new(exit::UNAVAILABLE, format_args!("benchmark failed: {cause}"))
}
