//! `redlock list`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;

use redlock_core::internals::reply::push_escaped;

use crate::exit::{self, Exit, Failure};
use crate::inspect::Nodes;
use crate::inspect::{HeldKey, Holding, Lock, Remaining, Waiter, list, locks};
use crate::options::NodeOptions;
use crate::out;
use crate::table::Table;
use crate::text::span;

/// List the locks that there are: who holds each, and who waits for it
///
/// Looks through the keys of every node in small steps, which hold up nobody else there, for those with values of this library.
/// Other libraries' locks cannot be told from other data; `redlock status RESOURCE` shows them.
#[derive(clap::Args, Clone, Debug)]
#[command(after_long_help = "\
Examples:
  redlock list
  redlock list --key-prefix locks: nightly-   of a server with much else on it

Exit codes:
  0    the list is complete
  64   the command line makes no sense
  69   too few nodes answered")]
pub(crate) struct ListArgs {
    #[command(flatten)]
    pub(crate) node: NodeOptions,
    /// Only what begins so
    #[arg(value_name = "PREFIX", default_value = "")]
    pub(crate) prefix: OsString,
}

/// So many of those who wait are shown by name.
const MOST_NAMES: usize = 3;

/// Asks, and prints what there is.
pub(crate) fn run(args: &ListArgs) -> Result<Exit, Failure> {
    let nodes = Nodes::new(&args.node)?;
    let prefix = nodes.prefixed(args.prefix.as_bytes());
    let answers = nodes.ask(|_, node| list(node, &prefix));
    let silent = answers.iter().filter_map(|answer| Some((&answer.address, answer.said.as_ref().err()?)));
    let silent = silent.map(|(address, fault)| out::say(format_args!("{address}: {fault}"))).count();
    let mut table = Table::default();
    table.row(["lock", "holder", "left", "waiting"]);
    for lock in locks(&answers) {
        if let Some((holder, left)) = holder(&lock) {
            let mut name = String::new();
            push_escaped(&mut name, lock.key.get(nodes.prefixed(b"").len()..).unwrap_or_default());
            table.row([name, holder, left, waiting(&lock.waiting)]);
        }
    }
    out::print(&table.render())?;
    let (said, count) = (answers.len() - silent, answers.len());
    if said < nodes.quorum() {
        let message =
            format!("only {said} of {count} nodes answered: there may be more locks, and other holders");
        return Err(Failure::new(exit::UNAVAILABLE, message));
    }
    Ok(Exit(0))
}

/// Who holds it, and for how long; `None` where nobody does, and nobody wants to.
fn holder(lock: &Lock) -> Option<(String, String)> {
    let left = |remaining: &Remaining| match remaining {
        Remaining::For(left) => span(*left),
        Remaining::Forever | Remaining::Untold => String::new(),
    };
    match &lock.holding {
        Holding::Held { by, remaining, .. } => Some((name(by), left(remaining))),
        Holding::Split { free_in } => Some(("(nobody: split)".to_owned(), left(free_in))),
        Holding::Free { .. } if lock.waiting.is_empty() => None,
        Holding::Free { .. } => Some(("(nobody)".to_owned(), String::new())),
        Holding::Untold => Some(("(unknown)".to_owned(), String::new())),
    }
}

fn waiting(line: &[Waiter]) -> String {
    let mut names: Vec<String> = line.iter().take(MOST_NAMES).map(|waiter| name(&waiter.value)).collect();
    if line.len() > MOST_NAMES {
        names.push(format!("and {} more", line.len() - MOST_NAMES));
    }
    names.join(", ")
}

fn name(key: &HeldKey) -> String {
    key.client_name().unwrap_or_else(|| format!("(no name, token {})", key.masked()))
}
