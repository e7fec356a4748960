//! Long scripts are sent in full once per connection, and by digest afterwards.

use crate::harness::*;

pub(crate) const NOSCRIPT: &[u8] = b"-NOSCRIPT No matching script. Please use EVAL.\r\n";

/// Returns the commands sent to node 0, up to the script's name.
fn scripts(bench: &mut Bench) -> Vec<String> {
    bench.sent(0).iter().map(|command| command.split(' ').take(2).collect::<Vec<_>>().join(" ")).collect()
}

fn acquire(bench: &mut Bench, resource: &str) -> redlock_core::OperationId {
    let request = bench.request(resource).wait(ms(0)).fenced();
    bench.ask(request)
}

fn grant(bench: &mut Bench, command: &str) {
    assert_eq!(scripts(bench), [format!("{command} fenced-set")]);
    bench.reply_all(&counters(&[1]));
    bench.acquired();
}

/// Returns a client whose second fenced acquire is unanswered.
fn by_digest(nodes: u8) -> (Bench, redlock_core::OperationId) {
    let mut bench = Bench::of(nodes, REDIS_7);
    acquire(&mut bench, "a");
    grant(&mut bench, "EVAL");
    let operation = acquire(&mut bench, "b");
    assert_eq!(scripts(&mut bench), ["EVALSHA fenced-set"]);
    (bench, operation)
}

#[test]
fn a_refused_digest_is_repeated_in_full_within_the_same_attempt() {
    for (error, later) in [
        (NOSCRIPT, "EVALSHA"),
        (b"-NOPERM this user has no permissions to run the 'evalsha' command\r\n", "EVAL"),
        (b"-ERR unknown command 'EVALSHA'\r\n", "EVAL"),
    ] {
        let (mut bench, _) = by_digest(1);
        bench.reply(0, error);
        grant(&mut bench, "EVAL");
        for (resource, command) in [("c", "EVAL"), ("d", later)] {
            acquire(&mut bench, resource);
            grant(&mut bench, command);
        }
    }
}

#[test]
fn r7_a_refused_digest_is_not_repeated_after_its_release() {
    let (mut bench, operation) = by_digest(1);
    bench.cancel(operation);
    assert_eq!(scripts(&mut bench), ["EVAL release"]);
    bench.reply(0, &[NOSCRIPT, ZERO].concat());
    assert!(bench.sent(0).is_empty());
}

#[test]
fn r15_a_node_that_refuses_the_digest_after_the_grant_is_repaired() {
    let (mut bench, _) = by_digest(3);
    (1..3).for_each(|node| bench.reply(node, &counters(&[1])));
    bench.acquired();
    bench.reply(0, NOSCRIPT);
    bench.at(2);
    assert_eq!(scripts(&mut bench), ["EVAL fenced-repair"]);
}
