//! Application data and split votes are no busy locks (R35).

use crate::harness::{Harness, NIL, OK, WorldExt, ZERO, ms, node, world_with_servers};
use redlock_core::election::Candidate;
use redlock_core::error::AcquireErrorKind;
use redlock_core::{AcquireRequest, Config, Event};
use redlock_sim::topology::host;
use redlock_sim::{Dialect, Link, World};
use std::assert_matches;
use std::time::Duration;

/// Returns a world in which `job` is application data, and the configuration of its client.
fn world_with_data(nodes: usize, wake_ups: bool) -> (World, Config) {
    let mut world = world_with_servers(0, nodes, Dialect::Redis7);
    for server in 0..nodes {
        world.with_server(server, |server, now| server.put(b"job", b"data", None, now));
    }

    let config = Config::builder().nodes((0..nodes).map(host));
    let config = config.wake_ups(wake_ups).build().unwrap();
    world.add_client(config.clone());
    world.run_for(ms(3_000));
    (world, config)
}

fn failure(world: &mut World, request: AcquireRequest) -> AcquireErrorKind {
    world.acquire(0, request);
    let has_failed = |event: &Event| matches!(event, Event::AcquireFailed { .. });
    match world.wait_for(0, ms(20_000), has_failed) {
        Some((_, Event::AcquireFailed { error, .. })) => error.kind,
        other => panic!("{other:?}"),
    }
}

#[test]
fn r35_key_without_a_ttl_is_its_own_error() {
    for (nodes, wake_ups) in [(1, true), (1, false), (3, true), (3, false)] {
        for wait in [Duration::ZERO, ms(1_000)] {
            let (mut world, _) = world_with_data(nodes, wake_ups);
            let request = world.request("job").wait(wait);
            let kind = failure(&mut world, request);
            assert_eq!(kind, AcquireErrorKind::KeyWithoutTtl, "{nodes} {wait:?}");
        }
    }
}

#[test]
fn r35_wait_reports_a_key_without_a_ttl_and_continues() {
    for wake_ups in [true, false] {
        let (mut world, _) = world_with_data(3, wake_ups);
        let request = world.request("job").wait(Duration::MAX);
        world.acquire(0, request);
        world.run_for(ms(30_000));

        let mut causes = Vec::new();
        for event in world.take_untimed_events(0) {
            match event {
                Event::WaitCauseChanged { error, .. } => causes.push(error.kind),
                Event::AcquireFailed { error, .. } => panic!("{error}"),
                _ => {}
            }
        }
        assert_eq!(causes, [AcquireErrorKind::KeyWithoutTtl], "{wake_ups}");
    }
}

#[test]
fn r35_polling_wait_reports_each_change_between_data_and_a_holder() {
    let (mut world, _) = world_with_data(1, false);
    let request = world.request("job").wait(Duration::MAX);
    world.acquire(0, request);

    let data = (None, AcquireErrorKind::KeyWithoutTtl);
    let holder = (Some(ms(60_000)), AcquireErrorKind::Contended);
    for (ttl, expected) in [data.clone(), holder, data] {
        world.with_server(0, |server, now| server.put(b"job", b"other", ttl, now));
        world.run_for(ms(30_000));

        let cause = |event| match event {
            Event::WaitCauseChanged { error, .. } => Some(error.kind),
            _ => None,
        };
        let events = world.take_untimed_events(0);
        let causes: Vec<_> = events.into_iter().filter_map(cause).collect();
        assert_eq!(causes, [expected]);
    }
}

#[test]
fn r35_key_without_a_ttl_ends_a_campaign() {
    for wake_ups in [true, false] {
        let (mut world, config) = world_with_data(3, wake_ups);
        let request = world.request("job");
        let campaign = Candidate::new(&config).campaign(request, world.local_now(0));

        let kind = failure(&mut world, campaign.unwrap());
        assert_eq!(kind, AcquireErrorKind::KeyWithoutTtl, "{wake_ups}");
    }
}

/// Each client is near one of three nodes, and gets it in every attempt.
#[test]
fn r35_distant_contenders_never_all_find_a_free_lock_busy() {
    let mut split_votes = 0;

    for (seed, latency) in (0..60).zip([75, 140, 200].into_iter().cycle()) {
        let mut world = world_with_servers(seed, 3, Dialect::Redis7);
        for client in 0..3 {
            for index in (0..3).filter(|index| usize::from(*index) != client) {
                let link = Link {
                    latency: ms(latency),
                    ..Link::default()
                };
                world.set_link(client, node(index), link);
            }
        }
        world.add_clients(3, Config::builder().nodes((0..3).map(host)));
        world.run_for(ms(5_000));

        for client in 0..3 {
            let request = world.request("job").try_once();
            world.acquire(client, request);
        }
        world.run_for(ms(5_000));

        let mut busy = 0;
        for event in (0..3).flat_map(|client| world.take_untimed_events(client)) {
            if let Event::AcquireFailed { error, .. } = event {
                busy += usize::from(error.is_contended());
                split_votes += usize::from(error.kind == AcquireErrorKind::SplitVote);
            }
        }
        assert!(busy < 3, "seed {seed}");
    }
    assert!(split_votes > 0);
}

/// Two rivals shared the nodes in the first attempt. Each of them can have had the same replies in
/// the opposite order, so all would skip their work.
#[test]
fn r35_polling_wait_that_ends_in_a_split_vote_is_not_busy_because_of_earlier_refusals() {
    let mut harness = Harness::with(2, |config| {
        config.wake_ups(false).retry_delay(ms(2_000), ms(2_000))
    });
    let request = harness.request("job").wait(ms(1_000));
    harness.acquire(request);
    harness.reply_all(NIL);
    harness.reply_all(ZERO);

    harness.advance_to(1_000);
    harness.reply(0, OK);
    harness.reply(1, NIL);

    let error = harness.acquire_failed_after_pttl(1, b":5000\r\n");
    assert_eq!(error.kind, AcquireErrorKind::SplitVote, "{error}");
}

#[test]
fn r12_name_that_can_collide_with_the_keys_of_another_lock_is_invalid() {
    let (mut world, _) = world_with_data(1, true);

    for name in ["a:redlock-readers", "a:redlock-waiting", "{a}:"] {
        let request = world.request(name);
        let kind = failure(&mut world, request);
        assert_matches!(kind, AcquireErrorKind::Invalid(_), "{name}: {kind}");
    }

    for name in ["a:", "{a}:b", "{a}b:", "redlock-readers"] {
        let request = world.request(name);
        world.acquire(0, request);
        crate::harness::granted(&mut world, 0, 100);
    }
}
