//! `redlock demo`: contends for a lock on simulated nodes while they fail and recover.

mod checker;
mod contenders;
mod display;
mod script;

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use redlock_core::Instant;
use redlock_sim::{Dialect, TcpNode};

use self::checker::Section;
use self::contenders::{NAMES, Scoreboard, Tally};
use self::display::{Display, Progress};
use self::script::Phase;
use super::nodes;
use crate::exit::{self, Exit, Failure};
use crate::{clock, out};

/// Demonstrate locking under node failures; needs no server
///
/// Four clients compete for one lock on five simulated nodes. Locking continues when two nodes
/// fail, stops when a third fails, and resumes when they recover. Finally, one node restarts
/// without its data after a delay of one TTL.
///
/// The demo records every critical section. It exits with 0 if none overlap, and with 1 otherwise.
#[derive(clap::Args, Debug)]
pub(crate) struct DemoArgs {
    /// Length of the demo in seconds
    #[arg(long, value_name = "S", default_value = "12")]
    #[arg(value_parser = clap::value_parser!(u16).range(8..=25))]
    pub(crate) seconds: u16,
    /// Print plain lines instead of a live table; the default if stdout is not a terminal
    #[arg(long)]
    pub(crate) plain: bool,
    /// Tests the overlap checker: gives each client a subset of the nodes whose quorum is Q. Below
    /// 3, the demo must fail
    #[arg(long, value_name = "Q", hide = true)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=3))]
    pub(crate) unsafe_quorum: Option<u8>,
}

/// A mix of all simulated server versions.
const DIALECTS: [Dialect; 5] = [
    Dialect::Redis7,
    Dialect::Redis84,
    Dialect::Valkey81,
    Dialect::Valkey9,
    Dialect::Redis7,
];
/// The exit code if two critical sections overlapped.
const OVERLAP: u8 = 1;
/// How many overlaps are listed.
const MAX_LISTED: usize = 3;

/// Runs all phases and checks mutual exclusion.
pub(crate) fn run(args: &DemoArgs) -> Result<Exit, Failure> {
    let mut nodes = Vec::new();
    for dialect in DIALECTS {
        let node = nodes::start(0, dialect, None)
            .map_err(|error| failed("cannot listen on 127.0.0.1", error))?;
        nodes.push(node);
    }

    let scoreboard = Arc::new(Scoreboard::default());
    let start = clock::now();
    let threads = contenders::start(&nodes, args.unsafe_quorum, &scoreboard)
        .map_err(|error| failed("cannot start a client", error))?;
    let phases = run_phases(args, &nodes, &scoreboard, start)?;
    scoreboard.end();

    let mut sections = Vec::new();
    for thread in threads {
        let recorded = thread
            .join()
            .map_err(|_| failed("client thread", "panicked"))?;
        sections.extend(recorded);
    }

    let overlaps = checker::overlaps(sections);
    out::print(&report(start, &scoreboard, &phases, &overlaps))?;
    Ok(Exit(if overlaps.is_empty() { 0 } else { OVERLAP }))
}

/// Stops and restarts the nodes on schedule, and returns the clients' results in each phase.
fn run_phases(
    args: &DemoArgs,
    nodes: &[TcpNode],
    scoreboard: &Scoreboard,
    start: Instant,
) -> Result<Vec<(Phase, Tally)>, Failure> {
    let mut display = Display::new(args.plain);
    let total = Duration::from_secs(args.seconds.into());
    let mut phases = Vec::new();
    let mut end = start;

    for phase in Phase::ALL {
        phase
            .begin(nodes)
            .map_err(|error| failed("cannot restart a node", error))?;
        let before = scoreboard.total();
        end = end.saturating_add(phase.length(total)).max(clock::now());

        let progress = || Progress {
            phase,
            elapsed: clock::now().saturating_duration_since(start),
            total,
        };
        display.begin(progress())?;
        while clock::now() < end {
            display.show(progress(), scoreboard)?;
            let remaining = end.saturating_duration_since(clock::now());
            thread::sleep(display.interval().min(remaining));
        }
        display.show(progress(), scoreboard)?;

        phases.push((phase, scoreboard.total().since(before)));
    }
    Ok(phases)
}

fn failed(step: &str, cause: impl std::fmt::Display) -> Failure {
    Failure::new(exit::UNAVAILABLE, format_args!("{step}: {cause}"))
}

/// Formats the final summary.
fn report(
    start: Instant,
    scoreboard: &Scoreboard,
    phases: &[(Phase, Tally)],
    overlaps: &[(Section, Section)],
) -> String {
    let Tally {
        grants,
        busy,
        refused,
    } = scoreboard.total();
    let mut lines = vec![
        String::new(),
        format!(
            "{grants} grants, {} overlaps, {refused} quorum failures, {busy} timeouts",
            overlaps.len()
        ),
    ];

    for (phase, tally) in phases {
        lines.push(format!(
            "  {:5} grants, {:3} quorum failures | {}",
            tally.grants,
            tally.refused,
            phase.title()
        ));
    }

    let shares = NAMES.iter().zip(scoreboard.scores());
    let shares: Vec<String> = shares
        .map(|(name, score)| format!("{name} {}", score.tally.grants))
        .collect();
    lines.push(format!("  grants per client: {}", shares.join(", ")));

    let describe = |section: &Section| {
        let at = |instant: Instant| instant.saturating_duration_since(start).as_secs_f64();
        format!(
            "{} from {:.4} s to {:.4} s",
            section.name,
            at(section.enter),
            at(section.leave)
        )
    };
    for (first, second) in overlaps.iter().take(MAX_LISTED) {
        lines.push(format!(
            "  overlap: {}, {}",
            describe(first),
            describe(second)
        ));
    }

    let verdict = if overlaps.is_empty() {
        "OK: never two holders at once\n"
    } else {
        "TWO HOLDERS AT ONCE: mutual exclusion was violated\n"
    };
    lines.push(verdict.to_owned());
    lines.join("\n")
}
