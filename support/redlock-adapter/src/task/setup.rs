//! Assembles a client from the settings of an async or a blocking builder.

use super::{Connections, Connector, Pump, Secure, Simulation, Transport};
use crate::blocking::Scheduler;
use crate::io::dialer::{Dialer, Network};
use crate::io::lockstep::Lockstep;
use crate::io::signal::Wakeup;
use crate::{
    BuildError, CallbackRunner, CallbackThread, Clock, Entropy, Environment, Hub, Process,
    SystemClock, SystemProcess,
};
use redlock_core::{Config, ConfigBuilder};
use std::fmt;
use std::sync::Arc;

/// Creates the TLS implementation of an adapter, or returns `None` if it has none.
type DefaultSecure = fn() -> Result<Option<Arc<dyn Secure>>, String>;

/// The settings of a builder.
#[expect(missing_docs, reason = "the builders document them")]
pub struct Setup {
    pub config: ConfigBuilder,
    /// Defaults to the clock of in-memory nodes, and otherwise to the system clock.
    pub clock: Option<Arc<dyn Clock>>,
    pub transport: Arc<dyn Transport>,
    pub connector: Option<Connector>,
    pub secure: Option<Arc<dyn Secure>>,
    pub default_secure: DefaultSecure,
    pub entropy: Box<dyn Entropy>,
    pub process: Box<dyn Process>,
    pub scheduler: Option<Arc<dyn Scheduler>>,
}

/// A client that in-memory nodes can partition or crash. Every adapter's `Redlock` implements it.
pub trait SimulatedClient {
    /// Returns the client's hub.
    #[doc(hidden)]
    fn simulated_hub(&self) -> &Hub<Connections>;
}

impl Setup {
    /// Creates the client. It connects when its pump first runs.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid, or if a node needs TLS and it is unavailable.
    pub fn start(mut self) -> Result<(Hub<Connections>, Pump), BuildError> {
        let mut config = self.config.clone().build()?;
        if self.secure.is_none() {
            self.secure = self.default_secure_for(&config)?;
        }

        let wakeup = Arc::new(Wakeup::new(Box::new(SystemProcess::default())));
        let mut callbacks: Box<dyn CallbackRunner> = Box::new(CallbackThread::default());
        let mut name = None;
        let mut host = None;
        let mut lockstep = None;
        if let Some(simulation) = self.transport.simulate(&config) {
            self.transport = simulation.transport;
            // A connector could reach a real server, where clients with equal seeded tokens could
            // delete each other's locks.
            self.connector = None;
            self.entropy = simulation.entropy;
            self.clock.get_or_insert(simulation.clock);
            name = Some(simulation.name);
            host = Some(simulation.host);

            let (driver_side, gate) = Lockstep::new(Arc::clone(&wakeup));
            lockstep = Some(driver_side);
            callbacks = Box::new(gate);
        }

        if config.client_name().is_none() {
            let name = name.unwrap_or_else(crate::own_name);
            config = self.config.client_name(name).build()?;
        }

        let network = Network {
            transport: self.transport,
            connector: self.connector,
            secure: self.secure,
        };
        let pump = Pump::new(Arc::clone(&wakeup), Dialer::new(network, &wakeup), lockstep);

        let clock: Box<dyn Clock> = match self.clock {
            Some(clock) => Box::new(clock),
            None => Box::new(SystemClock),
        };
        let environment = Environment {
            clock,
            entropy: self.entropy,
            callbacks,
            process: self.process,
        };
        let connections = Connections::new(wakeup, host);
        let hub = Hub::with_scheduler(config, environment, connections, self.scheduler);
        Ok((hub, pump))
    }

    /// Creates the adapter's TLS implementation if any node needs one.
    fn default_secure_for(&self, config: &Config) -> Result<Option<Arc<dyn Secure>>, BuildError> {
        let Some(address) = config.nodes().iter().find(|address| address.is_tls()) else {
            return Ok(None);
        };

        match (self.default_secure)() {
            Ok(Some(secure)) => Ok(Some(secure)),
            Ok(None) => Err(BuildError::TlsUnsupported {
                address: address.to_string(),
            }),
            Err(message) => Err(BuildError::System(message)),
        }
    }
}

impl fmt::Debug for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Setup")
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Simulation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Simulation")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}
