//! The configured nodes, queried in parallel without a lock client.

use core::time::Duration;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;

use bytes::Bytes;
use redlock_blocking::{Address, Tls};
use redlock_core::Config;

use super::{Answer, Conversation, End, sockets};
use crate::node_list;
use crate::options::NodeOptions;

/// The nodes that were named, and how they are spoken to.
pub(crate) struct Nodes {
    /// Checked as a client's is.
    pub(crate) config: Config,
    pub(crate) tls: Option<Tls>,
    pub(crate) patience: Duration,
}

impl Nodes {
    pub(crate) fn new(options: &NodeOptions) -> Result<Self, String> {
        let nodes = node_list::nodes(&options.named.nodes)?;
        Self::of(&nodes, &nodes, options)
    }

    /// These nodes, in the place of those that the options name. What is said of TLS is for some of `all` of them.
    pub(crate) fn of(nodes: &[Address], all: &[Address], options: &NodeOptions) -> Result<Self, String> {
        if options.timeout.is_zero() {
            return Err("--timeout is 0; no node answers in no time".to_owned());
        }
        let mut builder = Config::builder().nodes(nodes);
        if let Some(prefix) = &options.named.key_prefix {
            builder = builder.key_prefix(prefix.as_bytes().to_vec());
        }
        let config = builder.build().map_err(|error| error.to_string())?;
        Ok(Self { config, tls: options.named.tls.for_nodes(all)?, patience: options.timeout })
    }

    pub(crate) fn quorum(&self) -> usize {
        self.config.quorum().into()
    }

    /// The key of what was named.
    pub(crate) fn key(&self, resource: &OsStr) -> Result<Bytes, String> {
        if resource.is_empty() {
            return Err("RESOURCE is empty; name what is locked".to_owned());
        }
        Ok(self.prefixed(resource.as_bytes()))
    }

    pub(crate) fn prefixed(&self, name: &[u8]) -> Bytes {
        [self.config.key_prefix(), name].concat().into()
    }

    /// Has the same interview with each, all at once. It is told the number of the node.
    pub(crate) fn ask<T: Send>(
        &self,
        interview: impl Fn(usize, &mut Conversation<'_>) -> Result<T, End> + Sync,
    ) -> Vec<Answer<T>> {
        let nodes: Vec<Address> =
            self.config.nodes().iter().map(|address| address.as_ref().clone()).collect();
        sockets::ask_all(&nodes, self.tls.as_ref(), self.patience, interview)
    }
}
