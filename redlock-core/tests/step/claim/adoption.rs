//! An adoption leaves the detached lock as it is until the delivery (R32).

use super::*;

fn adoption() -> Terms {
    Terms {
        adopts: true,
        ..terms()
    }
}

/// Returns an undelivered adoption. Node 2 has kept a longer TTL, and has just replied.
fn with_longer_ttl() -> Rig {
    let mut rig = Rig::held(adoption(), &[2]);
    rig.claim.note_longer_ttl(node(2));
    rig.answer(2, Verb::Set, Answer::Yes, at(0));
    rig
}

fn deliver(rig: &mut Rig) -> Vec<Effect> {
    rig.input(|claim, effects| claim.deliver(at(0), effects))
}

#[test]
fn r32_only_the_first_delivery_shortens_a_key() {
    let mut rig = with_longer_ttl();
    assert_eq!(sends(&rig.effects), []);
    assert_eq!(extension_ttls(&deliver(&mut rig)), [TTL]);
    assert_eq!(deliver(&mut rig), []);
}

#[test]
fn r32_delivery_skips_a_disconnected_node() {
    let mut rig = with_longer_ttl();
    rig.broken(2, Reach::Down, at(0));
    assert_eq!(deliver(&mut rig), []);
}

#[test]
fn r32_cancelled_adoption_cannot_be_delivered() {
    let mut rig = with_longer_ttl();
    rig.abandon(at(0));
    assert_eq!(deliver(&mut rig), []);
    assert!(rig.claim.is_provisional(), "the old token must return");
}

#[test]
fn r32_undelivered_adoption_is_not_extended() {
    let mut rig = with_longer_ttl();
    let result = rig.claim.extend(TTL, at(100), &mut Vec::new());
    assert_eq!(result, Err(ExtendRejection::NotHeld));
}

#[test]
fn r32_failover_does_not_rewrite_an_undelivered_adoption() {
    let mut rig = with_longer_ttl();
    rig.broken(2, Reach::Connecting, at(100));
    assert_eq!(rig.restore_ttl(2, at(200)), []);
    assert_eq!(sends(&rig.ready(2, at(200))), [(node(2), Verb::Check)]);
}

#[test]
fn r32_undelivered_adoption_is_not_repaired() {
    for answer in [Answer::No, Answer::Ambiguous] {
        let mut rig = Rig::held(
            Terms {
                at_least: TTL,
                ..adoption()
            },
            &[2],
        );
        rig.answer(2, Verb::Set, answer, at(0));

        assert_eq!(rig.timeout(at(200)), [], "{answer:?}");
        assert_eq!(sends(&rig.release(at(200))), to_all(Verb::Release));
    }
}
