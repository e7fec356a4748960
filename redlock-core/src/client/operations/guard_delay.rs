//! Gives an acquire more time while the servers that it needs grant no lock (R25).

use super::Services;
use crate::config::Config;
use crate::machine::Reach;
use crate::node::Link;
use crate::node::guard::LockTerms;
use crate::request::AcquireRequest;
use crate::time::Instant;
use core::ops::Range;
use core::time::Duration;

/// How long after the end of a default wait a guard may end, if the wait is to outlast it. This
/// covers the guard of the default TTL in a cluster, with its drift allowance.
const LONGEST_OUTLASTED_GUARD: Duration = Duration::from_secs(15);

/// Returns whether the request has a wait that nobody has chosen. Such a wait outlasts one guard.
pub(super) const fn has_default_wait(request: &AcquireRequest, config: &Config) -> bool {
    request.wait.is_none() && request.attempts.is_none() && !config.is_wait_chosen()
}

/// Returns the period in which the last of the servers of `key` is new, unless it has ended by
/// `time`.
#[inline]
pub(super) fn new_period(services: &Services, key: &[u8], time: Instant) -> Option<Range<Instant>> {
    let guards = services.nodes.iter().map(|node| &node.link_for(key).guard);
    let periods = guards.filter_map(|guard| guard.while_new.as_ref());
    let last = periods.max_by_key(|period| period.end)?;
    (time < last.end).then(|| last.clone())
}

/// Like [`new_period`], if the other servers are too few for a quorum.
#[inline]
pub(super) fn needed_new_period(
    services: &Services,
    key: &[u8],
    time: Instant,
) -> Option<Range<Instant>> {
    new_period(services, key, time)
        .filter(|_| !has_quorum_without(services, key, |link| link.guard.is_new_at(time)))
}

/// Returns whether the servers of `key` that are not new lack a quorum even if all of them are up.
pub(super) fn has_too_few_old_servers(services: &Services, key: &[u8], time: Instant) -> bool {
    let links = services.nodes.iter().map(|node| node.link_for(key));
    let old = links.filter(|link| !link.guard.is_new_at(time));
    old.count() < services.cx.quorum().needed().into()
}

/// Returns when a default wait starts again, because the guard has ruled out a quorum in it.
pub(super) fn restart_of_wait(
    services: &Services,
    key: &[u8],
    ttl: Duration,
    at_least: Duration,
    wait: Range<Instant>,
) -> Option<Instant> {
    let terms = LockTerms {
        at_least,
        ..LockTerms::new(ttl, services.cx.config.drift())
    };
    let guard_end = |link: &Link| {
        let left = link.guard.fault(terms, wait.start)?.time_left()?;
        Some(wait.start.saturating_add(left))
    };

    let links = services.nodes.iter().map(|node| node.link_for(key));
    let end = links.filter_map(guard_end).max()?;
    let is_needed = !has_quorum_without(services, key, |link| guard_end(link).is_some());
    (is_needed && end <= wait.end.saturating_add(LONGEST_OUTLASTED_GUARD)).then_some(end)
}

/// Returns whether the servers of `key` that are neither down nor guarded can form a quorum.
fn has_quorum_without(services: &Services, key: &[u8], is_guarded: impl Fn(&Link) -> bool) -> bool {
    let links = services.nodes.iter().map(|node| node.link_for(key));
    let usable = links.filter(|link| link.reach() != Reach::Down && !is_guarded(link));
    usable.count() >= services.cx.quorum().needed().into()
}
