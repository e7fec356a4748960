//! Re-entrant locks.

use crate::acquire::Acquire;
#[cfg(doc)]
use crate::redlock::Redlock;
use redlock_adapter::task::Connections;

redlock_adapter::__reentrant!(Connections);
