//! Owns the operations that the caller has started. Each ends with exactly one event.
//!
//! An operation's methods return `Some(event)` when it is complete. [`Operations::update`] then emits the event and
//! removes the operation; otherwise it re-arms the operation's timer.

mod acquire;
mod by_token;
mod connect;
mod extend;
mod owner;

use super::backlog::Work;
use super::claims::Claims;
use super::context::Context;
use super::nodes::{NodeEvent, Nodes};
use super::queues::WaitQueues;
use super::timers::{Due, Slot};
use crate::error::ExtendErrorKind;
use crate::event::Event;
use crate::ids::{LockId, OperationId};
use crate::table::Table;
use crate::time::Instant;
use alloc::vec::Vec;

pub(super) use acquire::Acquisition;
pub(super) use by_token::{TokenAction, TokenOperation};
pub(super) use connect::Connect;
pub(super) use extend::Extend;
pub(super) use owner::OwnerQuery;

/// The components that operations act on.
pub(super) struct Services {
    pub(super) cx: Context,
    pub(super) nodes: Nodes,
    pub(super) claims: Claims,
    pub(super) queues: WaitQueues,
}

impl Services {
    pub(super) fn new(mut cx: Context) -> Self {
        Self { nodes: Nodes::new(&mut cx), queues: WaitQueues::new(cx.seed), cx, claims: Claims::new() }
    }
}

/// Why an operation ends early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Abort {
    Cancelled,
    Closed,
    /// Too many operations are pending.
    LimitReached,
}

pub(super) enum Operation {
    Acquire(Acquisition),
    Extend(Extend),
    Release(LockId),
    Connect(Connect),
    Owner(OwnerQuery),
    ByToken(TokenOperation),
}

impl Operation {
    fn start(&mut self, id: OperationId, services: &mut Services) -> Option<Event> {
        match self {
            Self::Acquire(acquire) => acquire.start(services),
            Self::Connect(connect) => connect.check(id, services),
            Self::ByToken(operation) => operation.advance(id, services),
            Self::Owner(query) => query.start(id, services),
            Self::Extend(_) | Self::Release(_) => None,
        }
    }

    fn next_timeout(&self) -> Option<Instant> {
        match self {
            Self::Acquire(acquire) => acquire.next_timeout(),
            Self::Connect(connect) => Some(connect.deadline()),
            Self::ByToken(operation) => operation.next_timeout(),
            Self::Owner(query) => Some(query.deadline()),
            Self::Extend(extend) => extend.next_timeout(),
            Self::Release(_) => None,
        }
    }

    fn on_timeout(&mut self, id: OperationId, services: &mut Services) -> Option<Event> {
        match self {
            Self::Acquire(acquire) => acquire.on_timeout(services),
            Self::Connect(connect) => Some(connect.time_out(id, services)),
            Self::ByToken(operation) => operation.advance(id, services),
            Self::Owner(query) => Some(query.fail(id, services, None)),
            Self::Extend(extend) => extend.on_timeout(id, services),
            Self::Release(_) => None,
        }
    }

    fn on_node_event(
        &mut self,
        id: OperationId,
        services: &mut Services,
        event: &NodeEvent,
    ) -> Option<Event> {
        match self {
            Self::Acquire(acquire) if matches!(event, NodeEvent::Ready { .. }) => {
                acquire.on_node_ready(services)
            }
            Self::Connect(connect) => connect.check(id, services),
            Self::ByToken(operation) => operation.advance(id, services),
            Self::Acquire(_) | Self::Owner(_) | Self::Extend(_) | Self::Release(_) => None,
        }
    }

    fn abort(&mut self, id: OperationId, services: &mut Services, why: Abort) -> Option<Event> {
        match (self, why) {
            (Self::Acquire(acquire), _) => Some(acquire.abort(services, why)),
            (Self::Connect(connect), _) => Some(connect.abort(id, services, why)),
            (Self::ByToken(operation), _) => Some(operation.abort(id, why)),
            (Self::Owner(query), _) => Some(query.fail(id, services, Some(why))),
            (Self::Extend(extend), Abort::Closed) => extend.abort(id, services, ExtendErrorKind::Closed),
            (Self::Extend(extend), _) => extend.abort(id, services, ExtendErrorKind::Cancelled),
            // A closing client waits for the results of its releases.
            (Self::Release(_), Abort::Closed) => None,
            (Self::Release(lock), _) => services.claims.cancel_release(&services.cx, *lock, id),
        }
    }
}

pub(super) struct Operations {
    pending: Table<(Operation, Slot)>,
}

impl Operations {
    pub(super) const fn new() -> Self {
        Self { pending: Table::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    pub(super) fn has_room(&self, cx: &Context) -> bool {
        self.len() < cx.config.limits().operations
    }

    /// Returns the ID that the next operation gets.
    pub(super) fn next_id(&self) -> OperationId {
        OperationId(self.pending.next_key())
    }

    /// Adds an operation without starting it.
    pub(super) fn insert(&mut self, operation: Operation) -> OperationId {
        OperationId(self.pending.insert((operation, Slot::default())))
    }

    /// Adds and starts an operation. It fails at once if the client is closed or full.
    pub(super) fn start(&mut self, services: &mut Services, operation: Operation) -> OperationId {
        let has_room = self.has_room(&services.cx);
        let is_open = services.cx.is_open() && !services.cx.is_draining;
        let id = self.insert(operation);
        self.update(services, id, |operation, services| match (is_open, has_room) {
            (false, _) => operation.abort(id, services, Abort::Closed),
            (true, false) => operation.abort(id, services, Abort::LimitReached),
            (true, true) => operation.start(id, services),
        });
        id
    }

    /// Passes an input to an operation, unless it has already ended.
    pub(super) fn update(
        &mut self,
        services: &mut Services,
        id: OperationId,
        input: impl FnOnce(&mut Operation, &mut Services) -> Option<Event>,
    ) {
        let Some((operation, timer)) = self.pending.get_mut(id.0) else { return };
        let (result, cx) = (input(operation, services), &mut services.cx);
        match result {
            Some(event) => {
                cx.outputs.event(event);
                self.remove(cx, id);
            }
            None => cx.timers.arm(timer, Due::Operation(id), operation.next_timeout(), cx.now),
        }
    }

    pub(super) fn update_acquire(
        &mut self,
        services: &mut Services,
        id: OperationId,
        input: impl FnOnce(&mut Acquisition, &mut Services) -> Option<Event>,
    ) {
        self.update(services, id, |operation, services| {
            if let Operation::Acquire(acquire) = operation { input(acquire, services) } else { None }
        });
    }

    pub(super) fn remove(&mut self, cx: &mut Context, id: OperationId) {
        if let Some((_, mut timer)) = self.pending.remove(id.0) {
            cx.timers.arm(&mut timer, Due::Operation(id), None, cx.now);
            cx.backlog.remove(Work::Attempt(id));
        }
    }

    pub(super) fn on_timeout(&mut self, services: &mut Services, id: OperationId) {
        if let Some((_, timer)) = self.pending.get_mut(id.0) {
            *timer = Slot::default();
        }
        self.update(services, id, |operation, services| operation.on_timeout(id, services));
    }

    pub(super) fn on_node_event(&mut self, services: &mut Services, event: &NodeEvent) {
        for id in self.ids() {
            self.update(services, id, |operation, services| operation.on_node_event(id, services, event));
        }
    }

    /// Cancels an operation. If it was granted a lock that the driver has not seen yet, releases that lock.
    pub(super) fn cancel(&mut self, services: &mut Services, id: OperationId) {
        if self.pending.get(id.0).is_some() {
            self.update(services, id, |operation, services| operation.abort(id, services, Abort::Cancelled));
        } else if let Some(lock) = services.cx.outputs.retract_grant(id) {
            acquire::cancel_grant(services, id, lock);
        }
    }

    pub(super) fn abort_all(&mut self, services: &mut Services, why: Abort) {
        for id in self.ids() {
            self.update(services, id, |operation, services| operation.abort(id, services, why));
        }
    }

    fn ids(&self) -> Vec<OperationId> {
        self.pending.iter().map(|(id, _)| OperationId(id)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use core::time::Duration;

    #[test]
    fn an_operation_ends_once_and_takes_its_timer_with_it() {
        let (services, mut operations) = (&mut Services::new(Context::for_tests()), Operations::new());
        let next_timer = |services: &Services| services.cx.timers.next().map(|deadline| deadline.at);
        let (before, expected_id) = (next_timer(services), operations.next_id());
        let connect = Connect::new(Instant::ZERO, Duration::from_millis(1));
        let id = operations.start(services, Operation::Connect(connect));
        assert_eq!((id, next_timer(services)), (expected_id, Some(Instant::from_millis(1))));
        operations.cancel(services, id);
        operations.cancel(services, id);
        let outputs = &mut services.cx.outputs;
        assert!(
            matches!(outputs.pop_event(), Some(Event::ConnectFailed { operation, .. }) if operation == id)
        );
        assert_eq!(outputs.pop_event(), None);
        assert_eq!((operations.len(), next_timer(services)), (0, before));
    }
}
