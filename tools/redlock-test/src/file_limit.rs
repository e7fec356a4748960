//! The limit on open files.

/// Raises this process's soft limit on open files, as far as the hard limit allows.
///
/// Concurrent tests keep both ends of their connections in one process, and need more than the
/// default of 256 on macOS. The fixtures of this crate call this function themselves.
pub fn raise_file_limit() {
    #[cfg(unix)]
    {
        use rustix::process::{Resource, getrlimit, setrlimit};

        /// macOS may reject more, even if the hard limit is infinite.
        const FILES: u64 = 10_240;

        let mut limit = getrlimit(Resource::Nofile);
        let wanted = limit.maximum.unwrap_or(FILES).min(FILES);
        if limit.current.is_some_and(|current| current < wanted) {
            limit.current = Some(wanted);
            setrlimit(Resource::Nofile, limit).unwrap();
        }
    }
}
