//! Decides whether a held lock satisfies a re-entrant request.

use super::{AcquireRequest, InvalidArgument, check_request};
use crate::config::Config;

impl AcquireRequest {
    /// Checks that this request is valid and asks for nothing that the lock granted for `held` lacks.
    ///
    /// # Errors
    ///
    /// Returns the first resource or option that the held lock does not provide.
    #[doc(hidden)]
    pub fn check_reentry(&self, held: &Self, config: &Config) -> Result<(), InvalidArgument> {
        check_request(self, config)?;
        // List every field, so that a new option cannot be ignored by accident.
        let Self {
            resources,
            ttl,
            at_least,
            max_hold,
            fenced,
            shared,
            min_validity,
            // These are best effort, and the held lock's settings apply.
            expiring_lead: _,
            watch_loss: _,
            // These only affect how a lock is obtained.
            wait: _,
            attempts: _,
            delay: _,
            entropy: _,
            asked_at: _,
            adopts: _,
        } = self;
        if let Some(resource) = resources.iter().find(|resource| !held.resources.contains(resource)) {
            return Err(InvalidArgument::PartlyHeld { resource: resource.clone() });
        }
        let is_renewed = held.max_hold.is_some();
        let lifetime = held.max_hold.or(held.ttl).unwrap_or_else(|| config.default_ttl()).max(held.at_least);
        let option = if held.shared && !*shared {
            "exclusive access"
        } else if *fenced && !held.fenced {
            "a fencing token"
        } else if max_hold.is_some() && !is_renewed {
            "automatic renewal"
        } else if *at_least > held.at_least {
            "a longer at_least"
        } else if min_validity.is_zero() && ttl.is_some_and(|ttl| ttl > lifetime) {
            // With `min_validity`, the adapter extends the lock as needed.
            "a longer TTL"
        } else {
            return Ok(());
        };
        Err(InvalidArgument::HeldWithout { option })
    }
}
