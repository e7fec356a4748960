//! The thread that runs user callbacks.

use super::callback::Callback;
use super::environment::CallbackRunner;
use super::sync::{Mutex, lock};
use std::fmt;
use std::io;
use std::sync::mpsc::{self, Sender};
use std::thread;

/// Runs callbacks in order on a dedicated thread, which starts on first use and ends with the
/// client.
///
/// Callbacks may block and may call the client. If the thread cannot be started, a callback runs on
/// the submitting thread, where it must not wait for the client.
pub struct CallbackThread {
    name: &'static str,
    queue: Mutex<Option<Sender<Callback>>>,
}

impl CallbackThread {
    /// Creates a runner with the given thread name.
    pub(crate) fn named(name: &'static str) -> Self {
        Self {
            name,
            queue: Mutex::new(None),
        }
    }
}

impl Default for CallbackThread {
    fn default() -> Self {
        Self::named("redlock-callbacks")
    }
}

impl CallbackRunner for CallbackThread {
    fn run(&self, callback: Callback) {
        let mut queue = lock(&self.queue);
        if queue.is_none() {
            *queue = start(self.name).ok();
        }

        let refused = match &*queue {
            // The thread lives as long as the sender, even if a callback panics.
            Some(sender) => sender.send(callback).err().map(|refused| refused.0),
            None => Some(callback),
        };

        // The callback may submit another one, which would deadlock if the mutex were held.
        drop(queue);
        if let Some(callback) = refused {
            callback.run();
        }
    }
}

fn start(name: &'static str) -> io::Result<Sender<Callback>> {
    let (queue, callbacks) = mpsc::channel::<Callback>();
    let run = move || {
        for callback in callbacks {
            callback.run();
        }
    };

    thread::Builder::new().name(name.into()).spawn(run)?;
    Ok(queue)
}

impl fmt::Debug for CallbackThread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallbackThread").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callbacks_run_in_order_and_survive_a_panic() {
        let thread = CallbackThread::default();
        let (sender, received) = mpsc::channel();

        for number in 0..100 {
            let sender = sender.clone();
            thread.run(Callback::new(move || {
                sender.send(number).unwrap();
                assert!(number != 7, "the callback of a test panics");
            }));
        }
        drop(sender);
        drop(thread);

        assert_eq!(
            received.into_iter().collect::<Vec<_>>(),
            (0..100).collect::<Vec<_>>()
        );
    }
}
