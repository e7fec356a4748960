//! Distant hosts that start together refuse each other, and then remove their keys. `--wait 0` must
//! not take those keys for a holder, or no host runs the job.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use redlock_sim::{Dialect, Server, TcpNode};

use crate::support::{Outcome, outcome, redlock};

const CRON_LINE: &str = "run --quiet --wait 0 --at-least 10m job -- echo ran";

/// What a rival does after it has first removed its key.
#[derive(Clone, Copy)]
enum Rival {
    GivesUp,
    Wins,
    KeepsSplitting,
}

/// Forwards one connection. The rival's key refuses the client, but is gone when the client asks
/// for its TTL.
fn relay(mut client: TcpStream, node: &TcpNode, rival: Rival) -> io::Result<()> {
    let mut upstream = TcpStream::connect(node.addr())?;
    let mut replies = upstream.try_clone()?;
    let mut to_client = client.try_clone()?;
    thread::spawn(move || io::copy(&mut replies, &mut to_client));

    let mut was_removed = false;
    let mut buffer = [0; 4_096];
    while let Ok(length @ 1..) = client.read(&mut buffer) {
        let request = &buffer[..length];
        let asks_for_ttl = String::from_utf8_lossy(request).contains("\r\nPTTL\r\n");

        node.with(|server, now| match (rival, was_removed, asks_for_ttl) {
            (Rival::GivesUp, true, _) => {}
            (Rival::Wins, true, _) | (_, _, false) => {
                server.put(b"job", b"rival", Some(Duration::from_secs(600)), now);
            }
            (_, _, true) => {
                server.remove(b"job", now);
            }
        });
        was_removed |= asks_for_ttl;
        upstream.write_all(request)?;
    }
    upstream.shutdown(Shutdown::Both)
}

/// Runs `redlock` on nodes that each have a rival's key.
fn contend(line: &str, node_count: u64, rival: Rival) -> Outcome {
    let mut urls = Vec::new();
    for seed in 1..=node_count {
        let node = TcpNode::start(Server::new(Dialect::Valkey9, seed)).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("redis://{}", listener.local_addr().unwrap());
        thread::spawn(move || relay(listener.accept()?.0, &node, rival));
        urls.push(url);
    }

    // On a busy machine, the default timeout can end before the client has asked for the TTL.
    let mut command = redlock(&line.replace("--wait", "--node-timeout 3s --wait"));
    command.env("REDLOCK_NODES", urls.join(","));
    outcome(command)
}

#[test]
fn the_lock_is_acquired_after_the_rivals_have_given_up() {
    for line in [CRON_LINE, "acquire --wait 0 job"] {
        let result = contend(line, 3, Rival::GivesUp);

        assert_eq!((result.code, &*result.stderr), (Some(0), ""), "{line}");
        assert_eq!(result.stdout.lines().count(), 1, "{result:?}");
    }
}

#[test]
fn a_short_job_is_not_repeated_on_one_node() {
    let result = contend("run --quiet --wait 0 job -- echo ran", 1, Rival::GivesUp);

    assert_eq!(
        (result.code, &*result.stdout, &*result.stderr),
        (Some(75), "", "")
    );
}

#[test]
fn a_job_runs_on_one_node_if_the_previous_period_ends_during_the_attempt() {
    let result = contend(CRON_LINE, 1, Rival::GivesUp);

    assert_eq!(
        (result.code, &*result.stdout, &*result.stderr),
        (Some(0), "ran\n", "")
    );
}

#[test]
fn a_job_is_skipped_on_one_node_if_a_rival_wins_the_new_period() {
    let result = contend(CRON_LINE, 1, Rival::Wins);

    assert_eq!(
        (result.code, &*result.stdout, &*result.stderr),
        (Some(75), "", "")
    );
}

#[test]
fn the_retries_end_once_a_rival_has_won() {
    let result = contend(CRON_LINE, 3, Rival::Wins);

    assert_eq!(
        (result.code, &*result.stdout, &*result.stderr),
        (Some(75), "", "")
    );
    assert!(result.took < Duration::from_secs(5), "{result:?}");
}

/// The test would time out before the 60 s for which this job retries an outage.
#[test]
fn a_lasting_split_ends_without_advice_to_shorten_at_least() {
    let result = contend(CRON_LINE, 3, Rival::KeepsSplitting);

    assert_eq!(
        (result.code, &*result.stdout, &*result.stderr),
        (Some(75), "", "")
    );
}
