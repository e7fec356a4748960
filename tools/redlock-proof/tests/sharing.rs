//! Exhaustive searches that rule out two simpler designs: a semaphore that counts permits on each node, and a
//! read-write lock that counts its readers.

#![allow(
    clippy::indexing_slicing,
    reason = "arrays have fixed sizes, so a wrong index is a bug that must stop the test"
)]

extern crate alloc;

use alloc::collections::BTreeSet;

const NODES: usize = 5;

/// Returns the minimum and maximum number of clients that get a permit on `needed` nodes. Each node has
/// `permits` permits, and every client sends a request to every node.
fn holders(nodes: usize, clients: u32, permits: u32, needed: usize) -> (usize, usize) {
    // Each node grants as many permits as it can. A choice is the bit set of the clients that get one.
    let granted = permits.min(clients);
    let choices: Vec<u32> = (0..1_u32 << clients).filter(|set| set.count_ones() == granted).collect();
    let mut tallies: BTreeSet<Vec<usize>> = BTreeSet::from([vec![0; clients as usize]]);
    for _ in 0..nodes {
        tallies = tallies
            .iter()
            .flat_map(|tally| {
                choices.iter().map(|set| {
                    let chosen = |client: usize| (*set >> client) & 1 == 1;
                    tally.iter().enumerate().map(|(client, has)| has + usize::from(chosen(client))).collect()
                })
            })
            .collect();
    }
    let held = |tally: &Vec<usize>| tally.iter().filter(|has| **has >= needed).count();
    let held: Vec<usize> = tallies.iter().map(held).collect();
    (held.iter().copied().min().unwrap_or(0), held.iter().copied().max().unwrap_or(0))
}

#[test]
fn majority_quorum_admits_three_holders_for_two_permits() {
    assert_eq!(holders(NODES, 3, 2, 3).1, 3);
    // A majority is enough only for a single permit.
    assert_eq!(holders(NODES, 3, 1, 3).1, 1);
}

#[test]
fn a_larger_quorum_is_safe_and_leaves_permits_unused() {
    assert_eq!(holders(NODES, 3, 2, 4), (1, 2), "with three clients, a permit may stay unused");
    assert_eq!(holders(NODES, 4, 2, 4), (0, 2), "with four clients, both permits may stay unused");
    assert_eq!(holders(3, 4, 2, 4).1, 0, "with two of five nodes down, no client gets a permit");
    // With four or more permits, the quorum must be all five nodes.
    assert_eq!(holders(NODES, 5, 4, 4).1, 5);
    assert_eq!(holders(NODES, 5, 4, 5).1, 4);
}

/// How a node records its readers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Tracking {
    Count,
    Names,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Request {
    Unsent,
    Granted,
    Refused,
    Lost,
    Released,
}

/// Three nodes, two readers and a writer. The second reader keeps its lock. The first releases on every node,
/// including those where its request was lost, because it cannot distinguish them (R7).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    /// How many readers each node counts, and which ones.
    counts: [u8; 3],
    names: [[bool; 2]; 3],
    written: [bool; 3],
    requests: [[Request; 3]; 3],
}

const WRITER: usize = 2;

impl State {
    fn step(&self, tracking: Tracking, client: usize, node: usize) -> Vec<Self> {
        let mut next = Vec::new();
        match self.requests[client][node] {
            Request::Unsent => {
                let mut state = self.clone();
                let has_readers = match tracking {
                    Tracking::Count => state.counts[node] > 0,
                    Tracking::Names => state.names[node].contains(&true),
                };
                let is_granted = !state.written[node] && (client != WRITER || !has_readers);
                if is_granted && client == WRITER {
                    state.written[node] = true;
                } else if is_granted {
                    state.counts[node] += 1;
                    state.names[node][client] = true;
                }
                state.requests[client][node] = if is_granted { Request::Granted } else { Request::Refused };
                next.push(state);
                let mut lost = self.clone();
                lost.requests[client][node] = Request::Lost;
                next.push(lost);
            }
            Request::Granted | Request::Refused | Request::Lost if client == 0 => {
                let mut state = self.clone();
                state.counts[node] = state.counts[node].saturating_sub(1);
                state.names[node][0] = false;
                state.requests[0][node] = Request::Released;
                next.push(state);
            }
            Request::Granted | Request::Refused | Request::Lost | Request::Released => {}
        }
        next
    }

    fn holds(&self, client: usize) -> bool {
        self.requests[client].iter().filter(|request| **request == Request::Granted).count() >= 2
    }
}

/// Returns whether a reader and the writer can hold the lock at the same time.
fn reader_and_writer_overlap(tracking: Tracking) -> bool {
    let first = State {
        counts: [0; 3],
        names: [[false; 2]; 3],
        written: [false; 3],
        requests: [[Request::Unsent; 3]; 3],
    };
    let (mut seen, mut open) = (BTreeSet::from([first.clone()]), vec![first]);
    while let Some(state) = open.pop() {
        if state.holds(1) && state.holds(WRITER) {
            return true;
        }
        for client in 0..3 {
            for node in 0..3 {
                for next in state.step(tracking, client, node) {
                    if seen.insert(next.clone()) {
                        open.push(next);
                    }
                }
            }
        }
    }
    false
}

#[test]
fn only_named_readers_exclude_a_writer() {
    assert!(reader_and_writer_overlap(Tracking::Count));
    assert!(!reader_and_writer_overlap(Tracking::Names));
}
