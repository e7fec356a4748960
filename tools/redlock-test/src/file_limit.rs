//! The limit on open files.

/// Raises this process's soft limit on open files, as far as the hard limit allows.
///
/// Concurrent tests keep both ends of their connections in one process, and need more than the
/// default of 256 on macOS. The fixtures of this crate call this function themselves.
///
/// Exits the process with one message if the hard limit is below 1,024.
pub fn raise_file_limit() {
    #[cfg(unix)]
    {
        use rustix::process::{Resource, getrlimit, setrlimit};

        /// macOS may reject more, even if the hard limit is infinite.
        const FILES: u64 = 10_240;
        const MIN_FILES: u64 = 1_024;

        let mut limit = getrlimit(Resource::Nofile);
        let wanted = limit.maximum.unwrap_or(FILES).min(FILES);
        if wanted < MIN_FILES {
            exit_with(&format!(
                "the tests need {MIN_FILES} open files, but the hard limit is {wanted}; raise \
                 `ulimit -Hn`"
            ));
        }

        if limit.current.is_some_and(|current| current < wanted) {
            limit.current = Some(wanted);
            setrlimit(Resource::Nofile, limit).unwrap();
        }
    }
}

/// A panic would be repeated by hundreds of tests.
#[cfg(unix)]
fn exit_with(message: &str) -> ! {
    use std::io::Write as _;

    // The test harness does not capture this handle, and its lock keeps other tests from printing.
    let mut stderr = std::io::stderr().lock();
    drop(writeln!(stderr, "error: {message}"));
    std::process::exit(1);
}
