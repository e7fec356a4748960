//! The supervisor: a process between `redlock run` and its command, which sees to it that nothing the command started outlives
//! the lock.
//!
//! `redlock run` holds the lock and tells the supervisor until when; the supervisor lets the command run until shortly before that.
//! So nothing has to happen for the command to end in time: not when the nodes are silent, not when `redlock run` is killed,
//! stopped, or held up by whoever reads its messages. The supervisor has a process group of its own, so that what is meant for
//! those of a shell does not hit it, and all that the command leaves behind becomes its child (on Linux), so that it can be
//! waited for and ended.

mod escalation;
mod link;
mod processes;
mod supervise;

use alloc::sync::Arc;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::thread;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
#[cfg(target_os = "linux")]
use rustix::process::{getpid, set_child_subreaper};

pub(crate) use link::{Order, Report};
pub(crate) use processes::{name, reap};
pub(crate) use supervise::{Term, supervise, takes};

/// What a command finds its lock's fence in.
pub(crate) const FENCE: &str = "REDLOCK_FENCE";

/// Whether a supervisor could end all that a command starts.
///
/// # Errors
///
/// Why not.
pub(crate) fn check() -> io::Result<()> {
    if cfg!(target_os = "linux") && !processes::are_known() {
        let why = "/proc does not show the processes here, so that what the command starts could not be ended: mount it \
                   for this PID namespace (unshare --mount-proc, bwrap --proc /proc)";
        return Err(io::Error::other(why));
    }
    Ok(())
}

/// The supervisor of a command, as `redlock run` sees it.
#[derive(Debug)]
pub(crate) struct Supervisor {
    pid: Pid,
    /// When it was started; nothing below it is older.
    started: u64,
    link: Arc<UnixStream>,
}

impl Supervisor {
    /// Starts the supervisor, and with it the command. What it reports is handed to `hear`, on a thread of its own; `None` once the supervisor is gone.
    ///
    /// # Errors
    ///
    /// Those of the system.
    pub(crate) fn start<'e>(
        command: &[OsString],
        environment: impl IntoIterator<Item = (&'e str, &'e OsStr)>,
        term: &Term,
        mut hear: impl FnMut(Option<Report>) + Send + 'static,
    ) -> io::Result<Self> {
        // What a supervisor that was killed leaves behind is ours to end.
        #[cfg(target_os = "linux")]
        set_child_subreaper(Some(getpid()))?;
        let (link, theirs) = UnixStream::pair()?;
        link::hand_over_stdin(&link)?;
        let ourselves = Path::new("/proc/self/exe");
        let program = if ourselves.exists() { ourselves.into() } else { std::env::current_exe()? };
        let mut supervisor = Command::new(program);
        // The fence of a lock under which we run ourselves is none of this one.
        supervisor.args(supervise::arguments(term)).args(command).env_remove(FENCE).envs(environment);
        // Under another name, so that who kills all that is called `redlock` leaves somebody to end the command.
        supervisor.arg0("lock-keeper").stdin(OwnedFd::from(theirs)).process_group(0);
        // Whatever the system may refuse comes before it: once it is there the command runs.
        let reports = link::told(link.try_clone()?);
        thread::Builder::new().name("redlock-keeper".into()).spawn(move || {
            reports.for_each(|report| hear(Some(report)));
            hear(None);
        })?;
        let pid = Pid::from_child(&supervisor.spawn()?);
        let started = processes::Process::of(pid).map_or(0, |process| process.started);
        Ok(Self { pid, started, link: link.into() })
    }

    /// Tells it something; never waits.
    pub(crate) fn tell(&self, order: Order) {
        link::tell(&self.link, &order);
    }

    /// What tells it that the lock is lost.
    pub(crate) fn lost(&self) -> impl FnOnce() + Send + 'static {
        let link = Arc::clone(&self.link);
        move || link::tell(&link, &Order::Lost)
    }

    /// Has it go on if somebody stopped it, and buries whoever has ended. To be called when a child of ours has changed.
    pub(crate) fn rouse(&self) {
        reap();
        if let Ok(Some(_)) = waitid(WaitId::Pid(self.pid), WaitIdOptions::STOPPED | WaitIdOptions::NOHANG) {
            let _gone = kill_process(self.pid, Signal::CONT);
        }
    }

    /// Takes note of its end, after its last report: the time that the command took counts as ours, as after any command.
    pub(crate) fn reap(&self) {
        let _reaped = waitid(WaitId::Pid(self.pid), WaitIdOptions::EXITED);
    }

    /// Ends what a supervisor that was killed has left behind. Returns what does not go.
    pub(crate) fn clear_up(&self, command: Option<Pid>) -> Vec<i32> {
        processes::kill_below_us(command, &[], Some(self.started))
    }
}
