//! Tests that the model check detects every injected fault and accepts the shipped code.
#![allow(clippy::panic, clippy::expect_used, reason = "tests")]

use redlock_proof::model::{Fault, Met, Model, models, planted, search};

/// Looks for the fault, and answers with the number of steps to what it leads to.
fn found(fault: Fault) -> usize {
    let planted =
        planted().into_iter().find(|planted| planted.fault == fault).expect("a model for each fault");
    let Some(trace) = search(&planted.model).violation else { panic!("{fault:?} was not found") };
    assert_eq!(trace.violation.property, planted.property, "{fault:?} violates something else:\n{trace}");
    assert_eq!(trace.steps.len(), trace.to_string().lines().count() - 1, "one line for each step:\n{trace}");
    trace.steps.len()
}

fn model(name: &str) -> Model {
    models().into_iter().find(|model| model.name() == name).expect("a model of that name")
}

#[test]
fn r8_one_token_for_every_attempt_is_found() {
    assert_eq!(found(Fault::OneToken), 19);
}

#[test]
fn r8_a_detached_lock_that_is_adopted_under_its_old_token_is_found() {
    found(Fault::AdoptedByExtending);
}

#[test]
fn r3_half_of_the_nodes_for_a_quorum_is_found() {
    assert_eq!(found(Fault::HalfQuorum), 6);
}

#[test]
fn r21_a_late_reply_credited_to_the_next_attempt_is_found() {
    found(Fault::LateReplyCredited);
}

#[test]
fn r7_a_release_skipped_where_the_answer_is_unknown_is_found() {
    found(Fault::AmbiguousNotReleased);
}

#[test]
fn r7_a_release_forgotten_after_a_reconnect_is_found() {
    found(Fault::OwedForgotten);
}

#[test]
fn r15_a_repair_counted_in_its_own_round_is_found() {
    found(Fault::RepairCounted);
}

#[test]
fn r15_a_repair_after_the_release_is_found() {
    found(Fault::RepairAfterRelease);
}

#[test]
fn r14_a_shorter_extension_that_counts_from_its_answer_is_found() {
    found(Fault::ShorterFromAnswer);
}

#[test]
fn r14_an_extension_stuck_in_a_dead_connection_and_forgotten_is_found() {
    found(Fault::StuckForgotten);
}

#[test]
fn r14_a_check_that_finds_the_token_and_prolongs_is_found() {
    found(Fault::LookProlongs);
}

#[test]
fn r14_a_check_without_the_token_that_changes_nothing_is_found() {
    found(Fault::LookDropped);
}

#[test]
fn r14_a_check_processed_out_of_order_is_found() {
    found(Fault::LookAhead);
}

#[test]
fn r25_a_node_that_forgot_and_is_back_at_once_is_found() {
    found(Fault::BackAtOnce);
}

#[test]
fn r25_a_node_that_forgot_and_is_back_before_the_longest_ttl_is_over_is_found() {
    found(Fault::BackTooEarly);
}

#[test]
fn fence_counters_raised_without_looking_are_found() {
    found(Fault::RaisedBlindly);
}

#[test]
fn fence_the_largest_counter_without_a_quorum_that_holds_it_is_found() {
    found(Fault::FenceNotHeld);
}

#[test]
fn r14_a_duplicate_node_that_accepts_a_second_join_is_found() {
    found(Fault::DuplicateJoinAccepted);
}

#[test]
fn r14_a_reservation_counted_without_confirmation_is_found() {
    found(Fault::NotificationCounted);
}

#[test]
fn fence_a_counter_that_restarts_from_zero_is_found() {
    found(Fault::CounterFromZero);
}

#[test]
fn fence_an_old_counter_that_counts_on_from_there_is_found() {
    found(Fault::ClockIgnored);
}

#[test]
fn fence_a_repair_that_puts_an_old_number_is_found() {
    found(Fault::RepairPutsFence);
}

#[test]
fn fence_a_late_grant_that_moves_it_is_found() {
    found(Fault::FenceMoves);
}

#[test]
fn fence_a_counter_beyond_it_that_is_taken_for_holding_it_is_found() {
    found(Fault::BeyondCounted);
}

/// The exception that is documented where fences are offered: the model can break the order of fences by it, so it would
/// see other ways too.
#[test]
fn fence_a_counter_lost_with_a_clock_behind_breaks_the_order() {
    found(Fault::ClockBehind);
    found(Fault::ClockBehindNamed);
}

/// What finds a fault finds nothing where there is none.
#[test]
fn the_shipped_machines_pass_the_models_of_the_faults() {
    let small = [
        Fault::RaisedBlindly,
        Fault::FenceNotHeld,
        Fault::BeyondCounted,
        Fault::FenceMoves,
        Fault::CounterFromZero,
        Fault::ClockIgnored,
        Fault::BackTooEarly,
        Fault::OwedForgotten,
        Fault::RepairAfterRelease,
        Fault::AdoptedByExtending,
        Fault::LookProlongs,
        Fault::LookDropped,
        Fault::LookAhead,
        Fault::DuplicateJoinAccepted,
        Fault::NotificationCounted,
    ];
    for planted in planted().into_iter().filter(|planted| small.contains(&planted.fault)) {
        let outcome = search(&planted.model.sound());
        let violation = outcome.violation.map(|trace| trace.to_string()).unwrap_or_default();
        assert_eq!(violation, "", "{:?}", planted.fault);
    }
}

#[test]
fn every_fault_has_its_model() {
    let planted = planted();
    assert_eq!(planted.len(), 31);
    for (index, one) in planted.iter().enumerate() {
        assert!(
            planted.iter().skip(index + 1).all(|other| other.fault != one.fault),
            "{:?} twice",
            one.fault
        );
    }
}

/// Taking states for one that differ by names alone hides nothing: the shortest way to each fault has as many steps without.
#[test]
fn renaming_hides_nothing() {
    let small = [
        Fault::HalfQuorum,
        Fault::AmbiguousNotReleased,
        Fault::OwedForgotten,
        Fault::RepairCounted,
        Fault::RepairAfterRelease,
        Fault::ShorterFromAnswer,
        Fault::BackTooEarly,
        Fault::LookDropped,
        Fault::LookAhead,
        Fault::DuplicateJoinAccepted,
        Fault::NotificationCounted,
        Fault::RaisedBlindly,
        Fault::FenceNotHeld,
        Fault::CounterFromZero,
        Fault::ClockIgnored,
    ];
    for planted in planted().into_iter().filter(|planted| small.contains(&planted.fault)) {
        let with = search(&planted.model);
        let without = search(&planted.model.without_renaming());
        let steps = |outcome: &redlock_proof::model::Outcome| {
            outcome.violation.as_ref().map(|trace| trace.steps.len())
        };
        assert_eq!(steps(&with), steps(&without), "{:?}", planted.fault);
        assert!(with.states <= without.states, "{:?}", planted.fault);
    }
}

#[test]
fn the_shipped_machines_pass_the_smallest_models() {
    for name in ["connect", "fence-clocks", "attempts", "queue"] {
        let outcome = search(&model(name));
        assert!(outcome.violation.is_none(), "{name}:\n{}", outcome.violation.expect("a trace"));
        assert_eq!(outcome.missing, [], "{name} is too weak");
        assert!(outcome.states > 100_000, "{name} has {} states only", outcome.states);
    }
}

#[test]
fn the_search_is_the_same_every_time() {
    let planted = planted();
    let model = &planted.iter().find(|planted| planted.fault == Fault::BackTooEarly).expect("planted").model;
    let (one, other) = (search(model), search(model));
    assert_eq!((one.states, one.transitions), (other.states, other.transitions));
    assert_eq!(
        one.violation.map(|trace| (trace.violation.property, trace.steps)),
        other.violation.map(|trace| (trace.violation.property, trace.steps))
    );
}

#[test]
fn a_model_in_which_nothing_happens_is_too_weak() {
    let outcome = search(&model("connect").idle());
    assert!(outcome.violation.is_none());
    assert!(outcome.missing.contains(&Met::Granted), "{:?}", outcome.missing);
}

#[test]
fn faults_in_the_scripts_of_shared_locks_are_found() {
    found(Fault::OneExpiryForAllReaders);
    found(Fault::StaleLeasesKept);
    found(Fault::MissingLeasesIgnored);
    found(Fault::DuplicateLeaseAccepted);
    found(Fault::LeaseOverwritten);
}
