//! Follows a cluster's `MOVED` redirects without reordering commands, for drivers with one socket
//! per node (R23).

use crate::address::Address;
use crate::ids::LockId;
use crate::machine::Verb;
use crate::time::Instant;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// Decides which server a node's next connection goes to.
#[derive(Debug, Default)]
pub(crate) struct Route {
    redirect: Option<Redirect>,
    followed_at: Option<Instant>,
}

#[derive(Debug)]
struct Redirect {
    to: Arc<Address>,
    /// Commands that the old server refused.
    refused: Vec<(LockId, Verb)>,
    /// Commands that were issued after the first refusal.
    deferred: Vec<(LockId, Verb)>,
}

impl Route {
    /// Records a redirect, and the claim's command that it refused.
    pub(crate) fn on_moved(&mut self, to: Arc<Address>, refused: Option<(LockId, Verb)>) {
        let redirect = self.redirect.get_or_insert_with(|| Redirect {
            to: Arc::clone(&to),
            refused: Vec::new(),
            deferred: Vec::new(),
        });

        redirect.to = to;
        if let Some(command) = refused {
            redirect.refused.push(command);
        }
    }

    /// Keeps a command for the new server if a redirect is in progress. Returns whether it did.
    pub(crate) fn defer(&mut self, lock: LockId, verb: Verb) -> bool {
        let Some(redirect) = &mut self.redirect else {
            return false;
        };
        redirect.deferred.push((lock, verb));
        true
    }

    /// Returns whether the old server has refused a command of `lock`.
    pub(crate) fn has_refused(&self, lock: LockId) -> bool {
        let Some(redirect) = &self.redirect else {
            return false;
        };
        redirect.refused.iter().any(|(refused, _)| *refused == lock)
    }

    /// Returns the target of the redirect in progress.
    pub(crate) fn destination(&self) -> Option<&Arc<Address>> {
        self.redirect.as_ref().map(|redirect| &redirect.to)
    }

    /// Records that the redirect is being followed. Returns when the previous one was.
    pub(super) const fn follow(&mut self, now: Instant) -> Option<Instant> {
        self.followed_at.replace(now)
    }

    /// Ends the redirect in progress, and returns its commands in their original order.
    pub(crate) fn finish(&mut self) -> Option<Vec<(LockId, Verb)>> {
        let redirect = self.redirect.take()?;
        Some([redirect.refused, redirect.deferred].concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_commands_precede_deferred_ones() {
        let mut route = Route::default();
        let lock = LockId::new(1);
        let to: Arc<Address> = Arc::new("redis://b".parse().unwrap());
        assert!(!route.defer(lock, Verb::Set));

        route.on_moved(to.clone(), Some((lock, Verb::Set)));
        assert!(route.defer(lock, Verb::Release));
        route.on_moved(to, Some((lock, Verb::Check)));

        assert_eq!(
            route.finish().unwrap(),
            [Verb::Set, Verb::Check, Verb::Release].map(|verb| (lock, verb))
        );
        assert_eq!(route.destination(), None);
    }
}
