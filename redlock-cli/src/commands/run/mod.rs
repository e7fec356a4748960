//! `redlock run`.

mod hold;

use core::time::Duration;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use clap::Args;
use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;

use self::hold::Hold;
use crate::exit::{Exit, Failure};
use crate::locking::{LockArgs, Plan, Request, cannot_start, take};
use crate::{clock, durations, out, supervisor};

/// Hold a lock while a command runs
///
/// Takes the lock on RESOURCE, runs CMD, renews the lock until CMD has ended, and releases it. While it is held, nobody
/// else who uses the same nodes and the same name holds it, be it by this command or by any Redlock library.
///
/// CMD runs in a process group of its own. Signals that redlock gets are passed on to that group; on a terminal it gets
/// the keyboard. The lock is held until all that CMD started has ended, what it left in the background, too; and all of it is
/// ended before somebody else can have the lock. What ends it, and when, is in a table below.
#[derive(Args, Clone, Debug)]
#[command(after_long_help = RUN_HELP)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    pub(crate) lock: LockArgs,
    /// How long the lock outlives this process at most, should it die [default: 10s, or what --max-hold
    /// allows]
    #[arg(long, value_name = "D", value_parser = durations::parse)]
    pub(crate) ttl: Option<Duration>,
    /// Give up the lock after so long, and stop CMD before that [default: no limit]
    #[arg(long, value_name = "D", value_parser = durations::parse)]
    pub(crate) max_hold: Option<Duration>,
    /// Keep the lock for so long, also when CMD has ended sooner: once in a period, however many hosts start it
    ///
    /// Whoever comes while it is kept finds it busy, and runs CMD again if --wait lasts longer: hence --wait 0. It is kept whatever CMD's exit code is, and though redlock or its host dies.
    #[arg(long, value_name = "D", default_value = "0", hide_default_value = true, value_parser = durations::parse)]
    pub(crate) at_least: Duration,
    /// Get a fencing token with the lock, and hand it to CMD in REDLOCK_FENCE
    ///
    /// A number that grows from grant to grant, for CMD to pass on with each write: a store that refuses what comes with a
    /// smaller number than it has seen is safe from a CMD that was stopped for so long that its lock ran out.
    #[arg(long)]
    pub(crate) fenced: bool,
    /// Release the lock when CMD ends, though it has left something running: the way to start a daemon
    ///
    /// What is left works on without the lock, and is not ended with it.
    #[arg(long)]
    pub(crate) leave_running: bool,
    /// The command and its arguments, after `--`
    #[arg(value_name = "CMD", last = true, required = true, num_args = 1..)]
    pub(crate) command: Vec<OsString>,
}

const RUN_HELP: &str = "\
Examples:
  export REDLOCK_NODES=redis://10.0.0.1,redis://10.0.0.2,redis://10.0.0.3
  redlock run migration -- ./migrate.sh              wait up to 10s for the lock
  redlock run --wait 0 sync -- ./sync.sh             skip it if running
  redlock run --quiet --wait 0 --at-least 10m nightly -- ./report.sh
                                                     cron, on several hosts: one
  redlock run --wait forever deploy -- make deploy   queue
  redlock run --slots 4 --wait 1h encode -- ./encode four at a time
  redlock run --max-hold 1h backup -- ./backup.sh    an hour at most
  redlock run --leave-running web -- ./restart-web   start a daemon
  redlock run --fenced ledger -- sh -c './post --fence \"$REDLOCK_FENCE\"'

What ends CMD, and all that it started (ttl: see --ttl):
  the lock cannot be renewed                TERM a quarter of the ttl before the
                                            lock ends, KILL an eighth before
  --max-hold is over                        the same
  redlock is stopped (STOP, Ctrl-Z)         the same, unless it is continued
  the lock is taken away (keys deleted)     TERM at once, KILL 100 ms later
  redlock is killed (KILL, no memory)       the same
  the supervisor is killed                  KILL at once
  the machine slept past the lock's end     KILL 250 ms after it woke up at most
  redlock gets a signal                     that signal, and TERM also what CMD
                                            leaves; the lock is held until all
                                            has ended
  the terminal is closed                    HUP; what goes on keeps the lock
What does not end it:
  nobody reads what redlock says            nothing waits for that
  CMD ends, and leaves something running    the lock is held until that has
                                            ended, which Ctrl-C sees to; see
                                            --leave-running
The supervisor is a process between redlock and CMD. It ends CMD by its own clock,
unless it hears that the lock was renewed.
What cannot be ended:
  a CMD that becomes another user whom redlock may not signal (sudo, setuid):
  redlock warns; start redlock itself with sudo
  what others start for CMD: systemd-run, docker, at, ssh
  anything, while redlock and its supervisor are both stopped or killed
  on other systems than Linux, what leaves the process group of CMD

D is a time: 500ms, 10s, 5m or 2h; a bare number is in seconds.

Environment:
  REDLOCK_NODES      the nodes, where --node is not given
  REDLOCK_NODES_FILE a file with the nodes: one a line, # begins a comment
  REDLOCK_RESOURCE   set for CMD: the RESOURCE; with --slots the one that it has
  REDLOCK_FENCE      set for CMD with --fenced: the fencing token, a number

Exit codes:
  CMD's own; 128 + the number of the signal if CMD died by one
  (by INT, QUIT or a TERM that redlock got redlock dies itself then, so that
  Ctrl-C ends a script, too, and a service that is stopped has not failed)
  64   the command line makes no sense: a bad address, a bad ttl
  69   too few nodes can be used, or RESOURCE is another program's data there
  70   the lock was lost while CMD ran, or CMD was stopped because it was about
       to be; also where CMD ended well but the release found that the lock was
       no longer ours: it may have been gone while CMD ran
  75   busy: another owner held the lock until the wait was over; see --busy-exit
  126  CMD cannot be executed
  127  CMD was not found
  128 + n if redlock got signal n before CMD was started";

/// Runs the command under the lock.
pub(crate) fn run(args: &RunArgs) -> Result<Exit, Failure> {
    let &RunArgs { ttl, max_hold, at_least, fenced, .. } = args;
    let request = Request { lock: args.lock.clone(), ttl, max_hold, at_least, fenced };
    let (start, plan) = (clock::now(), Plan::new(request)?);
    look_for(&args.command)?;
    supervisor::check().map_err(cannot_start)?;
    warn_of_itself(&plan);
    let (sender, notes) = mpsc::channel();
    let held = take(&plan, &sender, &notes, start)?;
    Ok(Hold::new(&plan, args, held, start).run(&sender, &notes))
}

/// A script that takes the lock which it was started with waits for itself.
fn warn_of_itself(plan: &Plan) {
    let is_ours = std::env::var_os(hold::RESOURCE).is_some_and(|ours| ours == plan.args.lock.resource);
    if is_ours && !plan.args.lock.wait.is_zero() {
        out::say(format_args!(
            "{} is held by the `redlock run` that started this: as long as both ask the same nodes, this waits in vain",
            plan.resource()
        ));
    }
}

/// A program that cannot be run is said so before the lock is taken: another host may have it.
fn look_for(command: &[OsString]) -> Result<(), Failure> {
    let Some(program) = command.first().map(Path::new) else { return Ok(()) };
    let places: Vec<PathBuf> = if program.components().count() > 1 {
        vec![program.to_owned()]
    } else {
        let Some(path) = std::env::var_os("PATH") else { return Ok(()) };
        std::env::split_paths(&path).map(|folder| folder.join(program)).collect()
    };
    let may_run = |file: &PathBuf| accessat(CWD, file, Access::EXEC_OK, AtFlags::EACCESS).is_ok();
    if places.iter().any(|file| file.is_file() && may_run(file)) {
        return Ok(());
    }
    let why = if !places.iter().any(|place| place.exists()) || program.as_os_str().is_empty() {
        Errno::NOENT
    } else {
        Errno::ACCESS
    };
    Err(hold::cannot_run(command, &why.into()))
}
