//! The launcher behind every real server in the tests, the torture test and the benchmarks.

use crate::wait::TIMEOUT;
use crate::{free_port, raise_file_limit, within};
#[cfg(unix)]
use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

pub(crate) const SOCKET: &str = "socket";
pub(crate) const LOG: &str = "log";

/// Creates a directory for a server's files, including its Unix socket.
pub fn server_dir() -> TempDir {
    raise_file_limit();

    // Servers call fsync on their main thread. A Sentinel that waits 2 s for a busy disk stops
    // acting for 30 s.
    tempfile::tempdir_in("/dev/shm")
        // `TMPDIR` may be too long for a socket's path, which is limited to about 100 bytes.
        .or_else(|_| tempfile::tempdir_in("/tmp"))
        .or_else(|_| tempfile::tempdir())
        .unwrap()
}

/// A server process that is killed on drop. Most tests use [`RealServer`](crate::RealServer)
/// instead.
#[derive(Debug)]
pub struct ServerProcess {
    child: Child,
    dir: PathBuf,
}

impl ServerProcess {
    /// Starts a server in `dir` without waiting for it.
    ///
    /// `command` is the server, or a wrapper that executes it with the remaining arguments. By
    /// default the server persists nothing and listens only on [`socket`](Self::socket). `args`
    /// override the defaults.
    ///
    /// # Errors
    ///
    /// Fails if the log file cannot be opened or the command cannot be executed.
    pub fn spawn(mut command: Command, dir: &Path, args: &[impl AsRef<OsStr>]) -> io::Result<Self> {
        if args.iter().any(|arg| arg.as_ref() == "--sentinel") {
            // A Sentinel needs a writable configuration file as its first argument.
            File::options()
                .create(true)
                .append(true)
                .open(dir.join("sentinel.conf"))?;
            command.arg("sentinel.conf");
        }

        command.args(["--port", "0", "--bind", "127.0.0.1", "--unixsocket", SOCKET]);
        command.args([
            "--save",
            "",
            "--appendonly",
            "no",
            "--daemonize",
            "no",
            "--loglevel",
            "warning",
        ]);
        command.args(args);
        Self::launch(command, dir)
    }

    /// Runs `command` in `dir`, and adds no arguments. It must listen on [`SOCKET`].
    pub(crate) fn launch(mut command: Command, dir: &Path) -> io::Result<Self> {
        raise_file_limit();
        let log = File::options()
            .create(true)
            .append(true)
            .open(dir.join(LOG))?;

        command
            .current_dir(dir)
            // A server exits if the user's locale is not installed.
            .env("LC_ALL", "C")
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);

        Ok(Self {
            child: command.spawn()?,
            dir: dir.into(),
        })
    }

    /// Like [`spawn`](Self::spawn), but waits until the server replies.
    ///
    /// # Errors
    ///
    /// Also fails if the server exits or does not reply within 10 s. The error includes the end of
    /// its log.
    pub fn start(command: Command, dir: &Path, args: &[impl AsRef<OsStr>]) -> io::Result<Self> {
        Self::spawn(command, dir, args)?.await_reply()
    }

    pub(crate) fn await_reply(mut self) -> io::Result<Self> {
        let is_settled = within(TIMEOUT, || self.has_exited() || self.ping().is_ok());
        if is_settled && !self.has_exited() {
            return Ok(self);
        }

        let log = self.log_tail();
        let is_port_taken = log.contains("Address already in use");
        let kind = if is_port_taken {
            io::ErrorKind::AddrInUse
        } else {
            io::ErrorKind::Other
        };
        Err(io::Error::new(
            kind,
            format!("the server did not start: {log}"),
        ))
    }

    /// Starts `program` with `port_option` (`--port` or `--tls-port`) set to a free port, and
    /// returns the port.
    pub fn start_on_free_port(
        program: &Path,
        dir: &Path,
        port_option: &str,
        args: &[&str],
    ) -> (Self, u16) {
        Self::on_free_port(&program.to_string_lossy(), |port| {
            let port_text = port.to_string();
            let args = [&[port_option, &port_text], args].concat();
            Self::start(Command::new(program), dir, &args)
        })
    }

    /// Calls `start` with free ports until the server has bound one, and returns that port.
    pub(crate) fn on_free_port(
        program: &str,
        start: impl Fn(u16) -> io::Result<Self>,
    ) -> (Self, u16) {
        for _ in 0..20 {
            let port = free_port();
            match start(port) {
                Ok(process) => return (process, port),
                // Another process took the port before the server could bind it.
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                Err(error) => panic!("{program}: {error}"),
            }
        }
        panic!("{program}: 20 ports in a row were in use");
    }

    /// Unlike a TCP port, the socket cannot belong to another server. Any reply, even an error,
    /// shows that the server has bound all its ports.
    fn ping(&self) -> io::Result<()> {
        let mut stream = self.connect()?;
        stream.write_all(b"*1\r\n$4\r\nPING\r\n")?;
        stream.read_exact(&mut [0])
    }

    /// Connects to the server's Unix socket.
    #[cfg(unix)]
    pub(crate) fn connect(&self) -> io::Result<impl Read + Write> {
        let stream = std::os::unix::net::UnixStream::connect(self.socket())?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(stream)
    }

    #[cfg(not(unix))]
    pub(crate) fn connect(&self) -> io::Result<impl Read + Write> {
        Err::<io::Empty, _>(io::Error::new(
            io::ErrorKind::Unsupported,
            "real servers need Unix",
        ))
    }

    /// Returns the path of the server's Unix socket.
    pub fn socket(&self) -> PathBuf {
        self.dir.join(SOCKET)
    }

    /// Returns the process ID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns whether the process has exited.
    pub fn has_exited(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    /// Sends a signal, unless the process has exited and its ID may have been reused.
    #[cfg(unix)]
    pub fn signal(&mut self, signal: Signal) {
        if !self.has_exited() {
            kill_process(Pid::from_child(&self.child), signal).unwrap();
        }
    }

    /// Pauses or resumes the process.
    pub(crate) fn set_paused(&mut self, is_paused: bool) {
        #[cfg(unix)]
        self.signal(if is_paused {
            Signal::STOP
        } else {
            Signal::CONT
        });
        #[cfg(not(unix))]
        panic!("setting the paused state of a server to {is_paused} needs Unix");
    }

    /// Kills the process and waits for it to exit.
    pub fn kill(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }

    /// Returns the last five lines of the server's log as one line.
    pub fn log_tail(&self) -> String {
        let log = fs::read_to_string(self.dir.join(LOG)).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(5)..].join("; ")
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        self.kill();
    }
}
