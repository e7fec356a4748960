//! Each error exposes its cause in its fields, and prints it once. All adapters use the same error
//! types.

use redlock_blocking::error::{
    AcquireErrorKind, BuildError, ConfigError, ExtendErrorKind, HoldError, NodeFault, NodeOutcome,
    NodeReport, find_acquire_error,
};
use redlock_blocking::{LostReason, Redlock};
use redlock_sim::{Condition, simulated_blocking};
use redlock_test::ms;
use redlock_test::nodes::Backend;
use std::assert_matches;
use std::error::Error;
use std::fmt::Display;

/// Asserts that `error` prints `cause` once, and has no source with which a reporter could repeat
/// it.
#[track_caller]
fn assert_prints_once(error: &dyn Error, cause: impl Display) {
    for text in [format!("{error}"), format!("{error:?}")] {
        assert_eq!(text.matches(&cause.to_string()).count(), 1, "{text}");
    }
    assert!(error.source().is_none(), "{error}");
}

#[track_caller]
fn only_fault(nodes: &[NodeReport]) -> &NodeFault {
    let [node] = nodes else { panic!("{nodes:?}") };
    let (NodeOutcome::Failed(fault) | NodeOutcome::Unsent(fault)) = &node.outcome else {
        panic!("{node}")
    };
    fault
}

#[test]
fn busy_and_unavailable_can_be_distinguished() {
    let (redlock, nodes): (Redlock, _) = simulated_blocking(1);
    let guard = redlock.acquire("x").ttl(ms(60_000)).lock().unwrap();
    let busy = redlock.try_acquire("x").hold(|_| ()).unwrap_err();
    assert!(find_acquire_error(&busy).unwrap().is_contended());

    nodes
        .node(0)
        .with(|server, _| server.set_condition(Some(Condition::Loading)));
    let unconfirmed = guard.extend(ms(60_000)).unwrap_err();
    assert_prints_once(&unconfirmed, only_fault(&unconfirmed.nodes));

    let invalid = guard.extend(ms(0)).unwrap_err();
    let ExtendErrorKind::Invalid(argument) = &invalid.kind else {
        panic!("{invalid}")
    };
    assert_prints_once(&invalid, argument);

    let unavailable = redlock.try_acquire("y").hold(|_| ()).unwrap_err();
    let acquire = find_acquire_error(&unavailable).unwrap();
    assert!(acquire.is_no_quorum(), "{acquire}");
    assert_prints_once(&unavailable, only_fault(&acquire.nodes));
}

#[test]
fn a_loss_exposes_its_reason() {
    const GONE: LostReason = LostReason::TokenGone;
    let (redlock, nodes): (Redlock, _) = simulated_blocking(1);
    let owner = redlock.reentrant();

    let mut kept = None;
    let held = owner.acquire("x").hold(|guard| {
        nodes.lose("x");
        let extend = guard.extend(ms(10_000)).unwrap_err();
        assert_eq!(extend.kind, ExtendErrorKind::Lost(GONE));
        assert_prints_once(&extend, GONE);

        let nested = owner.acquire("x").lock().unwrap_err();
        assert_eq!(nested.kind, AcquireErrorKind::Lost(GONE));
        assert_prints_once(&nested, GONE);
        kept = Some(guard.share());
    });

    let error = held.unwrap_err();
    assert_matches!(&error, HoldError::Lost { loss, is_finished: true } if loss.reason == GONE);
    assert_prints_once(&error, GONE);
    assert_eq!(find_acquire_error(&error), None);

    let loss = kept.unwrap().release().unwrap_err();
    assert!(loss.reason == GONE && loss.resources().eq([b"x"]), "{loss}");
    assert_prints_once(&loss, GONE);
}

#[test]
fn a_build_error_exposes_every_layer() {
    let error = Redlock::connect(["redis://localhost:port"]).unwrap_err();
    let BuildError::Config(config @ ConfigError::Address(address)) = &error else {
        panic!("{error}")
    };
    assert_prints_once(&error, address);
    assert!(config.source().is_none());

    let nodes = Backend::Simulated.start(1);
    let builder = Redlock::builder().nodes(nodes.urls());
    let error = builder.default_ttl(ms(0)).connect().unwrap_err();
    let BuildError::Config(ConfigError::DefaultTtl(argument)) = &error else {
        panic!("{error}")
    };
    assert_prints_once(&error, argument);

    nodes.set_password(0, "secret");
    let error = Redlock::connect(nodes.urls()).unwrap_err();
    let BuildError::Connect(quorum) = &error else {
        panic!("{error}")
    };
    let fault @ NodeFault::Login(reply) = only_fault(&quorum.nodes) else {
        panic!("{error}")
    };
    assert_prints_once(&error, reply);
    assert_prints_once(quorum, reply);
    assert!(fault.source().is_none());
}
