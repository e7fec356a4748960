//! How a node names the auxiliary keys of a lock. The names are stored data, so all its servers
//! share them.

use crate::keys::counter;
use crate::wire::answer::Form;
use crate::wire::cluster::slot;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Naming {
    #[default]
    Plain,
    Cluster,
    /// The server reports standalone mode, but has replied `CROSSSLOT`.
    EnforcedSlots,
}

impl Naming {
    /// Returns whether auxiliary keys need the hash tag of their lock.
    pub(crate) fn in_cluster(self) -> bool {
        self != Self::Plain
    }

    /// Returns whether a command of this form on `key` uses tagged auxiliary keys.
    ///
    /// If an untagged counter happens to share the lock's slot, other clients use it without ever
    /// receiving `CROSSSLOT`. This client must use the same counter.
    pub(crate) fn tags_keys(self, form: Form, key: &[u8]) -> bool {
        match self {
            Self::Plain => false,
            Self::Cluster => true,
            Self::EnforcedSlots => !form.uses_counters() || slot(&counter(key, false)) != slot(key),
        }
    }
}
