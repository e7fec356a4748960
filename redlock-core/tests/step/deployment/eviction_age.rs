//! An eviction is dated once, so that an old one refuses no lock (R37).

use super::eviction::{NAME, assert_evicted, evict, evicting, infos};
use super::*;
use crate::harness::{granted, result_within};
use redlock_core::NodeId;
use redlock_core::error::{NodeFault, NodeOutcome};
use redlock_core::status::NodeState;
use redlock_sim::Memory;
use redlock_test::assert_contains;
use std::assert_matches;

const KEY: &[u8] = b"redlock:evicted:redlock-promoted";

/// Each deployment in which server 0 stores [`NAME`], with its URL.
fn deployments() -> [(Deployment, &'static str); 3] {
    [
        (evicting(Deployment::one_server()), "s0"),
        (evicting(Deployment::cluster()), "s1"),
        (evicting(Deployment::group()), GROUP),
    ]
}

fn lock_for_a_minute(net: &mut Deployment, client: usize) -> Result<LockId, AcquireError> {
    net.start(client, NAME, |request| request.at_least(ms(60_000)));
    net.acquired(client)
}

fn state(net: &Deployment, client: usize) -> NodeState {
    let client = net.world.client(client).unwrap();
    client.node(NodeId::new(0)).unwrap().state
}

#[test]
fn r37_first_client_dates_an_eviction_for_later_ones() {
    for (mut net, url) in deployments() {
        evict(&mut net);
        net.run(600_000);
        let first = net.connect(url);
        assert_evicted(&lock_for_a_minute(&mut net, first).unwrap_err());

        net.run(55_000);
        let early = net.connect(url);
        assert_evicted(&lock_for_a_minute(&mut net, early).unwrap_err());

        net.run(5_000);
        let later = net.connect(url);
        lock_for_a_minute(&mut net, later).unwrap();
    }
}

#[test]
fn r37_idle_client_dates_an_eviction_for_itself_and_for_new_ones() {
    for (mut net, url) in deployments() {
        let idle = net.connect(url);
        evict(&mut net);
        net.run(22_000);

        let new = net.connect(url);
        net.lock_job(idle, NAME).unwrap();
        net.lock_job(new, "{b}other").unwrap();
    }
}

#[test]
fn r37_date_of_an_earlier_count_does_not_cover_a_later_eviction() {
    let mut net = evicting(Deployment::one_server());
    evict(&mut net);
    let first = net.connect("s0");
    net.world.pause_client(first);
    net.run(60_000);

    // The eviction spares the key.
    let now = net.world.now();
    let server = &net.world.servers()[0];
    let value = server.value(KEY, now).unwrap().to_vec();
    let ttl = ms(server.pttl(KEY, now).unwrap().try_into().unwrap());
    evict(&mut net);
    net.server(0, |server, now| server.put(KEY, &value, Some(ttl), now));

    let later = net.connect("s0");
    assert_evicted(&net.lock_job(later, NAME).unwrap_err());
}

#[test]
fn r37_running_client_keeps_the_date_that_another_has_stored() {
    let mut net = evicting(Deployment::one_server());
    net.connect("s0");
    evict(&mut net);
    net.connect("s0");

    // The running client reads the count 10 s after the new one has dated it.
    net.run(10_500);
    let later = net.connect("s0");
    net.lock_job(later, NAME).unwrap();
}

#[test]
fn r37_only_a_server_that_can_evict_gets_idle_traffic_and_none_gets_a_key() {
    for (can_evict, url, requests) in [
        (true, "s0", 2 * 6),
        (false, "s0", 0),
        (true, "redis://s0?eviction=allow", 0),
        (true, "redis://s0?guard=off", 0),
    ] {
        let mut net = Deployment::one_server();
        net.server(0, |server, _| server.set_evicting(can_evict));
        net.connect(url);

        let before = infos(&net);
        net.run(65_000);
        assert_eq!(infos(&net) - before, requests, "{can_evict}, {url}");
        assert_eq!(net.keyed(0), 0);
    }
}

#[test]
fn r37_idle_client_follows_a_policy_that_is_set_later() {
    let mut net = Deployment::one_server();
    let client = net.connect("s0");
    net.run(60_000);
    net.server(0, |server, _| server.set_evicting(true));
    let lock = net.lock(client, NAME).unwrap();
    net.release(client, lock);

    evict(&mut net);
    net.run(22_000);
    net.lock_job(client, NAME).unwrap();
}

#[test]
fn r37_eviction_counts_although_the_policy_has_changed_since() {
    let mut net = evicting(Deployment::one_server());
    let client = net.connect("s0");
    net.run(9_000);
    evict(&mut net);
    net.server(0, |server, _| server.set_evicting(false));

    net.run(2_000);
    assert_evicted(&net.lock(client, NAME).unwrap_err());
}

/// The refusal advises `noeviction`, which brings no lock back.
#[test]
fn r37_stored_date_counts_although_the_policy_has_changed_since() {
    for (mut net, url) in deployments() {
        evict(&mut net);
        let first = net.connect(url);
        net.world.crash_client(first);
        net.server(0, |server, _| server.set_evicting(false));

        net.run(55_000);
        let early = net.connect(url);
        assert_evicted(&lock_for_a_minute(&mut net, early).unwrap_err());

        net.run(12_000);
        let later = net.connect(url);
        lock_for_a_minute(&mut net, later).unwrap();
    }
}

/// A cache goes on evicting until its operator has changed the policy.
#[test]
fn r37_date_of_an_earlier_count_is_replaced_although_the_policy_has_changed_since() {
    let mut net = evicting(Deployment::one_server());
    evict(&mut net);
    let first = net.connect("s0");
    net.world.crash_client(first);
    net.run(60_000);

    net.server(0, |server, now| {
        server.put(b"cached", b"value", Some(ms(60_000)), now);
        assert_eq!(server.evict_some(now, |key| key != KEY), 1);
        server.set_evicting(false);
    });
    let early = net.connect("s0");
    assert_evicted(&net.lock_job(early, NAME).unwrap_err());

    net.run(12_000);
    let later = net.connect("s0");
    net.lock_job(later, NAME).unwrap();
}

#[test]
fn r37_server_that_cannot_evict_needs_no_guard_without_a_readable_date() {
    for denied in [None, Some("GET"), Some("PTTL")] {
        let mut net = evicting(Deployment::one_server());
        evict(&mut net);
        let first = net.connect("s0");
        net.world.crash_client(first);
        net.server(0, |server, _| server.set_evicting(false));
        match denied {
            Some(command) => net.deny(&format!("{command} *:evicted:redlock-promoted")),
            None => assert!(net.server(0, |server, now| server.remove(KEY, now))),
        }

        // The first client must not store a date for the second.
        for name in ["first", "second"] {
            let client = net.connect("s0");
            net.lock_job(client, name).unwrap();
        }
    }
}

#[test]
fn r37_eviction_between_two_connections_counts_although_the_policy_has_changed_since() {
    let mut net = evicting(Deployment::one_server());
    let client = net.connect("s0");
    net.run(2_000);
    evict(&mut net);
    net.server(0, |server, _| {
        server.set_evicting(false);
        server.kill_sessions();
    });

    net.run(1_000);
    assert_evicted(&net.lock(client, NAME).unwrap_err());
}

/// Returns a client of a durable server that has evicted one key ten minutes ago.
fn client_after_old_eviction() -> (Deployment, usize) {
    let mut net = evicting(Deployment::one_server());
    evict(&mut net);
    let client = net.connect("redis://s0?durable=true");
    net.run(600_000);
    (net, client)
}

#[test]
fn r37_restart_after_an_old_eviction_is_no_eviction() {
    let (mut net, client) = client_after_old_eviction();
    net.server(0, |server, now| server.restart(Memory::Keep, now));

    net.run(1_000);
    lock_for_a_minute(&mut net, client).unwrap();
}

#[test]
fn r37_failover_after_an_old_eviction_is_no_eviction() {
    let mut net = evicting(Deployment::group());
    net.server(1, |server, _| server.set_evicting(true));
    evict(&mut net);
    let client = net.connect(GROUP);
    net.run(600_000);

    guard::crash_group_primary(&mut net);
    net.run(12_000);
    net.start(client, NAME, |it| {
        it.at_least(ms(60_000)).max_hold(Duration::MAX)
    });
    net.acquired(client).unwrap();
}

#[test]
fn r37_equal_count_of_another_process_is_an_eviction() {
    let (mut net, client) = client_after_old_eviction();
    net.server(0, |server, now| {
        server.restart(Memory::Keep, now);
        assert_eq!(server.evict(now), 1);
    });

    net.run(1_000);
    assert_evicted(&net.lock(client, NAME).unwrap_err());
}

#[test]
fn r37_higher_count_of_another_server_is_no_eviction() {
    let mut net = Deployment::group();
    net.server(1, |server, now| {
        server.set_evicting(true);
        server.put(b"cached", b"value", Some(ms(60_000)), now);
        assert!(server.evict(now) > 0);
        server.set_evicting(false);
    });
    let client = net.connect(GROUP);

    guard::crash_group_primary(&mut net);
    net.start(client, NAME, |it| it.at_least(ms(600_000)).wait(ms(25_000)));
    granted(&mut net.world, client, 25_000);
}

#[test]
fn r37_user_that_cannot_date_an_eviction_waits_and_learns_the_rules() {
    let mut net = evicting(Deployment::one_server());
    evict(&mut net);
    net.deny("GET");

    for name in ["first", "second"] {
        let client = net.connect("s0");
        let error = net.lock_job(client, name).unwrap_err();
        assert_matches!(
            error.nodes[0].outcome,
            NodeOutcome::Unsent(NodeFault::UndatedEviction { .. })
        );
        assert_contains!(error, "each new client counts again");
        assert_contains!(error, "~redlock:*");

        net.start(client, name, |request| request);
        granted(&mut net.world, client, 12_000);
    }
}

#[test]
fn r37_eviction_stays_undated_if_its_key_cannot_be_written() {
    let mut net = evicting(Deployment::one_server());
    evict(&mut net);
    net.server(0, |server, _| server.fail_next("SET", "NOPERM denied"));

    let client = net.connect("s0");
    let error = net.lock_job(client, NAME).unwrap_err();
    assert_contains!(error, "each new client counts again");
}

#[test]
fn r37_unchanged_count_does_not_read_the_key_again() {
    let mut net = evicting(Deployment::one_server());
    evict(&mut net);
    net.connect("s0");

    let before = net.keyed(0);
    net.run(60_000);
    assert_eq!(net.keyed(0), before);
}

#[test]
fn r37_shorter_lock_waits_as_long_as_after_a_restart() {
    for (guard, period) in [(None, 10_000), (Some(30_000), 30_000)] {
        let mut net = evicting(Deployment::one_server());
        net.run(60_000);
        let mut config = Config::builder().node("s0");
        if let Some(guard) = guard {
            config = config.restart_guard(ms(guard));
        }
        let client = net.connect_with(config).unwrap();
        evict(&mut net);

        let start = net.world.now();
        net.start(client, NAME, |it| it.ttl(ms(1_000)).wait(ms(60_000)));
        granted(&mut net.world, client, period * 12 / 10);
        assert!(net.world.now() >= start + ms(period));
    }
}

/// The key of the host that has run the job always expires before this quarantine ends.
#[test]
fn r37_default_wait_of_a_job_does_not_outlast_an_eviction() {
    for (at_least, age, is_granted) in [(60_000, 45_000, false), (15_000, 0, true)] {
        let mut net = evicting(Deployment::one_server());
        evict(&mut net);
        net.connect("s0");
        net.run(age);

        let client = net.connect("s0");
        let request = AcquireRequest::new(NAME, net.world.entropy());
        net.world.acquire(client, request.at_least(ms(at_least)));
        assert_eq!(
            result_within(&mut net.world, client, 40_000).is_ok(),
            is_granted
        );
    }
}

#[test]
fn r37_status_and_events_show_the_quarantine_until_the_last_eviction_is_old() {
    let mut net = evicting(Deployment::one_server());
    let client = net.connect("s0");
    for _ in 0..5 {
        evict(&mut net);
        net.run(10_100);
        assert_matches!(state(&net, client), NodeState::Quarantined { .. });
    }

    let is_about_it = |event: &Event| {
        matches!(
            event,
            Event::NodeQuarantined { .. } | Event::QuarantineOver { .. }
        )
    };
    let events = Vec::from_iter(net.events(client).into_iter().filter(is_about_it));
    assert_matches!(events[..], [Event::NodeQuarantined { .. }]);

    net.run(11_000);
    assert_eq!(state(&net, client), NodeState::Ready);
    let events = Vec::from_iter(net.events(client).into_iter().filter(is_about_it));
    assert_matches!(events[..], [Event::QuarantineOver { .. }]);
}

#[test]
fn r37_moving_slots_keeps_the_date_and_adds_no_key() {
    let mut net = evicting(Deployment::cluster());
    evict(&mut net);
    net.connect("s1");
    net.run(12_000);

    for moved in 1..=20 {
        let shard_of = |slot: usize| if slot < moved { 1 } else { slot * 3 / 16_384 };
        net.perform(Step::AssignSlots((0..16_384).map(shard_of).collect()));

        let client = net.connect("s1");
        net.lock_job(client, &format!("{{b}}{moved}")).unwrap();
    }

    let keys = net.world.servers()[0].keys(net.world.now());
    let marks = keys
        .iter()
        .filter(|key| key.ends_with(b":redlock-promoted"));
    assert_eq!(marks.count(), 1);
}

#[test]
fn r37_running_client_dates_an_eviction_by_the_current_slot_map() {
    let mut net = evicting(Deployment::cluster());
    net.connect("s1");

    // Server 0 gets the slot for which new clients will name the key.
    let shard_of = |slot: usize| if slot < 9_000 { 0 } else { slot * 3 / 16_384 };
    net.perform(Step::AssignSlots((0..16_384).map(shard_of).collect()));
    net.run(11_000);
    evict(&mut net);
    net.run(22_000);

    let new = net.connect("s1");
    net.lock_job(new, NAME).unwrap();
}
