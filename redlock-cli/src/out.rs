//! Writes to stdout and stderr.
//!
//! A blocked or closed stream must never interrupt the code that monitors a held lock.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{LazyLock, OnceLock};
use std::thread;
use std::time::Duration;

use nix::sys::signal::{SigSet, Signal};
use serde::Serialize;

use crate::exit::{self, Failure};
use crate::layout::Layout;
use crate::{secrets, text};

/// How long to wait for a blocked stderr before exiting.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The queue of the thread that writes to stderr. If that thread cannot be spawned, callers write
/// directly.
static STDERR_QUEUE: LazyLock<Option<Sender<Entry>>> = LazyLock::new(|| {
    let (sender, queue) = mpsc::channel();
    let thread = thread::Builder::new()
        .name("redlock-stderr".into())
        .spawn(move || write_entries(&queue));
    thread.is_ok().then_some(sender)
});

/// The layout of messages, once [`wrap_messages`] has been called.
static MESSAGE_LAYOUT: OnceLock<Layout> = OnceLock::new();

enum Entry {
    Line(String),
    /// Acknowledged once all earlier entries are written.
    Flush(Sender<()>),
}

/// Fits all later messages to stderr if it is a terminal. This is for a subcommand that people use
/// interactively. The messages of a job stay on one line, because its terminal is often a log.
pub(crate) fn wrap_messages() {
    MESSAGE_LAYOUT.get_or_init(Layout::of_stderr);
}

/// Prints `redlock: MESSAGE` to stderr, with control characters escaped and passwords masked.
///
/// Does not block, even if stderr is a full pipe or a terminal paused with Ctrl-S.
pub(crate) fn log(message: impl fmt::Display) {
    log_with_details(message, &[]);
}

/// Prints a failure, unless it is silent.
pub(crate) fn report(failure: &Failure) {
    if !failure.message.is_empty() {
        log_with_details(&failure.message, &failure.details);
    }
}

/// Like [`log`], followed by one indented line per detail.
pub(crate) fn log_with_details(message: impl fmt::Display, details: &[String]) {
    let layout = MESSAGE_LAYOUT.get().copied().unwrap_or_default();
    let mut lines = layout.paragraph("redlock: ", &sanitize(message));
    let indent = |detail| layout.paragraph("  ", &sanitize(detail));
    lines.extend(details.iter().map(indent));

    match &*STDERR_QUEUE {
        Some(queue) => drop(queue.send(Entry::Line(lines))),
        None => write_stderr(&lines),
    }
}

fn sanitize(message: impl fmt::Display) -> String {
    text::escape(secrets::mask(&message.to_string()))
}

/// Waits up to [`FLUSH_TIMEOUT`] for queued messages to be written.
pub(crate) fn flush() {
    let Some(queue) = &*STDERR_QUEUE else {
        return;
    };

    let (done, written) = mpsc::channel();
    if queue.send(Entry::Flush(done)).is_ok() {
        let _timed_out = written.recv_timeout(FLUSH_TIMEOUT);
    }
}

fn write_entries(queue: &Receiver<Entry>) {
    // While the command is in the foreground, `stty tostop` would suspend this process on a write,
    // and the lock would no longer be renewed.
    let mut background = SigSet::empty();
    background.add(Signal::SIGTTOU);
    let _blocked = background.thread_block();

    for entry in queue {
        match entry {
            Entry::Line(line) => write_stderr(&line),
            Entry::Flush(done) => drop(done.send(())),
        }
    }
}

/// Writes `text` in one call, which keeps the output of concurrent processes from interleaving.
fn write_stderr(text: &str) {
    drop(io::stderr().lock().write_all(text.as_bytes()));
}

/// Writes `text` to stdout without escaping it. Returns `false` if the reader has closed the pipe.
pub(crate) fn print(text: &str) -> Result<bool, Failure> {
    let mut stdout = io::stdout().lock();
    let written = stdout.write_all(text.as_bytes());
    match written.and_then(|()| stdout.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(Failure::new(
            exit::UNAVAILABLE,
            format_args!("cannot write to stdout: {error}"),
        )),
    }
}

/// Like [`print`], for a JSON document.
pub(crate) fn print_json(value: &impl Serialize) -> Result<bool, Failure> {
    let json = serde_json::to_string_pretty(value).map_err(|error| error.to_string())?;
    print(&format!("{}\n", text::escape_json(&json)))
}

/// Returns whether stdout is `/dev/null`. The Rust runtime also opens that in place of a closed
/// stdout.
pub(crate) fn stdout_is_null() -> bool {
    let descriptor = io::stdout().as_fd().try_clone_to_owned();
    let Ok(stdout) = descriptor.and_then(|descriptor| File::from(descriptor).metadata()) else {
        return false;
    };

    fs::metadata("/dev/null")
        .is_ok_and(|null| null.dev() == stdout.dev() && null.ino() == stdout.ino())
}

/// Returns whether stderr is a terminal.
pub(crate) fn stderr_is_terminal() -> bool {
    io::stderr().is_terminal()
}

/// Prints a prompt to stderr and returns the line that the user enters.
pub(crate) fn ask(question: impl fmt::Display) -> String {
    // The prompt bypasses the queue, and must not overtake earlier messages.
    flush();
    write_stderr(&format!("redlock: {} ", sanitize(question)));

    let mut answer = String::new();
    // A failed read leaves the answer empty, which confirms nothing.
    let _length = io::stdin().read_line(&mut answer);
    answer
}

/// Returns whether both stdin and stderr are terminals, as a prompt requires.
pub(crate) fn can_ask() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Returns whether stdout is a terminal.
pub(crate) fn stdout_is_terminal() -> bool {
    io::stdout().is_terminal()
}
