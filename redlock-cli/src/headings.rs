//! The headings that group the options in the help and the man pages.
//!
//! A subcommand's usual options have no heading, and come first. The groups follow in the order of
//! their first options. Set a heading on each option: on a flattened struct, it would also capture
//! the options that follow that struct.

pub(crate) const LOCK_TYPE: &str = "Lock type";
pub(crate) const PROCESSES: &str = "Processes";
pub(crate) const OUTPUT: &str = "Output";
pub(crate) const NODES: &str = "Nodes";
pub(crate) const TLS: &str = "TLS, for rediss:// nodes";
pub(crate) const ADVANCED: &str = "Advanced";
