//! Re-entrant locks.

use crate::acquire::Acquire;
use crate::driver::Sockets;
#[cfg(doc)]
use crate::redlock::Redlock;

redlock_adapter::__reentrant!(Sockets);
