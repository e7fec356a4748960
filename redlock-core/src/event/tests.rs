use super::*;
use alloc::format;

#[test]
fn a_line_starts_with_the_node_and_the_lock() {
    let event = Event::Repaired {
        lock: LockId::new(0),
        node: NodeId::new(2),
    };

    assert_eq!(
        format!("{event}"),
        "node 2: lock0: restored the lock's missing key"
    );
    assert_eq!(format!("{event:#}"), "restored the lock's missing key");
    assert_eq!(format!("{}", Event::Closed), "the client is closed");
}

/// The count includes a node that has gone down since its last confirmation.
#[test]
fn a_renewal_says_what_its_number_counts() {
    let event = Event::Renewed {
        lock: LockId::new(0),
        deadline: Instant::ZERO,
        confirmed: 3,
    };

    assert_eq!(
        format!("{event:#}"),
        "renewed; 3 of the nodes confirmed the lock within the last TTL"
    );
}
