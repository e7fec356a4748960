//! The server executables that tests run against.

use crate::discovery::{Program, SUPPORTED_VERSIONS, installed, servers_are_required};
use std::path::Path;
use std::sync::LazyLock;
use std::thread;

/// Returns the path of every [`installed`] server version.
///
/// # Panics
///
/// Panics if there is none, so that a test without `#[requires(servers)]` cannot pass by looping
/// over nothing. With `REDLOCK_REQUIRE_SERVERS=1`, also panics if one of the [`SUPPORTED_VERSIONS`]
/// is missing.
pub fn programs() -> impl Iterator<Item = &'static Path> {
    all().iter().map(|program| program.path.as_path())
}

/// Like [`programs`], but returns only the newest version of each product.
pub fn newest_programs() -> impl Iterator<Item = &'static Path> {
    let products = all().chunk_by(|a, b| a.product == b.product);
    products
        .filter_map(<[Program]>::last)
        .map(|program| program.path.as_path())
}

/// Runs a test that mostly sleeps on all server versions concurrently.
pub fn on_all_versions(test: impl Fn(&'static Path) + Sync) {
    concurrently(programs(), test);
}

/// Like [`on_all_versions`], for the newest version of each product.
pub fn on_each_product(test: impl Fn(&'static Path) + Sync) {
    concurrently(newest_programs(), test);
}

/// Runs a test with each of the programs, on one thread per program.
pub fn concurrently(
    programs: impl IntoIterator<Item = &'static Path>,
    test: impl Fn(&'static Path) + Sync,
) {
    thread::scope(|scope| {
        for program in programs {
            // A panic message includes the thread name.
            let thread = thread::Builder::new().name(program.display().to_string());
            thread.spawn_scoped(scope, || test(program)).unwrap();
        }
    });
}

pub(crate) fn all() -> &'static [Program] {
    static PROGRAMS: LazyLock<Vec<Program>> = LazyLock::new(installed);

    if servers_are_required() {
        let mut missing = Vec::new();
        for (product, (major, minor)) in SUPPORTED_VERSIONS {
            let is_match = |it: &Program| it.product == product && it.version == (major, minor);
            if !PROGRAMS.iter().any(is_match) {
                missing.push(format!("{product} {major}.{minor}"));
            }
        }
        assert!(
            missing.is_empty(),
            "REDLOCK_REQUIRE_SERVERS=1, but these servers were not found: {}; see .ci/get-servers",
            missing.join(", ")
        );
    }

    assert!(
        !PROGRAMS.is_empty(),
        "no redis-server 6.2 or later and no valkey-server found; mark this test with \
         #[redlock_test::requires(servers)]"
    );
    &PROGRAMS
}
