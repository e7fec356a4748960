//! The whole run: quiet phases, and chaos between them.

use crate::chaos::{self, Target};
use crate::check::{self, Report};
use crate::options::{Options, Plant};
use crate::record::{Flavour, Recorder, What};
use crate::server::{PASSWORD, Server};
use crate::tail::Tail;
use crate::workers::{School, Workers};
use crate::world::World;
use crate::{clock, programs, story, topology, wall_clock};
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use core::net::SocketAddr;
use core::sync::atomic::{AtomicBool, Ordering};
use core::time::Duration;
use redlock_blocking::Instant;
use redlock_proof::simulate::Dice;
use redlock_test::{Program, Proxy};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, fs, process, thread};

/// How many processes want the lock: one of each kind, and one more.
const WORKERS: usize = 6;
/// How long servers and workers may take to be there again, and for each adapter to have the lock once.
const PATIENCE: Duration = Duration::from_secs(20);
/// How long workers may take to end.
const FAREWELL: Duration = Duration::from_secs(30);
/// After so much no lock is left, those that arrive late included.
const LONGEST_LOCK: Duration = Duration::from_secs(15);
/// A run of so much, in which something was never done or never happened, proves nothing about it.
const LONG: u64 = 60;
/// Each cycle of chaos and quiet takes about so long.
const CYCLE: Duration = Duration::from_secs(30);
/// How many locks each client keeps in a day of operations.
const KEPT: u32 = 100;
/// How long after something is done there may be no new locks, and how long old ones may be left.
const AT_ONCE: Duration = Duration::from_secs(1);
/// How long what operators do lasts, and the time between two such things.
const DISTURBED: Duration = Duration::from_millis(300);
const BETWEEN: Duration = Duration::from_millis(500);
/// How long a writer polls after a queue script has failed. Readers may pass it until then.
const QUEUE_RECOVERY: Duration = Duration::from_secs(10);
const TICK: Duration = Duration::from_millis(3);
/// A moment that takes so long is written down, since it explains what comes too late.
const STANDSTILL: Duration = Duration::from_millis(100);

/// Runs it; the exit code says whether everything went right.
///
/// # Errors
///
/// Nothing can be said, because the system or a server does not play along.
pub(crate) fn run(options: &Options) -> Result<ExitCode, String> {
    let mut programs = redlock_test::installed();
    if programs.is_empty() {
        return Err(
            "no server found: install redis-server or valkey-server, or set its path in REDLOCK_TEST_SERVERS"
                .into(),
        );
    }
    let command = match &options.command {
        Some(command) => command.clone(),
        None => programs::build_command().map_err(|error| {
            format!("cannot build `redlock`: {error}; use --command to select an existing executable")
        })?,
    };
    let seed = options.seed.unwrap_or_else(|| clock::now().as_nanos() ^ u64::from(process::id()));
    if options.topology.is_some() {
        programs = vec![programs.swap_remove(Dice::seeded(seed).index(programs.len()))];
    }
    let nodes = options
        .topology
        .map_or_else(|| format!("{} nodes", options.nodes), |topology| format!("{topology:?}"));
    let versions: Vec<String> = programs.iter().map(Program::to_string).collect();
    let length = options
        .failovers
        .map_or_else(|| format!("{} s", options.seconds), |count| format!("{count} failovers"));
    say(&format!("{nodes} ({}), {length}, --seed {seed}", versions.join(", ")));
    // In memory where there is such a place: a process that is killed loses nothing there, and a worker that waits for a disk
    // does not renew its locks.
    let memory = Path::new("/dev/shm");
    let folder = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
    let folder = folder.map_err(|error| format!("cannot create the server directory: {error}"))?;
    let record = folder.path().join("record");
    let keep = || {
        let kept = env::temp_dir().join(format!("redlock-torture-{}.record", process::id()));
        fs::copy(&record, &kept)
            .map_or_else(|error| format!("not saved ({error})"), |_| kept.display().to_string())
    };
    // Programs may not be run from memory everywhere.
    let shims = tempfile::tempdir()
        .map_err(|error| format!("cannot create a directory for the clock shim: {error}"))?;
    let shim = wall_clock::build_shim(shims.path())
        .map_err(|error| format!("cannot build the clock shim: {error}"))?;
    if shim.is_none() {
        say("skipping clock and DNS faults: they need Linux and a C compiler");
    }
    let result =
        if let Some(deployment) = options.topology.zip(programs.first().map(|program| &*program.path)) {
            topology::run(deployment, options, seed, |urls| {
                Ok(Workers::new(School {
                    recorder: Recorder::open(&record)?,
                    nodes: urls.into_iter().cycle().take(WORKERS).map(|url| vec![url]).collect(),
                    command,
                    record: record.clone(),
                    plant: None,
                    has_readers: options.has_readers,
                    has_failovers: true,
                    keeps: 0,
                    shim: None,
                    nameless: folder.path().join("nameless"),
                }))
            })
        } else {
            Torture::start(options, programs, command, folder.path(), shim, &record, seed).and_then(
                |mut torture| {
                    torture.go_through()?;
                    torture.judge().map(|(report, tail, world)| (report, tail, world.done))
                },
            )
        };
    let (report, tail, done) = result.map_err(|error| format!("{error}; partial event log: {}", keep()))?;
    say(&story::tell(&report, &tail.records));
    if !report.is_clean() {
        say(&format!("event log: {}; seed: {seed}\n", keep()));
    }
    let (overlaps, regressions) = (report.overlaps.len(), report.fence_regressions.len());
    let done = done.iter().map(|(name, count)| format!(" {}={count}", name.replace(' ', "_")));
    say(&format!(
        "grants={} fenced={} shared={} adopted={} jobs={} faults={} overlaps={overlaps} \
         fence_regressions={regressions} repeated_jobs={}{}",
        report.grants,
        report.fenced,
        report.shared,
        report.adopted,
        report.jobs,
        report.faults.len(),
        report.repeated_jobs.len(),
        done.collect::<String>(),
    ));
    Ok(if report.is_clean() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// A quiet phase, followed by `cycles` pairs of a chaos phase and a quiet phase.
struct Schedule {
    cycles: u32,
    chaos: Duration,
    quiet: Duration,
}

impl Schedule {
    fn new(total: Duration) -> Self {
        let quiet = (total / 10).clamp(Duration::from_secs(1), Duration::from_secs(3));
        let cycles = u32::try_from(total.as_secs().div_ceil(CYCLE.as_secs())).unwrap_or(u32::MAX);
        let chaos = total.saturating_sub(quiet.saturating_mul(cycles + 1)) / cycles;
        Self { cycles, chaos, quiet }
    }
}

struct Torture<'o> {
    options: &'o Options,
    world: World,
    tail: Tail,
    is_called_off: Arc<AtomicBool>,
    start: Instant,
    shown: Instant,
}

impl<'o> Torture<'o> {
    fn start(
        options: &'o Options,
        programs: Vec<Program>,
        command: PathBuf,
        folder: &Path,
        shim: Option<PathBuf>,
        record: &Path,
        seed: u64,
    ) -> io::Result<Self> {
        let mut dice = Dice::seeded(seed);
        let recorder = Recorder::open(record)?;
        let tail = Tail::open(record)?;
        let is_called_off = Arc::new(AtomicBool::new(false));
        for signal in [SIGHUP, SIGINT, SIGQUIT, SIGTERM] {
            signal_hook::flag::register(signal, Arc::clone(&is_called_off))?;
        }
        let remembers = options.plant != Some(Plant::Forgetting);
        let mut servers = Vec::new();
        for (node, program) in programs.iter().cycle().take(options.nodes.into()).enumerate() {
            let folder = folder.join(format!("node-{node}"));
            servers.push(Server::start(program.clone(), folder, remembers, shim.clone(), None, &mut dice)?);
        }
        let proxies: Vec<Proxy> = servers.iter().map(|_| Proxy::with_ports(WORKERS)).collect();
        let keeps = if options.is_day { KEPT } else { 0 };
        let host = if shim.is_some() { "node.torture" } else { "127.0.0.1" };
        let url = |addr: SocketAddr| format!("redis://default:{PASSWORD}@{host}:{}", addr.port());
        let urls = |worker| proxies.iter().map(|proxy| url(proxy.addr(worker))).collect();
        let nodes = (0..WORKERS).map(urls).collect();
        let workers = Workers::new(School {
            recorder: Recorder::open(record)?,
            nodes,
            command,
            record: record.to_owned(),
            plant: options.plant,
            has_readers: options.has_readers,
            has_failovers: false,
            keeps,
            shim,
            nameless: folder.join("nameless"),
        });
        let mut world = World::new(servers, programs, folder.to_owned(), proxies, workers, recorder, dice);
        // In a day all are near: with two nodes farther than the clients' timeout for a node, one more that is gone is a majority.
        if !options.is_day {
            world.act(chaos::NETWORK_MOVED, Target { node: 0, span: Duration::ZERO, holder: None });
        }
        let start = clock::now();
        Ok(Self { options, world, tail, is_called_off, start, shown: start })
    }

    /// What operators do, one thing after the other, while many locks are held; each time to the next node, until the time is
    /// over. No lock is lost, new ones are to be had as soon as each thing is done, and in the end none is left.
    fn go_through_day(&mut self) -> io::Result<()> {
        self.quiet(Duration::ZERO)?;
        let until = clock::now().saturating_add(Duration::from_secs(self.options.seconds));
        let nodes = self.world.servers.len();
        for first in (0..nodes).cycle() {
            for (index, name) in chaos::operations().enumerate() {
                if self.is_called_off() {
                    break;
                }
                let node = (first + index) % nodes;
                self.world.act(name, Target { node, span: DISTURBED, holder: None });
                self.mend_in_time()?;
                let done = clock::now();
                self.quiet(Duration::ZERO)?;
                let spent = clock::now().saturating_duration_since(done);
                if spent > AT_ONCE {
                    let text = format!("locking took {spent:?} to recover from `{name}` on node {node}");
                    self.world.recorder.write(clock::now(), What::Broken { process: 0, text });
                }
                self.quiet(BETWEEN)?;
            }
            if clock::now() >= until || self.is_called_off() {
                break;
            }
        }
        self.world.workers.dismiss(FAREWELL)?;
        self.world.look_for_kept_locks(AT_ONCE);
        self.tail.read()
    }

    /// All phases.
    fn go_through(&mut self) -> io::Result<()> {
        self.mend()?;
        self.world.workers.open();
        if self.options.is_day {
            return self.go_through_day();
        }
        let Schedule { cycles, chaos, quiet } = Schedule::new(Duration::from_secs(self.options.seconds));
        self.quiet(quiet)?;
        let can_starve = self.options.has_readers && self.options.seconds >= LONG;
        let shift = if can_starve { QUEUE_RECOVERY.min(chaos / 2) } else { Duration::ZERO };
        let (chaos, quiet) = (chaos.saturating_sub(shift), quiet + shift);
        for _ in 0..cycles {
            if self.is_called_off() {
                break;
            }
            self.chaos(chaos)?;
            self.mend()?;
            self.quiet(quiet)?;
        }
        self.world.workers.dismiss(FAREWELL)?;
        self.world.look_for_locks(LONGEST_LOCK);
        self.tail.read()
    }

    fn is_called_off(&self) -> bool {
        self.is_called_off.load(Ordering::SeqCst)
    }

    /// A moment of any phase.
    fn tick(&mut self) -> io::Result<()> {
        let start = clock::now();
        thread::sleep(TICK);
        let late = clock::now().saturating_duration_since(start);
        if late > STANDSTILL {
            let text = format!("the controller was not scheduled for {late:?}");
            self.world.recorder.write(clock::now(), What::Chaos(text));
        }
        self.world.tend()?;
        self.tail.read()?;
        self.show();
        Ok(())
    }

    /// Nothing is done to anybody; at the end of it each adapter had the lock.
    fn quiet(&mut self, span: Duration) -> io::Result<()> {
        let first = self.tail.records.len();
        let start = clock::now();
        loop {
            self.tick()?;
            let spent = clock::now().saturating_duration_since(start);
            let missing = self.waiting(first);
            if (spent >= span && missing.is_empty()) || self.is_called_off() {
                return Ok(());
            }
            if spent >= span.saturating_add(PATIENCE) {
                let text = format!("{missing:?} acquired no lock during {spent:?} without faults");
                self.world.recorder.write(clock::now(), What::Broken { process: 0, text });
                return Ok(());
            }
        }
    }

    /// Who had no grant since.
    fn waiting(&self, first: usize) -> BTreeSet<Flavour> {
        let mut waiting = BTreeSet::from(Flavour::ALL);
        for record in self.tail.records.iter().skip(first) {
            if let What::Enter { flavour, .. } = &record.what {
                waiting.remove(flavour);
            }
        }
        waiting
    }

    fn chaos(&mut self, span: Duration) -> io::Result<()> {
        let until = clock::now().saturating_add(span);
        let mut next = clock::now();
        while clock::now() < until && !self.is_called_off() {
            self.tick()?;
            if clock::now() >= next {
                self.world.strike(self.tail.holder());
                next = clock::now().saturating_add(Duration::from_millis(self.world.dice.between(5, 90)));
            }
        }
        Ok(())
    }

    fn mend(&mut self) -> io::Result<()> {
        self.world.mend();
        self.mend_in_time()
    }

    /// Waits until everything is as it should be.
    fn mend_in_time(&mut self) -> io::Result<()> {
        let until = clock::now().saturating_add(PATIENCE);
        while !self.world.is_well() {
            if clock::now() >= until {
                return Err(io::Error::other(format!(
                    "servers or workers did not recover within {PATIENCE:?}; nodes: {:?}",
                    self.world.health
                )));
            }
            self.tick()?;
        }
        Ok(())
    }

    /// What came of it. What was never done in a long run is as bad as what went wrong.
    fn judge(self) -> io::Result<(Report, Tail, World)> {
        let mut report = check::check(&self.tail.records);
        let now = clock::now();
        for line in &self.tail.unreadable {
            report.faults.push((now, format!("invalid line in the event log: {line}")));
        }
        if self.tail.is_cut() {
            report.faults.push((now, "the last line of the event log is truncated".into()));
        }
        if report.grants == 0 {
            report.faults.push((now, "no lock was acquired".into()));
        }
        if self.options.seconds >= LONG && !self.options.is_day && !self.is_called_off() {
            let ends = [
                ("expired", report.ends.expired),
                ("killed", report.ends.killed),
                ("adopted", report.adopted),
            ];
            let ends = ends.into_iter().filter(|(_, count)| *count == 0).map(|(name, _)| name);
            let never: Vec<&str> = self.world.missed().chain(ends).collect();
            if !never.is_empty() {
                report.faults.push((now, format!("the run did not cover these cases: {}", never.join(", "))));
            }
        }
        Ok((report, self.tail, self.world))
    }

    /// How far it is, where somebody looks.
    fn show(&mut self) {
        let now = clock::now();
        if !io::stderr().is_terminal()
            || now.saturating_duration_since(self.shown) < Duration::from_millis(200)
        {
            return;
        }
        self.shown = now;
        let spent = now.saturating_duration_since(self.start);
        let line =
            format!("\r{:4} s of {} s, {} grants", spent.as_secs(), self.options.seconds, self.tail.grants);
        let mut stderr = io::stderr().lock();
        let _gone = stderr.write_all(line.as_bytes()).and_then(|()| stderr.write_all(b"\x1b[K\r"));
    }
}

/// Prints a line, or several.
fn say(text: &str) {
    let mut stdout = io::stdout().lock();
    let _gone = writeln!(stdout, "{}", text.trim_end_matches('\n')).and_then(|()| stdout.flush());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quiet_phases_fit_into_any_length() {
        for seconds in [3, 4, 10, 60, 61, 600, 86_400] {
            let total = Duration::from_secs(seconds);
            let Schedule { cycles, chaos, quiet } = Schedule::new(total);
            assert!(chaos >= Duration::from_secs(1), "{seconds}");
            assert!(total.abs_diff(quiet + (chaos + quiet) * cycles) < Duration::from_millis(1), "{seconds}");
        }
    }
}
