//! Keeps a rustls configuration up to date with its certificate files.

use crate::error::TlsError;
use crate::identity::Identity;
use crate::trust::Trust;
use rustls::ClientConfig;
use rustls::client::WebPkiServerVerifier;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, process, thread};

#[cfg(test)]
#[cfg(any(feature = "ring", feature = "aws-lc-rs"))]
mod tests;

/// How long a connection waits for the files. A hung file system must not keep a holder from
/// reconnecting.
const READ_TIMEOUT: Duration = Duration::from_millis(250);

pub(crate) type OnError = Box<dyn Fn(&TlsError) + Send + Sync>;

/// The last valid configuration, and the sources from which it is renewed.
pub(crate) struct Reloader {
    /// `None` if the CAs cannot change.
    trust: Option<Trust>,
    /// `None` if the client certificate cannot change.
    identity: Option<Identity>,
    on_error: OnError,
    state: Mutex<State>,
    read_ended: Condvar,
}

struct State {
    config: Arc<ClientConfig>,
    reader: Option<Reader>,
    /// Whether a failure has been reported since the last successful read.
    is_failing: bool,
}

/// The thread that is reading the files. There is only one, so that a hung file system cannot
/// accumulate them.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Reader {
    /// A forked child inherits the state, but not the thread.
    process: u32,
    /// Whether it has exceeded [`READ_TIMEOUT`], so that no caller waits for it any more.
    is_late: bool,
}

impl Reloader {
    /// `config` must have been built from `trust` and `identity`.
    pub(crate) fn new(
        config: ClientConfig,
        trust: Trust,
        identity: Option<Identity>,
        on_error: Option<OnError>,
    ) -> Self {
        Self {
            trust: Some(trust).filter(Trust::may_change),
            identity: identity.filter(Identity::may_change),
            on_error: on_error.unwrap_or_else(|| Box::new(log)),
            state: Mutex::new(State {
                config: Arc::new(config),
                reader: None,
                is_failing: false,
            }),
            read_ended: Condvar::new(),
        }
    }

    pub(crate) fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.state().config)
    }

    pub(crate) const fn may_change(&self) -> bool {
        self.trust.is_some() || self.identity.is_some()
    }

    /// Reads the files on another thread, and waits for at most [`READ_TIMEOUT`].
    pub(crate) fn reload(self: &Arc<Self>) {
        if !self.may_change() {
            return;
        }

        let reader = Reader {
            process: process::id(),
            is_late: false,
        };
        let mut state = self.state();
        let is_reading = state
            .reader
            .is_some_and(|running| running.process == reader.process);
        if !is_reading {
            state.reader = Some(reader);
            // The driver needs the mutex, so it is not held while the thread starts.
            drop(state);
            if self.start_reader().is_err() {
                self.finish(self.read());
                return;
            }
            state = self.state();
        }

        // A late reader differs from `reader`, so later calls return without waiting for it.
        let (mut state, waited) = self
            .read_ended
            .wait_timeout_while(state, READ_TIMEOUT, |state| state.reader == Some(reader))
            .unwrap_or_else(PoisonError::into_inner);
        if waited.timed_out() {
            state.reader = Some(Reader {
                is_late: true,
                ..reader
            });
        }
    }

    fn start_reader(self: &Arc<Self>) -> io::Result<()> {
        let reloader = Arc::clone(self);
        thread::Builder::new()
            .name("redlock-reload".into())
            .spawn(move || reloader.finish(reloader.read()))?;
        Ok(())
    }

    fn read(&self) -> Result<ClientConfig, TlsError> {
        let mut config = ClientConfig::clone(&self.config());
        let provider = Arc::clone(config.crypto_provider());

        if let Some(identity) = &self.identity {
            config.client_auth_cert_resolver = identity.load(&provider)?;
        }

        if let Some(trust) = &self.trust {
            let roots = Arc::new(trust.roots()?);
            let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider)
                .build()
                .map_err(|error| TlsError::Roots(error.to_string()))?;
            config.dangerous().set_certificate_verifier(verifier);
        }
        Ok(config)
    }

    fn finish(&self, read: Result<ClientConfig, TlsError>) {
        let mut state = self.state();
        let was_failing = std::mem::replace(&mut state.is_failing, read.is_err());
        let mut failure = None;
        match read {
            Ok(config) => state.config = Arc::new(config),
            Err(error) => failure = Some(error),
        }
        state.reader = None;
        drop(state);
        self.read_ended.notify_all();

        // The callback may block, so no connection waits for it.
        if !was_failing && let Some(error) = failure {
            (self.on_error)(&error);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(feature = "tracing")]
fn log(error: &TlsError) {
    tracing::warn!(
        target: "redlock",
        %error,
        "cannot reload the TLS files; using the previous certificates"
    );
}

#[cfg(not(feature = "tracing"))]
const fn log(_: &TlsError) {}
