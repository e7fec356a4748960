//! Re-entrant locks.

#[cfg(doc)]
use super::Redlock;
use super::{Acquire, Connections};

crate::__reentrant!(Connections);
