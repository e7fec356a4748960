//! Receives signals and classifies them.

use std::fs;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::Sender;
use std::thread;

use signal_hook::consts::signal::{
    SIGALRM, SIGCHLD, SIGCONT, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU,
    SIGUSR1, SIGUSR2, SIGWINCH,
};
use signal_hook::iterator::exfiltrator::WithOrigin;
use signal_hook::iterator::exfiltrator::origin::Origin;
use signal_hook::iterator::{Signals, SignalsInfo};

/// The signals that are forwarded to the command.
const FORWARDED: [i32; 10] = [
    SIGALRM, SIGCONT, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGUSR1, SIGUSR2, SIGWINCH,
];

/// Returns whether this signal terminates a process by default.
pub(crate) fn is_termination(signal: i32) -> bool {
    matches!(
        signal,
        SIGALRM | SIGHUP | SIGINT | SIGQUIT | SIGTERM | SIGUSR1 | SIGUSR2
    )
}

/// Starts a thread that delivers SIGCHLD and the forwarded signals to a channel.
///
/// Signals that were ignored at startup (`nohup`, or `&` in a script) stay ignored, also for the
/// command.
pub(crate) fn listen<N: Send + 'static>(
    messages: Sender<N>,
    wrap: impl Fn(Origin) -> N + Send + 'static,
) -> io::Result<()> {
    deliver(not_ignored(FORWARDED).chain([SIGCHLD]), messages, wrap)
}

/// Like [`listen`], for the signals that suspend a process group when it uses the terminal from the
/// background.
///
/// From then on, such a use by this process is retried endlessly, unless its thread blocks the
/// signal.
pub(crate) fn listen_for_terminal_use<N: Send + 'static>(
    messages: Sender<N>,
    wrap: impl Fn(Origin) -> N + Send + 'static,
) -> io::Result<()> {
    deliver(not_ignored([SIGTTIN, SIGTTOU]), messages, wrap)
}

/// Returns a flag that a termination signal sets at once. The message from [`listen`] passes
/// through a thread, so later events can arrive before it.
pub(crate) fn termination_flag() -> io::Result<Arc<AtomicBool>> {
    let flag = Arc::default();
    for signal in not_ignored(FORWARDED).filter(|signal| is_termination(*signal)) {
        signal_hook::flag::register(signal, Arc::clone(&flag))?;
    }
    Ok(flag)
}

fn not_ignored(signals: impl IntoIterator<Item = i32>) -> impl Iterator<Item = i32> {
    // Without `/proc`, no signal counts as ignored.
    let mask = fs::read_to_string("/proc/self/status").map_or(0, |status| ignored_mask(&status));
    signals
        .into_iter()
        .filter(move |signal| !mask_contains(mask, *signal))
}

fn deliver<N: Send + 'static>(
    signals: impl Iterator<Item = i32>,
    messages: Sender<N>,
    wrap: impl Fn(Origin) -> N + Send + 'static,
) -> io::Result<()> {
    let mut signals = SignalsInfo::<WithOrigin>::new(signals)?;

    thread::Builder::new()
        .name("redlock-signals".into())
        .spawn(move || {
            for signal in signals.forever() {
                if messages.send(wrap(signal)).is_err() {
                    return;
                }
            }
        })?;
    Ok(())
}

/// Returns whether the sender is a service manager, which signals every process of a service. That
/// means PID 1, a sender outside this PID namespace (PID 0), or a user's systemd.
pub(crate) fn is_from_service_manager(signal: &Origin) -> bool {
    let Some(sender) = &signal.process else {
        return false;
    };
    if sender.pid <= 1 {
        return true;
    }

    let name = fs::read(format!("/proc/{}/comm", sender.pid));
    name.is_ok_and(|name| name.starts_with(b"systemd"))
}

/// Installs handlers for SIGINT, SIGTERM and SIGHUP. The returned function blocks until one
/// arrives.
pub(crate) fn on_shutdown() -> io::Result<impl FnOnce()> {
    let mut signals = Signals::new([SIGINT, SIGTERM, SIGHUP])?;
    Ok(move || _ = signals.forever().next())
}

/// Tests a signal mask from `/proc`, whose lowest bit stands for signal 1.
fn mask_contains(mask: u64, signal: i32) -> bool {
    (1..=64).contains(&signal) && (mask >> (signal - 1)) & 1 == 1
}

fn ignored_mask(status: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    line.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ignored_mask_is_read_from_proc_status() {
        assert_eq!(
            ignored_mask("Name:\tredlock\nSigBlk:\t0\nSigIgn:\t0000000000001001\nSigCgt:\t0\n"),
            0x1001
        );
        assert_eq!(ignored_mask("Name:\tredlock\n"), 0);
        assert_eq!(ignored_mask("SigIgn:\tnonsense\n"), 0);
    }
}
