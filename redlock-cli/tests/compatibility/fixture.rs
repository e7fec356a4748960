//! The two versions of the command and the servers that they share.

use redlock_test::{RealServer, Running, clean_command, eventually, programs};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Version {
    Released,
    Current,
}

pub(crate) const BOTH_ORDERS: [[Version; 2]; 2] = [
    [Version::Released, Version::Current],
    [Version::Current, Version::Released],
];

impl Version {
    /// Returns the command with whitespace-separated `args` and no nodes.
    pub(crate) fn command(self, args: &str) -> Command {
        let mut command = clean_command(match self {
            Self::Released => released("redlock"),
            Self::Current => env!("CARGO_BIN_EXE_redlock").into(),
        });
        command.args(args.split_whitespace());
        command
    }
}

/// Returns the node list with which both versions get locks from new servers.
pub(crate) fn nodes(servers: &[RealServer]) -> String {
    Vec::from_iter(servers.iter().map(RealServer::url)).join(",")
}

/// Returns the path of a program built from the release.
pub(crate) fn released(program: &str) -> PathBuf {
    let folder =
        std::env::var_os("REDLOCK_RELEASED").expect("run these tests with `.ci/run compatibility`");
    Path::new(&folder).join(program)
}

/// Runs a command, asserts its exit code and returns its standard output.
#[track_caller]
pub(crate) fn expect_exit(command: &mut Command, code: i32) -> String {
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{command:?}: {output:?}");
    String::from_utf8(output.stdout)
        .unwrap()
        .trim_end()
        .to_owned()
}

pub(crate) struct Fleet {
    pub(crate) servers: Vec<RealServer>,
}

impl Fleet {
    /// Starts each server version alone, then a fleet with one node of every version.
    pub(crate) fn each() -> impl Iterator<Item = Self> {
        programs()
            .map(|program| Self::start([program]))
            .chain(std::iter::once_with(|| Self::start(programs())))
    }

    /// Starts `count` nodes of one server version.
    pub(crate) fn of(count: usize) -> Self {
        Self::start(std::iter::repeat_n(programs().last().unwrap(), count))
    }

    fn start(programs: impl IntoIterator<Item = &'static Path>) -> Self {
        Self {
            servers: programs
                .into_iter()
                .map(|program| RealServer::start(program, &[]))
                .collect(),
        }
    }

    /// Returns the URLs for the current library.
    pub(crate) fn urls(&self) -> Vec<String> {
        self.servers.iter().map(RealServer::url).collect()
    }

    pub(crate) fn command(&self, version: Version, args: &str) -> Command {
        let mut command = version.command(args);
        command.env("REDLOCK_NODES", nodes(&self.servers));
        command
    }

    #[track_caller]
    pub(crate) fn expect(&self, version: Version, args: &str, code: i32) -> String {
        expect_exit(&mut self.command(version, args), code)
    }

    pub(crate) fn set(&self, key: &str, value: &str) {
        for server in &self.servers {
            server.ok(&["SET", key, value]);
        }
    }

    /// Starts a job that runs a shell script under the lock `job`.
    pub(crate) fn spawn(&self, version: Version, options: &str, script: &str) -> Running {
        let mut command = self.command(version, &format!("run --wait 60s {options} job -- sh -c"));
        command
            .arg(script)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        Running::start(command)
    }

    /// Holds the lock `job` on every node until [`finish`] is called.
    pub(crate) fn hold(&self, version: Version, options: &str) -> Running {
        let job = self.spawn(version, options, "echo held; cat");
        assert_eq!(job.line(), "held");

        self.wait_for(&["EXISTS", "job"], 1);
        job
    }

    /// Waits until every node has `count` entries in the queue of the lock `job`.
    pub(crate) fn wait_for_queue(&self, count: i64) {
        self.wait_for(&["ZCOUNT", "job:redlock-waiting", "(0", "+inf"], count);
    }

    fn wait_for(&self, command: &[&str], reply: i64) {
        let what = format!("{command:?} returns {reply} on every node");
        let has_reply = |server: &RealServer| server.integer(command) == reply;
        eventually(&what, || self.servers.iter().all(has_reply));
    }
}

/// Closes the job's standard input and asserts that it succeeds.
#[track_caller]
pub(crate) fn finish(mut job: Running) {
    job.close_stdin();
    assert_eq!(job.finish().code, Some(0));
}
