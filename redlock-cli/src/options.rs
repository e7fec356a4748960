//! Options that select the nodes, shared by several subcommands.

use core::time::Duration;
use std::ffi::OsString;

use clap::Args;

use crate::durations;
use crate::tls::TlsOptions;

/// Which nodes, and which of their keys.
#[derive(Args, Clone, Debug)]
pub(crate) struct NamedNodes {
    /// A node: redis://[[user]:password@]host[:port][/db], rediss://… for TLS, or unix:///path; repeat it for each node
    ///
    /// All users of a lock must name the same nodes. Without --node they are read from REDLOCK_NODES, separated by
    /// commas, or from the file that REDLOCK_NODES_FILE names: better places for passwords, which others can see in a
    /// command line.
    #[arg(long = "node", value_name = "URL")]
    pub(crate) nodes: Vec<String>,
    #[command(flatten)]
    pub(crate) tls: TlsOptions,
    /// Put before RESOURCE to make the key
    #[arg(long, value_name = "P")]
    pub(crate) key_prefix: Option<OsString>,
}

/// The nodes, and how patient to be with them.
#[derive(Args, Clone, Debug)]
pub(crate) struct NodeOptions {
    #[command(flatten)]
    pub(crate) named: NamedNodes,
    /// How long a node may take to be connected, and then for any answer
    #[arg(long, value_name = "D", default_value = "2s", value_parser = durations::parse)]
    pub(crate) timeout: Duration,
}
