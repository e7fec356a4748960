//! Checks that the standby thread reports a takeover after each turn in which the task has read a
//! reply. Otherwise a caller that blocks its worker stops the timers of the whole runtime.

use super::*;
use crate::task::Standby;
use std::cell::Cell;
use std::future::poll_fn;

loom::thread_local! {
    static IS_TASK: Cell<bool> = Cell::new(false);
}

/// The application's runtime, and one socket.
#[derive(Default)]
struct Application {
    has_reply: bool,
    driver: Option<Waker>,
    /// The task has woken a caller on its own worker, and no other worker was woken since.
    is_stalled: bool,
    /// Woken after each change by the driver or the thread.
    observer: Option<Waker>,
}

#[derive(Clone, Default)]
struct Model(Arc<Mutex<Application>>);

impl Model {
    fn change(&self, change: impl FnOnce(&mut Application)) {
        let mut application = self.0.lock().unwrap();
        change(&mut application);
        let observer = application.observer.take();
        drop(application);

        if let Some(observer) = observer {
            observer.wake();
        }
    }

    fn take_turn(&self, waker: &Waker) -> Poll<()> {
        self.change(|application| {
            application.driver = Some(waker.clone());
            let has_read = std::mem::take(&mut application.has_reply);
            application.is_stalled |= has_read && IS_TASK.with(Cell::get);
        });
        Poll::Pending
    }

    fn receive_reply(&self) {
        let mut application = self.0.lock().unwrap();
        application.has_reply = true;
        let driver = application.driver.take();
        drop(application);

        if let Some(driver) = driver {
            driver.wake();
        }
    }

    fn wait_until_no_worker_is_needed(&self) {
        wait(poll_fn(|cx| {
            let mut application = self.0.lock().unwrap();
            application.observer = Some(cx.waker().clone());
            if application.has_reply || application.is_stalled {
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        }));
    }
}

#[test]
fn a_takeover_follows_each_reply_that_the_task_reads() {
    model("a takeover follows each reply that the task reads", || {
        let model = Model::default();
        let driven = model.clone();
        let driver = Box::pin(poll_fn(move |cx| driven.take_turn(cx.waker())));
        let standby = Arc::new(Standby::new(driver, Box::new(UnforkedProcess), || true));

        let shared = Arc::clone(&standby);
        let woken = model.clone();
        let thread = spawn(move || {
            let wake_a_worker = || woken.change(|application| application.is_stalled = false);
            wait(poll_fn(|cx| {
                shared.poll_on_thread(cx.waker(), || (), wake_a_worker)
            }));
        });

        // The task's runtime stalls after one turn.
        let shared = Arc::clone(&standby);
        let task = spawn(move || {
            IS_TASK.with(|is_task| is_task.set(true));
            shared.poll_as_task(Waker::noop())
        });

        model.receive_reply();
        assert!(task.join().unwrap().is_pending());
        model.wait_until_no_worker_is_needed();

        standby.stop();
        thread.join().unwrap();
    });
}
