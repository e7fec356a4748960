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
