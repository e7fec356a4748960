//! A caller that is chosen for a turn while the driver's thread is in one.

use crate::SystemProcess;
use crate::hub::callers::Callers;
use crate::task::caller_turns::share;
use crate::test_util::{ms, operations, poll};
use redlock_core::OperationId;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::task::{Poll, Wake, Waker};
use std::thread;

/// A caller whose waker polls it at once, on the thread that wakes it.
struct InlineCaller {
    callers: Arc<Callers>,
    operation: OperationId,
    polls: AtomicUsize,
}

impl Wake for InlineCaller {
    fn wake(self: Arc<Self>) {
        self.polls.fetch_add(1, Ordering::SeqCst);
        let waker = Waker::from(Arc::clone(&self));
        _ = (self.callers).poll(self.operation, &waker, || Poll::<()>::Pending);
    }
}

#[test]
fn a_caller_can_be_polled_within_the_threads_turn() {
    let should_yield = Arc::new(AtomicBool::new(false));
    let yields = Arc::clone(&should_yield);
    let driver = poll_fn(move |cx| {
        if yields.swap(false, Ordering::SeqCst) {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    });
    let process = Box::new(SystemProcess::default());
    let (callers, mut standby) = share(Box::pin(driver), process, || ());

    // The caller takes the first turn, for which the thread then pauses.
    let [operation, _] = operations();
    let caller = Arc::new(InlineCaller {
        callers,
        operation,
        polls: AtomicUsize::new(0),
    });
    Arc::clone(&caller).wake();
    assert!(poll(&mut standby, Waker::noop()).is_pending());
    let earlier_polls = caller.polls.load(Ordering::SeqCst);

    should_yield.store(true, Ordering::SeqCst);
    let (sender, turn) = mpsc::channel();
    thread::spawn(move || sender.send(poll(&mut standby, Waker::noop())));

    assert_eq!(turn.recv_timeout(ms(20_000)), Ok(Poll::Pending));
    assert_eq!(caller.polls.load(Ordering::SeqCst), earlier_polls + 1);
}
