//! A sharding proxy that answers like a single server. Each database stands for one backend.

use super::Server;
use super::command::lookup;
use super::store::DATABASES;

/// Returns the backend of a key.
pub(super) type Sharding = fn(&[u8]) -> usize;

impl Server {
    /// Runs each command on the backend of its first key, even a script with further keys.
    ///
    /// The methods that read or write one string use that key's own backend.
    #[doc(hidden)]
    pub fn shard_by(&mut self, backend_of: fn(&[u8]) -> usize) {
        self.sharding = Some(backend_of);
    }

    /// Returns the database in which a command on only this key would find it.
    pub(super) fn database_of(&self, key: &[u8]) -> usize {
        self.sharding
            .map_or(0, |backend_of| backend_of(key) % DATABASES)
    }

    /// Returns the backend that runs a command, if the server is a proxy and the command has a key.
    pub(super) fn backend_for(&self, args: &[Vec<u8>]) -> Option<usize> {
        self.sharding?;
        let command = lookup(self.core.dialect, args).ok()?;
        Some(self.database_of(command.keys_of(args).first()?))
    }
}
