//! URLs for servers that a test has just started.

/// Adds `durable=true` to a URL. Without it, a server grants no lock for 10 s after its start.
///
/// This also turns off the guard after a restart, so a test of restarts must not use it.
pub fn durable(url: &str) -> String {
    let separator = if url.contains('?') { '&' } else { '?' };
    format!("{url}{separator}durable=true")
}
