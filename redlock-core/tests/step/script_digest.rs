//! Long scripts are sent in full once per connection, and by digest afterwards.

use redlock_core::AcquireRequest;

use crate::harness::*;

pub(crate) const NOSCRIPT: &[u8] = b"-NOSCRIPT No matching script. Please use EVAL.\r\n";

/// Returns the commands sent to node 0, up to the script's name.
fn scripts(harness: &mut Harness) -> Vec<String> {
    harness
        .sent(0)
        .iter()
        .map(|command| command.split(' ').take(2).collect::<Vec<_>>().join(" "))
        .collect()
}

fn acquire(harness: &mut Harness, resource: &str) -> redlock_core::OperationId {
    let request = harness.request(resource).wait(ms(0)).fenced();
    harness.acquire(request)
}

fn grant(harness: &mut Harness, command: &str) {
    assert_eq!(scripts(harness), [format!("{command} fenced-set")]);
    harness.reply_all(&counters(&[1]));
    harness.acquired();
}

/// Returns a client whose second fenced acquire is unanswered.
fn by_digest(nodes: u8) -> (Harness, redlock_core::OperationId) {
    let mut harness = Harness::of_kind(nodes, REDIS_7);
    acquire(&mut harness, "a");
    grant(&mut harness, "EVAL");
    let operation = acquire(&mut harness, "b");
    assert_eq!(scripts(&mut harness), ["EVALSHA fenced-set"]);
    (harness, operation)
}

#[test]
fn refused_digest_is_repeated_in_full() {
    for (error, later) in [
        (NOSCRIPT, "EVALSHA"),
        (
            b"-NOPERM this user has no permissions to run the 'evalsha' command\r\n",
            "EVAL",
        ),
        (b"-ERR unknown command 'EVALSHA'\r\n", "EVAL"),
    ] {
        let (mut harness, _) = by_digest(1);
        harness.reply(0, error);
        grant(&mut harness, "EVAL");
        for (resource, command) in [("c", "EVAL"), ("d", later)] {
            acquire(&mut harness, resource);
            grant(&mut harness, command);
        }
    }
}

/// The ACL rules for multi-key locks lack `+evalsha`. On a distant node, the repeat of a refused
/// digest would come after the node timeout.
#[test]
fn multi_key_acquire_is_always_sent_in_full() {
    let mut harness = Harness::of_kind(1, REDIS_7);
    for (resources, entropy) in [(["a", "b"], 1), (["c", "d"], 2)] {
        harness.acquire(AcquireRequest::all(resources, [entropy; 16]));
        assert_eq!(scripts(&mut harness), ["EVAL set-all", "EVAL check"]);
        harness.reply(0, PAIR_GRANTED);
        harness.acquired();
    }
}

#[test]
fn r7_refused_digest_is_dropped_after_release() {
    let (mut harness, operation) = by_digest(1);
    harness.cancel(operation);
    assert_eq!(scripts(&mut harness), ["EVAL release"]);
    harness.reply(0, &[NOSCRIPT, ZERO].concat());
    assert!(harness.sent(0).is_empty());
}

#[test]
fn r15_late_refusal_of_a_digest_is_repaired() {
    let (mut harness, _) = by_digest(3);
    for node in 1..3 {
        harness.reply(node, &counters(&[1]));
    }
    harness.acquired();
    harness.reply(0, NOSCRIPT);
    harness.advance_to(2);
    assert_eq!(scripts(&mut harness), ["EVAL fenced-repair"]);
}

/// The script may have set the key and raised the fence counter before it failed.
#[test]
fn script_that_has_started_is_not_repeated_in_full() {
    let (mut harness, _) = by_digest(1);
    harness.reply(0, b"-NOPERM denied script: on @user_script:1.\r\n");
    assert_eq!(scripts(&mut harness), ["EVAL release"]);
}
