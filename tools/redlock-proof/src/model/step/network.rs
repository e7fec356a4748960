//! Network transitions: reading replies, and breaking and reopening connections.

use super::Step;
use super::counter::number;
use crate::model::faults::Fault;
use crate::model::properties::Met;
use crate::model::state::{Ask, Command, Input, Up, node_id, ttl};
use core::time::Duration;
use redlock_core::internals::machine::{Answer, Verb};

impl Step<'_, '_> {
    pub(super) fn read(&mut self, client: usize, node: usize) {
        let ahead = self.look_ahead(client, node);
        let (Command { attempt, asks, .. }, mut answer) = self.link(client, node).answers.remove(0);
        let id = node_id(node);
        let mut attempt = usize::from(attempt);
        let verb = match asks {
            Ask::To(verb) => verb,
            Ask::Look => return self.looked(client, attempt, node, answer),
        };
        self.told_missing(client, attempt, node, verb, answer);
        match verb {
            Verb::Set if self.fault(Fault::LateReplyCredited) => {
                attempt = usize::from(self.state.done[client].attempts).saturating_sub(1);
            }
            Verb::Confirm if answer == Answer::No => self.met(Met::ConfirmRefused),
            Verb::Set | Verb::Confirm => {
                if let Answer::Counters { highest, .. } = answer {
                    answer = self.counted(client, attempt, highest);
                }
            }
            Verb::Raise { .. } => {
                self.raised = true;
                if answer == Answer::No {
                    self.met(Met::RaiseRefused);
                }
            }
            Verb::Extend { .. } if answer == Answer::FormRefused => self.met(Met::Resent),
            Verb::Repair { .. } if answer == Answer::No => self.met(Met::RepairRefused),
            Verb::Refresh { .. } if matches!(answer, Answer::Queued(_)) => self.met(Met::Refreshed),
            Verb::Extend { .. }
            | Verb::Repair { .. }
            | Verb::Check
            | Verb::Enqueue
            | Verb::Refresh { .. }
            | Verb::Release => {}
        }
        self.input(client, attempt, Input::Answered(id, verb, answer));
        self.raised = false;
        if let (true, Verb::Repair { .. }, Answer::Yes) = (self.fault(Fault::RepairCounted), verb, answer) {
            let ticks = self.world.model.clients[client].extends.first();
            self.count(client, attempt, id, ticks.map_or(Duration::ZERO, |ticks| ttl(*ticks)));
        }
        if ahead {
            self.link(client, node).answers.remove(0);
            self.state.slots[client][attempt].missing[node] = true;
        }
    }

    /// A granting node tells its counter.
    fn counted(&mut self, client: usize, attempt: usize, counter: u64) -> Answer {
        let Some(view) = self.world.view(&self.state.slots[client][attempt]).copied() else {
            return Answer::Counters { lowest: counter, highest: counter };
        };
        if let Some(fence) = view.fence.filter(|fence| view.attempting && counter > *fence) {
            self.met(Met::Beyond);
            if self.fault(Fault::BeyondCounted) {
                return Answer::Counters { lowest: fence, highest: fence };
            }
        }
        if self.fault(Fault::FenceMoves) && view.attempting {
            let highest = &mut self.state.slots[client][attempt].highest;
            *highest = number(counter).max(*highest);
        }
        Answer::Counters { lowest: counter, highest: counter }
    }

    /// The connection breaks: answers are lost, and what was not executed may be at any later time, if the server lives.
    pub(super) fn break_link(&mut self, client: usize, node: usize, to: Up, server_lives: bool) {
        let unanswered: Vec<Command> = {
            let link = self.link(client, node);
            link.answers.iter().map(|(command, _)| *command).chain(link.sent.iter().copied()).collect()
        };
        let id = node_id(node);
        for Command { attempt, asks, .. } in unanswered {
            let Ask::To(verb) = asks else { continue };
            match verb {
                Verb::Extend { .. } if self.fault(Fault::StuckForgotten) => {
                    self.input(client, attempt.into(), Input::Answered(id, verb, Answer::NotApplied));
                }
                Verb::Set
                | Verb::Confirm
                | Verb::Extend { .. }
                | Verb::Repair { .. }
                | Verb::Check
                | Verb::Enqueue
                | Verb::Refresh { .. }
                | Verb::Raise { .. }
                | Verb::Release => {}
            }
        }
        let link = self.link(client, node);
        link.up = to;
        link.answers.clear();
        let mut sent = core::mem::take(&mut link.sent);
        sent.retain(|command| !command.asks.is_look());
        if server_lives && !sent.is_empty() {
            link.late.push(sent);
        }
        self.all_of(client, Input::Broken(id, to.reach()));
    }

    /// What is owed goes first, before any new SET (R7).
    pub(super) fn reconnect(&mut self, client: usize, node: usize) {
        self.link(client, node).up = Up::Ready;
        self.reconnecting = true;
        let owes = |step: &Self, attempt: usize| {
            step.world.view(&step.state.slots[client][attempt]).is_some_and(|view| view.owes[node])
        };
        let (first, then): (Vec<usize>, Vec<usize>) =
            (0..self.state.slots[client].len()).partition(|attempt| owes(self, *attempt));
        for attempt in first.into_iter().chain(then) {
            self.input(client, attempt, Input::Ready(node_id(node), Up::Ready.reach()));
        }
    }
}
