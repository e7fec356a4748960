//! `redlock run`: runs a command while holding a lock.

mod args;
mod ending;
mod hold;
mod keep;
mod program;
mod reentry;
mod release;

use std::sync::mpsc;

pub(crate) use self::args::RunArgs;
use self::hold::Hold;
use crate::exit::{self, Exit, Failure};
use crate::locking::{self, Plan, Request};
use crate::supervisor;

pub(crate) fn run(args: &RunArgs) -> Result<Exit, Failure> {
    let plan = Plan::new(Request {
        lock: args.lock.clone(),
        ttl: args.ttl,
        max_hold: args.max_hold,
        at_least: args.at_least,
        keep_on_success: args.keep_on_success,
        fenced: args.fenced,
        shared: args.shared,
        holder_pid: std::process::id(),
    })?;

    // A host that cannot run the job must not take the lock from one that can.
    program::check(&args.command())?;
    supervisor::check()
        .map_err(|error| Failure::new(exit::UNAVAILABLE, format_args!("cannot start: {error}")))?;

    if args.reentrant {
        reentry::exec_if_held(&plan, args)?;
    } else {
        reentry::refuse_if_blocked(&plan)?;
    }
    plan.warn_of_default_ttl();

    let (sender, messages) = mpsc::channel();
    let (guard, redlock) = locking::acquire(&plan, &sender, &messages)?;
    Ok(Hold::new(&plan, args, guard, redlock).run(&sender, &messages))
}
