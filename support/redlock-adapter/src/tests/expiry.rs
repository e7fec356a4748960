//! What handles and nodes see when a deadline approaches or passes.

use super::*;

#[test]
fn r13_the_driver_checks_the_clock_each_second_while_a_lock_is_held() {
    let rig = Rig::new();
    let _handle = rig.acquired(ms(3_600_000));

    rig.advance_to(60_000);
    assert_eq!(rig.alarm(), Some(Instant::from_millis(61_000)));
}

#[test]
fn r13_a_lock_that_expired_during_its_extension_is_released() {
    let rig = Rig::new();
    let handle = rig.acquired(ms(1_000));
    let _extending = handle.extend(ms(5_000));
    let extensions = rig.sent();

    rig.expire_for_handle(&handle);
    rig.answer(&extensions);
    assert_eq!(rig.deletions(), 3);
}

#[test]
fn a_late_callback_gets_no_outdated_warning() {
    for is_extended in [true, false] {
        let rig = Rig::new();
        let handle = rig.acquired(ms(1_000));
        rig.advance_to(800);
        if is_extended {
            let _extending = handle.extend(ms(5_000));
            rig.play();
        } else {
            rig.advance_to(988);
        }

        let (sender, warnings) = std::sync::mpsc::channel();
        handle.on_expiring(move |near| sender.send(near).unwrap());
        assert_eq!(warnings.try_recv().ok(), None, "extended: {is_extended}");
    }
}

/// Another thread can end the lock while `lost()` is being polled. No wake-up would follow.
#[test]
fn an_ended_lock_accepts_no_listener() {
    let rig = Rig::new();
    let handle = rig.acquired(ms(1_000));
    rig.advance_to(988);

    let (id, _waker) = handle.cell().register(None, Waker::noop().clone());
    assert_eq!(id, None);
}
