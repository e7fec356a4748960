//! One request to stop reaches a job once, whatever wraps it, and its clean-up runs under the lock.
#![cfg(target_os = "linux")]

use std::fs;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::support::{Fleet, Running, until};

/// Logs each SIGTERM, and runs until the test deletes this script.
const WORKER: &str = "
    trap 'echo TERM >>log; : >handled' TERM
    : >log
    while [ -e worker ]; do sleep 0.02; done
    echo clean >>log
";

/// Runs its arguments. After SIGTERM, it exits only once the worker has handled that signal, so the
/// kernel cannot merge a second one with it.
const WRAPPER: &str = r#"
    trap 'while [ -e worker ] && [ ! -e handled ]; do sleep 0.02; done; exit' TERM
    "$@" &
    wait
"#;

/// Runs its arguments. After SIGTERM, it exits only once the test deletes this script.
const SLOW_WRAPPER: &str = r#"
    trap 'while [ -e slow-wrapper ]; do sleep 0.02; done; exit' TERM
    "$@" &
    wait
"#;

/// After SIGTERM, starts a [`WORKER`] as a daemon, and needs it until the test deletes this script.
/// The exit of the orphaned `sleep` makes the supervisor look for leftovers.
const CLEANER: &str = "
    trap stop=1 TERM
    sleep 0.02 # Start times have a resolution of 10 ms, and this one must precede the signal.
    : >log
    until [ $stop ]; do sleep 0.02; done

    rm log
    (setsid sh worker &)
    until [ -e log ]; do sleep 0.02; done
    (sleep 0.02 &)
    echo cleaning
    while [ -e cleaner ]; do sleep 0.02; done
";

/// A `redlock run` whose command has started one [`WORKER`] or [`CLEANER`].
struct Job {
    script: &'static str,
    fleet: Fleet,
    running: Running,
    folder: TempDir,
}

impl Job {
    fn start(mode: &str, script: &'static str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("worker", WORKER),
            ("cleaner", CLEANER),
            ("wrapper", WRAPPER),
            ("slow-wrapper", SLOW_WRAPPER),
        ] {
            fs::write(folder.path().join(name), text).unwrap();
        }

        let fleet = Fleet::new();
        let mut command = fleet.run(&format!("--signal-mode {mode} job -- sh -c"));
        // Shells report each command that a signal has ended.
        command.arg(format!("exec 2>/dev/null; {script}"));
        command.current_dir(&folder);
        let running = Running::start(command);
        until("the worker", || folder.path().join("log").exists());
        until("the keys", || fleet.is_on_all_nodes("job"));

        Self {
            script,
            fleet,
            running,
            folder,
        }
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap()
    }

    fn await_signals(&self, count: usize) {
        until(self.script, || self.log().lines().count() >= count);
    }

    /// The supervisor reports leftovers after sending the signals that the command's exit causes.
    fn await_leftover_report(&self) {
        let report = self.running.stderr_line();
        assert!(report.contains("has exited"), "{}: {report}", self.script);
    }

    fn end_script(&self, name: &str) {
        fs::remove_file(self.folder.path().join(name)).unwrap();
    }

    /// Lets the worker finish, checks that the lock ends only then, and returns the worker's log.
    fn finish(mut self) -> String {
        assert!(self.fleet.is_on_all_nodes("job"), "{}", self.script);

        self.end_script("worker");
        until(self.script, || self.running.has_ended());
        until("the release", || self.fleet.is_free("job"));
        self.log()
    }
}

#[test]
fn one_sigterm_reaches_the_worker_once() {
    for (mode, script) in [
        ("group", "exec sh wrapper sh worker"),
        ("group", "sh wrapper sh wrapper sh worker; true"),
        ("group", "cd . && sh worker; true"),
        ("group", "sh worker | cat"),
        ("group", "sh worker & wait"),
        ("main", "cd . && sh worker; true"),
        ("main", "sh wrapper sh worker; true"),
        // The signal misses this `sleep`, which must not keep the lock after the worker.
        ("group", "trap 'sleep 100 & exit' TERM; sh worker & wait"),
    ] {
        let job = Job::start(mode, script);

        job.running.signal(Signal::TERM);
        job.await_signals(1);
        job.await_leftover_report();

        assert_eq!(job.finish(), "TERM\nclean\n", "{mode}: {script}");
    }
}

#[test]
fn each_further_request_reaches_the_worker_again() {
    let job = Job::start("group", "exec sh wrapper sh worker");
    job.running.signal(Signal::TERM);
    job.await_leftover_report();

    job.running.signal(Signal::TERM);
    job.await_signals(2);
    job.running.signal(Signal::INT);
    job.await_signals(3);

    assert_eq!(job.finish(), "TERM\nTERM\nTERM\nclean\n");
}

#[test]
fn a_daemon_that_a_clean_up_starts_is_signalled_only_after_the_clean_up() {
    for (mode, script) in [
        ("group", "sh cleaner; true"),
        ("main", "sh cleaner; true"),
        ("group", "sh cleaner &"),
        (
            "group",
            "trap 'sleep 100 & exit' TERM; setsid sh cleaner & wait",
        ),
    ] {
        let job = Job::start(mode, script);

        job.running.signal(Signal::TERM);
        assert_eq!(job.running.line(), "cleaning");
        job.await_leftover_report();
        assert_eq!(job.log(), "", "{mode}: {script}");

        job.end_script("cleaner");
        job.await_signals(1);
        assert_eq!(job.finish(), "TERM\nclean\n", "{mode}: {script}");
    }
}

#[redlock_test::requires(gnu_timeout)]
#[test]
fn another_group_is_signalled_when_its_parent_exits() {
    let job = Job::start("group", "sh slow-wrapper timeout 100 sh worker; true");
    job.running.signal(Signal::TERM);
    job.await_leftover_report();
    assert_eq!(job.log(), "", "the wrapper may still signal it");

    job.end_script("slow-wrapper");
    job.await_signals(1);

    // `timeout` repeats the signal itself, so the number varies.
    assert!(job.finish().ends_with("TERM\nclean\n"));
}
