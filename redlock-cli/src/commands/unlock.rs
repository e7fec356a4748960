//! `redlock unlock`: the lock of a holder that is gone, removed by hand.

use std::ffi::OsString;

use super::status;
use crate::exit::{self, Exit, Failure};
use crate::inspect::Nodes;
use crate::inspect::{Answer, Found, KeyState, Remaining, read, remove};
use crate::options::NodeOptions;
use crate::out;
use crate::table::Table;
use crate::text::shown;

/// Remove a lock by force, whoever holds it
///
/// For emergencies: deletes the key of RESOURCE on all nodes. Its holder is not stopped by that. `redlock run` notices at
/// once; others may only at their next renewal, or when their time is over, and until then they and the next holder both
/// believe that they have the lock. Make sure first that the holder is gone; one that lives may put its lock back, too. A lock whose holder died ends by itself, after its ttl; `redlock status` says
/// when.
///
/// The fence counter of RESOURCE stays, so that fences go on growing. What is no lock, another program's hash of that name or
/// a text that never runs out, is left alone.
#[derive(clap::Args, Clone, Debug)]
#[command(after_long_help = "\
Examples:
  redlock status migration                who is it, and for how long
  redlock unlock --force migration        asks before it does
  redlock unlock --force --yes migration  does not ask, for scripts

Exit codes:
  0    nothing is left of it on a majority of the nodes: it can be had
  1    it was not confirmed; nothing was removed
  64   the command line makes no sense, --force is missing, or RESOURCE is no lock
  69   it was not removed from a majority; it is said from which")]
pub(crate) struct UnlockArgs {
    #[command(flatten)]
    pub(crate) node: NodeOptions,
    /// Yes, whoever holds it
    #[arg(long)]
    pub(crate) force: bool,
    /// Do not ask
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// What is locked
    #[arg(value_name = "RESOURCE")]
    pub(crate) resource: OsString,
}

/// Asks, and removes.
pub(crate) fn run(args: &UnlockArgs) -> Result<Exit, Failure> {
    let resource = shown(&args.resource);
    if !args.force {
        let message = format!(
            "{resource} is its holder's to release: removed, it can be had by somebody else while the holder still works. \
             Look with `redlock status` who that is; if it is gone, add --force"
        );
        return Err(message.into());
    }
    if !args.yes && !out::can_ask() {
        return Err(format!("nobody is there to confirm that {resource} is removed; add --yes").into());
    }
    let nodes = Nodes::new(&args.node)?;
    let key = nodes.key(&args.resource)?;
    let found = nodes.ask(|_, node| read(node, &key));
    refuse_what_is_no_lock(&resource, &found)?;
    if !args.yes {
        confirm(args, &found)?;
    }
    // By what it has there: a node that could not say may have another program's data, and whoever has got the lock meanwhile keeps it.
    let removed = nodes.ask(|number, node| match found.get(number).map(|answer| &answer.said) {
        Some(Ok(found)) => remove(node, &key, &found.key),
        Some(Err(fault)) => Err(fault.clone().into()),
        None => Ok(false),
    });
    let mut table = Table::default();
    for (Answer { address, said }, found) in removed.iter().zip(&found) {
        let was_there = found.said.as_ref().is_ok_and(|found| found.key != KeyState::Free);
        let outcome = match said {
            Ok(true) => "removed".to_owned(),
            Ok(false) if was_there => "released meanwhile".to_owned(),
            Ok(false) => "was free".to_owned(),
            Err(fault) => format!("not removed: {fault}"),
        };
        table.row([address.to_string(), outcome]);
    }
    out::print(&table.render())?;
    let (count, quorum) = (removed.len(), nodes.quorum());
    let cleared = removed.iter().filter(|answer| answer.said.is_ok()).count();
    if cleared < quorum {
        let message = format!(
            "{resource} is gone from {cleared} of {count} nodes only, and {quorum} are a quorum; what is left runs out \
             by itself"
        );
        return Err(Failure::new(exit::UNAVAILABLE, message));
    }
    let removed = removed.iter().filter(|answer| answer.said == Ok(true)).count();
    out::say(format_args!(
        "{resource} was removed from {removed} of {count} nodes; nothing is left of that hold on {cleared}"
    ));
    Ok(Exit(0))
}

/// A lock is a text that runs out. Whatever else has the name belongs to another program, and may be all there is of it.
fn refuse_what_is_no_lock(resource: &str, found: &[Answer<Found>]) -> Result<(), String> {
    for Answer { address, said } in found {
        let what = match said.as_ref().map(|found| &found.key) {
            Ok(KeyState::NotAString(_)) => "a hash, a list or the like",
            Ok(KeyState::Held(held)) if held.remaining() == Remaining::Forever => {
                "a text that never runs out"
            }
            Ok(KeyState::Held(held)) if held.is_cut() => "a long text",
            Ok(_) | Err(_) => continue,
        };
        return Err(format!(
            "{resource} is no lock but {what} on {address}: another program's data, or a lock of \
             another library. Nothing was removed; `redis-cli` can do that"
        ));
    }
    Ok(())
}

/// Shows who would lose it, and asks.
fn confirm(args: &UnlockArgs, found: &[Answer<Found>]) -> Result<(), Failure> {
    out::say(status::headline(&args.resource, &status::holding(found), found));
    let question =
        format!("Its holder goes on until it notices. Remove it from all {} nodes? Type yes:", found.len());
    if out::ask(question).trim().eq_ignore_ascii_case("yes") {
        return Ok(());
    }
    Err(Failure::new(exit::NOT_CONFIRMED, "nothing was removed"))
}
