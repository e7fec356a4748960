//! `redlock extend` and `redlock release`: a lock whose token a script has.

use core::time::Duration;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::thread;

use redlock_core::NodeFault;
use redlock_core::internals::{check_ttl, parse_token};

use crate::exit::{self, Exit, Failure};
use crate::inspect::{Change, HandedOn, NodeResult, Nodes, change};
use crate::options::{NamedNodes, NodeOptions};
use crate::retry::LAST_TRY;
use crate::{clock, out};

pub(crate) const TOKEN_HELP: &str = "\
Example: see redlock acquire --help

Exit codes:
  0    it is done
  64   the command line makes no sense
  69   too few nodes answered, or did it
  70   the lock is gone: its ttl was over, or it was taken away";

const AGAIN: Duration = Duration::from_millis(250);
/// So long a node may take that is not needed.
const LONGEST_COMPLETION: Duration = Duration::from_millis(250);

/// Gives the lock another ttl.
pub(crate) fn extend(node: &NodeOptions, token: &str, ttl: Duration) -> Result<Exit, Failure> {
    let start = clock::now();
    let mut lock = Lock::new(node, token)?;
    // One that hangs is not to take what the others give.
    lock.nodes.timeout = lock.nodes.timeout.min(ttl / 4);
    let drift = lock.nodes.config.drift();
    let validity = drift.validity(check_ttl(ttl, drift).map_err(|error| format!("--ttl: {error}"))?);
    lock.change(Change::Extend(ttl))?;
    let left = || validity.saturating_sub(clock::now().saturating_duration_since(start));
    lock.complete(left());
    if left().is_zero() {
        let message = "the nodes answered too late: the lock has run out; take a longer --ttl";
        return Err(Failure::new(exit::LOST, message));
    }
    Ok(Exit(0))
}

/// Sets a lock that was just taken where it was not asked for yet.
pub(crate) fn complete(named: NamedNodes, token: &str, left: Duration) {
    let options = NodeOptions { named, timeout: LONGEST_COMPLETION };
    if let Ok(mut lock) = Lock::new(&options, token) {
        lock.complete(left);
    }
}

/// Gives the lock back.
pub(crate) fn release(node: &NodeOptions, token: &str) -> Result<Exit, Failure> {
    let lock = Lock::new(node, token)?;
    lock.change(Change::Release)?;
    Ok(Exit(0))
}

/// Releases a lock that has no guard any more.
pub(crate) fn give_back(named: NamedNodes, token: &str) {
    let node = NodeOptions { named, timeout: Duration::from_secs(5) };
    let _at_best = release(&node, token);
}

/// Whether a node has released it that was asked again. One that was not heard may have done so the first time, and then finds nothing.
fn released(known: Result<bool, NodeFault>, again: Result<bool, NodeFault>) -> Result<bool, NodeFault> {
    match (&known, &again) {
        (Err(NodeFault::Silent(_) | NodeFault::Closed), Ok(_)) => Ok(true),
        (Ok(true) | Err(NodeFault::Silent(_) | NodeFault::Closed), _) => known,
        _ => again,
    }
}

/// How many nodes have said so.
fn count(results: &[NodeResult<bool>], result: bool) -> usize {
    results.iter().filter(|answer| answer.result == Ok(result)).count()
}

/// A lock that is handed on by its token, and where it is.
struct Lock {
    nodes: Nodes,
    lock: HandedOn,
}

impl Lock {
    fn new(options: &NodeOptions, token: &str) -> Result<Self, String> {
        let mut options = options.clone();
        let told = parse_token(token).ok_or("this is no token of a lock; `redlock acquire` prints one")?;
        if let Some(prefix) = told.key_prefix {
            options.named.key_prefix = Some(OsString::from_vec(prefix.into()));
        }
        let nodes = Nodes::new(&options)?;
        let keys = told.resources.iter().map(|resource| nodes.prefixed(resource)).collect();
        Ok(Self { nodes, lock: HandedOn { keys, value: told.value } })
    }

    /// Asks all nodes. Those that fail to release it may be busy, or restart: they are asked again.
    fn ask_until_told(&self, what: Change) -> Vec<NodeResult<bool>> {
        let (until, quorum) = (clock::now().saturating_add(LAST_TRY), self.nodes.quorum());
        let mut results = self.request(what);
        let is_told = |results: &[_]| count(results, true).max(count(results, false)) >= quorum;
        while matches!(what, Change::Release) && !is_told(&results) && clock::now() < until {
            thread::sleep(AGAIN);
            for (known, again) in results.iter_mut().zip(self.request(what)) {
                known.result = released(known.result.clone(), again.result);
            }
        }
        results
    }

    fn request(&self, what: Change) -> Vec<NodeResult<bool>> {
        self.nodes.query(|_, node| change(node, &self.lock, what))
    }

    /// Sets it where it is missing, for as long as it is held: so that any minority may be away later.
    fn complete(&mut self, left: Duration) {
        self.nodes.timeout = self.nodes.timeout.min(LONGEST_COMPLETION);
        if self.nodes.config.nodes().len() > 1 && !left.is_zero() {
            let _at_best = self.request(Change::Complete(left));
        }
    }

    /// Asks all nodes. What a quorum has done is done.
    fn change(&self, what: Change) -> Result<(), Failure> {
        let (results, quorum) = (self.ask_until_told(what), self.nodes.quorum());
        let done = count(&results, true);
        if done >= quorum {
            return Ok(());
        }
        if count(&results, false) > results.len() - quorum {
            let message = "the lock is gone: its ttl was over, or it was released or taken away";
            // What has it may be all that it was taken on: nothing is removed.
            let message = match done {
                0 => message.to_owned(),
                _ => format!(
                    "{message}. {done} of {} nodes still have it: are these the nodes that it was taken on?",
                    results.len()
                ),
            };
            return Err(Failure::new(exit::LOST, message));
        }
        for NodeResult { address, result } in &results {
            if let Err(fault) = result {
                out::say(format_args!("{address}: {fault}"));
            }
        }
        let count = results.len();
        let message = format!(
            "only {done} of {count} nodes did it, and {quorum} are a quorum; try again before the lock's ttl is over"
        );
        Err(Failure::new(exit::UNAVAILABLE, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_was_not_heard_and_finds_nothing_has_released_it() {
        let silent = || Err(NodeFault::Silent(Duration::from_secs(2)));
        assert_eq!(released(silent(), Ok(false)), Ok(true));
        assert_eq!(released(silent(), Err(NodeFault::ClosedInHandshake)), silent(), "it stays unclear");
        assert_eq!(released(Err(NodeFault::ClosedInHandshake), Ok(false)), Ok(false), "it was never told");
        assert_eq!(released(Ok(true), Ok(false)), Ok(true));
    }
}
