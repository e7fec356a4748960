//! When a release reports that the lock was lost, and when it must not (R19).

use crate::harness::*;
use redlock_core::error::TokenErrorKind;
use redlock_core::{AcquireRequest, Event, LockId, ReleaseOutcome};
use std::assert_matches;

const TWO: &[u8] = b":2\r\n";

fn hold_two_keys(harness: &mut Harness) -> LockId {
    harness.acquire(AcquireRequest::all(["a", "b"], [1; 16]));
    harness.reply_all(PAIR_GRANTED);
    let (lock, _) = harness.acquired();
    harness.clear();
    lock
}

/// Returns a lock that nodes 0 and 1 have granted. Node 2 has yet to answer its `SET`.
fn hold_on_two_nodes(options: fn(AcquireRequest) -> AcquireRequest) -> (Harness, LockId) {
    let mut harness = Harness::settled(3);
    let request = options(harness.request("orders"));
    harness.acquire(request);
    harness.reply_from(0..2, OK);
    let (lock, _) = harness.acquired();
    (harness, lock)
}

/// Disconnects a node, and fails the immediate reconnect.
fn take_down(harness: &mut Harness, node: u8) {
    harness.disconnect(node);
    harness.await_connecting(node);
    harness.refuse_connection(node);
}

/// Releases the lock. Node 0 has lost the key, node 1 deletes it, and node 2 does not answer.
fn release_without_first_key(harness: &mut Harness, lock: LockId) -> ReleaseOutcome {
    harness.clear();
    harness.release(lock);
    harness.reply(0, ZERO);
    harness.reply(1, ONE);
    harness.advance_until(harness.now.saturating_add(ms(500)));
    harness.released()
}

#[test]
fn r19_a_node_confirms_a_multi_key_release_only_with_all_keys() {
    let cases = [
        ([TWO, TWO, ONE], ReleaseOutcome::Released),
        ([ONE, TWO, TWO], ReleaseOutcome::Released),
        ([TWO, ONE, ONE], ReleaseOutcome::NotMine),
        ([ONE, TWO, ZERO], ReleaseOutcome::NotMine),
    ];
    for (replies, expected) in cases {
        let mut harness = Harness::new(3);
        let lock = hold_two_keys(&mut harness);
        harness.release(lock);
        for (node, reply) in (0..).zip(replies) {
            harness.reply(node, reply);
        }
        assert_eq!(harness.released(), expected);
    }
}

#[test]
fn r19_a_release_by_token_needs_all_keys_too() {
    let mut harness = Harness::new(1);
    let lock = hold_two_keys(&mut harness);
    let token = harness.client.detach(lock, harness.now).unwrap();
    harness.drain();
    harness.clear();

    harness
        .client
        .release_by_token(&token, ms(1_000), harness.now);
    harness.drain();
    harness.reply(0, NIL);
    harness.reply(0, ONE);

    let Event::ReleasedByToken { result, .. } = harness.take_one_event() else {
        panic!("the release has no result");
    };
    assert_eq!(result.unwrap_err().kind, TokenErrorKind::Gone);
}

#[test]
fn r19_a_node_that_refused_the_lock_cannot_complete_the_quorum() {
    for is_down in [false, true] {
        let (mut harness, lock) = hold_on_two_nodes(|request| request);
        harness.reply(2, NIL);
        if is_down {
            take_down(&mut harness, 2);
        }
        let outcome = release_without_first_key(&mut harness, lock);
        assert_eq!(outcome, ReleaseOutcome::NotMine);
    }
}

#[test]
fn r19_a_node_that_was_never_reached_cannot_complete_the_quorum() {
    let mut harness = Harness::settled(3);
    take_down(&mut harness, 2);
    harness.try_acquire("orders");
    harness.reply_from(0..2, OK);
    let (lock, _) = harness.acquired();

    let outcome = release_without_first_key(&mut harness, lock);
    assert_eq!(outcome, ReleaseOutcome::NotMine);
}

#[test]
fn r19_a_node_whose_key_has_expired_cannot_complete_the_quorum() {
    for (age, is_lost) in [(5_000, false), (11_000, true)] {
        let mut harness = Harness::settled(3);
        let lock = harness.hold("orders");
        take_down(&mut harness, 2);
        harness.extend(lock, 60_000);
        harness.reply_from(0..2, OK);
        harness.extended();
        harness.advance_until(harness.now.saturating_add(ms(age)));

        let outcome = release_without_first_key(&mut harness, lock);
        assert_eq!(outcome == ReleaseOutcome::NotMine, is_lost, "{outcome:?}");
    }
}

#[test]
fn r19_a_silent_node_that_may_have_the_key_is_no_evidence_of_a_loss() {
    for is_down in [false, true] {
        let (mut harness, lock) = hold_on_two_nodes(|request| request);
        if is_down {
            take_down(&mut harness, 2);
        }
        let outcome = release_without_first_key(&mut harness, lock);
        assert_matches!(outcome, ReleaseOutcome::Unknown { .. });
    }
}

#[test]
fn r19_a_bare_majority_that_does_not_answer_is_no_loss() {
    let (mut harness, lock) = hold_on_two_nodes(|request| request);
    harness.reply(2, NIL);
    harness.clear();

    harness.release(lock);
    harness.reply(2, ZERO);
    harness.advance_until(harness.now.saturating_add(ms(500)));
    assert_matches!(harness.released(), ReleaseOutcome::Unknown { .. });
}

/// A bare majority has granted the lock. The other nodes are down, or have refused it.
#[test]
fn r19_a_loss_needs_a_quorum_of_nodes_without_the_key() {
    for (nodes, vanished, is_lost) in [
        (2, 1, false),
        (3, 1, true),
        (4, 1, false),
        (4, 2, true),
        (5, 1, true),
        (6, 1, false),
        (6, 2, true),
    ] {
        for are_others_down in [true, false] {
            let quorum = nodes / 2 + 1;
            let mut harness = Harness::settled(nodes);
            harness.try_acquire("orders");
            harness.reply_from(quorum..nodes, NIL);
            harness.reply_from(0..quorum, OK);
            let (lock, _) = harness.acquired();
            if are_others_down {
                for node in quorum..nodes {
                    take_down(&mut harness, node);
                }
            }
            harness.clear();

            harness.release(lock);
            if !are_others_down {
                harness.reply_from(quorum..nodes, ZERO);
            }
            harness.reply_from(0..vanished, ZERO);
            harness.reply_from(vanished..quorum, ONE);
            harness.advance_until(harness.now.saturating_add(ms(500)));

            let outcome = harness.released();
            let case = format!("{vanished} of {nodes}, down: {are_others_down}, {outcome:?}");
            assert_eq!(outcome == ReleaseOutcome::NotMine, is_lost, "{case}");
        }
    }
}

/// Another client may have held the lock on nodes 0 and 2 before that repair.
#[test]
fn r19_a_key_that_the_release_has_set_does_not_hide_a_loss() {
    for first_reply in [Some(NIL), Some(OK), None] {
        let (mut harness, lock) = hold_on_two_nodes(|request| request.at_least(ms(5_000)));
        harness.reply(2, NIL);
        harness.clear();

        harness.release(lock);
        harness.reply(2, OK);
        harness.reply_from([2, 1], OK);
        if let Some(reply) = first_reply {
            harness.reply(0, reply);
        }
        harness.advance_until(harness.now.saturating_add(ms(500)));

        let outcome = harness.released();
        if first_reply == Some(NIL) {
            assert_eq!(outcome, ReleaseOutcome::NotMine);
        } else {
            assert_matches!(outcome, ReleaseOutcome::Kept { .. });
        }
    }
}

/// Node 2 connects after the grant. Another client may have held the lock on nodes 0 and 2 before.
#[test]
fn r19_a_late_set_that_the_release_follows_does_not_hide_a_loss() {
    for (is_answered, first_reply) in [(false, ZERO), (false, ONE), (true, ZERO)] {
        let mut harness = Harness::with_third_connecting();
        harness.try_acquire("orders");
        harness.reply_from(0..2, OK);
        let (lock, _) = harness.acquired();

        harness.advance_to(100);
        harness.connect_node(2);
        assert_eq!(harness.sent(2), ["SET orders T1 NX PX 10000"]);
        if is_answered {
            harness.reply(2, OK);
        }
        harness.clear();

        harness.release(lock);
        if !is_answered {
            harness.reply(2, OK);
        }
        harness.reply_from([2, 1], ONE);
        harness.reply(0, first_reply);

        let expected = if !is_answered && first_reply == ZERO {
            ReleaseOutcome::NotMine
        } else {
            ReleaseOutcome::Released
        };
        assert_eq!(harness.released(), expected, "answered: {is_answered}");
    }
}

/// That `SET` was sent with the others, so node 2 has protected the lock although it is slow.
#[test]
fn r19_a_slow_reply_to_the_attempt_is_no_evidence_of_a_loss() {
    let (mut harness, lock) = hold_on_two_nodes(|request| request);
    harness.clear();

    harness.release(lock);
    harness.reply(0, ZERO);
    harness.reply(2, OK);
    harness.reply_from([2, 1], ONE);
    assert_eq!(harness.released(), ReleaseOutcome::Released);
}

/// The release waits for node 0, whose reply could still show a loss.
#[test]
fn r19_a_confirmed_release_does_not_expire_while_it_waits_for_a_silent_node() {
    let (mut harness, lock) =
        hold_on_two_nodes(|request| request.ttl(ms(200)).at_least(ms(200)).no_renewal());
    let deadline = harness.deadline(lock);
    harness.advance_to(deadline - 5);
    harness.reply(2, NIL);
    harness.clear();

    harness.release(lock);
    harness.reply(2, OK);
    harness.reply_from([2, 1], OK);
    harness.advance_to(deadline + 1);

    let outcome = harness.released();
    assert_matches!(outcome, ReleaseOutcome::Kept { .. });
}
