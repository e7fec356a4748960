//! `redlock run --reentrant`: runs the command under the lock of an enclosing `redlock run`.

use std::ffi::{OsStr, OsString};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use redlock_blocking::config::Address;
use redlock_blocking::{Fence, Guard};
use rustix::io::Errno;

use super::{RunArgs, hold, program};
use crate::exit::{self, Failure};
use crate::locking::Plan;
use crate::supervisor::{self, Enclosing, HeldLock};
use crate::{out, text};

/// Describes a held lock for nested runs.
pub(super) fn describe(plan: &Plan, guard: &Guard) -> HeldLock {
    HeldLock {
        lock_id: lock_id(plan, guard.resources().next().unwrap_or_default()),
        shared: plan.args.shared,
        fence: guard.fence().map(Fence::get),
        at_least: plan.args.at_least,
        max_hold: plan.args.max_hold,
    }
}

/// Identifies a lock by its nodes and key. If another build hashes differently, a nested run merely
/// waits.
fn lock_id(plan: &Plan, resource: &[u8]) -> u64 {
    let mut nodes: Vec<String> = plan.nodes.iter().map(Address::label).collect();
    nodes.sort_unstable();

    let prefix = plan.args.lock.named.key_prefix.as_deref();
    let key = [prefix.unwrap_or_default().as_bytes(), resource].concat();

    let mut hasher = DefaultHasher::new();
    (nodes, key).hash(&mut hasher);
    hasher.finish()
}

/// Fails if this run would wait for an enclosing run, which in turn waits for it. Reported as a
/// busy lock, the job would be skipped on every host.
pub(super) fn refuse_if_blocked(plan: &Plan) -> Result<(), String> {
    if std::env::var_os(hold::RESOURCE).is_none() {
        return Ok(());
    }

    let blocks = |outer: &Enclosing| {
        let both_shared = outer.lock.shared && plan.args.shared;
        !outer.leave_running && !both_shared
    };
    let held: Vec<u64> = supervisor::enclosing()
        .filter(blocks)
        .map(|outer| outer.lock.lock_id)
        .collect();

    // With `--slots`, one slot that no enclosing run holds is enough.
    let names = plan.names();
    if names.iter().all(|name| held.contains(&lock_id(plan, name))) {
        return Err(format!(
            "a parent `redlock run` already holds lock {}, so this run can never get it; pass \
             --reentrant to run the command under the parent's lock",
            plan.resource()
        ));
    }
    Ok(())
}

/// Replaces this process with the command if an enclosing run protects it with the requested lock.
///
/// Returns `Ok` only if the caller must acquire the lock itself.
pub(super) fn exec_if_held(plan: &Plan, args: &RunArgs) -> Result<(), Failure> {
    let names = plan.names();
    let found = supervisor::enclosing().find_map(|outer| {
        names
            .iter()
            .find(|name| lock_id(plan, name) == outer.lock.lock_id)
            .map(|name| (outer, name))
    });
    let Some((outer, name)) = found else {
        return Ok(());
    };
    let quoted = text::quoted(name);

    if outer.is_ending {
        let why = "was lost or is about to expire; did not start the command";
        return Err(Failure::new(
            exit::LOST,
            format_args!("lock {quoted} of the enclosing `redlock run` {why}"),
        ));
    }

    // Such a run releases the lock when its own command exits, even if this one is still running.
    if outer.leave_running {
        out::log(format_args!(
            "warning: cannot re-enter lock {quoted} because the enclosing `redlock run` uses \
             --leave-running; acquiring it normally"
        ));
        return Ok(());
    }

    if let Some(option) = conflict(&outer.lock, args) {
        return Err(format!(
            "cannot re-enter lock {quoted}: the enclosing `redlock run` needs {option}"
        )
        .into());
    }

    if args.lock.verbose {
        out::log(format_args!(
            "re-entered lock {quoted} of the enclosing `redlock run`"
        ));
    }

    // `exec` ends the thread that writes the queued messages.
    out::flush();
    let fence = if args.fenced { outer.lock.fence } else { None };
    Err(exec(&args.command(), name, fence))
}

/// Returns the option that the enclosing run would need in order to satisfy this one.
fn conflict(outer: &HeldLock, args: &RunArgs) -> Option<String> {
    if outer.shared && !args.shared {
        return Some("an exclusive lock instead of --shared".to_owned());
    }
    if args.fenced && outer.fence.is_none() {
        return Some("--fenced".to_owned());
    }
    if args.at_least > outer.at_least {
        return Some(format!(
            "--at-least {} or longer",
            text::duration(args.at_least)
        ));
    }
    if let Some(limit) = args.max_hold
        && outer.max_hold.is_none_or(|outer_limit| outer_limit > limit)
    {
        return Some(format!("--max-hold {} or shorter", text::duration(limit)));
    }

    None
}

/// Returns only if the command cannot be started.
fn exec(command: &[OsString], name: &[u8], fence: Option<u64>) -> Failure {
    let exec_with = |wrapper: &[&str]| {
        let mut words = wrapper
            .iter()
            .map(OsStr::new)
            .chain(command.iter().map(OsString::as_os_str));

        // A run of another lock in between may have replaced the variables.
        Command::new(words.next().unwrap_or_default())
            .args(words)
            .env(hold::RESOURCE, OsStr::from_bytes(name))
            .env_remove(supervisor::FENCE)
            .envs(fence.map(|fence| (supervisor::FENCE, fence.to_string())))
            .exec()
    };

    let mut error = exec_with(&[]);
    // Like the supervisor, run a script that has no `#!` line.
    if Errno::from_io_error(&error) == Some(Errno::NOEXEC) {
        error = exec_with(&["/bin/sh", "-c", "exec \"$0\" \"$@\""]);
    }
    program::cannot_run(command, &error)
}
