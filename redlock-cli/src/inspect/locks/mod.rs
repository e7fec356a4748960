//! Reads locks and their waiters, for `status`, `list` and `unlock`.

mod grant_id;
mod key;
mod queue;
mod readers;
mod scan;
mod state;

pub(crate) use self::grant_id::GrantId;
pub(crate) use self::key::{KEPT_PREFIX, KeyReport, KeyState, Remaining, StoredValue, read};
pub(crate) use self::queue::{Waiter, merge_queues};
pub(crate) use self::readers::{Reader, count_readers, merge_readers};
pub(crate) use self::scan::{Lock, NodeLocks, list, merge_locks, read_undecided};
pub(crate) use self::state::{LockState, has_ended, possible_grants};
