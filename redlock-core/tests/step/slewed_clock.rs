//! The default drift allowance against a server whose clock is being corrected (R6).

use crate::harness::{WorldExt, granted, ms, world_with_servers};
use redlock_core::{Config, Event};
use redlock_sim::{Dialect, World};

/// The fastest slew of `chrony` with its default settings.
const CHRONY_PPM: i64 = 83_333;

/// Returns two clients with the default settings, and a server whose clock runs this much faster.
fn world(rate_ppm: i64) -> World {
    let mut world = world_with_servers(0, 1, Dialect::Redis7);
    world.add_clients(2, Config::builder().node("s0"));
    world.run_for(ms(60_000));
    world.with_server(0, |server, now| server.set_clock_rate(rate_ppm, now));
    world
}

#[test]
fn r6_fast_server_clock_grants_no_lock_before_the_holders_deadline() {
    let mut world = world(CHRONY_PPM);
    let request = world.request("job").no_renewal();
    world.acquire(0, request);
    let lock = granted(&mut world, 0, 100);

    // The key of 10 s has expired on the server.
    world.run_for(ms(9_300));
    let request = world.request("job").try_once();
    world.acquire(1, request);
    granted(&mut world, 1, 100);

    assert!(!world.is_held(0, lock), "two holders");
}

#[test]
fn slew_is_not_reported_as_a_clock_step() {
    for rate_ppm in [CHRONY_PPM, -CHRONY_PPM] {
        let mut world = world(rate_ppm);
        let request = world.request("job");
        world.acquire(0, request);
        world.run_for(ms(60_000));

        let is_step = |event: &Event| matches!(event, Event::ClockStepped { .. });
        assert!(!world.take_untimed_events(0).iter().any(is_step));

        world.with_server(0, |server, now| server.jump_clock(3_000, now));
        world.run_for(ms(20_000));
        assert!(world.take_untimed_events(0).iter().any(is_step));
    }
}
