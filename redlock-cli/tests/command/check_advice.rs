//! Carries out the steps that `redlock check` prints, on real servers with data and a held lock.

use std::fs;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use redlock_test::{Reply, ServerProcess, on_all_versions, server_dir};
use tempfile::TempDir;

use crate::check::{check, verdict_on};
use crate::support::{TIMEOUT, outcome, redlock, until};

const BUSY: i32 = 75;

/// A server that takes all its settings from a configuration file.
struct LiveServer {
    program: PathBuf,
    process: ServerProcess,
    dir: TempDir,
}

impl LiveServer {
    /// Starts a server, stores an application's key, and acquires a lock.
    fn start(program: &Path, settings: &str) -> Self {
        let dir = server_dir();
        configure(dir.path(), settings);
        let server = Self {
            program: program.into(),
            process: launch(program, dir.path()),
            dir,
        };

        server.ok("SET customer kept");
        assert_eq!(server.acquire(), Some(0));
        server
    }

    fn url(&self) -> String {
        format!("unix://{}", self.process.socket().display())
    }

    fn acquire(&self) -> Option<i32> {
        let mut command = redlock("acquire --wait 0 deploy");
        command.env("REDLOCK_NODES", self.url());
        outcome(command).code
    }

    /// Returns the reply as text, or the error if the server closes the connection.
    fn ask(&self, command: &str) -> String {
        let mut stream = UnixStream::connect(self.process.socket()).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();

        let words: Vec<&str> = command.split(' ').collect();
        match redlock_test::ask(&mut stream, &words) {
            Ok(Reply::Line(line)) => line,
            Ok(Reply::Bulk(Some(bytes))) => String::from_utf8(bytes).unwrap(),
            other => format!("{other:?}"),
        }
    }

    fn ok(&self, command: &str) {
        assert_eq!(self.ask(command), "+OK", "{command}");
    }

    /// Returns the finding and the advice on a topic.
    fn verdict(&self, topic: &str) -> String {
        let (_, json) = check(&[self.url()], "");
        verdict_on(&json, 0, topic).1
    }

    /// Runs the quoted commands in order. After an `INFO`, waits for the quoted fields.
    fn follow(&mut self, advice: &str) {
        let quoted: Vec<&str> = advice.split('`').skip(1).step_by(2).collect();
        for step in &quoted {
            if step.starts_with("CONFIG ") {
                self.ok(step);
            } else if step.starts_with("SHUTDOWN") {
                self.ask(step);
                until("the server has exited", || self.process.has_exited());
            } else if step.starts_with("INFO ") {
                let fields = quoted.iter().filter(|it| it.contains(':'));
                until("INFO shows the advised values", || {
                    let info = self.ask(step);
                    fields.clone().all(|field| info.contains(field))
                });
            }
        }
    }

    /// Kills the server if it is running, and starts it again.
    fn restart(&mut self) {
        self.process.kill();
        self.process = launch(&self.program, self.dir.path());
        until("the data is loaded", || self.ask("PING") == "+PONG");
    }

    fn assert_nothing_is_lost(&self) {
        assert_eq!(self.ask("GET customer"), "kept");
        assert_eq!(self.acquire(), Some(BUSY));
    }

    fn assert_is_durable(&self) {
        let verdict = self.verdict("persistence");
        assert!(verdict.starts_with("Locks survive a restart"), "{verdict}");
    }
}

fn configure(dir: &Path, settings: &str) {
    let text = format!("port 0\nunixsocket socket\n{settings}\n");
    fs::write(dir.join("server.conf"), text).unwrap();
}

fn launch(program: &Path, dir: &Path) -> ServerProcess {
    const NO_ARGUMENTS: &[&str] = &[];

    // The shell discards the launcher's arguments, which would override the file.
    let mut command = Command::new("sh");
    command.args(["-c", "exec \"$0\" server.conf"]).arg(program);
    ServerProcess::start(command, dir, NO_ARGUMENTS).unwrap()
}

#[redlock_test::requires(servers)]
#[test]
fn the_persistence_steps_keep_the_data_and_the_lock() {
    on_all_versions(|program| {
        // A slow snapshot postpones the equally slow rewrite, so the steps must wait for both.
        let mut server = LiveServer::start(program, "rdb-key-save-delay 300000");
        let advice = server.verdict("persistence");
        assert_eq!(server.ask("BGSAVE"), "+Background saving started");

        server.follow(&advice);
        server.restart();

        server.assert_nothing_is_lost();
        server.assert_is_durable();
    });
}

#[redlock_test::requires(servers)]
#[test]
fn the_persistence_steps_correct_both_fsync_settings() {
    on_all_versions(|program| {
        let settings = "appendonly yes\nno-appendfsync-on-rewrite yes";
        let mut server = LiveServer::start(program, settings);

        server.follow(&server.verdict("persistence"));
        server.restart();

        server.assert_nothing_is_lost();
        server.assert_is_durable();
    });
}

#[redlock_test::requires(servers)]
#[test]
fn a_server_is_durable_only_after_its_first_rewrite() {
    on_all_versions(|program| {
        for (appendonly, command, expected) in [
            ("no", "CONFIG SET appendonly yes", "`INFO persistence`"),
            ("yes", "BGREWRITEAOF", "Locks survive a restart"),
        ] {
            let settings = format!("appendonly {appendonly}\nappendfsync always");
            let mut server = LiveServer::start(program, &settings);
            // Redis 6.2 reports the size of an AOF only after it has loaded or rewritten it.
            server.ok("SAVE");
            server.restart();
            // The rewrite takes a minute for each key.
            server.ok("CONFIG SET rdb-key-save-delay 60000000");

            assert!(server.ask(command).starts_with('+'));
            let verdict = server.verdict("persistence");
            // This ends the child process that rewrites.
            server.ok("CONFIG SET appendonly no");

            assert!(verdict.contains(expected), "{verdict}");
        }
    });
}

#[redlock_test::requires(servers)]
#[test]
fn enabling_config_keeps_the_data_of_a_server_that_saves_nothing() {
    on_all_versions(|program| {
        let mut server = LiveServer::start(program, "save ''\nrename-command CONFIG ''");
        let (_, json) = check(&[server.url()], "");

        configure(server.dir.path(), "save ''");
        server.follow(&verdict_on(&json, 0, "rights").1);
        server.restart();
        server.follow(&verdict_on(&json, 0, "persistence").1);
        server.restart();

        server.assert_nothing_is_lost();
        server.assert_is_durable();
    });
}
