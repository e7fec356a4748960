//! Sharding, migration and failover. The keys `b`, `c` and `a` start on the shards 0, 1 and 2.

use super::*;

fn cluster() -> (Deployment, usize, usize) {
    let mut net = Deployment::new(Kind::Cluster, 0);
    let (holder, rival) = (net.connect("s0"), net.connect("s1"));
    (net, holder, rival)
}

#[test]
fn r23_random_names_spread_evenly_without_redirects() {
    let (mut net, client, _) = cluster();
    net.servers.keyed.fill(0);
    for _ in 0..2_000 {
        let name = net.below(u64::MAX).to_string();
        let lock = net.lock(client, &name).unwrap();
        net.release(client, lock);
    }
    let counts = &net.servers.keyed[..3];
    assert!(counts.iter().all(|count| (1_200..=1_480).contains(count)), "{counts:?}");
    assert!(counts.iter().sum::<usize>() <= 4_001, "at most one fallback to a script: {counts:?}");
}

#[test]
fn r23_any_name_has_a_queue_and_a_fence() {
    let (mut net, holder, waiter) = cluster();
    for name in ["a", "b", "c", "{x}y", "x}y", "{}z"] {
        let lock = net.lock(holder, name).unwrap();
        net.start(waiter, name, |request| request.fenced().wait(ms(5_000)));
        net.run(100);
        assert!(net.events[waiter].iter().any(|event| matches!(event, Event::HolderSeen { .. })), "{name}");
        net.release(holder, lock);
        net.expect(waiter, 20, |event| matches!(event, Event::Acquired { fence: Some(_), .. }).then_some(()));
    }
}

#[test]
fn r23_a_lock_outlasts_each_stage_of_a_migration_to_a_new_shard() {
    let (mut net, holder, rival) = cluster();
    let lock = net.lock(holder, "a").unwrap();
    net.servers.begin_migration("a", 3);
    net.exclude(rival, "a", 11_000);
    net.servers.move_keys("a", 1, net.now);
    net.exclude(rival, "a", 11_000);
    let free = net.lock(rival, "{a}free").unwrap();
    net.servers.finish_migration("a", net.now);
    net.exclude(rival, "a", 11_000);
    net.release(holder, lock);
    net.release(rival, free);
}

#[test]
fn r23_a_waiter_gets_the_lock_during_a_migration() {
    for asks_if_split in [false, true] {
        let (mut net, holder, waiter) = cluster();
        net.servers.asks_if_split = asks_if_split;
        let lock = net.lock(holder, "a").unwrap();
        net.start(waiter, "a", |request| request.wait(ms(30_000)));
        net.run(100);
        net.servers.begin_migration("a", 0);
        net.servers.move_keys("a", 1, net.now);
        net.run(3_000);
        net.release(holder, lock);
        net.acquired(waiter).unwrap();
    }
}

#[test]
fn r14_redirected_extensions_keep_their_order() {
    for finishes_after in 0..30 {
        let (mut net, client, _) = cluster();
        let lock = net.lock(client, "a").unwrap();
        net.servers.begin_migration("a", 5);
        net.servers.move_keys("a", 1, net.now);
        for step in 0..30 {
            if step % 3 == 0 {
                net.clients[client].extend(lock, ms(10_000 + step * 1_000), net.now).unwrap();
            }
            if step == finishes_after {
                net.servers.finish_migration("a", net.now);
            }
            net.run(1);
        }
        net.run(200);
        assert!(net.servers.pttl("a", net.now) > Some(36_000), "{finishes_after}");
    }
}

#[test]
fn r7_a_cancelled_attempt_and_a_closing_client_release_through_ask() {
    let (mut net, first, second) = cluster();
    net.lock(second, "a").unwrap();
    net.servers.begin_migration("a", 5);
    net.servers.move_keys("a", 1, net.now);
    let request = net.request("{a}other");
    let operation = net.clients[first].acquire(request, net.now);
    net.clients[first].cancel(operation, net.now);
    net.clients[second].close(net.now);
    net.run(100);
    assert!(net.clients[first].is_idle() && net.clients[second].is_closed());
    assert!(net.servers.all[5].keys(net.now).is_empty());
    assert!(net.pipes.iter().all(|pipe| pipe.client != second));
}

#[test]
fn r23_token_operations_and_owner_queries_follow_ask() {
    let (mut net, holder, other) = cluster();
    let lock = net.lock(holder, "a").unwrap();
    let token = net.clients[holder].detach(lock, net.now).unwrap();
    net.servers.begin_migration("a", 3);
    net.servers.move_keys("a", 1, net.now);
    net.clients[other].extend_by_token(&token, ms(60_000), ms(1_000), net.now);
    net.expect(other, 100, |it| matches!(it, Event::ExtendedByToken { result: Ok(_), .. }).then_some(()));
    net.clients[other].owner(b"a", net.now);
    net.expect(other, 100, |it| matches!(it, Event::OwnerTold { owner: Ok(Some(_)), .. }).then_some(()));
    net.clients[other].release_by_token(&token, ms(1_000), net.now);
    net.expect(other, 100, |it| matches!(it, Event::ReleasedByToken { result: Ok(_), .. }).then_some(()));
    assert_eq!(net.servers.pttl("a", net.now), None);
}

#[test]
fn r23_a_lock_survives_the_death_of_the_seed() {
    for prefix in ["", "{b}:"] {
        let mut net = Deployment::new(Kind::Cluster, 0);
        let [holder, rival] = ["s0", "s1"]
            .map(|seed| net.connect_with(Config::builder().node(seed).key_prefix(prefix)).unwrap());
        let lock = net.lock(holder, "b").unwrap();
        net.servers.replicate(0, 3, net.now);
        net.servers.all[0].stop();
        net.exclude(rival, "b", 5_000);
        net.servers.promote(0, 3);
        net.run(500);
        net.lock(holder, "{b}new").unwrap();
        net.exclude(rival, "b", 22_000);
        net.release(holder, lock);
        let open = net.pipes.iter().filter(|pipe| pipe.client == holder).count();
        assert_eq!(open, if prefix.is_empty() { 3 } else { 1 }, "spare connections are closed");
    }
}

#[test]
fn r23_a_dead_shard_affects_only_its_own_locks() {
    let (mut net, client, _) = cluster();
    let [lost, kept] = ["a", "b"].map(|name| net.lock(client, name).unwrap());
    net.unreachable.push(2);
    net.servers.all[2].kill_sessions();
    net.run(11_000);
    assert!(!net.is_held(client, lost) && net.is_held(client, kept));
    assert!(
        !net.events[client].iter().any(|it| matches!(it, Event::RenewalFailed { lock, .. } if *lock == kept))
    );
    assert!(net.lock(client, "a").unwrap_err().kind.is_no_quorum());
    let newcomer = net.connect("s0");
    net.lock(newcomer, "c").unwrap();
}

#[test]
fn r23_a_lock_survives_a_restart_of_the_migration_target() {
    let (mut net, holder, rival) = cluster();
    let lock = net.lock(holder, "a").unwrap();
    net.servers.begin_migration("a", 3);
    net.servers.move_keys("a", 1, net.now);
    net.servers.all[3].stop();
    net.run(5_000);
    net.servers.all[3].start(net.now);
    net.exclude(rival, "a", 11_000);
    net.release(holder, lock);
}

#[test]
fn r23_redirects_alone_suffice_if_the_slot_map_is_denied() {
    let mut net = Deployment::new(Kind::Cluster, 0);
    net.servers.denied.push("CLUSTER");
    let client = net.connect("s0");
    let locks = ["a", "b", "c"].map(|name| net.lock(client, name).unwrap());
    net.servers.replicate(2, 5, net.now);
    net.servers.all[2].stop();
    net.run(4_000);
    net.servers.promote(2, 5);
    net.run(11_000);
    locks.into_iter().for_each(|lock| net.release(client, lock));
}

#[test]
fn r23_a_redirect_loop_is_bounded_and_names_the_permission() {
    let (mut net, client, _) = cluster();
    net.servers.denied.push("ASKING");
    net.servers.begin_migration("a", 0);
    let error = net.lock(client, "a").unwrap_err().to_string();
    assert!(error.contains("+asking"), "{error}");
    net.run(5_000);
    assert!(net.servers.keyed[0] < 100, "{:?}", net.servers.keyed);
}

#[test]
fn r23_a_single_shard_works_if_its_announced_address_is_unreachable() {
    let mut net = Deployment::new(Kind::Cluster, 0);
    net.servers.owners.fill(0);
    net.unreachable.extend(0..servers::COUNT);
    let client = net.connect("nat");
    let lock = net.lock(client, "a").unwrap();
    net.servers.all[0].kill_sessions();
    net.run(25_000);
    net.release(client, lock);
}

#[test]
fn r23_a_fragmented_slot_map_is_accepted() {
    let mut net = Deployment::new(Kind::Cluster, 0);
    net.servers.owners.iter_mut().enumerate().for_each(|(slot, owner)| *owner = slot % 6);
    net.connect("s0");
    assert_eq!(net.pipes.len(), 6);
}

#[test]
fn r24_members_of_one_cluster_are_not_separate_votes() {
    for (seeds, prefix) in [(["s0", "s1", "s2"], ""), (["s3", "s4", "s5"], ""), (["s0", "s1", "s2"], "{a}")] {
        let mut net = Deployment::new(Kind::Cluster, 0);
        let error = net.connect_with(Config::builder().nodes(seeds).key_prefix(prefix)).unwrap_err();
        assert!(error.to_string().contains("is the same server as"), "{error}");
        net.exclude(0, "a", 3_000);
    }
}

/// A process that exits right after its release never sees a refusal, so the first command must work.
#[test]
fn r22_each_shard_gets_the_commands_of_its_version() {
    for (name, shard, release) in [("b", 0, "DELEX"), ("c", 1, "DELIFEQ"), ("a", 2, "EVAL")] {
        let (mut net, client, _) = cluster();
        let lock = net.lock(client, name).unwrap();
        net.servers.keyed.fill(0);
        net.release(client, lock);
        assert_eq!(net.servers.keyed[shard], 1, "{name}");
        assert!(net.servers.all[shard].log().iter().any(|entry| entry.is(release)), "{name}");
    }
}

#[test]
fn r22_a_command_falls_back_if_ask_leads_to_an_older_server() {
    let (mut net, client, _) = cluster();
    let lock = net.lock(client, "b").unwrap();
    net.servers.begin_migration("b", 2);
    net.servers.move_keys("b", 1, net.now);
    net.release(client, lock);
}
