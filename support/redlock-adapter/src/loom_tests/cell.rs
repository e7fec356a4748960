//! The state that the handles of one lock share.

use super::*;
use crate::hub::after::After;
use crate::hub::cell::{Ended, LockCell};
use crate::observe::Reporter;
use loom::sync::atomic::AtomicBool;
use redlock_core::{LockId, LostReason};

fn cell() -> Arc<LockCell> {
    Arc::new(LockCell::new(
        LockId::new(1),
        Vec::new(),
        Instant::from_nanos(100),
        None,
    ))
}

/// R13: once a thread has seen the lock end, no extension revives it.
#[test]
fn expiry_races_with_an_extension() {
    model("expiry races with an extension", || {
        let cell = cell();
        let ended = Arc::new(AtomicBool::new(false));

        let moved = Arc::clone(&cell);
        let seen = Arc::clone(&ended);
        let extension = spawn(move || {
            let was_seen = seen.load(Ordering::Acquire);
            let is_moved = moved.move_deadline(Instant::from_nanos(200));
            assert!(!(was_seen && is_moved), "an ended lock was moved");
            is_moved
        });

        let is_held = cell.is_held(Instant::from_nanos(150));
        if !is_held {
            ended.store(true, Ordering::Release);
            assert!(!cell.is_held(Instant::ZERO));
        }

        // Exactly one of the expiry and the extension wins.
        assert_eq!(extension.join().unwrap(), is_held);
        assert_eq!(cell.is_held(Instant::from_nanos(150)), is_held);
    });
}

/// If two threads end a lock, only the first notifies the listeners.
#[test]
fn loss_races_with_a_release() {
    model("loss races with a release", || {
        let cell = cell();
        let callbacks = Arc::new(Unmodelled::new(0));
        let counter = Arc::clone(&callbacks);
        let mut after = After::default();
        cell.on_lost(
            Box::new(move |_| _ = counter.fetch_add(1, Ordering::Relaxed)),
            &mut after,
        );
        after.run(&Inline, &Reporter::default());

        let end = |cell: &LockCell, ended| {
            let mut after = After::default();
            cell.end(ended, &mut after);
            after.run(&Inline, &Reporter::default());
        };
        let other = Arc::clone(&cell);
        let loss = spawn(move || end(&other, Ended::Lost(LostReason::TokenGone)));
        end(&cell, Ended::Released);
        loss.join().unwrap();

        let is_lost = matches!(cell.ended(), Some(Ended::Lost(_)));
        assert_eq!(callbacks.load(Ordering::Relaxed), u64::from(is_lost));
        assert!(!cell.is_held(Instant::ZERO));
    });
}

/// Exactly one of two handles is the last.
#[test]
fn two_handles_are_unshared_concurrently() {
    model("two handles are unshared concurrently", || {
        let cell = cell();
        cell.share();

        let other = Arc::clone(&cell);
        let dropped = spawn(move || other.unshare());
        let is_last = cell.unshare();

        assert_ne!(dropped.join().unwrap(), is_last);
    });
}
