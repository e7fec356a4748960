//! A node is replaced while clients run, some of which have the new list already: which steps leave one owner.

use crate::harness::{ms, node};
use redlock_core::Config;
use redlock_sim::{Connects, Dialect, Link, World};

/// The servers that a client's list names.
type List = [usize];

/// Whether clients of two lists can hold one lock at the same time. Tries all that can be out of reach for either.
fn two_owners(lists: [&List; 2]) -> bool {
    (0..1 << 8).any(|cut: u64| {
        let mut world = World::new(cut);
        for _ in 0..4 {
            world.add_server(Dialect::Valkey9);
        }
        for (client, list) in lists.into_iter().enumerate() {
            world.with_network(|network, now| {
                for (index, server) in list.iter().enumerate() {
                    let node = node(u8::try_from(index).unwrap());
                    network.set_route(client, node, *server);
                    if cut >> (client * 4 + server) & 1 == 1 {
                        let link = Link { connects: Connects::Refused, ..Link::default() };
                        network.set_link(client, node, link, now);
                    }
                }
            });
            let names = list.iter().map(|server| format!("server{server}"));
            world.add_client(Config::builder().nodes(names).build().unwrap());
        }
        for client in 0..lists.len() {
            let request = world.request("door").try_once().ttl(ms(10_000));
            world.acquire(client, request);
            world.run_for(ms(1_000));
        }
        world.holders(b"door").len() > 1
    })
}

#[test]
fn replaced_in_one_step_a_node_lets_two_owners_in() {
    assert!(two_owners([&[0, 1, 2], &[0, 1, 3]]));
}

#[test]
fn added_everywhere_before_the_old_one_is_removed_it_does_not() {
    for (before, after) in [(&[0, 1, 2][..], &[0, 1, 2, 3][..]), (&[0, 1, 2, 3], &[0, 1, 3])] {
        assert!(!two_owners([before, after]) && !two_owners([after, before]), "{before:?} and {after:?}");
    }
}
