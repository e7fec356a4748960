//! Servers that report a Redis version, but do not give all of its guarantees.

use super::*;
use crate::harness::Jobs;
use redlock_sim::{Imitation, Link};

fn imitation(product: Imitation) -> Deployment {
    let mut net = Deployment::new(|world| world.add_server(Dialect::Redis7));
    net.server(0, |server, _| server.imitate(product));
    net
}

/// Returns a request for each kind of lock on `a`.
fn kinds(world: &mut World) -> [AcquireRequest; 4] {
    [
        world.request("a"),
        world.request("a").fenced(),
        world.request("a").shared(),
        AcquireRequest::all(["a", "b"], world.entropy()),
    ]
}

fn log_in(net: &mut Deployment, client: usize) {
    net.client(client, |engine, now| {
        engine.set_credentials("", "new", now);
    });
}

#[test]
fn r22_new_credentials_keep_the_database_on_dragonfly() {
    let mut net = imitation(Imitation::Dragonfly);
    let [holder, rival] = ["redis://s0/1"; 2].map(|url| net.connect(url));
    let lock = net.lock(holder, "a").unwrap();

    // The first attempt is sent before `AUTH` is answered.
    log_in(&mut net, rival);
    net.exclude(rival, "a", 500);

    log_in(&mut net, holder);
    net.run(30_000);
    assert!(net.is_held(holder, lock));
    net.release(holder, lock);
}

#[test]
fn r22_no_reply_counts_after_a_refused_select() {
    let errors = ["NOPERM denied", "BUSY Redis is busy running a script."];
    for (error, replicas) in errors.into_iter().flat_map(|it| [(it, 0), (it, 2)]) {
        let mut net = Deployment::group();
        net.server(0, |server, _| server.imitate(Imitation::Dragonfly));
        let options = if replicas > 0 { "?replicas=2" } else { "" };
        let url = format!("redis://s0/1{options}");
        let [holder, rival] = [&url; 2].map(|url| net.connect(url));
        net.lock(holder, "a").unwrap();

        net.server(0, |server, _| server.fail_next("select", error));
        log_in(&mut net, rival);
        net.exclude(rival, "a", 3_000);

        net.lock(rival, "b").unwrap();
        let log = net.world.servers()[0].log();
        assert_eq!(log.iter().filter(|entry| entry.is("hello")).count(), 3);
    }
}

#[test]
fn r22_refused_select_matters_only_after_an_accepted_login() {
    let mut net = imitation(Imitation::Dragonfly);
    let [holder, rival] = ["redis://s0/1"; 2].map(|url| net.connect(url));
    let lock = net.lock(holder, "a").unwrap();
    let logins = |net: &Deployment| {
        let log = net.world.servers()[0].log();
        log.iter().filter(|entry| entry.is("hello")).count()
    };

    net.server(0, |server, _| {
        server.fail_next("auth", "WRONGPASS invalid username-password pair");
        server.fail_next("select", "BUSY Redis is busy running a script.");
    });
    log_in(&mut net, rival);
    net.exclude(rival, "a", 500);
    assert_eq!(logins(&net), 2, "the connection must stay");

    // The repeated login is accepted.
    net.server(0, |server, _| server.fail_next("select", "NOPERM denied"));
    net.exclude(rival, "a", 2_000);
    assert_eq!(logins(&net), 3);
    assert!(net.is_held(holder, lock));
}

#[test]
fn r22_new_credentials_need_no_select_for_database_0() {
    let mut net = imitation(Imitation::Dragonfly);
    net.deny("select");
    let client = net.connect("s0");

    log_in(&mut net, client);

    net.lock(client, "a").unwrap();
    let log = net.world.servers()[0].log();
    assert!(!log.iter().any(|entry| entry.is("select")));
}

#[test]
fn waiter_that_joins_just_before_the_release_is_served_at_once_on_dragonfly() {
    const HOLD: u64 = 100;

    // One of these arrivals puts the join right ahead of the release.
    for (kind, arrival) in (0..4).flat_map(|kind| (0..40).map(move |step| (kind, step))) {
        let mut net = imitation(Imitation::Dragonfly);
        let link = Link {
            latency: ms(1),
            jitter: Duration::ZERO,
            ..Link::default()
        };
        net.world.set_default_link(link);
        let [holder, waiter] = ["s0"; 2].map(|url| net.connect(url));
        let mut jobs = Jobs::new(net.world);

        let request = kinds(&mut jobs.world)[kind].clone();
        jobs.start(holder, request, ms(HOLD));
        jobs.run_for(ms(HOLD - 5) + Duration::from_micros(250) * arrival);
        let request = jobs.world.request("a").wait(ms(5_000));
        let job = jobs.start(waiter, request, Duration::ZERO);
        jobs.finish_within(ms(10_000));

        let waited = jobs.waited(job);
        assert!(waited < ms(20), "kind {kind}, step {arrival}: {waited:?}");
    }
}
