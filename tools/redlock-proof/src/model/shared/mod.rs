//! Two readers and one writer, each making one attempt with the shipped quorum machine.
//!
//! Shared locks change only what the servers do, so these models explore the order in which servers
//! run commands. A reply is read at once, or lost with its connection. The other models cover
//! delayed replies.

pub(super) mod models;
mod server;
mod state;

use super::configs::Model;
use super::properties::Met;
use super::search::Outcome;
use super::state::World;
use super::table::Seen;
use super::trace::Trace;
use state::{Action, State};
use std::collections::VecDeque;

const CLIENTS: usize = 3;
/// Clients 0 and 2 are readers.
const WRITER: usize = 1;

/// Explores all states breadth first, and stops at the first violation.
pub(super) fn search(model: &Model) -> Outcome {
    let mut world = World::new(model);
    let mut seen = Seen::default();
    let mut origins = vec![(0, Action::Tick)];
    let mut pending = VecDeque::from([(0, State::default())]);
    let mut met = 0;
    let mut transitions = 0;
    let mut violation = None;

    'search: while let Some((parent, state)) = pending.pop_front() {
        for action in state.actions(&world) {
            transitions += 1;
            let mut after = state.clone();
            after.apply(&mut world, action, &mut met);
            if after == state || !seen.insert(after.fingerprint(&mut world)) {
                continue;
            }

            origins.push((parent, action));
            violation = after.check(&world, &mut met).err();
            if violation.is_some() {
                break 'search;
            }
            pending.push_back((origins.len() - 1, after));
        }
    }

    // The last state is the violating one, or else one of the deepest.
    let path = std::iter::successors(Some(origins.len() - 1), |at| Some(origins[*at].0));
    let mut steps: Vec<_> = path
        .take_while(|at| *at > 0)
        .map(|at| format!("{:?}", origins[at].1))
        .collect();
    steps.reverse();

    Outcome {
        model: model.name(),
        states: origins.len() as u64,
        transitions,
        depth: u32::try_from(steps.len()).unwrap_or(u32::MAX),
        excused: 0,
        missing: Met::missing(met, model.sometimes()),
        violation: violation.map(|violation| Trace { violation, steps }),
    }
}
