//! A node that turns out to be a second address of another node's server (R24).

use super::*;

fn mark_duplicate(rig: &mut Rig, index: u8) -> Vec<Effect> {
    rig.input(|claim, effects| claim.mark_duplicate(node(index), at(0), effects))
}

#[test]
fn r24_duplicate_loses_its_vote_in_the_attempt() {
    let mut rig = Rig::new(terms(), [Reach::Ready; 3]);
    rig.answer(0, Verb::Set, Answer::Yes, at(0));
    mark_duplicate(&mut rig, 0);

    assert_eq!(rig.answer(1, Verb::Set, Answer::Yes, at(1)), []);
    rig.answer(2, Verb::Set, Answer::Yes, at(1));
    assert!(rig.claim.is_held());
}

#[test]
fn r24_lock_whose_quorum_needs_a_duplicate_is_lost() {
    let mut rig = Rig::held(terms(), &[2]);
    let effects = mark_duplicate(&mut rig, 0);
    assert!(effects.contains(&Effect::Lost(LostReason::DuplicateNode)));
}

#[test]
fn r24_duplicate_does_not_confirm_an_extension() {
    let mut rig = Rig::held(terms(), &[]);
    mark_duplicate(&mut rig, 0);
    let verbs = rig.extend(TTL, at(100));

    rig.answer(0, verbs[0], Answer::Yes, at(101));
    assert_eq!(rig.answer(1, verbs[1], Answer::Yes, at(101)), []);
    let effects = rig.answer(2, verbs[2], Answer::Yes, at(101));
    assert!(effects.iter().any(is_round_done));
}

#[test]
fn r24_duplicate_is_not_repaired() {
    let mut rig = Rig::held(terms(), &[]);
    mark_duplicate(&mut rig, 0);
    rig.broken(0, Reach::Down, at(0));

    assert_eq!(rig.ready(0, at(100)), []);
    assert_eq!(rig.timeout(at(1_000)), []);
}

#[test]
fn r24_duplicate_takes_no_part_in_the_fence() {
    let counter = |value| Answer::Counters {
        lowest: value,
        highest: value,
    };
    for value in [3, 9] {
        let mut rig = Rig::new(
            Terms {
                fenced: true,
                ..terms()
            },
            [Reach::Ready; 3],
        );
        rig.answer(0, Verb::Set, counter(value), at(0));
        mark_duplicate(&mut rig, 0);
        rig.answer(1, Verb::Set, counter(7), at(1));

        let granted = Effect::Granted {
            deadline: at(DEADLINE),
            fence: Some(7),
        };
        assert_eq!(rig.answer(2, Verb::Set, counter(7), at(1)), [granted]);
    }
}
