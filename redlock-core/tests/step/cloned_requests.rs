//! A client that repeats a request does not repeat its lock token (R8).

use crate::harness::{Jobs, Repeat, WorldExt, ms, world_with_servers};
use redlock_core::{AcquireRequest, Config};
use redlock_sim::Dialect;
use redlock_sim::topology::host;

const HOLDER: usize = 0;
const RIVAL: usize = 1;

fn connect(nodes: usize) -> Jobs {
    let mut world = world_with_servers(0, nodes, Dialect::Redis7);
    world.add_clients(3, Config::builder().nodes((0..nodes).map(host)));
    world.run_for(ms(100));
    Jobs::new(world)
}

/// Holds `job` while a clone of its request is refused or released. A rival must find it busy.
fn assert_clone_leaves_the_lock(request: fn(&mut Jobs) -> AcquireRequest) {
    for nodes in [1, 3] {
        let mut jobs = connect(nodes);
        let request = request(&mut jobs).try_once();
        let first = jobs.start(HOLDER, request.clone(), ms(5_000));
        jobs.run_for(ms(100));
        jobs.start(HOLDER, request, ms(0));
        jobs.run_for(ms(1_000));

        let request = jobs.world.request("job").try_once();
        let rival = jobs.start(RIVAL, request, ms(0));
        jobs.run_for(ms(100));
        assert!(jobs.error(rival).is_contended());
        assert_eq!(jobs.holders("job"), [first]);
    }
}

#[test]
fn r8_refused_clone_leaves_the_held_key() {
    assert_clone_leaves_the_lock(|jobs| jobs.world.request("job"));
    assert_clone_leaves_the_lock(|jobs| jobs.world.request("job").fenced());
}

#[test]
fn r8_refused_clone_leaves_a_multi_key_lock() {
    assert_clone_leaves_the_lock(|jobs| AcquireRequest::all(["job", "b"], jobs.world.entropy()));
}

#[test]
fn r8_cloned_reader_releases_only_its_own_lease() {
    assert_clone_leaves_the_lock(|jobs| jobs.world.request("job").shared());
}

#[test]
fn r8_cloned_adoption_does_not_give_the_lock_back_to_its_token() {
    let mut jobs = connect(3);
    let request = jobs.world.request("job");
    let sender = jobs.start(RIVAL, request, ms(60_000));
    jobs.run_for(ms(100));
    let lock = jobs.grant(sender).lock;
    let token = jobs
        .world
        .with_client(RIVAL, |client, now| client.detach(lock, now));
    let token = token.unwrap().unwrap();

    let request = AcquireRequest::adopt(&token, jobs.world.entropy());
    let of_rival = request.clone().entropy(jobs.world.entropy());
    for (client, request) in [
        (HOLDER, request.clone()),
        (HOLDER, request),
        (RIVAL, of_rival),
    ] {
        jobs.start(client, request.try_once(), ms(60_000));
        jobs.run_for(ms(1_000));
    }
    assert_eq!(jobs.served, [sender, sender + 1]);
}

#[test]
fn r8_clones_take_different_slots_of_a_semaphore() {
    let mut jobs = connect(3);
    let request = AcquireRequest::all(["a", "b"], jobs.world.entropy()).try_once();
    for _ in 0..4 {
        jobs.start_any(HOLDER, request.clone(), ms(5_000));
        jobs.run_for(ms(100));
    }
    assert_eq!((jobs.holders("a"), jobs.holders("b")), (vec![0], vec![1]));
}

/// A queue reports only the start of the holder's token, which clones have in common.
#[test]
fn r8_clones_take_turns_with_other_clients_in_a_queue() {
    let mut jobs = connect(3);
    let request = jobs.world.request("job").wait(ms(5_000));
    jobs.start_loop(2, request, ms(10), Repeat::Pipelined);
    for client in [HOLDER, RIVAL] {
        let request = jobs.world.request("job").wait(ms(5_000));
        for _ in 0..20 {
            jobs.start(client, request.clone(), ms(10));
        }
    }

    jobs.run_for(ms(1_000));
    assert_eq!(jobs.grant_counts()[..2], [20, 20]);
}

#[test]
fn r8_clone_in_another_client_leaves_the_held_key() {
    let mut jobs = connect(1);
    let request = jobs.world.request("job").try_once();
    let first = jobs.start(HOLDER, request.clone(), ms(5_000));

    for client in [1, 2] {
        jobs.run_for(ms(100));
        let clone = jobs.start(client, request.clone(), ms(5_000));
        jobs.run_for(ms(100));
        assert!(jobs.error(clone).is_contended());
    }
    assert_eq!(jobs.holders("job"), [first]);
}
