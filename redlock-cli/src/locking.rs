//! Connects to the nodes and waits for a lock, for `run` and `acquire`.

use core::time::Duration;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;

use clap::Args;
use redlock_blocking::{
    Acquire, AcquireError, AcquireErrorKind, Address, BuildError, ConfigError, Guard, Holder, Instant,
    NodeReport, Redlock, Tls,
};
use redlock_core::Config;
use rustix::process::getuid;
use signal_hook::consts::signal::{SIGCHLD, SIGTSTP};

use crate::exit::{self, Failure};
use crate::options::NamedNodes;
use crate::supervisor::{self, Report};
use crate::{clock, durations, node_list, out, signals, terminal, verbose};

/// How long a quorum of connections may take at least, however short the wait: a lock that is free is to be had with `--wait 0`,
/// also at a full hour, when cron starts all that a machine has to do.
const LEAST_CONNECT: Duration = Duration::from_secs(5);
/// After which time it is said why a wait for ever has not begun, or may not end.
const REASON: Duration = Duration::from_secs(10);
/// After which time somebody who looks on is told what is waited for.
const PATIENCE: Duration = Duration::from_secs(1);

/// Which lock, on which nodes, and how it is asked for.
#[derive(Args, Clone, Debug)]
pub(crate) struct LockArgs {
    #[command(flatten)]
    pub(crate) named: NamedNodes,
    /// How long to wait for the lock, and for the nodes, from the start; 0 does not wait for a lock that is held, `forever` has
    /// no end
    ///
    /// The nodes have 5s at least, since a machine may be busy.
    #[arg(long, value_name = "D", default_value = "10s", value_parser = durations::parse_or_forever)]
    pub(crate) wait: Duration,
    /// Let N in at a time: take any of the locks RESOURCE:0, RESOURCE:1 and so on
    ///
    /// All who want one have to name the same N. `redlock list RESOURCE` shows who has which.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=64))]
    pub(crate) slots: Option<u8>,
    /// The name that operators see in the lock and at the servers [default: user@host[pid]]
    #[arg(long, value_name = "N")]
    pub(crate) client_name: Option<String>,
    /// How long to wait for the answer of one node [default: 500ms, or a quarter of a ttl below 2s]
    #[arg(long, value_name = "D", value_parser = durations::parse)]
    pub(crate) node_timeout: Option<Duration>,
    /// Say nothing when another one holds the lock, for cron, which mails whatever is written; what is wrong is still said
    #[arg(long, short, conflicts_with = "verbose")]
    pub(crate) quiet: bool,
    /// The exit code when another one holds the lock, where 75 means something else, too
    #[arg(long, value_name = "N", default_value_t = exit::BUSY)]
    pub(crate) busy_exit: u8,
    /// Say when the lock is acquired, trouble with its renewal, and its end
    #[arg(long, short)]
    pub(crate) verbose: bool,
    /// What to lock: any name that all who want it agree on
    #[arg(value_name = "RESOURCE")]
    pub(crate) resource: OsString,
}

/// The lock that a subcommand asks for.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) lock: LockArgs,
    pub(crate) ttl: Option<Duration>,
    pub(crate) max_hold: Option<Duration>,
    pub(crate) at_least: Duration,
    pub(crate) fenced: bool,
}

/// What the main thread of `run` waits for.
#[derive(Debug)]
pub(crate) enum Note {
    /// A signal came.
    Signal(i32),
    /// A quorum of nodes is connected; from now on there is something to call off.
    Connected(Redlock),
    /// The lock is held, by this client.
    Acquired(Guard, Redlock),
    /// What stands in the way after a while of waiting for ever.
    StillWaiting(AcquireError),
    /// It will not be.
    Failed(Failure),
    /// What the command's supervisor tells; `None` when it is gone.
    Supervisor(Option<Report>),
}

/// What was asked for, checked.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) nodes: Vec<Address>,
    pub(crate) tls: Option<Tls>,
    pub(crate) ttl: Duration,
    pub(crate) args: Request,
}

impl Plan {
    /// The resource, as it is shown.
    pub(crate) fn resource(&self) -> String {
        format!("{:?}", self.args.lock.resource.to_string_lossy())
    }

    /// Who we are, for whoever looks at the lock.
    pub(crate) fn client_name(&self) -> String {
        self.args.lock.client_name.clone().unwrap_or_else(|| own_name(std::process::id()))
    }

    pub(crate) fn new(args: Request) -> Result<Self, String> {
        let nodes = node_list::nodes(&args.lock.named.nodes)?;
        let tls = args.lock.named.tls.for_nodes(&nodes)?;
        let usual = || Config::DEFAULT_TTL.min(args.max_hold.unwrap_or(Duration::MAX));
        let ttl = args.ttl.unwrap_or_else(usual);
        if let Some(max_hold) = args.max_hold.filter(|max_hold| *max_hold < ttl) {
            return Err(format!(
                "--max-hold {max_hold:?} is below the ttl of {ttl:?}; raise it, or lower --ttl"
            ));
        }
        if args.lock.resource.is_empty() {
            return Err("RESOURCE is empty; name what is to be locked".to_owned());
        }
        Ok(Self { nodes, tls, ttl, args })
    }

    /// Where that may take for ever it is said why it does.
    fn connect(&self) -> Result<Redlock, BuildError> {
        let wait = self.args.lock.wait;
        if wait < Duration::MAX {
            return self.connect_within(wait.max(LEAST_CONNECT));
        }
        let mut has_told = self.args.lock.quiet;
        loop {
            let start = clock::now();
            let connected = self.connect_within(REASON);
            // What is wrong for good is told at once.
            let is_silent = clock::now().saturating_duration_since(start) > REASON / 2;
            let Err(error @ BuildError::Connect(_)) = connected else { return connected };
            if !is_silent {
                return Err(error);
            }
            if !has_told {
                has_told = true;
                out::say(format_args!("still waiting: {error}"));
            }
        }
    }

    fn connect_within(&self, wait: Duration) -> Result<Redlock, BuildError> {
        let mut builder = Redlock::builder().nodes(&self.nodes).default_ttl(self.ttl).connect_timeout(wait);
        if let Some(tls) = &self.tls {
            builder = builder.tls(tls.clone());
        }
        builder = builder.client_name(self.client_name());
        if let Some(prefix) = &self.args.lock.named.key_prefix {
            builder = builder.key_prefix(prefix.as_bytes());
        }
        if let Some(timeout) = self.args.lock.node_timeout {
            builder = builder.node_timeout(timeout);
        }
        builder.connect()
    }
}

/// Waits for the lock, and for signals meanwhile.
pub(crate) fn take(
    plan: &Plan,
    sender: &Sender<Note>,
    notes: &Receiver<Note>,
    start: Instant,
) -> Result<(Guard, Redlock), Failure> {
    let connect = {
        let plan = plan.clone();
        move || match plan.connect() {
            Ok(redlock) => Note::Connected(redlock),
            Err(error) => Note::Failed(not_connected(&error)),
        }
    };
    let started = signals::listen(sender.clone(), |sent| Note::Signal(sent.signal))
        .and_then(|()| answer(sender, connect));
    started.map_err(cannot_start)?;
    wait_for_lock(plan, sender, notes, start)
}

/// Does what takes time on a thread of its own, so that signals are answered meanwhile.
fn answer(notes: &Sender<Note>, work: impl FnOnce() -> Note + Send + 'static) -> io::Result<()> {
    let notes = notes.clone();
    thread::Builder::new().name("redlock-acquire".into()).spawn(move || drop(notes.send(work())))?;
    Ok(())
}

pub(crate) fn cannot_start(error: io::Error) -> Failure {
    Failure::new(exit::UNAVAILABLE, format_args!("cannot start: {error}"))
}

fn request<'r>(plan: &Plan, redlock: &'r Redlock) -> Acquire<'r> {
    let resource = plan.args.lock.resource.as_bytes();
    let slot = |slot: u8| [resource, format!(":{slot}").as_bytes()].concat();
    match plan.args.lock.slots {
        None => redlock.acquire(resource),
        Some(slots) => redlock.acquire_any((0..slots).map(slot)),
    }
}

fn acquire(plan: &Plan, redlock: &Redlock, start: Instant) -> Note {
    let wait = match plan.args.lock.wait {
        Duration::MAX => Duration::MAX,
        wait => wait.saturating_sub(clock::now().saturating_duration_since(start)),
    };
    let max_hold = plan.args.max_hold.unwrap_or(Duration::MAX);
    let acquire = request(plan, redlock).ttl(plan.ttl).wait(wait);
    let acquire = acquire.at_least(plan.args.at_least).auto_renew(max_hold).watch_loss();
    let acquire = if plan.args.fenced { acquire.fenced() } else { acquire };
    match acquire.lock() {
        Ok(guard) => Note::Acquired(guard, redlock.clone()),
        Err(error) => Note::Failed(not_acquired(&error, &plan.args.lock)),
    }
}

fn wait_for_lock(
    plan: &Plan,
    sender: &Sender<Note>,
    notes: &Receiver<Note>,
    start: Instant,
) -> Result<(Guard, Redlock), Failure> {
    let mut connected: Option<Redlock> = None;
    // Gone when this returns: then nobody looks any more why that takes long.
    let mut _waits = None;
    let mut has_told = plan.args.lock.quiet || !out::is_watched();
    loop {
        let elapsed = clock::now().saturating_duration_since(start);
        let patience = if has_told { Duration::from_secs(60) } else { PATIENCE.saturating_sub(elapsed) };
        match notes.recv_timeout(patience) {
            Ok(Note::Acquired(guard, redlock)) => return Ok((guard, redlock)),
            Ok(Note::Failed(failure)) => return Err(failure),
            Ok(Note::Connected(redlock)) => {
                if plan.args.lock.verbose {
                    verbose::report(&redlock);
                }
                // Nothing is asked for before this thread has what it takes to call that off.
                connected = Some(redlock.clone());
                if plan.args.lock.wait == Duration::MAX && !plan.args.lock.quiet {
                    let (redlock, plan, sender) = (redlock.clone(), plan.clone(), sender.clone());
                    let (here, gone) = mpsc::channel::<()>();
                    _waits = Some(here);
                    // Without a thread for it the wait goes on all the same.
                    let _looks = thread::Builder::new().spawn(move || {
                        // Behind the one that waits, it is told at once what that has met.
                        if gone.recv_timeout(REASON) == Err(RecvTimeoutError::Timeout)
                            && let Err(error) = request(&plan, &redlock).wait(Duration::ZERO).lock()
                        {
                            drop(sender.send(Note::StillWaiting(error)));
                        }
                    });
                }
                let plan = plan.clone();
                answer(sender, move || acquire(&plan, &redlock, start)).map_err(cannot_start)?;
            }
            Ok(Note::Signal(signal)) if signals::is_end(signal) => {
                // Whatever was won by now is given back.
                if let Some(redlock) = connected {
                    redlock.close();
                }
                terminal::end_by(signal, false);
                return Err(Failure::new(exit::by_signal(signal), ""));
            }
            Ok(Note::Signal(SIGTSTP)) => terminal::stop_self(),
            Ok(Note::Signal(SIGCHLD)) => supervisor::reap(),
            Ok(Note::StillWaiting(error)) if !is_busy(&error) => {
                out::say(format_args!("still waiting: {error}"));
            }
            Ok(Note::Signal(_) | Note::Supervisor(_) | Note::StillWaiting(_)) => {}
            Err(RecvTimeoutError::Timeout) if !has_told => {
                has_told = true;
                tell_what_is_waited_for(plan, connected.is_some());
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Err(Failure::new(exit::UNAVAILABLE, "")),
        }
    }
}

fn tell_what_is_waited_for(plan: &Plan, is_connected: bool) {
    if !is_connected {
        return out::say(format_args!("waiting for a quorum of the {} nodes to answer", plan.nodes.len()));
    }
    let resource = plan.resource();
    match plan.args.lock.wait {
        Duration::MAX => out::say(format_args!("waiting for {resource}, for as long as it takes")),
        wait => out::say(format_args!("waiting for {resource}, up to {wait:?}")),
    }
}

/// `user@host[pid]`.
pub(crate) fn own_name(pid: u32) -> String {
    // Not by the system's list of users, which a static program may have to load libraries for.
    let user = ["LOGNAME", "USER"].into_iter().find_map(|name| std::env::var(name).ok());
    redlock_adapter::name_of(&user.unwrap_or_else(|| format!("uid-{}", getuid().as_raw())), pid)
}

fn not_connected(error: &BuildError) -> Failure {
    if let BuildError::Config(ConfigError::DefaultTtl(why)) = error {
        // The error has the name of what the option sets.
        return format!("--ttl: {why}").into();
    }
    let is_usage = matches!(error, BuildError::Config(_) | BuildError::TlsUnsupported { .. });
    Failure::new(if is_usage { exit::USAGE } else { exit::UNAVAILABLE }, error)
}

/// Whether somebody has the lock. What has no expiry may be there for ever.
fn is_busy(error: &AcquireError) -> bool {
    let is_data = |node: &&NodeReport| node.holder == Some(Holder::NoExpiry);
    let is_most = error.nodes.iter().filter(is_data).count() * 2 >= error.nodes.len().max(1);
    error.kind.is_contended() && !is_most
}

fn not_acquired(error: &AcquireError, args: &LockArgs) -> Failure {
    let is_held = is_busy(error);
    let code = if matches!(error.kind, AcquireErrorKind::Invalid(_)) {
        exit::USAGE
    } else if is_held {
        args.busy_exit
    } else {
        exit::UNAVAILABLE
    };
    match (is_held, args.quiet) {
        (true, true) => Failure::new(code, ""),
        (true, false) => Failure::new(code, format_args!("{error}; `redlock status` shows who has it")),
        (false, _) => Failure::new(code, error),
    }
}
