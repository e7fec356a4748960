//! The names of the implementations in the tables, the chart and `docs/performance.md`.

pub(crate) const FLOOR_QUORUM: &str = "Floor, quorum of replies";
pub(crate) const FLOOR_ALL: &str = "Floor, all replies";
pub(crate) const FLOOR_BATCHED: &str = "Floor, batched releases";
pub(crate) const BLOCKING: &str = "redlock-blocking";
pub(crate) const TOKIO_CURRENT: &str = "redlock-tokio, current-thread";
pub(crate) const TOKIO_DROPPING: &str = "redlock-tokio, multi-thread, dropped guards";
pub(crate) const TOKIO_MULTI: &str = "redlock-tokio, multi-thread";
pub(crate) const HOLD_CURRENT: &str = "redlock-tokio, current-thread, `hold`";
pub(crate) const HOLD_MULTI: &str = "redlock-tokio, multi-thread, `hold`";
pub(crate) const ASYNC_STD: &str = "redlock-async-std, async-std";
pub(crate) const SMOL: &str = "redlock-async-std, smol";
pub(crate) const MINIMAL_CURRENT: &str = "Minimal lock on the `redis` crate, current-thread";
pub(crate) const MINIMAL_MULTI: &str = "Minimal lock on the `redis` crate, multi-thread";
pub(crate) const MINIMAL_SYNC: &str = "Minimal lock on `redis`, one connection per thread";
pub(crate) const RSLOCK_CURRENT: &str = "`rslock` 0.10, current-thread";
pub(crate) const RSLOCK_MULTI: &str = "`rslock` 0.10, multi-thread";
pub(crate) const RSLOCK_ASYNC_STD: &str = "`rslock` 0.10, async-std";
pub(crate) const RSLOCK_SMOL: &str = "`rslock` 0.10, smol";
pub(crate) const ETCD: &str = "etcd";
pub(crate) const ZOOKEEPER: &str = "ZooKeeper";

pub(crate) fn is_redlock(label: &str) -> bool {
    label.starts_with("redlock")
}

pub(crate) fn is_floor(label: &str) -> bool {
    matches!(label, FLOOR_QUORUM | FLOOR_ALL | FLOOR_BATCHED)
}
