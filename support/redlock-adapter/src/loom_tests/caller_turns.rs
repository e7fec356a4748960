//! Checks that a reply reaches its caller, whatever becomes of the caller that is chosen to read it.

use super::*;
use crate::hub::after::After;
use crate::hub::callers::Callers;
use crate::task::caller_turns::share;
use crate::test_util::operations;
use redlock_core::OperationId;
use std::future::poll_fn;

/// One socket, and the result of the caller that waits for its reply.
#[derive(Default)]
struct Connection {
    has_reply: bool,
    has_result: bool,
    is_closed: bool,
    driver: Option<Waker>,
    caller: Option<Waker>,
}

#[derive(Clone, Default)]
struct Model(Arc<Mutex<Connection>>);

impl Model {
    fn take_turn(&self, waker: &Waker) -> Poll<()> {
        let mut connection = self.0.lock().unwrap();
        if connection.is_closed {
            return Poll::Ready(());
        }

        connection.driver = Some(waker.clone());
        connection.has_result = connection.has_reply;
        let has_result = connection.has_result;
        let caller = connection.caller.take_if(|_| has_result);
        drop(connection);

        if let Some(caller) = caller {
            caller.wake();
        }
        Poll::Pending
    }

    fn notify_driver(&self, change: impl FnOnce(&mut Connection)) {
        let mut connection = self.0.lock().unwrap();
        change(&mut connection);
        let driver = connection.driver.take();
        drop(connection);

        if let Some(driver) = driver {
            driver.wake();
        }
    }

    fn poll_result(&self, waker: &Waker) -> Poll<()> {
        let mut connection = self.0.lock().unwrap();
        if connection.has_result {
            return Poll::Ready(());
        }

        connection.caller = Some(waker.clone());
        Poll::Pending
    }

    fn share(&self) -> (Arc<Callers>, task::BoxFuture<()>) {
        let model = self.clone();
        let driver = Box::pin(poll_fn(move |cx| model.take_turn(cx.waker())));
        share(driver, Box::new(UnforkedProcess), || ())
    }

    fn spawn_caller(&self, callers: &Arc<Callers>, operation: OperationId) -> JoinHandle<()> {
        let model = self.clone();
        let callers = Arc::clone(callers);
        spawn(move || {
            wait(poll_fn(|cx| {
                callers.poll(operation, cx.waker(), || model.poll_result(cx.waker()))
            }));
        })
    }
}

/// Polls a caller whose own result never comes.
fn poll_once(callers: &Callers, operation: OperationId) {
    let polled = callers.poll(operation, Waker::noop(), || Poll::<()>::Pending);
    assert!(polled.is_pending());
}

#[test]
fn the_thread_reads_a_reply_if_the_chosen_caller_stalls() {
    let name = "the thread reads a reply if the chosen caller stalls";
    model_within(name, 2, || {
        let [earlier, later] = operations();
        let model = Model::default();
        let (callers, standby) = model.share();
        poll_once(&callers, later);

        let thread = spawn(move || wait(standby));
        let caller = model.spawn_caller(&callers, earlier);

        // The later caller takes one turn, and is then never polled again.
        poll_once(&callers, later);
        model.notify_driver(|connection| connection.has_reply = true);
        caller.join().unwrap();

        model.notify_driver(|connection| connection.is_closed = true);
        thread.join().unwrap();
    });
}

/// The thread does not run here, so a lost turn is a deadlock.
#[test]
fn a_dropped_caller_passes_its_turn_on() {
    model("a dropped caller passes its turn on", || {
        let [earlier, later] = operations();
        let model = Model::default();
        let (callers, _standby) = model.share();
        poll_once(&callers, later);

        let caller = model.spawn_caller(&callers, earlier);
        let shared = Arc::clone(&callers);
        let dropping = spawn(move || {
            let mut after = After::default();
            shared.remove(later, &mut after);
            after.run(&Inline, &observe::Reporter::default());
        });

        model.notify_driver(|connection| connection.has_reply = true);
        caller.join().unwrap();
        dropping.join().unwrap();
    });
}
