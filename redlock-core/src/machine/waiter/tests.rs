use super::*;
use crate::time::ms;

const fn at(millis: u64) -> Instant {
    Instant::from_millis(millis)
}

const fn holder(remaining: u64, is_subscribed: bool) -> Option<Occupant> {
    Some(Occupant {
        id: 1,
        remaining: Some(ms(remaining)),
        is_subscribed,
        can_share: false,
    })
}

fn joined(is_first: bool, occupants: [Option<Occupant>; 3]) -> Waiter {
    let terms = WaitTerms {
        give_up_at: at(60_000),
        lifetime: ms(10_000),
        poll_delay: ms(100),
        splits: 0,
    };
    let mut waiter = Waiter::new(terms, Quorum::majority(3), at(0));

    for (node, occupant) in (0..).zip(occupants) {
        waiter.on_status(NodeId::new(node), QueueStatus { is_first, occupant }, at(0));
    }
    waiter.on_joined(ms(500), at(0));
    waiter.advance(at(0));
    waiter
}

#[test]
fn refresh_time_depends_on_position_and_holder() {
    for (is_first, occupant, expected) in [
        (true, holder(30_000, true), 2_500),
        (true, holder(800, true), 801),
        (true, holder(30_000, false), 100),
        (false, holder(30_000, false), 2_500),
        (false, holder(800, true), 901),
        (false, holder(50, true), 500),
    ] {
        let waiter = joined(is_first, [occupant; 3]);
        assert_eq!(
            waiter.due(at(expected - 1)),
            None,
            "{is_first} {occupant:?}"
        );
        assert_eq!(
            waiter.due(at(expected)),
            Some(Due::Refresh),
            "{is_first} {occupant:?}"
        );
    }
}

#[test]
fn a_waiter_that_becomes_first_refreshes_when_the_key_expires() {
    let mut waiter = joined(false, [holder(800, true); 3]);
    waiter.on_first(at(790));
    assert_eq!(waiter.next_timeout(), Some(at(801)));
}

#[test]
fn a_free_node_is_left_to_the_holder() {
    let waiter = joined(true, [holder(800, true), holder(800, true), None]);
    assert_eq!(waiter.stage(), WaitStage::Waiting);
    assert_eq!(waiter.on_free(NodeId::new(0), at(700)), OnFree::Keep);
    assert_eq!(waiter.on_free(NodeId::new(0), at(801)), OnFree::Grant);
    assert_eq!(waiter.on_free(NodeId::new(2), at(801)), OnFree::Keep);
}

#[test]
fn a_lock_that_is_free_on_a_quorum_is_granted_by_one_refresh() {
    let mut waiter = joined(false, [holder(800, true), None, None]);
    assert_eq!(waiter.due(at(0)), Some(Due::Refresh));
    assert_eq!(waiter.on_free(NodeId::new(1), at(1)), OnFree::Grant);

    waiter.on_refreshed(at(1));
    assert_eq!(waiter.advance(at(2)), WaitStage::Waiting);
    assert_eq!(waiter.due(at(100)), None);
    assert_eq!(waiter.occupied_until(NodeId::new(0)), Some(at(801)));
}

#[test]
fn a_change_on_one_node_refreshes_all_of_them() {
    let mut waiter = joined(true, [holder(800, true); 3]);
    waiter.on_changed(at(10));
    assert_eq!(waiter.next_timeout(), Some(at(11)));
}

#[test]
fn a_minority_of_reservations_is_returned_by_rejoining() {
    let mut waiter = joined(false, [holder(800, true), None, None]);
    waiter.on_reserved(NodeId::new(1), at(0));
    assert_eq!(waiter.due(at(1)), Some(Due::Rejoin));

    waiter.plan_rejoin(true, at(1));
    assert_eq!(
        waiter.rejoin(),
        Some(Rejoin {
            splits: 1,
            on_free: OnFree::Grant,
            had_turn: false
        })
    );
}

#[test]
fn an_unanswered_refresh_is_not_repeated_at_once() {
    let mut waiter = joined(true, [holder(800, true); 3]);
    waiter.on_refreshed(at(801));
    assert_eq!(waiter.next_timeout(), Some(at(3_301)));
}

#[test]
fn only_the_first_waiter_asks_for_a_key_that_may_have_expired() {
    for (is_first, expected) in [(true, OnFree::Grant), (false, OnFree::Keep)] {
        let waiter = joined(is_first, [holder(800, true); 3]);
        assert_eq!(waiter.on_free(NodeId::new(0), at(801)), expected);
    }
}

#[test]
fn a_single_reservation_is_returned_although_a_quorum_is_free() {
    let mut waiter = joined(false, [None; 3]);
    waiter.on_reserved(NodeId::new(0), at(0));
    waiter.advance(at(0));

    assert_eq!(waiter.due(at(1)), Some(Due::Rejoin));
}

#[test]
fn a_throttled_waiter_asks_to_confirm_only_with_a_quorum_of_reservations() {
    let mut waiter = joined(true, [holder(800, true); 3]);
    waiter.throttle(true);

    waiter.on_reserved(NodeId::new(0), at(10));
    waiter.advance(at(10));
    assert_eq!(waiter.deferred(), None);

    waiter.on_reserved(NodeId::new(1), at(10));
    waiter.advance(at(10));
    assert_eq!(waiter.deferred(), Some(Priority::Confirmation));
}

/// A release that precedes a rejoin does not hand the lock over to the next waiter.
#[test]
fn r10_a_waiter_gives_up_instead_of_rejoining_when_its_wait_is_over() {
    let mut waiter = joined(false, [holder(800, true), None, None]);
    waiter.on_reserved(NodeId::new(1), at(0));
    let end = waiter.terms().give_up_at;
    assert_eq!(waiter.due(end), Some(Due::GiveUp));

    waiter.plan_rejoin(true, end);
    assert_eq!(waiter.rejoin(), None);
}

#[test]
fn the_first_reader_asks_to_join_other_readers_at_once() {
    let reader = holder(800, true).map(|holder| Occupant {
        can_share: true,
        ..holder
    });
    for (is_first, due) in [(true, Some(Due::Refresh)), (false, None)] {
        assert_eq!(joined(is_first, [reader; 3]).due(at(0)), due);
    }
}

#[test]
fn after_a_split_vote_a_reader_that_becomes_first_asks_after_the_poll_delay() {
    let occupant = holder(30_000, true).map(|holder| Occupant {
        can_share: true,
        ..holder
    });
    let mut waiter = joined(false, [occupant; 3]);
    waiter.terms.splits = 1;
    waiter.on_refreshed(at(2_500));

    let is_first = true;
    waiter.on_status(
        NodeId::new(0),
        QueueStatus { is_first, occupant },
        at(2_500),
    );

    assert_eq!(waiter.next_timeout(), Some(at(2_600)));
}

/// A reader refreshes behind other readers before each of its split votes.
#[test]
fn a_refresh_keeps_the_backoff_of_split_votes() {
    for occupant in [holder(800, true), None] {
        let mut waiter = joined(true, [occupant; 3]);
        waiter.terms.splits = 3;

        waiter.on_refreshed(at(100));
        waiter.plan_rejoin(true, at(100));
        assert_eq!(waiter.rejoin().unwrap().splits, 3);
    }
}

/// Returns a reader that has a lease on the first node. Other readers have the remaining two.
fn leased_beside_readers(is_first: bool) -> Waiter {
    let reader = holder(30_000, true).map(|holder| Occupant {
        can_share: true,
        ..holder
    });
    let mut waiter = joined(is_first, [reader; 3]);
    waiter.on_reserved(NodeId::new(0), at(0));
    waiter.advance(at(0));
    waiter
}

#[test]
fn a_reader_asks_to_share_before_it_returns_a_lease() {
    let mut waiter = leased_beside_readers(true);
    assert_eq!(waiter.due(at(0)), Some(Due::Refresh));

    waiter.on_refreshed(at(5));
    assert_eq!(waiter.due(at(5)), None);
    assert_eq!(waiter.due(at(6)), Some(Due::Rejoin));
}

#[test]
fn only_a_refused_request_to_share_after_the_poll_delay_is_no_split_vote() {
    for (is_first, is_answered, asked_at, splits) in [
        (true, true, 100, 0),
        (false, true, 100, 1),
        (true, false, 100, 1),
        (true, true, 99, 1),
    ] {
        let mut waiter = leased_beside_readers(is_first);
        waiter.on_refreshed(at(asked_at));
        waiter.plan_rejoin(is_answered, at(asked_at + 1));

        let case = (is_first, is_answered, asked_at);
        assert_eq!(waiter.rejoin().unwrap().splits, splits, "{case:?}");
    }
}
