//! Runs the simulation for a range of seeds, or replays one. The last line of output is
//! machine-readable.
#![expect(clippy::print_stdout, reason = "a command's output")]

use clap::Parser;
use redlock_proof::simulate::{
    BRANCHES, Coverage, Dice, FEATURES, FIXED_SEEDS, Failures, Outcome, Rule, Scenario, Topology,
    run, run_on,
};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::{panic, thread, time};

/// A run of this many seeds must take every branch, and use every feature on every topology.
///
/// Keep each count in the tables above 20 for such a run. A given one is then zero by chance in
/// fewer than one in 400 million runs.
const COVERAGE_SEEDS: u64 = FIXED_SEEDS;

/// The most seeds whose script is printed for one rule, so that a frequent violation does not hide
/// the others.
const SHOWN: u64 = 20;

/// Runs the simulation for a range of seeds, or replays one.
#[derive(Parser)]
#[command(name = "simulate")]
struct Options {
    /// The number of seeds.
    #[arg(long, default_value_t = COVERAGE_SEEDS)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// The number of seeds that run at the same time.
    #[arg(long, default_value_t = 2)]
    threads: u64,
    /// Prints the timeline of one seed.
    #[arg(long, value_name = "SEED")]
    replay: Option<u64>,
    /// Replaces the topology that a seed selects.
    #[arg(long)]
    topology: Option<Topology>,
    /// Skips the seeds that select another scenario.
    #[arg(long)]
    scenario: Option<Scenario>,
}

impl Options {
    fn selects(&self, seed: u64) -> bool {
        let scenario = Scenario::draw(&mut Dice::seeded(seed));
        self.scenario.is_none_or(|wanted| wanted == scenario)
            && self.topology.is_none_or(|it| scenario.supports(it))
    }

    fn run(&self, seed: u64, keep_timeline: bool) -> Outcome {
        match self.topology {
            Some(topology) => run_on(topology, Dice::seeded(seed), None, keep_timeline),
            None => run(Dice::seeded(seed), None, keep_timeline),
        }
    }
}

fn name(variant: impl Debug) -> String {
    format!("{variant:?}").to_lowercase()
}

fn replay(options: &Options, seed: u64) -> ExitCode {
    let outcome = options.run(seed, true);
    print!("{}", outcome.timeline);
    print!("{}", outcome.script.as_deref().unwrap_or_default());
    for violation in &outcome.violations {
        println!("violation: {violation}");
    }

    println!("seeds=1 violations={}", outcome.violations.len());
    if outcome.violations.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn print_replay_command(seed: u64, options: &Options) {
    let topology = options
        .topology
        .map(|it| format!(" --topology {}", name(it)))
        .unwrap_or_default();
    println!("  replay: cargo simulate --replay {seed}{topology}");
}

/// The results so far.
#[derive(Default)]
struct Totals {
    /// For each topology, the number of seeds that took each branch.
    coverage: BTreeMap<Topology, Coverage>,
    grants: u64,
    /// The number of seeds that have broken each rule.
    violations: BTreeMap<Rule, u64>,
    failures: Failures,
}

impl Totals {
    fn add(&mut self, seed: u64, outcome: &Outcome, options: &Options) {
        self.coverage
            .entry(outcome.topology)
            .or_default()
            .add_run(&outcome.coverage);
        self.grants += outcome.grants;
        self.failures.add(seed, outcome);

        let mut is_shown = false;
        for violation in &outcome.violations {
            println!("seed {seed} ({}): {violation}", name(outcome.topology));
            let count = self.violations.entry(violation.rule).or_default();
            *count += 1;
            is_shown |= *count <= SHOWN;
        }

        if is_shown {
            print_replay_command(seed, options);
            for line in outcome.script.iter().flat_map(|script| script.lines()) {
                println!("  {line}");
            }
        }
    }

    fn add_panic(&mut self, seed: u64, options: &Options) {
        self.failures.fatal += 1;
        println!("seed {seed} panicked");
        print_replay_command(seed, options);
    }

    /// Prints one row for each branch, and returns the rows.
    fn print(&self, title: &str, branches: &[&'static str]) -> Vec<(&'static str, [u64; 4])> {
        println!(
            "{title:40}{}",
            Topology::ALL
                .map(|topology| format!("{:>11}", name(topology)))
                .concat()
        );

        let mut rows = Vec::new();
        for branch in branches {
            let counts =
                Topology::ALL.map(|it| self.coverage.get(&it).map_or(0, |seen| seen.count(branch)));
            println!(
                "  {branch:38}{}",
                counts.map(|count| format!("{count:11}")).concat()
            );
            rows.push((*branch, counts));
        }
        rows
    }

    /// Prints both tables. Returns the branches that no seed took, and the features that a topology
    /// lacks.
    fn print_coverage(&self) -> Vec<&'static str> {
        let branches = self.print("seeds that took each branch", BRANCHES);
        let features = self.print("seeds that used each feature", FEATURES);
        let untaken = branches.into_iter().filter(|(_, counts)| *counts == [0; 4]);
        let unused = features
            .into_iter()
            .filter(|(_, counts)| counts.contains(&0));
        untaken.chain(unused).map(|(name, _)| name).collect()
    }
}

/// Runs seeds until none is left. No failure ends a long run.
fn work(options: &Options, next: &AtomicU64, totals: &Mutex<Totals>) {
    loop {
        let index = next.fetch_add(1, Ordering::Relaxed);
        if index >= options.seeds {
            return;
        }

        let seed = options.from.wrapping_add(index);
        if !options.selects(seed) {
            continue;
        }

        let result = panic::catch_unwind(|| options.run(seed, false));
        let mut totals = totals.lock().unwrap_or_else(PoisonError::into_inner);
        match result {
            Ok(outcome) => totals.add(seed, &outcome, options),
            Err(_) => totals.add_panic(seed, options),
        }
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "how long the command itself took, and nothing about locks"
)]
fn main() -> ExitCode {
    let options = Options::parse();
    if let Some(seed) = options.replay {
        return replay(&options, seed);
    }

    let begin = time::Instant::now();
    let next = AtomicU64::new(0);
    let totals = Mutex::new(Totals::default());
    thread::scope(|scope| {
        for _ in 0..options.threads.max(1) {
            scope.spawn(|| work(&options, &next, &totals));
        }
    });

    let totals = totals.into_inner().unwrap_or_else(PoisonError::into_inner);
    let mut missing = totals.print_coverage();
    if options.seeds < COVERAGE_SEEDS || options.topology.is_some() || options.scenario.is_some() {
        println!(
            "coverage is checked only for at least {COVERAGE_SEEDS} seeds \
             with all topologies and scenarios"
        );
        missing.clear();
    } else if !missing.is_empty() {
        println!("not covered: {missing:?}");
    }

    let seconds = begin.elapsed().as_secs_f64();
    println!(
        "{:.0} seeds per second per thread",
        options.seeds as f64 / seconds / options.threads.max(1) as f64
    );
    let grants = totals.grants;
    let Failures { fatal, budgeted } = totals.failures;
    println!(
        "seeds={} grants={grants} violations={fatal} budgeted={budgeted}",
        options.seeds
    );

    if totals.failures.are_acceptable(options.seeds) && missing.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
