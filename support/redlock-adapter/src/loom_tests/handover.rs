//! Checks that a blocking client's pending operation always has a reader, and ends when the client
//! closes.
//!
//! Loom's timed waits never time out, so these models also show that no operation waits for the
//! pause to end.

use super::*;
use crate::blocking::{Handover, Parker, Reader};

/// Stands in for the engine and its poller. A turn completes every operation whose reply was
/// polled.
#[derive(Default)]
struct Engine {
    state: Mutex<State>,
    readable: Condvar,
}

#[derive(Default)]
struct State {
    pending: Vec<(u8, Waker)>,
    completed: Vec<u8>,
    /// The callers whose operations get no reply.
    unanswered: Vec<Waker>,
    /// A reply or an interrupt has arrived since the last poll.
    has_event: bool,
    is_closed: bool,
}

impl Engine {
    fn interrupt(&self) {
        self.state.lock().unwrap().has_event = true;
        self.readable.notify_one();
    }

    fn is_completed(&self, operation: u8) -> bool {
        self.state.lock().unwrap().completed.contains(&operation)
    }
}

impl Reader for Arc<Engine> {
    fn poll(&mut self, may_block: bool) {
        let mut state = self.state.lock().unwrap();
        while may_block && !state.has_event {
            state = self.readable.wait(state).unwrap();
        }
        state.has_event = false;
    }

    fn dispatch(&mut self) {}

    fn run(&mut self) -> bool {
        let mut state = self.state.lock().unwrap();
        let pending = std::mem::take(&mut state.pending);
        let is_closed = state.is_closed;
        state
            .completed
            .extend(pending.iter().map(|(operation, _)| *operation));
        drop(state);

        for (_, waker) in pending {
            waker.wake();
        }
        !is_closed
    }
}

#[derive(Clone)]
struct Client {
    engine: Arc<Engine>,
    handover: Arc<Handover<Arc<Engine>>>,
}

impl Client {
    /// Runs `work` beside the background thread, and then closes the client.
    fn run(work: impl FnOnce(&Self)) {
        let engine = Arc::new(Engine::default());
        let poller = Arc::clone(&engine);
        let client = Self {
            engine,
            handover: Arc::new(Handover::new(move || poller.interrupt())),
        };

        let Self { engine, handover } = client.clone();
        let background = spawn(move || {
            handover.run(Arc::clone(&engine), || {
                let state = engine.state.lock().unwrap();
                state.pending.is_empty() && state.unanswered.is_empty()
            })
        });

        work(&client);

        client.close();
        client.handover.end_pause();
        background.join().unwrap();
    }

    /// Starts an operation, which needs the turn that `request_turn` causes, and waits for it.
    fn call(&self, operation: u8, request_turn: impl FnOnce()) {
        let parker = Parker::current();
        self.engine
            .state
            .lock()
            .unwrap()
            .pending
            .push((operation, Arc::clone(&parker).into()));

        request_turn();
        self.handover
            .wait(&parker, || self.engine.is_completed(operation));
        assert!(self.engine.is_completed(operation));
    }

    /// Waits for an operation that gets no reply, so that only closing ends it.
    fn wait_until_closed(&self) {
        let parker = Parker::current();
        let mut state = self.engine.state.lock().unwrap();
        if state.is_closed {
            return;
        }
        state.unanswered.push(Arc::clone(&parker).into());
        drop(state);

        self.handover
            .wait(&parker, || self.engine.state.lock().unwrap().is_closed);
    }

    /// Closes the client without a turn, as when no release needs a reply.
    fn close(&self) {
        let mut state = self.engine.state.lock().unwrap();
        state.is_closed = true;
        let unanswered = std::mem::take(&mut state.unanswered);
        drop(state);

        for waker in unanswered {
            waker.wake();
        }
        self.handover.doorbell().wake();
    }
}

#[test]
fn consecutive_calls_race_with_the_pause() {
    model("consecutive calls race with the pause", || {
        Client::run(|client| {
            client.call(1, || client.engine.interrupt());
            client.call(2, || client.handover.doorbell().wake());
        });
    });
}

#[test]
fn a_leaving_reader_races_with_another_caller() {
    model_within("a leaving reader races with another caller", 2, || {
        Client::run(|client| {
            client.call(1, || client.engine.interrupt());

            let other = client.clone();
            let other = spawn(move || other.call(2, || other.handover.doorbell().wake()));
            client.call(3, || client.engine.interrupt());
            other.join().unwrap();
        });
    });
}

#[test]
fn a_cancellation_races_with_a_reading_caller() {
    model_within("a cancellation races with a reading caller", 2, || {
        Client::run(|client| {
            client.call(1, || client.engine.interrupt());

            let parker = Parker::current();
            let waker = Waker::from(Arc::clone(&parker));
            let canceller = spawn(move || waker.wake());
            client.handover.wait(&parker, || true);
            canceller.join().unwrap();
        });
    });
}

#[test]
fn closing_races_with_a_reading_caller() {
    model("closing races with a reading caller", || {
        Client::run(|client| {
            client.call(1, || client.engine.interrupt());

            let other = client.clone();
            let closer = spawn(move || other.close());
            client.wait_until_closed();
            closer.join().unwrap();
        });
    });
}

#[test]
fn closing_races_with_a_parked_caller() {
    model("closing races with a parked caller", || {
        // Without an earlier call there is no pause, so the background thread keeps the reader.
        Client::run(|client| {
            let other = client.clone();
            let closer = spawn(move || other.close());
            client.wait_until_closed();
            closer.join().unwrap();
        });
    });
}

#[test]
fn closing_races_with_the_return_of_the_reader() {
    model_within("closing races with the return of the reader", 2, || {
        Client::run(|client| {
            client.call(1, || client.engine.interrupt());

            let other = client.clone();
            let waiter = spawn(move || other.wait_until_closed());
            client.call(2, || client.engine.interrupt());
            client.close();
            waiter.join().unwrap();
        });
    });
}
