//! What the replies of a handshake have shown about a server (R22).

use super::cluster::SlotMap;
use super::handshake::{Dialect, Hello, Info, Role, Vendor};
use crate::address::Address;
use alloc::sync::Arc;
use core::time::Duration;

/// The result of a handshake.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Greeting {
    pub hello: Option<Hello>,
    pub info: Option<Info>,
    pub dialect: Dialect,
    /// For how long the server has at least been the primary, if it was asked and can tell.
    pub primary_for: Option<Duration>,
    /// For how long the server has at least evicted nothing, if it was asked and can tell.
    pub evicted_ago: Option<Duration>,
    /// Whether the client has found a key that dates an eviction, though perhaps not the latest.
    pub(crate) has_eviction_mark: bool,
    /// In a cluster, the number of primaries, or 0 if it is unknown.
    pub masters: Option<u32>,
    /// The cluster member that owns the keys, if it is another one.
    pub moved: Option<Arc<Address>>,
    /// The slot map, if it was requested and the server provided it.
    pub slots: Option<Arc<SlotMap>>,
}

impl Greeting {
    pub(crate) fn has_pushes(&self) -> bool {
        self.hello
            .as_ref()
            .is_some_and(|hello| hello.protocol == Some(3))
    }

    pub(crate) fn vendor(&self) -> Option<Vendor> {
        let in_hello = self.hello.as_ref().and_then(|hello| hello.vendor);
        in_hello.or_else(|| self.info.as_ref()?.vendor)
    }

    /// Returns whether the server is a primary that has been a replica.
    pub fn is_promoted(&self) -> bool {
        let is_promoted = |info: &Info| {
            info.has_former_replication_id == Some(true) && info.role == Some(Role::Master)
        };
        self.info.as_ref().is_some_and(is_promoted)
    }

    pub(crate) fn run_id(&self) -> Option<&str> {
        self.info.as_ref()?.run_id.as_deref()
    }
}
