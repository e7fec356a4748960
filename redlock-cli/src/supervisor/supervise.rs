//! What the supervisor does.

use alloc::collections::BTreeSet;
use core::num::NonZeroI32;
use core::time::Duration;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::mpsc::{self, Receiver};
use std::thread;

use redlock_blocking::Instant;
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, kill_process_group, test_kill_process, test_kill_process_group, wait,
};
#[cfg(target_os = "linux")]
use rustix::process::{getpid, set_child_subreaper};
use serde::{Deserialize, Serialize};
use signal_hook::consts::signal::{SIGCHLD, SIGCONT, SIGINT, SIGQUIT, SIGTERM, SIGTSTP};
use signal_hook::iterator::exfiltrator::origin::Origin;

use super::escalation::{Escalation, Step};
use super::link::{self, Order, Report};
use super::processes::{self, HIDDEN, Process};
use crate::exit::{self, Exit};
use crate::{clock, signals};

/// The first argument of this program where it is to be a supervisor. The next is the [`Term`], then comes the command.
const KEEP: &str = "__keep";

/// How long to sleep at most, while nothing happens: timers stop when the machine is suspended, and the lock does not. So
/// long, too, may the command run on after that.
const LONGEST_SLEEP: Duration = Duration::from_millis(250);
/// How often to look for more to ask, while the command is to end.
const LOOK_AGAIN: Duration = Duration::from_millis(20);
/// Within so long somebody who signals all processes has done so.
const SAME_TIME: Duration = Duration::from_millis(20);
/// After which time it is said that the command has left something running: much ends a moment later.
const PATIENCE: Duration = Duration::from_secs(1);
/// How much of the time may go into looking whom we may not signal: one part in so many.
const SHARE_OF_LOOKS: u32 = 500;

/// On which terms the command runs.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct Term {
    /// When the lock ends, as in [`Order::HeldUntil`].
    pub(crate) held_until: u64,
    /// How long before that the command is asked to end.
    pub(crate) notice: Duration,
    /// Whether what it leaves running when it ends is nobody's business.
    pub(crate) leave_running: bool,
}

/// What the supervisor waits for.
enum Note {
    Told(Order),
    /// `redlock run` is gone.
    Alone,
    /// A child has changed, or this signal came, which is none of ours.
    Signalled(Origin),
}

/// The command, and all that it started.
struct Job {
    link: UnixStream,
    escalation: Escalation,
    leave_running: bool,
    /// The command's process, which leads a group.
    command: Pid,
    started: Instant,
    /// Whether it was to end, and with it all that it leaves.
    is_to_end: bool,
    exit_code: Option<u8>,
    /// The groups that were asked to end.
    asked: BTreeSet<NonZeroI32>,
    /// All that there was when they were.
    seen: Vec<Process>,
    /// When to tell of what the command has left running.
    tell_left_at: Option<Instant>,
    /// When to look whether all can be ended; `None` when that was told.
    look_at: Option<Instant>,
    /// A signal that we heard ourselves, and until when it is the one that `redlock run` tells of.
    heard: Option<(i32, Instant)>,
    /// What is to be passed on then, unless we hear it, too.
    passes_on: Option<(i32, Instant)>,
}

/// What [`takes`] recognises.
pub(super) fn arguments(term: &Term) -> [String; 2] {
    [KEEP.to_owned(), serde_json::to_string(term).unwrap_or_default()]
}

/// Answers whether this process was started as a supervisor: then these are its arguments.
pub(crate) fn takes(mut arguments: impl Iterator<Item = OsString>) -> Option<Vec<OsString>> {
    (arguments.nth(1)? == KEEP).then(|| arguments.collect())
}

/// Runs the command and whatever it starts, for as long as the lock is held.
pub(crate) fn supervise(arguments: &[OsString]) -> Exit {
    let [term, program, arguments @ ..] = arguments else { return Exit(exit::USAGE) };
    let Ok(term) = serde_json::from_slice(term.as_bytes()) else { return Exit(exit::USAGE) };
    let mut command = Command::new(program);
    command.args(arguments).process_group(0);
    match io::stdin().as_fd().try_clone_to_owned() {
        Ok(link) => run(term, command, link.into()),
        Err(_) => Exit(exit::USAGE),
    }
}

fn run(term: Term, mut command: Command, link: UnixStream) -> Exit {
    // What is shown in lists of processes; else it would be `exe`.
    let _shown = fs::write("/proc/self/comm", "lock-keeper");
    let (sender, notes) = mpsc::channel();
    let escalation = Escalation::new(Instant::from_nanos(term.held_until), term.notice);
    let started = (|| {
        let stdin = link::take_stdin(&link)?;
        command.stdin(stdin.try_clone()?);
        #[cfg(target_os = "linux")]
        set_child_subreaper(Some(getpid()))?;
        // Whatever is not ignored is received, so that it does not end us; only the end of a child means something.
        signals::listen(sender.clone(), Note::Signalled)?;
        let orders = link::told(link.try_clone()?);
        thread::Builder::new().name("lock-orders".into()).spawn(move || {
            orders.for_each(|order| drop(sender.send(Note::Told(order))));
            drop(sender.send(Note::Alone));
        })?;
        // The machine may have stood still since the lock was granted.
        if escalation.is_over(clock::of_the_machine()) {
            return Ok(None);
        }
        let started = match command.spawn() {
            // A script that does not begin with `#!`: a shell's `exec` runs it, and says what is wrong with anything else.
            Err(error) if Errno::from_io_error(&error) == Some(Errno::NOEXEC) => {
                let mut shell = Command::new("/bin/sh");
                shell.args(["-c", "exec \"$0\" \"$@\""]).arg(command.get_program()).args(command.get_args());
                shell.stdin(stdin).process_group(0).spawn()
            }
            started => started,
        };
        started.map(Some)
    })();
    let command = match started {
        Ok(Some(child)) => Pid::from_child(&child),
        Ok(None) => {
            link::tell(&link, &Report::Killed(Vec::new()));
            return Exit(0);
        }
        Err(error) => {
            let code = error.raw_os_error().unwrap_or(Errno::INVAL.raw_os_error());
            link::tell(&link, &Report::NotStarted(code));
            return Exit(exit::UNAVAILABLE);
        }
    };
    link::tell(&link, &Report::Started(command.as_raw_nonzero().get()));
    let started = clock::of_the_machine();
    let job = Job {
        link,
        escalation,
        leave_running: term.leave_running,
        command,
        started,
        is_to_end: false,
        exit_code: None,
        asked: BTreeSet::new(),
        seen: Vec::new(),
        tell_left_at: None,
        look_at: (!processes::may_signal_all()).then_some(started),
        heard: None,
        passes_on: None,
    };
    job.watch(&notes);
    Exit(0)
}

impl Job {
    /// Until nothing is left, or the lock is about to end.
    fn watch(mut self, notes: &Receiver<Note>) {
        loop {
            let now = clock::of_the_machine();
            if let Some((signal, _)) = self.passes_on.take_if(|(_, at)| now >= *at) {
                self.pass_on(signal);
            }
            let step = self.escalation.step(now);
            if step == Some(Step::Kill) {
                let group = self.is_group_ours().then_some(self.command);
                let left = processes::kill_below_us(group, &self.seen, None);
                return link::tell(&self.link, &Report::Killed(left));
            }
            if self.escalation.is_asked() {
                self.ask();
            } else {
                self.asked.clear();
            }
            if step == Some(Step::Ask) {
                link::tell(&self.link, &Report::Asked);
            }
            let is_left = self.is_anything_left();
            if !is_left || (self.leave_running && self.exit_code.is_some() && !self.escalation.is_asked()) {
                return link::tell(&self.link, &Report::Ended(self.exit_code.unwrap_or(exit::LOST)));
            }
            self.look(now);
            match notes.recv_timeout(self.pause(now)) {
                Ok(Note::Told(Order::HeldUntil(end))) => self.escalation.held_until(Instant::from_nanos(end)),
                Ok(Note::Told(Order::Lost) | Note::Alone) => {
                    self.escalation.taken_away(clock::of_the_machine())
                }
                Ok(Note::Told(Order::Signal(signal))) if signals::is_end(signal) => self.pass_on_soon(signal),
                Ok(Note::Told(Order::Signal(signal))) => self.pass_on(signal),
                Ok(Note::Signalled(sent))
                    if signals::is_end(sent.signal) && signals::is_to_a_service(&sent) =>
                {
                    self.hear(sent.signal);
                }
                Ok(Note::Signalled(_)) | Err(_) => {}
            }
        }
    }

    /// How long to wait after a look that began then.
    fn pause(&self, begun: Instant) -> Duration {
        let now = clock::of_the_machine();
        // Who is to end needs the processor, too: a look takes long where much is to be done, or there are many processes.
        let took = now.saturating_duration_since(begun);
        let most = if self.escalation.is_asked() { LOOK_AGAIN.max(took * 4) } else { LONGEST_SLEEP };
        let due = self.passes_on.map_or(Instant::MAX, |(_, at)| at).min(self.escalation.due());
        let left = due.saturating_duration_since(now);
        // No more look that might last beyond that.
        if left <= most + took * 2 { left } else { most }
    }

    /// Asks all to end, the stopped ones too, and once. Groups in which nobody is our child are left to whoever made them:
    /// a `timeout`, a shell, another `redlock run`.
    fn ask(&mut self) {
        if self.is_group_ours() {
            self.ask_group(self.command);
        }
        self.seen = processes::below_us();
        let children = self.seen.iter().filter(|process| process.is_ours());
        for group in children.map(|process| process.group).collect::<Vec<Pid>>() {
            self.ask_group(group);
        }
    }

    fn ask_group(&mut self, group: Pid) {
        if self.asked.insert(group.as_raw_nonzero()) {
            send(group, Signal::TERM);
        }
    }

    /// Whether the command's number is still that of its group, and not another's by now: as long as the command was not
    /// waited for, or, where nobody can tell what it left, something of that name lives.
    fn is_group_ours(&self) -> bool {
        self.exit_code.is_none()
            || (!processes::are_known() && test_kill_process_group(self.command) != Err(Errno::SRCH))
    }

    /// Takes note of who has ended or was stopped.
    fn is_anything_left(&mut self) -> bool {
        loop {
            let (pid, status) = match wait(WaitOptions::UNTRACED | WaitOptions::NOHANG) {
                Ok(Some(changed)) => changed,
                Ok(None) => return true,
                Err(Errno::INTR) => continue,
                // No child is left. Where orphans do not become ours, the group may live on.
                Err(_) => {
                    self.exit_code = self.exit_code.or(Some(exit::LOST));
                    return self.is_group_ours();
                }
            };
            if pid != self.command {
                continue;
            }
            if let Some(signal) = status.stopping_signal() {
                if !self.escalation.is_asked() {
                    link::tell(&self.link, &Report::Stopped(signal));
                } else {
                    let _gone = kill_process_group(self.command, Signal::CONT);
                }
                continue;
            }
            let code = status.exit_status().and_then(|code| u8::try_from(code).ok());
            let code = code.or_else(|| status.terminating_signal().map(exit::by_signal));
            self.exit_code = Some(code.unwrap_or(exit::LOST));
            link::tell(&self.link, &Report::Over(status.terminating_signal()));
            if self.is_to_end && !self.leave_running {
                // Who stops a container says it once.
                self.ask();
            }
            self.tell_left_at = Some(clock::of_the_machine().saturating_add(PATIENCE));
        }
    }

    /// Tells of what a user should know in time.
    fn look(&mut self, now: Instant) {
        if self.tell_left_at.is_some_and(|at| now >= at) {
            self.tell_left_at = None;
            let below = processes::below_us();
            let left: Vec<i32> = below.iter().filter(|left| left.is_ours()).map(Process::number).collect();
            link::tell(&self.link, &Report::Left(if left.is_empty() { vec![HIDDEN] } else { left }));
        }
        if self.look_at.is_some_and(|at| now >= at) {
            let below = processes::below_us();
            let out_of_reach = if below.is_empty() && processes::are_known() {
                // Something is left, or we would not be here.
                Some(HIDDEN)
            } else {
                let may_not = |process: &&Process| test_kill_process(process.pid) == Err(Errno::PERM);
                below.iter().find(may_not).map(Process::number)
            };
            if let Some(process) = out_of_reach {
                self.look_at = None;
                return link::tell(&self.link, &Report::OutOfReach(process));
            }
            let took = clock::of_the_machine().saturating_duration_since(now);
            // On a busy machine the first look may take long, and mostly it is at the start that somebody becomes another user.
            let runs_for = now.saturating_duration_since(self.started);
            self.look_at = Some(now.saturating_add(took.saturating_mul(SHARE_OF_LOOKS).min(runs_for)));
        }
    }

    /// Who stops a service may signal all of its processes, as systemd does: the command has heard it then, and would take a second one for
    /// greater haste. So it is passed on a moment later, unless we hear it, too.
    fn pass_on_soon(&mut self, signal: i32) {
        let now = clock::of_the_machine();
        if self.heard.take_if(|(heard, until)| *heard == signal && now <= *until).is_some() {
            return;
        }
        let earlier = self.passes_on.replace((signal, now.saturating_add(SAME_TIME)));
        // `timeout` sends it to us and to its group, of which we are.
        if let Some((earlier, _)) = earlier.filter(|(earlier, _)| *earlier != signal) {
            self.pass_on(earlier);
        }
    }

    fn hear(&mut self, signal: i32) {
        if self.passes_on.take_if(|(told, _)| *told == signal).is_none() {
            self.heard = Some((signal, clock::of_the_machine().saturating_add(SAME_TIME)));
        }
    }

    /// Passes on what was sent to `redlock run`: to the command, and when that has ended to what it left.
    fn pass_on(&mut self, signal: i32) {
        let now = clock::of_the_machine();
        // Whoever was asked to end was continued already, and must not be held up; nor is anybody continued when the lock is
        // gone.
        if now >= self.escalation.due() || (self.escalation.is_asked() && matches!(signal, SIGCONT | SIGTSTP))
        {
            return;
        }
        self.is_to_end |= signal == SIGTERM;
        match signal {
            // What a shell starts with `&` ignores INT and QUIT, and may have been stopped.
            SIGINT | SIGQUIT | SIGTERM if self.exit_code.is_some() => return self.ask(),
            // What is left is in the background, where Ctrl-Z stops nobody: it is `redlock run` that stops.
            SIGTSTP if self.exit_code.is_some() => return link::tell(&self.link, &Report::Stopped(signal)),
            _ => {}
        }
        let Some(signal) = Signal::from_named_raw(signal).filter(|signal| signal.as_raw() != SIGCHLD) else {
            return;
        };
        if self.is_group_ours() {
            return send(self.command, signal);
        }
        let children = processes::below_us().into_iter().filter(Process::is_ours);
        let groups: BTreeSet<NonZeroI32> = children.map(|child| child.group.as_raw_nonzero()).collect();
        for group in groups.into_iter().filter_map(|group| Pid::from_raw(group.get())) {
            send(group, signal);
        }
    }
}

/// Sends it a signal. Who is stopped hears one that asks for an end only when it goes on.
fn send(group: Pid, signal: Signal) {
    let _gone = kill_process_group(group, signal);
    if matches!(signal, Signal::HUP | Signal::INT | Signal::QUIT | Signal::TERM) {
        let _gone = kill_process_group(group, Signal::CONT);
    }
}
