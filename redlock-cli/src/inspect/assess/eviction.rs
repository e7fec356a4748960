//! The verdict on whether a server can evict locks, and on what follows if it does (R37).

use super::Advice;
use super::guard::SWITCH_OFF;
use super::verdict::{Topic, Verdict};
use crate::inspect::probe::{NO_EVICTION, NodeReport};
use crate::inspect::products::{CACHE_MODE_ADVICE, CACHE_MODE_POLICY};

pub(super) fn verdict(report: &NodeReport) -> Option<Verdict> {
    let settings = &report.settings;
    let policy = settings.maxmemory_policy.as_deref();
    // A server that counts evictions can evict, even if it names no policy.
    if policy.is_none() && settings.evicted_keys.is_none() {
        return report.fault.is_none().then(|| unknown_policy(report));
    }
    if policy == Some(NO_EVICTION) {
        return Some(Verdict::ok(
            Topic::Eviction,
            "The server does not evict keys (noeviction).",
        ));
    }

    let has_limit = settings.maxmemory != Some(0);
    let risk = risk(policy, has_limit);
    let advice = advice(policy);

    if report.address.allows_eviction() {
        let option = if report.address.is_unguarded() {
            "guard=off"
        } else {
            "eviction=allow"
        };
        let finding =
            format!("{risk} Because the URL has {option}, a held lock can then be granted again.");
        return Some(Verdict::warning(Topic::Eviction, finding, advice));
    }

    Some(match settings.evicted_keys {
        // Clients notice an eviction only by this count.
        None => {
            let finding = format!(
                "{risk} It does not report its evictions, so a held lock can be granted again."
            );
            if has_limit {
                Verdict::problem(Topic::Eviction, finding, advice)
            } else {
                Verdict::warning(Topic::Eviction, finding, advice)
            }
        }
        Some(count @ 1..) if has_limit => {
            let finding = format!(
                "{risk} It has evicted {count}. After each eviction it grants no new lock for at \
                 least one TTL, so it grants none while it keeps evicting. That time counts from \
                 when a lock client first notices the eviction."
            );
            Verdict::warning(Topic::Eviction, finding, advice.alternative(SWITCH_OFF))
        }
        Some(_) => {
            let finding = format!(
                "{risk} After an eviction, holders can lose their locks, and the server grants no \
                 new lock for at least one TTL."
            );
            Verdict::note(Topic::Eviction, finding, advice.alternative(SWITCH_OFF))
        }
    })
}

/// Says when the server evicts which keys.
fn risk(policy: Option<&str>, has_limit: bool) -> String {
    let Some(policy) = policy else {
        return "The server counts evicted keys but names no policy, so it may evict locks when \
                its memory is full."
            .to_owned();
    };
    if policy == CACHE_MODE_POLICY {
        return "Dragonfly runs in cache mode. It evicts keys when its memory is nearly full."
            .to_owned();
    }

    let subject = if policy.starts_with("allkeys-") {
        "any key, including locks and fence counters"
    } else if policy.starts_with("volatile-") {
        "keys with a TTL, including locks"
    } else {
        "keys by an unknown rule"
    };
    let condition = if has_limit {
        "At `maxmemory` the server evicts"
    } else {
        "If `maxmemory` is ever set, the server will evict"
    };
    format!("The maxmemory-policy is {policy}. {condition} {subject}.")
}

fn advice(policy: Option<&str>) -> Advice {
    let Some(policy) = policy else {
        return "If this server is also a cache, stop all lock clients, and use another one for \
                locks. Otherwise turn eviction off in the provider's settings, once no holder of \
                an evicted lock is working."
            .into();
    };
    if policy == CACHE_MODE_POLICY {
        return CACHE_MODE_ADVICE.into();
    }

    Advice::new(
        "If this server is also a cache, stop all lock clients, and use another one for locks: \
         without eviction, a full server rejects every application's writes. Otherwise, once no \
         holder of an evicted lock is working:",
    )
    .step(
        "On the server and every replica, run:",
        &["CONFIG SET maxmemory-policy noeviction"],
    )
    .step("Put the setting in the configuration file too.", &[])
}

/// Assesses a server that does not report its eviction policy.
fn unknown_policy(report: &NodeReport) -> Verdict {
    if report.server.is_serverless() {
        return Verdict::warning(
            Topic::Eviction,
            "The run ID 0 suggests ElastiCache Serverless, whose eviction cannot be disabled. At \
             its storage limit it evicts keys with a TTL, so a held lock can be granted again.",
            "Use a cache that stores only locks, and keep it below its storage limit.",
        );
    }

    let advice = if report.is_info_denied() {
        "Grant +info, or verify that `maxmemory-policy` is noeviction."
    } else {
        "Verify that the server does not evict keys (`maxmemory-policy noeviction`)."
    };
    Verdict::note(
        Topic::Eviction,
        "The eviction policy could not be read.",
        advice,
    )
}
