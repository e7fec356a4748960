//! `redlock demo`: the tour.

mod checker;
mod contenders;
mod display;
mod script;

use alloc::sync::Arc;
use core::time::Duration;
use std::thread;

use redlock_core::Instant;
use redlock_sim::{Dialect, TcpNode};

use self::checker::Visit;
use self::contenders::{Arena, NAMES, Tally};
use self::display::{Display, Progress};
use self::script::Phase;
use super::nodes;
use crate::exit::{self, Exit, Failure};
use crate::{clock, out};

/// Watch locks survive and refuse, on five simulated nodes; needs no server
///
/// Four contenders, each a client with connections of its own, want one lock, over and over. Meanwhile two of the five
/// nodes are killed (it goes on), then three (it refuses, rather than to let two in), they come back, and one comes
/// back with its memory lost, after it stayed away for one ttl.
///
/// Every time in the critical section is written down with its start and end, on one clock. The demo ends with exit
/// code 0 only if no two of them overlap.
#[derive(clap::Args, Debug)]
pub(crate) struct DemoArgs {
    /// How long the tour takes, in seconds
    #[arg(long, value_name = "S", default_value = "12", value_parser = clap::value_parser!(u16).range(8..=25))]
    pub(crate) seconds: u16,
    /// One line per phase and second instead of a live table, as when it is not on a terminal
    #[arg(long)]
    pub(crate) plain: bool,
    /// Exists only to check the checker: a contender needs no more than so many votes of the five, since it is told of so
    /// few nodes that they are a majority. Below 3 that lets two in, and the demo must fail
    #[arg(long, value_name = "Q", hide = true, value_parser = clap::value_parser!(u8).range(1..=3))]
    pub(crate) unsafe_quorum: Option<u8>,
}

/// One of each, and one more.
const DIALECTS: [Dialect; 5] =
    [Dialect::Redis7, Dialect::Redis84, Dialect::Valkey81, Dialect::Valkey9, Dialect::Redis7];
/// Two were in the critical section at once.
const OVERLAP: u8 = 1;
/// How many overlaps are told in full.
const MOST_TOLD: usize = 3;

/// Runs the tour; succeeds if nobody ever shared the lock.
pub(crate) fn run(args: &DemoArgs) -> Result<Exit, Failure> {
    let fail = |what: &str, error: &dyn core::fmt::Display| {
        Failure::new(exit::UNAVAILABLE, format_args!("{what}: {error}"))
    };
    let nodes =
        DIALECTS.into_iter().map(|dialect| nodes::start(0, dialect)).collect::<Result<Vec<TcpNode>, _>>();
    let nodes = nodes.map_err(|error| fail("cannot serve on 127.0.0.1", &error))?;
    let arena = Arc::new(Arena::default());
    let start = clock::now();
    let threads = contenders::start(&nodes, args.unsafe_quorum, &arena)
        .map_err(|error| fail("cannot start a client", &error))?;
    let mut display = Display::new(args.plain);
    let total = Duration::from_secs(args.seconds.into());
    let mut phases = Vec::new();
    let mut end = start;
    for phase in Phase::ALL {
        phase.begin(&nodes).map_err(|error| fail("a node cannot come back", &error))?;
        let before = arena.total();
        end = end.saturating_add(phase.length(total)).max(clock::now());
        let progress = || Progress { phase, elapsed: clock::now().saturating_duration_since(start), total };
        display.begin(progress())?;
        while clock::now() < end {
            display.show(progress(), &arena)?;
            thread::sleep(display.interval().min(end.saturating_duration_since(clock::now())));
        }
        display.show(progress(), &arena)?;
        phases.push((phase, arena.total().since(before)));
    }
    arena.end();
    let mut visits = Vec::new();
    for thread in threads {
        visits.extend(thread.join().map_err(|_| fail("a contender", &"panicked"))?);
    }
    let overlaps = checker::overlaps(visits);
    out::print(&report(start, &arena, &phases, &overlaps))?;
    Ok(Exit(if overlaps.is_empty() { 0 } else { OVERLAP }))
}

/// What came of it.
fn report(start: Instant, arena: &Arena, phases: &[(Phase, Tally)], overlaps: &[(Visit, Visit)]) -> String {
    let Tally { grants, busy, refused } = arena.total();
    let mut lines = vec![
        String::new(),
        format!("{grants} grants, {} overlaps, {refused} refusals, {busy} times busy", overlaps.len()),
    ];
    for (phase, Tally { grants, refused, .. }) in phases {
        lines.push(format!("  {grants:5} grants, {refused:3} refusals while {}", phase.title()));
    }
    let shares = NAMES.iter().zip(arena.scores());
    let shares: Vec<String> = shares.map(|(name, (tally, _))| format!("{name} {}", tally.grants)).collect();
    lines.push(format!("  turns: {}", shares.join(", ")));
    let told = |visit: &Visit| {
        let at = |instant: Instant| instant.saturating_duration_since(start).as_secs_f64();
        format!("{} from {:.4} s to {:.4} s", visit.name, at(visit.enter), at(visit.leave))
    };
    for (first, second) in overlaps.iter().take(MOST_TOLD) {
        lines.push(format!("  overlap: {}, {}", told(first), told(second)));
    }
    let verdict = if overlaps.is_empty() {
        "never two holders at once\n"
    } else {
        "TWO HOLDERS AT ONCE: this is not a lock\n"
    };
    lines.push(verdict.to_owned());
    lines.join("\n")
}
