//! Names for single locks. The engine's step tests cover the queues, transfers and repairs.

use crate::adapter::{Adapter, Redlock};
use redlock_test::nodes::Backend;

per_adapter! {
    a_name_belongs_to_one_lock,
    a_nested_acquire_keeps_the_outer_name,
    every_term_has_the_candidates_name,
}

#[track_caller]
fn holder(redlock: &Redlock, resource: &str) -> String {
    redlock.holder(resource).unwrap().unwrap().name.unwrap()
}

fn a_name_belongs_to_one_lock(adapter: Adapter) {
    let nodes = Backend::Simulated.start(3);
    let builder = adapter.long_timeouts().client_name("service");
    let redlock = builder.connect_all(&nodes.urls());

    let _guards = [
        redlock.acquire("a").holder_name("request 7"),
        redlock.acquire_all(["b", "c"]).holder_name("both"),
        redlock.acquire_any(["c", "d"]).holder_name("slot"),
        redlock.acquire("e"),
    ]
    .map(|acquire| acquire.lock().unwrap());

    assert_eq!(
        ["a", "b", "c", "d", "e"].map(|resource| holder(&redlock, resource)),
        ["request-7", "both", "both", "slot", "service"]
    );
}

fn a_nested_acquire_keeps_the_outer_name(adapter: Adapter) {
    let nodes = Backend::Simulated.start(3);
    let redlock = adapter.long_timeouts().connect_all(&nodes.urls());
    let owner = redlock.reentrant();

    let outer = owner.acquire("a").holder_name("outer").lock().unwrap();
    let inner = owner.acquire("a").holder_name("inner").lock().unwrap();

    assert_eq!(inner.id(), outer.id());
    assert_eq!(holder(&redlock, "a"), "outer");
}

fn every_term_has_the_candidates_name(adapter: Adapter) {
    let nodes = Backend::Simulated.start(3);
    let redlock = adapter.long_timeouts().connect_all(&nodes.urls());
    let mut election = redlock.elect("leader").holder_name("10.0.0.7:8080");

    for _ in 0..2 {
        let term = election.campaign().unwrap();
        assert_eq!(holder(&redlock, "leader"), "10.0.0.7:8080");
        term.release().unwrap();
    }
}
