//! A held lock on a server that has taken over from another (R23).

use super::*;

#[test]
fn r23_failover_does_not_extend_a_released_or_detached_lock() {
    for end in [Rig::release, Rig::detach] {
        let mut rig = Rig::held(terms(), &[]);
        end(&mut rig, at(100));
        assert_eq!(rig.restore_ttl(0, at(200)), []);
    }
}

#[test]
fn r23_failover_does_not_overwrite_an_unanswered_extension() {
    let mut rig = Rig::held(terms(), &[]);
    rig.extend(ms(60_000), at(100));
    assert_eq!(rig.restore_ttl(0, at(200)), []);
}

#[test]
fn r23_failover_sends_no_ttl_that_the_drift_consumes() {
    let mut rig = Rig::held(terms(), &[]);
    let now = at(DEADLINE).saturating_sub(Duration::from_nanos(1));
    assert_eq!(rig.restore_ttl(0, now), []);
}

#[test]
fn r14_concluded_extension_keeps_the_limit_of_an_older_one() {
    let mut rig = Rig::held(terms(), &[]);
    rig.extend(ms(1_000), at(0));
    let [longer, ..] = rig.extend(TTL, at(0));

    for index in 0..3 {
        rig.claim.conclude(node(index), longer);
        rig.broken(index, Reach::Down, at(1));
    }
    assert_eq!(rig.claim.deadline(), at(988));
}
