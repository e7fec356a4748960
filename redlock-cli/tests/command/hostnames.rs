//! The subcommands work with every hostname that `acquire` works with.

use std::net::Ipv6Addr;
use std::time::Duration;

use redlock_sim::{Condition, Dialect, Server, TcpNode};
use redlock_test::{assert_contains, requires};

use crate::support::{in_parallel, outcome, redlock};

/// Runs a subcommand that must succeed on the node's port of `localhost`, and returns its output.
#[track_caller]
fn on_localhost(node: &TcpNode, line: &str) -> String {
    let port = node.addr().port();
    let outcome = outcome(redlock(&format!("{line} --node redis://localhost:{port}")));
    outcome.assert_code(0);
    outcome.stdout
}

#[requires(ipv6)]
#[test]
fn an_unusable_first_address_is_skipped() {
    let faults: [fn(&mut Server); 3] = [
        |server| server.mute(true),
        |server| server.set_condition(Some(Condition::Readonly)),
        |server| server.set_condition(Some(Condition::Loading)),
    ];

    in_parallel(faults, |fault| {
        let first = TcpNode::start(Server::new(Dialect::Valkey9, 1)).unwrap();
        first.with(|server, _| fault(server));
        let address = (Ipv6Addr::LOCALHOST, first.addr().port()).into();
        let second = TcpNode::start_at(address, Server::new(Dialect::Valkey9, 2)).unwrap();
        on_localhost(&first, "acquire job");

        assert_contains!(on_localhost(&first, "status job --timeout 1s"), "held by");
        assert_contains!(on_localhost(&first, "list --timeout 1s"), "job");
        on_localhost(&first, "unlock --force --yes job --timeout 1s");

        assert!(second.with(|server, now| server.keys(now).is_empty()));
    });
}

#[requires(ipv6)]
#[test]
fn a_first_address_that_cannot_save_is_still_read() {
    let first = TcpNode::start(Server::new(Dialect::Valkey9, 1)).unwrap();
    on_localhost(&first, "acquire job");
    first.with(|server, _| server.set_condition(Some(Condition::Misconf)));
    let address = (Ipv6Addr::LOCALHOST, first.addr().port()).into();
    let _second = TcpNode::start_at(address, Server::new(Dialect::Valkey9, 2)).unwrap();

    assert_contains!(on_localhost(&first, "status job"), "held by");
    assert_contains!(on_localhost(&first, "list"), "job");
}

#[requires(ipv6)]
#[test]
fn a_primary_that_hangs_is_reported_instead_of_its_replica() {
    let hang: fn(&mut Server) = |server| server.mute(true);
    let follow: fn(&mut Server) = |server| server.set_condition(Some(Condition::Readonly));

    in_parallel([(hang, follow), (follow, hang)], |(on_first, on_second)| {
        let first = TcpNode::start(Server::new(Dialect::Valkey9, 1)).unwrap();
        let port = first.addr().port();
        let address = (Ipv6Addr::LOCALHOST, port).into();
        let second = TcpNode::start_at(address, Server::new(Dialect::Valkey9, 2)).unwrap();
        first.with(|server, _| on_first(server));
        second.with(|server, _| on_second(server));

        let outcome = outcome(redlock(&format!(
            "status job --node redis://localhost:{port}"
        )));

        outcome.assert_code(69);
        outcome.assert_stdout_contains("timed out");
    });
}

/// Both servers could grant the same lock once the first is promoted or accepts the login.
#[requires(ipv6)]
#[test]
fn a_first_address_is_not_skipped_by_check_or_after_a_refused_login() {
    let mut replica = Server::new(Dialect::Valkey9, 1);
    replica.set_condition(Some(Condition::Readonly));
    let protected = Server::new(Dialect::Valkey9, 1).with_password("sesame");

    for (server, line, fault) in [
        (replica, "check", "replica"),
        (protected, "status job", "password"),
    ] {
        let first = TcpNode::start(server).unwrap();
        let port = first.addr().port();
        let address = (Ipv6Addr::LOCALHOST, port).into();
        let _second = TcpNode::start_at(address, Server::new(Dialect::Valkey9, 2)).unwrap();

        let outcome = outcome(redlock(&format!("{line} --node redis://localhost:{port}")));

        outcome.assert_code(69);
        assert_contains!(format!("{outcome:?}"), fault);
    }
}

/// To a lock client, a slow lookup and a late handshake are the same.
#[test]
fn a_token_can_be_used_if_connecting_outlasts_the_retry_window() {
    const DELAY: Duration = Duration::from_secs(6);

    in_parallel(["extend", "release"], |subcommand| {
        let node = TcpNode::start(Server::new(Dialect::Valkey9, 1)).unwrap();
        let token = on_localhost(&node, "acquire job");

        node.with(|server, now| server.pause_for(DELAY, now));

        on_localhost(&node, &format!("{subcommand} {token}"));
    });
}
