//! The system's clock and entropy, and the process that we are in.

use crate::environment::{Clock, Entropy, Process};
use alloc::format;
use alloc::string::{String, ToString as _};
use redlock_core::Instant;
#[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
use rustix::time::ClockId;

/// The system's clock that never goes back and, where there is one, counts the time that the machine is suspended.
///
/// On Linux and Android it is `CLOCK_MONOTONIC_RAW` and the time of all suspends: no time service makes it run faster or
/// slower, as `CLOCK_BOOTTIME` does for as long as a wall clock is being corrected (`chrony` by up to 8 %). On macOS and
/// its kin it is `CLOCK_MONOTONIC`, elsewhere `std::time::Instant`, which on most systems counts no suspend.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

#[cfg(any(target_os = "linux", target_os = "android"))]
impl Clock for SystemClock {
    fn now(&self) -> Instant {
        use core::sync::atomic::{AtomicI64, Ordering};

        /// The most that was found. In a time namespace it may be negative.
        static SUSPENDED: AtomicI64 = AtomicI64::new(i64::MIN);

        // Both are corrected alike, so that they differ by the suspends alone. In this order the difference is short of
        // these by what passes in between, and never too large: the most that was found is the nearest, and whoever is
        // held up here, by a suspend too, has the time at which he asked, or a later one.
        let (boottime, monotonic) = (nanos_of(ClockId::Boottime), nanos_of(ClockId::Monotonic));
        let found = boottime.wrapping_sub(monotonic).cast_signed();
        let mut suspended = SUSPENDED.load(Ordering::Relaxed);
        if found > suspended {
            suspended = SUSPENDED.fetch_max(found, Ordering::Relaxed).max(found);
        }
        Instant::from_nanos(nanos_of(ClockId::MonotonicRaw).saturating_add_signed(suspended))
    }
}

#[cfg(target_vendor = "apple")]
impl Clock for SystemClock {
    fn now(&self) -> Instant {
        Instant::from_nanos(nanos_of(ClockId::Monotonic))
    }
}

#[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
fn nanos_of(clock: ClockId) -> u64 {
    let time = rustix::time::clock_gettime(clock);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);
    seconds.saturating_mul(1_000_000_000).saturating_add(nanos)
}

#[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
impl Clock for SystemClock {
    #[expect(
        clippy::disallowed_methods,
        reason = "the only clock that every other system has; the documentation says what it counts"
    )]
    fn now(&self) -> Instant {
        static ORIGIN: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
        let origin = ORIGIN.get_or_init(std::time::Instant::now);
        Instant::ZERO.saturating_add(origin.elapsed())
    }
}

/// The operating system's generator.
#[derive(Debug)]
pub struct SystemEntropy;

impl Entropy for SystemEntropy {
    fn draw(&self) -> Result<[u8; 16], String> {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).map_err(|error| error.to_string())?;
        Ok(bytes)
    }
}

/// Seconds since 1970, for people who ask since when a lock is held.
#[expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "nothing but what people read depends on it"
)]
pub(crate) fn unix_seconds() -> u64 {
    use std::time::{SystemTime, UNIX_EPOCH};

    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// What a client is called that nobody has named, for whoever looks at a lock at night: `program@host[pid]`.
pub fn own_name() -> String {
    let program = std::env::args_os().next().map(std::path::PathBuf::from);
    let program = program.as_deref().and_then(std::path::Path::file_name).unwrap_or_default();
    name_of(&program.to_string_lossy(), std::process::id())
}

/// The same with another word in the place of the program, and another process.
pub fn name_of(who: &str, pid: u32) -> String {
    name_on(who, &gethostname::gethostname().to_string_lossy(), pid)
}

/// Without what servers refuse in a name.
fn name_on(who: &str, host: &str, pid: u32) -> String {
    const LONGEST: usize = 64;

    let pid = format!("[{pid}]");
    let place = format!("{who}@{host}");
    let place = place.chars().map(|letter| if letter.is_ascii_graphic() { letter } else { '-' });
    place.take(LONGEST - pid.len()).chain(pid.chars()).collect()
}

/// The process that this is made in. The C library counts its forks, which costs a look at a number; where it has no
/// room for that, the process id alone tells a child.
#[derive(Debug)]
pub struct SystemProcess(Option<forkguard::Guard>);

impl Default for SystemProcess {
    fn default() -> Self {
        Self(forkguard::Guard::try_new().ok())
    }
}

impl Process for SystemProcess {
    fn is_forked(&self) -> bool {
        // Asked itself, it would say so only once.
        self.0.clone().is_some_and(|mut guard| guard.detected_fork())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_such_that_servers_take_them() {
        assert_eq!(name_on("ann", "web-1", 42), "ann@web-1[42]");
        assert_eq!(name_on("jürgen b", "web-1", 42), "j-rgen-b@web-1[42]");
        for name in [own_name(), name_on("ann", &"h".repeat(100), u32::MAX), name_on(" ", "", 1)] {
            let config = redlock_core::Config::builder().nodes(["redis://a"]).client_name(&name).build();
            assert!(config.is_ok() && name.ends_with(']'), "{name}");
        }
    }

    #[test]
    fn r13_the_clock_never_goes_back() {
        let readings: Vec<Instant> = (0..10_000).map(|_| SystemClock.now()).collect();
        assert!(readings.is_sorted());
    }
}
