//! The time between the grant and the end: the command runs, its supervisor is told how the lock stands, signals are passed on.

use core::time::Duration;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::sync::mpsc::{Receiver, Sender};
use std::thread;

use redlock_blocking::{Event, Events, Guard, Instant, Redlock};
use rustix::process::Pid;
use signal_hook::consts::signal::{SIGCHLD, SIGCONT, SIGHUP, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU};

use super::RunArgs;
use crate::exit::{self, Exit, Failure};
use crate::locking::{Note, Plan};
use crate::retry::LAST_TRY;
use crate::supervisor::{self, Order, Report, Supervisor, Term};
use crate::terminal::{self, Terminal};
use crate::{clock, out, token, verbose};

/// How often to look, at least, whether the lock was renewed.
const LONGEST_SLEEP: Duration = Duration::from_millis(250);
const SHORTEST_SLEEP: Duration = Duration::from_millis(5);

/// How many events are kept, to say why where the lock is not renewed.
const LAST_EVENTS: usize = 16;
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// What a command finds its lock's name in.
pub(crate) const RESOURCE: &str = "REDLOCK_RESOURCE";

/// A held lock and what is done under it.
#[derive(Debug)]
pub(crate) struct Hold<'p> {
    plan: &'p Plan,
    args: &'p RunArgs,
    guard: Guard,
    redlock: Redlock,
    /// The last ones, to say why where the lock is not renewed.
    events: Events,
    /// When `redlock run` was started.
    start: Instant,
    /// When --max-hold is over, by which the command has ended; a lock with --at-least may be held for longer.
    end: Instant,
    /// The deadline that the supervisor knows.
    told: Instant,
    /// The command's process group, once it runs.
    command: Option<Pid>,
    terminal: Option<Terminal>,
    /// Whether the command should have the keyboard when there is one to give.
    wants_terminal: bool,
    /// Whether it was stopped until it has that.
    waits_for_terminal: bool,
    /// Whether we were asked to stop as Ctrl-Z does, which waits for the command to stop first.
    stops_with_command: bool,
    /// The last signal that was sent to us. What is typed is not, while the command has the keyboard.
    sent: Option<i32>,
    /// The signal by which the command has ended.
    ended_by: Option<i32>,
    /// Whether it had the keyboard then.
    had_keyboard: bool,
    /// Whether the command was asked to end, or killed: how it ended then says nothing about its work.
    was_asked: bool,
    /// Whether the command could not be started at all.
    is_unfit: bool,
    /// Its exit code, when all of it has ended.
    code: Option<u8>,
}

impl<'p> Hold<'p> {
    pub(crate) fn new(
        plan: &'p Plan,
        args: &'p RunArgs,
        (guard, redlock): (Guard, Redlock),
        start: Instant,
    ) -> Self {
        let terminal = Terminal::open();
        let wants_terminal = terminal.as_ref().is_some_and(Terminal::is_interactive);
        let told = guard.valid_until();
        Self {
            plan,
            args,
            guard,
            events: redlock.events_with_capacity(LAST_EVENTS),
            redlock,
            start,
            end: clock::now().saturating_add(plan.args.max_hold.unwrap_or(Duration::MAX)),
            told,
            command: None,
            terminal,
            wants_terminal,
            waits_for_terminal: false,
            stops_with_command: false,
            sent: None,
            ended_by: None,
            had_keyboard: false,
            was_asked: false,
            is_unfit: false,
            code: None,
        }
    }

    /// Runs the command to its end and gives the lock back.
    pub(crate) fn run(mut self, sender: &Sender<Note>, notes: &Receiver<Note>) -> Exit {
        if self.plan.args.lock.verbose {
            verbose::told_grant(&self.plan.resource(), &self.guard, self.start);
        }
        match self.start(sender.clone()) {
            Ok(supervisor) => self.watch(&supervisor, notes),
            Err(error) => {
                out::say(format_args!("cannot start: {error}"));
                (self.is_unfit, self.code) = (true, Some(exit::UNAVAILABLE));
            }
        }
        self.end_loan();
        let (ended_by, is_typed) = (self.ended_by, self.had_keyboard && self.sent != self.ended_by);
        let was_sent = self.sent == ended_by;
        let exit = self.finish();
        // Of `TERM` the command may also have died since the lock was lost, or somebody sent it to that alone: then the code says it.
        let is_told =
            |signal: &i32| *signal != SIGTERM || (was_sent && exit == Exit(exit::by_signal(SIGTERM)));
        if let Some(signal) = ended_by.filter(is_told) {
            terminal::end_by(signal, is_typed);
        }
        exit
    }

    fn start(&self, sender: Sender<Note>) -> io::Result<Supervisor> {
        let fence = self.guard.fence().map(|fence| fence.to_string());
        let fence = fence.as_ref().map(|fence| (supervisor::FENCE, OsStr::new(fence)));
        let resource = self.guard.resources().next().map(|name| (RESOURCE, OsStr::from_bytes(name)));
        let environment = resource.into_iter().chain(fence);
        let term = Term {
            held_until: self.held_until().as_nanos(),
            notice: self.plan.ttl / 4,
            leave_running: self.args.leave_running,
        };
        let supervisor = Supervisor::start(&self.args.command, environment, &term, move |report| {
            drop(sender.send(Note::Supervisor(report)));
        })?;
        // Straight to the supervisor, past this thread.
        let lost = supervisor.lost();
        self.guard.on_lost(move |_| lost());
        Ok(supervisor)
    }

    /// The deadline by the clock that the supervisor reads.
    fn held_until(&self) -> Instant {
        // The clock first: what comes in between makes it earlier, not later.
        let now = clock::of_the_machine();
        now.saturating_add(self.remaining())
    }

    /// For how much longer the command may run.
    fn remaining(&self) -> Duration {
        self.guard.remaining().min(self.end.saturating_duration_since(clock::now()))
    }

    /// Until the supervisor has ended, and with it all that the command started.
    fn watch(&mut self, supervisor: &Supervisor, notes: &Receiver<Note>) {
        loop {
            // A deadline that the supervisor hears of late is one that came too early. Where the lock is renewed late this is a close race.
            let is_late = self.remaining() < self.plan.ttl / 2;
            let pause = if is_late { SHORTEST_SLEEP } else { LONGEST_SLEEP.min(self.plan.ttl / 16) };
            let deadline = self.guard.valid_until();
            if deadline != self.told && self.guard.is_held() {
                supervisor.tell(Order::HeldUntil(self.held_until().as_nanos()));
                self.told = deadline;
            }
            self.lend_terminal(supervisor);
            match notes.recv_timeout(pause) {
                Ok(Note::Supervisor(Some(report))) => self.hear(supervisor, report),
                Ok(Note::Supervisor(None)) => {
                    supervisor.reap();
                    if self.code.is_none() {
                        let left = supervisor.clear_up(self.command);
                        self.was_asked = true;
                        out::say(format_args!("the keeper of the command was killed; {}", killed(&left)));
                    }
                    return;
                }
                Ok(Note::Signal(SIGCHLD)) => supervisor.rouse(),
                Ok(Note::Signal(signal)) => {
                    self.stops_with_command =
                        signal == SIGTSTP || (self.stops_with_command && signal != SIGCONT);
                    self.sent = Some(signal);
                    supervisor.tell(Order::Signal(signal));
                }
                Ok(Note::Connected(_) | Note::Acquired(..) | Note::StillWaiting(_) | Note::Failed(_))
                | Err(_) => {}
            }
        }
    }

    fn hear(&mut self, supervisor: &Supervisor, report: Report) {
        match report {
            Report::Started(group) => self.command = Pid::from_raw(group),
            Report::NotStarted(error) => {
                let failure = cannot_run(&self.args.command, &io::Error::from_raw_os_error(error));
                out::say(failure.message);
                (self.is_unfit, self.code) = (true, Some(failure.code));
            }
            Report::Stopped(signal) => self.command_stopped(supervisor, signal),
            Report::OutOfReach(process) => out::say(format_args!(
                "{} runs as another user, whom redlock may not end: should {} be lost, it goes on. Start redlock as that \
                 user, or as root with the capability KILL",
                supervisor::name(process),
                self.plan.resource()
            )),
            Report::Over(signal) => {
                self.ended_by = signal;
                self.end_loan();
            }
            Report::Left(processes) => out::say(format_args!(
                "the command has ended, but not all that it started: {} is held until {} has ended, too; \
                 --leave-running does not wait",
                self.plan.resource(),
                names(&processes)
            )),
            Report::Asked => {
                self.was_asked = true;
                self.say_trouble();
                self.say_why("asking the command to end");
            }
            Report::Killed(left) => {
                (self.was_asked, self.code) = (true, Some(exit::LOST));
                self.say_why(&if self.command.is_some() {
                    killed(&left)
                } else {
                    "did not start the command".to_owned()
                });
            }
            Report::Ended(code) => self.code = Some(code),
        }
    }

    /// Says why the last renewal failed, where that was not said at once.
    fn say_trouble(&mut self) {
        let errors = core::iter::from_fn(|| self.events.try_next()).filter_map(|event| {
            if let Event::RenewalFailed { error, .. } = event { Some(error) } else { None }
        });
        if let Some(error) = errors.last().filter(|_| !self.plan.args.lock.verbose) {
            out::say(format_args!("trouble with the renewal: {error}"));
        }
    }

    /// Says how the lock stands, and what was done for that.
    fn say_why(&self, what: &str) {
        let resource = self.plan.resource();
        let remaining = self.remaining();
        if let Some(reason) = self.guard.lost_reason() {
            out::say(format_args!("{resource} is lost: {reason}; {what}"));
        } else if remaining.is_zero() {
            out::say(format_args!("{resource} is lost; {what}"));
        } else if self.is_end_of_max_hold(remaining) {
            out::say(format_args!("{resource} is held until --max-hold, in {remaining:.1?}; {what}"));
        } else if remaining > self.plan.ttl / 4 {
            out::say(format_args!(
                "{resource} was renewed too late, after redlock or this machine stood still; {what}"
            ));
        } else {
            out::say(format_args!("{resource} was not renewed in time and ends in {remaining:.1?}; {what}"));
        }
    }

    /// Whether the lock ends because it was to be held no longer, not for want of a renewal. The last renewal may be left
    /// out where it would have gained less than a tenth of the ttl.
    fn is_end_of_max_hold(&self, remaining: Duration) -> bool {
        clock::now().saturating_add(remaining).saturating_add(self.plan.ttl / 5) >= self.end
    }

    // ---- signals and the terminal ----

    fn command_stopped(&mut self, supervisor: &Supervisor, signal: i32) {
        if matches!(signal, SIGTTIN | SIGTTOU) {
            (self.wants_terminal, self.waits_for_terminal) = (true, true);
            return self.lend_terminal(supervisor);
        }
        // What of the command does not stop goes on while we do, and nobody renews the lock: the supervisor ends it in time.
        match &mut self.terminal {
            Some(terminal) if terminal.is_lent() => {
                terminal.take_back();
                Terminal::stop_pipeline();
            }
            _ if self.stops_with_command => terminal::stop_self(),
            // Somebody stopped the command alone, and may continue it: the lock is held for it.
            _ => {}
        }
        self.stops_with_command = false;
    }

    /// Gives the command the keyboard if it wants it and we have it: from the start, when it reads, and after `fg`.
    fn lend_terminal(&mut self, supervisor: &Supervisor) {
        if !self.wants_terminal {
            return;
        }
        let (Some(command), Some(terminal)) = (self.command, &mut self.terminal) else { return };
        if terminal.lend(command) {
            // It may have been stopped for reading too early.
            supervisor.tell(Order::Signal(SIGCONT));
            self.waits_for_terminal = false;
        } else if self.waits_for_terminal && terminal.is_gone() {
            // The kernel does so only for those whom a shell has started itself.
            supervisor.tell(Order::Signal(SIGHUP));
            self.waits_for_terminal = false;
        }
    }

    /// Takes the keyboard back for good: what the command has left is in the background, as after any command.
    fn end_loan(&mut self) {
        if let Some(mut terminal) = self.terminal.take() {
            self.had_keyboard = terminal.take_back();
        }
    }

    // ---- the end ----

    fn finish(self) -> Exit {
        let resource = self.plan.resource();
        let was_held = self.guard.is_held();
        let reason = self.guard.lost_reason();
        let name = self.guard.resources().next().unwrap_or_default().to_owned();
        let Some(code) = self.code.filter(|_| !self.was_asked) else { return Exit(exit::LOST) };
        if self.is_unfit && !self.plan.args.at_least.is_zero() {
            // Another host may be able to do it: nothing of the lock is to stay.
            if let Ok(token) = self.guard.detach() {
                // It may have been files that were missing: its sockets are some.
                self.redlock.close();
                token::give_back(self.plan.args.lock.named.clone(), &token);
            }
            return Exit(code);
        }
        let released = self.guard.release();
        if !was_held {
            let why = reason.map_or_else(String::new, |reason| format!(": {reason}"));
            out::say(format_args!("{resource} was lost before the command ended{why}"));
            return Exit(exit::LOST);
        }
        match released {
            Ok(released) if released.is_clean() => {
                if self.plan.args.lock.verbose {
                    out::say(format_args!("{resource} is {released}"));
                }
                Exit(code)
            }
            // It was ours when the command had ended: only its end is unclear.
            Ok(released) => {
                if let Some(why) = remains(&self.redlock, &name, &self.plan.client_name()) {
                    out::say(format_args!("the release of {resource} is {released}{why}"));
                }
                Exit(code)
            }
            Err(error) => {
                out::say(error);
                Exit(exit::LOST)
            }
        }
    }
}

/// A connection may have died unnoticed while the lock was held: behind a load balancer, or with the machine of a server that another one
/// has taken over from. Or servers hang, or are busy. The client sees that by the release, and goes on with it as long as it is there.
///
/// `None` once the lock is gone, else what is to be said of the nodes.
fn remains(redlock: &Redlock, name: &[u8], own_name: &str) -> Option<String> {
    let until = clock::now().saturating_add(LAST_TRY);
    let mut why = String::new();
    while clock::now() < until {
        why = match redlock.holder(name) {
            Ok(Some(owner)) if owner.name.as_deref() == Some(own_name) => String::new(),
            Ok(_) => return None,
            Err(error) => format!("; {error}"),
        };
        thread::sleep(LOOK_AGAIN);
    }
    Some(why)
}

pub(crate) fn cannot_run(command: &[OsString], error: &io::Error) -> Failure {
    let program = command.first().map(|program| program.to_string_lossy()).unwrap_or_default();
    let code = if error.kind() == io::ErrorKind::NotFound { exit::NOT_FOUND } else { exit::NOT_EXECUTABLE };
    Failure::new(code, format_args!("cannot run {program}: {error}"))
}

/// What became of those who were killed, of whom these are `left`.
fn killed(left: &[i32]) -> String {
    if left.is_empty() {
        return "killed the command".to_owned();
    }
    format!("cannot end {}, which works on without the lock: end it by hand", names(left))
}

/// The first of them by name: there may be hundreds.
fn names(processes: &[i32]) -> String {
    let named: Vec<String> = processes.iter().take(3).map(|process| supervisor::name(*process)).collect();
    let named = named.join(", ");
    match processes.len().saturating_sub(3) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
