//! What a node's user may do, and what follows where he may not: R22.

use crate::harness::*;
use core::time::Duration;
use redlock_core::{AcquireRequest, Event, LockId, LostReason, NodeOutcome, NodeState, ReleaseOutcome};

const NO_DELEX: &[u8] = b"-NOPERM User u has no permissions to run the 'delex' command\r\n";
const NO_EVAL: &[u8] = b"-NOPERM User u has no permissions to run the 'eval' command\r\n";
const NO_SET: &[u8] = b"-NOPERM User u has no permissions to run the 'set' command\r\n";

fn state(bench: &Bench) -> NodeState {
    bench.client.node(node(0)).unwrap().state
}

/// Plays the nodes until `end`: `says` answers each command.
fn serve(bench: &mut Bench, end: u64, hello: Says, says: fn(&str) -> Vec<u8>) {
    loop {
        let mut is_busy = true;
        while is_busy {
            is_busy = false;
            for node in 0..3 {
                if bench.is_wanted(node) {
                    bench.up_as(node, hello);
                    is_busy = true;
                }
                while let Some(command) = bench.next_command(node) {
                    is_busy = true;
                    bench.reply(node, &says(&command));
                }
            }
        }
        match bench.client.poll_timeout().map(|due| due.at).filter(|due| *due <= at(end)) {
            Some(due) => bench.until(due),
            None => break,
        }
    }
    bench.at(end);
}

fn lost(told: &[Event], lock: LockId) -> Option<LostReason> {
    told.iter().find_map(|event| match event {
        Event::Lost { lock: of, reason } if *of == lock => Some(*reason),
        _ => None,
    })
}

/// A lock was held and could not be released: neither `DELEX` nor `EVAL` is allowed.
fn without_release() -> Bench {
    let mut bench = Bench::new(1);
    bench.at(1_000);
    let lock = bench.hold("orders");
    bench.forget();
    bench.release(lock);
    assert_eq!(bench.sent(0), ["DELEX orders IFEQ T1"]);
    bench.reply(0, NO_DELEX);
    assert_eq!(bench.sent(0), ["EVAL release 1 orders T1"]);
    bench.reply(0, NO_EVAL);
    bench.forget();
    bench
}

#[test]
fn r22_what_could_not_be_released_is_not_set_and_the_right_that_would_help_is_named() {
    let mut bench = without_release();
    let NodeState::Unusable(fault) = state(&bench) else { panic!("{:?}", state(&bench)) };
    assert!(fault.to_string().contains("`+delex`"), "not `+eval`, which nobody needs here: {fault}");
    let request = bench.request("invoices").wait(Duration::MAX);
    bench.ask(request);
    assert_eq!(bench.sent(0), ["DELEX invoices IFEQ T2"]);
    bench.reply(0, NO_DELEX);
    // A script would do as well, and sets nothing where it may not run.
    assert_eq!(bench.sent(0), ["EVAL first-set 1 invoices T2 10000"]);
    bench.reply(0, NO_EVAL);
    let error = bench.acquire_failed();
    assert!(matches!(error.nodes[0].outcome, NodeOutcome::Failed(_)), "{error:?}");
    assert!(error.to_string().contains("`+delex`"), "{error}");
}

#[test]
fn r22_the_same_right_is_named_while_a_release_is_tried_again() {
    let mut bench = without_release();
    let due = bench.client.poll_timeout().unwrap();
    bench.until(due.at);
    assert_eq!(bench.sent(0), ["DELEX orders IFEQ T1"]);
    bench.try_acquire("invoices");
    assert_eq!(bench.sent(0), ["DELEX invoices IFEQ T2"]);
    bench.reply(0, NO_DELEX);
    bench.reply(0, NO_DELEX);
    assert_eq!(bench.sent(0), ["EVAL release 1 orders T1", "EVAL first-set 1 invoices T2 10000"]);
    bench.reply(0, NO_EVAL);
    bench.reply(0, NO_EVAL);
    let error = bench.acquire_failed();
    assert!(error.to_string().contains("`+delex`"), "{error}");
    let NodeState::Unusable(fault) = state(&bench) else { panic!("{:?}", state(&bench)) };
    assert!(fault.to_string().contains("`+delex`"), "{fault}");
}

#[test]
fn r22_a_right_that_is_back_is_used_at_once_on_the_connection_that_stands() {
    let mut bench = without_release();
    bench.try_acquire("invoices");
    assert_eq!(bench.sent(0), ["DELEX invoices IFEQ T2"]);
    bench.reply(0, ZERO);
    assert_eq!(bench.sent(0), ["SET invoices T2 NX PX 10000"]);
    bench.reply(0, OK);
    let (lock, _) = bench.acquired();
    assert_eq!(state(&bench), NodeState::Ready);
    assert!(bench.notices().contains(&Event::NodeUp { node: node(0) }));
    bench.forget();
    bench.release(lock);
    assert_eq!(bench.sent(0), ["DELEX invoices IFEQ T2"]);
    bench.reply(0, ONE);
    assert_eq!(bench.released(), ReleaseOutcome::Released);
    bench.hold("orders");
    assert_eq!(bench.disconnects(0), 0);
}

#[test]
fn r22_an_attempt_that_ends_during_the_trial_sets_nothing() {
    let mut bench = without_release();
    let operation = bench.try_acquire("invoices");
    bench.cancel(operation);
    bench.forget();
    bench.reply(0, ZERO);
    assert_eq!(bench.sent(0), [""; 0]);
}

#[test]
fn r22_a_script_takes_the_place_of_a_command_for_as_long_as_that_is_not_allowed() {
    let mut bench = Bench::new(1);
    let release = |bench: &mut Bench, refusal: Option<&[u8]>| {
        let lock = bench.hold("orders");
        bench.forget();
        bench.release(lock);
        if let Some(refusal) = refusal {
            bench.reply(0, refusal);
        }
        bench.reply(0, ONE);
        assert_eq!(bench.released(), ReleaseOutcome::Released);
        bench.sent(0).last().unwrap().split(' ').next().unwrap().to_string()
    };
    assert_eq!(release(&mut bench, Some(NO_DELEX)), "EVAL");
    assert_eq!(release(&mut bench, None), "EVAL", "not asked for each lock");
    bench.at(2_000);
    assert_eq!(release(&mut bench, None), "DELEX", "the right may be there by now");
}

#[test]
fn r22_a_refused_release_stops_no_extension() {
    let mut bench = Bench::new(3);
    bench.at(1_000);
    let (held, other) = (bench.hold("orders"), bench.hold("invoices"));
    bench.release(other);
    for node in 0..3 {
        bench.reply(node, NO_DELEX);
        bench.reply(node, NO_EVAL);
    }
    bench.told();
    bench.forget();
    bench.extend(held, 10_000);
    assert_eq!(bench.sent_to_all(), ["SET orders T1 IFEQ T1 PX 10000"]);
}

#[test]
fn r22_a_refused_extension_stops_neither_the_next_one_nor_new_locks() {
    let mut bench = Bench::new(1);
    let lock = bench.hold("orders");
    for _ in 0..2 {
        bench.forget();
        bench.extend(lock, 10_000);
        assert_eq!(bench.sent(0), ["SET orders T1 IFEQ T1 PX 10000"]);
        bench.reply(0, NO_SET);
        assert_eq!(bench.sent(0), ["EVAL extend 1 orders T1 10000"]);
        bench.reply(0, NO_EVAL);
        let error = bench.extend_failed();
        assert!(error.to_string().contains("`+set`"), "{error}");
    }
    bench.hold("invoices");
}

#[test]
fn r22_where_releases_are_scripts_a_lock_is_set_by_who_may_run_them() {
    for (says, first) in [
        (REDIS_7, "EVAL first-set 1 orders T1 10000 1"),
        // It extends without a script.
        (VALKEY_8_1, "EVAL first-set 1 orders T1 10000"),
    ] {
        let mut bench = Bench::of(1, says);
        let request = bench.request("orders").wait(Duration::MAX);
        bench.ask(request);
        assert_eq!(bench.sent(0), [first]);
        bench.reply(0, NO_EVAL);
        let error = bench.acquire_failed();
        assert!(error.to_string().contains("`+eval`"), "{error}");
        bench.reply(0, NO_EVAL); // the release of what was not set
        bench.forget();
        let lock = bench.hold("orders");
        bench.release(lock);
        bench.reply(0, ONE);
        bench.forget();
        bench.try_acquire("orders");
        assert_eq!(bench.sent(0), ["SET orders T3 NX PX 10000"], "once a connection");
    }
}

// ---- users who may touch some keys only ----

/// What a node answers to a command.
type Answers = fn(&str) -> Vec<u8>;

/// A user with the least rights that Redis 8.4 needs, and the keys `~lock:*`.
fn least_rights(command: &str) -> Vec<u8> {
    let words: Vec<&str> = command.split(' ').collect();
    match words[0] {
        "EVAL" => NO_EVAL.to_vec(),
        "SET" | "DELEX" if !words[1].starts_with("lock:") => {
            b"-NOPERM No permissions to access a key\r\n".to_vec()
        }
        "SET" => OK.to_vec(),
        "DELEX" => ONE.to_vec(),
        other => panic!("{other}"),
    }
}

/// The same with all rights that Redis 7 needs.
fn all_rights(command: &str) -> Vec<u8> {
    let words: Vec<&str> = command.split(' ').collect();
    let key = if words[0] == "EVAL" { words[3] } else { words[1] };
    match words[0] {
        _ if !key.starts_with("lock:") => {
            b"-NOPERM this user has no permissions to access one of the keys used as arguments\r\n".to_vec()
        }
        "EVAL" => ONE.to_vec(),
        _ => OK.to_vec(),
    }
}

#[test]
fn r22_a_key_or_a_command_that_is_forbidden_costs_no_other_lock() {
    let several = || AcquireRequest::all(["lock:b", "lock:c"], [7; 16]).try_once();
    let typo = || AcquireRequest::new("b", [7; 16]).try_once();
    let table: [(Says, Answers, AcquireRequest); 3] = [
        (REDIS_8_4, least_rights, typo()),
        (REDIS_7, all_rights, typo()),
        (REDIS_8_4, least_rights, several()),
    ];
    for (says, rights, request) in table {
        let mut bench = Bench::of(3, says);
        let held = bench.request("lock:a").auto_renew(Duration::MAX);
        let held = bench.hold_by(held);
        serve(&mut bench, 20_000, says, rights);
        bench.told();
        bench.ask(request);
        serve(&mut bench, 40_000, says, rights);
        assert_eq!(lost(&bench.told(), held), None);
        assert!(bench.is_held(held));
        assert_eq!(state(&bench), NodeState::Ready);
        bench.release(held);
        serve(&mut bench, 41_000, says, rights);
        assert_eq!(bench.released(), ReleaseOutcome::Released);
        assert_eq!(bench.disconnects(0), 0);
    }
}
