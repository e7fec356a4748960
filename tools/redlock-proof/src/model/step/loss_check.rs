//! Loss detection: the holder checks its keys and reports a missing token to the claim (R14).

use super::Step;
use crate::model::actions::to_u8;
use crate::model::faults::Fault;
use crate::model::properties::Met;
use crate::model::state::{Command, Input, Request, node_id};
use redlock_core::internals::machine::{Answer, Verb};
use std::time::Duration;

impl Step<'_, '_> {
    pub(super) fn send_loss_check(&mut self, client: usize, node: usize) {
        self.state.used[client].loss_checks += 1;
        if let Some(attempt) = self.live(client) {
            let check = Command {
                attempt: to_u8(attempt),
                request: Request::LossCheck,
                fence: 0,
                keep_for: Duration::ZERO,
            };
            self.link(client, node).sent.push(check);
        }
    }

    /// Handles the reply to a loss check. Only a missing token is reported to the claim.
    pub(super) fn read_loss_check(
        &mut self,
        client: usize,
        attempt: usize,
        node: usize,
        answer: Answer,
    ) {
        let id = node_id(node);
        let held = self
            .world
            .view(&self.state.slots[client][attempt])
            .is_some_and(|view| view.held);

        if answer == Answer::No && held {
            self.met(Met::CheckFoundNoToken);
            self.state.slots[client][attempt].missing[node] = true;
            if !self.fault(Fault::MissingTokenIgnored) {
                self.input(client, attempt, Input::ReadWithoutToken(id));
            }
        } else if held {
            self.met(Met::CheckFoundToken);
            if self.fault(Fault::CheckCountedAsExtension) {
                self.fake_extension(client, attempt, id, self.world.model.set_ttl());
            }
        }
    }

    /// Injects `Fault::CheckReadEarly`: reports a missing token before the reply to the preceding
    /// command. Returns whether it did.
    pub(super) fn read_check_early(&mut self, client: usize, node: usize) -> bool {
        if !self.fault(Fault::CheckReadEarly) {
            return false;
        }

        let link = self.peek(client, node);
        let next = link.answers.get(1).filter(|(command, answer)| {
            command.request == Request::LossCheck
                && *answer == Answer::No
                && link.answers[0].0.attempt == command.attempt
        });
        let Some((Command { attempt, .. }, _)) = next.copied() else {
            return false;
        };

        self.input(
            client,
            attempt.into(),
            Input::ReadWithoutToken(node_id(node)),
        );
        true
    }

    /// Records whether the reply to an extension or a `Verb::Check` found the token.
    pub(super) fn record_missing(
        &mut self,
        client: usize,
        attempt: usize,
        node: usize,
        verb: Verb,
        answer: Answer,
    ) {
        if self.world.model.has_loss_checks()
            && matches!(verb, Verb::Extend { .. } | Verb::Check)
            && matches!(answer, Answer::Yes | Answer::No)
        {
            self.state.slots[client][attempt].missing[node] = answer == Answer::No;
        }
    }

    /// Discards the read-only commands of ended claims, and their replies. Returns whether there
    /// were any.
    pub(super) fn discard_ended_checks(&mut self, client: usize, node: usize) -> bool {
        let is_obsolete =
            |command: &Command| command.request.is_read_only() && self.has_ended(client, command);
        let link = self.peek(client, node);
        let answered = link.answers.iter().map(|(command, _)| command);
        if !link.sent.iter().chain(answered).any(is_obsolete) {
            return false;
        }

        let mut link = link.clone();
        link.sent.retain(|command| !is_obsolete(command));
        link.answers.retain(|(command, _)| !is_obsolete(command));
        self.links[client][node] = Some(link);
        true
    }
}
