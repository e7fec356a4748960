//! `redlock run`: runs a command while holding a lock.

mod args;
mod hold;
mod program;
mod reentry;

use std::sync::mpsc;

pub(crate) use self::args::RunArgs;
use self::hold::Hold;
use crate::exit::{Exit, Failure};
use crate::locking::{self, Plan, Request};
use crate::{out, supervisor};

pub(crate) fn run(args: &RunArgs) -> Result<Exit, Failure> {
    let plan = Plan::new(Request {
        lock: args.lock.clone(),
        ttl: args.ttl,
        max_hold: args.max_hold,
        at_least: args.at_least,
        fenced: args.fenced,
        shared: args.shared,
        holder_pid: std::process::id(),
    })?;
    program::check(&args.command())?;
    supervisor::check().map_err(locking::cannot_start)?;
    if args.reentrant {
        reentry::exec_if_held(&plan, args)?;
    } else {
        warn_if_nested(&plan);
    }
    let (sender, messages) = mpsc::channel();
    let held = locking::acquire(&plan, &sender, &messages)?;
    Ok(Hold::new(&plan, args, held).run(&sender, &messages))
}

/// Warns if a parent `redlock run` holds a lock of the same name.
fn warn_if_nested(plan: &Plan) {
    let is_nested = std::env::var_os(hold::RESOURCE).is_some_and(|held| held == plan.args.lock.resource);
    if is_nested && !plan.args.lock.wait().is_zero() {
        out::say(format_args!(
            "warning: a parent `redlock run` already holds lock {}; locks are not re-entrant without \
             --reentrant, so this cannot succeed on the same nodes",
            plan.resource()
        ));
    }
}
