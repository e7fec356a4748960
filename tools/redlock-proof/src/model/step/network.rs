//! Network transitions: reading replies, and breaking and reopening connections.

use super::Step;
use super::counter::fence_to_u8;
use crate::model::faults::Fault;
use crate::model::properties::Met;
use crate::model::state::{Command, Input, LinkStatus, Request, node_id, ttl};
use redlock_core::internals::machine::{Answer, Verb};
use std::time::Duration;

impl Step<'_, '_> {
    pub(super) fn read(&mut self, client: usize, node: usize) {
        let ahead = self.read_check_early(client, node);
        let (command, mut answer) = self.link(client, node).answers.remove(0);
        let id = node_id(node);
        let mut attempt = usize::from(command.attempt);
        let verb = match command.request {
            Request::Claim(verb) => verb,
            Request::LossCheck => return self.read_loss_check(client, attempt, node, answer),
        };

        self.record_missing(client, attempt, node, verb, answer);
        match verb {
            Verb::Set if self.fault(Fault::LateReplyCredited) => {
                attempt = usize::from(self.state.used[client].attempts).saturating_sub(1);
            }
            Verb::Confirm if answer == Answer::No => self.met(Met::ConfirmRefused),
            Verb::Set | Verb::Confirm => {
                if let Answer::Counters { highest, .. } = answer {
                    answer = self.counter_answer(client, attempt, highest);
                }
            }
            Verb::Raise { .. } => {
                self.raised = true;
                if answer == Answer::No {
                    self.met(Met::RaiseRefused);
                }
            }
            Verb::Extend { .. } if answer == Answer::FormRefused => self.met(Met::ExtensionResent),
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

        if self.fault(Fault::RepairCounted)
            && matches!(verb, Verb::Repair { .. })
            && answer == Answer::Yes
        {
            let ticks = self.world.model.clients[client].extends.first();
            self.fake_extension(
                client,
                attempt,
                id,
                ticks.map_or(Duration::ZERO, |ticks| ttl(*ticks)),
            );
        }
        if ahead {
            self.link(client, node).answers.remove(0);
            self.state.slots[client][attempt].missing[node] = true;
        }
    }

    /// Returns the answer for a grant with this counter, as changed by any injected fault.
    fn counter_answer(&mut self, client: usize, attempt: usize, counter: u64) -> Answer {
        let Some(view) = self.world.view(&self.state.slots[client][attempt]).copied() else {
            return Answer::Counters {
                lowest: counter,
                highest: counter,
            };
        };

        if let Some(fence) = view.fence
            && view.attempting
            && counter > fence
        {
            self.met(Met::CounterAboveFence);
            if self.fault(Fault::LargerCounterCounted) {
                return Answer::Counters {
                    lowest: fence,
                    highest: fence,
                };
            }
        }

        if self.fault(Fault::FenceMoves) && view.attempting {
            let highest = &mut self.state.slots[client][attempt].highest;
            *highest = fence_to_u8(counter).max(*highest);
        }

        Answer::Counters {
            lowest: counter,
            highest: counter,
        }
    }

    /// Tells the claims that the unanswered commands in the bit set cannot run later. An answered
    /// one was held back for its `WAIT` (R28). Any other was redirected or never sent, so no server
    /// has it (R23).
    pub(super) fn conclude(&mut self, client: usize, node: usize, concluded: u8) {
        // In reverse, so that a removal does not shift the remaining indices.
        for index in (0..8).rev().filter(|index| concluded >> index & 1 == 1) {
            let link = self.link(client, node);
            let command = match usize::checked_sub(index, link.answers.len()) {
                Some(index) => link.sent.remove(index),
                None => link.answers.remove(index).0,
            };
            if let Request::Claim(verb) = command.request {
                self.met(Met::ExtensionConcluded);
                self.input(
                    client,
                    command.attempt.into(),
                    Input::Concluded(node_id(node), verb),
                );
            }
        }
    }

    /// Breaks a connection. Unread replies are lost. If the server is still running, it may execute
    /// the remaining commands at any later time.
    pub(super) fn break_link(
        &mut self,
        client: usize,
        node: usize,
        to: LinkStatus,
        server_lives: bool,
    ) {
        let unanswered: Vec<Command> = {
            let link = self.link(client, node);
            link.answers
                .iter()
                .map(|(command, _)| *command)
                .chain(link.sent.iter().copied())
                .collect()
        };

        let id = node_id(node);
        for command in unanswered {
            if let Request::Claim(verb @ Verb::Extend { .. }) = command.request
                && self.fault(Fault::LateExtensionIgnored)
            {
                let input = Input::Answered(id, verb, Answer::NotApplied);
                self.input(client, command.attempt.into(), input);
            }
        }

        let link = self.link(client, node);
        link.status = to;
        link.answers.clear();
        let mut sent = std::mem::take(&mut link.sent);
        sent.retain(|command| !command.request.is_read_only());
        if server_lives && !sent.is_empty() {
            self.link(client, self.peer(client, node)).late.push(sent);
        }

        self.input_all(client, Input::Broken(id, to.reach()));
    }

    /// Reopens a connection. A new server is reported first (R24), and pending releases are sent
    /// before any new `SET` (R7).
    pub(super) fn reconnect(&mut self, client: usize, node: usize) {
        self.link(client, node).status = LinkStatus::Ready;
        self.reconnecting = true;

        if self
            .state
            .addresses
            .is_outdated(self.world.model, client, node)
        {
            self.state.addresses.has_new_server[node] = true;
            if !self.fault(Fault::NewServerIgnored) {
                self.input_all(client, Input::NewServer);
            }
        }

        self.report_restart(client, node);

        let owes = |step: &Self, attempt: usize| {
            step.world
                .view(&step.state.slots[client][attempt])
                .is_some_and(|view| view.owes[node])
        };
        let (first, then): (Vec<usize>, Vec<usize>) =
            (0..self.state.slots[client].len()).partition(|attempt| owes(self, *attempt));
        for attempt in first.into_iter().chain(then) {
            self.input(
                client,
                attempt,
                Input::Ready(node_id(node), LinkStatus::Ready.reach()),
            );
        }
    }
}
