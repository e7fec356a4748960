//! One real server on a loopback port, with an administrative connection.

use crate::cluster::{FAST_REPLICATION, await_replication};
use crate::process::server_dir;
use crate::resp::{self, Reply};
use crate::wait::TIMEOUT;
use crate::{ServerProcess, durable, eventually};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use tempfile::TempDir;

/// A separate user keeps [`RealServer::ask`] working when a test restricts the default user.
const OPERATOR: [&str; 6] = ["--user", "operator", "on", ">sesame", "~*", "+@all"];

/// A Redis or Valkey server with its own port and temporary directory.
pub struct RealServer {
    program: PathBuf,
    args: Vec<String>,
    port: u16,
    process: Mutex<ServerProcess>,
    admin: Mutex<Option<TcpStream>>,
    dir: TempDir,
}

impl RealServer {
    /// Starts `program` with additional arguments and waits until it replies.
    pub fn start(program: &Path, args: &[&str]) -> Self {
        let dir = server_dir();
        let args = [&OPERATOR, args].concat();
        let (process, port) =
            ServerProcess::start_on_free_port(program, dir.path(), "--port", &args);

        // A restart must use the same port.
        let args = ["--port", &port.to_string()]
            .into_iter()
            .chain(args)
            .map(String::from)
            .collect();
        Self {
            program: program.into(),
            args,
            port,
            process: Mutex::new(process),
            admin: Mutex::default(),
            dir,
        }
    }

    /// Starts a primary followed by its replicas, and waits until they acknowledge its writes.
    pub fn start_replicated<const N: usize>(program: &Path) -> [Self; N] {
        let servers = [(); N].map(|()| Self::start(program, &FAST_REPLICATION));
        let (primary, replicas) = servers.split_first().unwrap();

        for replica in replicas {
            replica.ok(&["REPLICAOF", "127.0.0.1", &primary.port.to_string()]);
        }
        for replica in replicas {
            await_replication(primary, replica);
        }
        servers
    }

    /// Returns the end of the server's log.
    pub fn log_tail(&self) -> String {
        self.process.lock().unwrap().log_tail()
    }

    /// Returns the TCP address.
    pub fn addr(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.port))
    }

    /// Returns the [`durable`] URL, with which the new server grants locks at once.
    pub fn url(&self) -> String {
        durable(&self.plain_url())
    }

    /// Returns the `redis://` URL without parameters, which is also the node's name in messages.
    pub fn plain_url(&self) -> String {
        format!("redis://{}", self.addr())
    }

    /// Returns the path of the Unix socket.
    pub fn socket(&self) -> PathBuf {
        self.process.lock().unwrap().socket()
    }

    /// Runs a command as a user with access to all commands and keys, and returns the reply.
    pub fn ask(&self, command: &[&str]) -> Reply {
        // Each of three Sentinels disconnects the clients of a server that it reconfigures, even
        // with a command in flight.
        for _ in 0..3 {
            match self.try_ask(command) {
                Err(error) if error.kind() != ErrorKind::WouldBlock => {}
                reply => return reply.unwrap(),
            }
        }
        self.try_ask(command).unwrap()
    }

    /// Keeps the connection only if the command got a reply.
    fn try_ask(&self, command: &[&str]) -> io::Result<Reply> {
        let mut admin = self.admin.lock().unwrap();
        let mut stream = match admin.take() {
            Some(stream) => stream,
            None => self.log_in()?,
        };

        let reply = resp::ask(&mut stream, command)?;
        *admin = Some(stream);
        Ok(reply)
    }

    fn log_in(&self) -> io::Result<TcpStream> {
        let mut stream = TcpStream::connect(self.addr())?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        assert_eq!(
            resp::ask(&mut stream, &["AUTH", "operator", "sesame"])?,
            Reply::Line("+OK".into())
        );
        Ok(stream)
    }

    /// Runs a command that must reply `+OK`.
    #[track_caller]
    pub fn ok(&self, command: &[&str]) {
        assert_eq!(self.ask(command), Reply::Line("+OK".into()), "{command:?}");
    }

    /// Runs a command that must reply with an integer, and returns the integer.
    #[track_caller]
    pub fn integer(&self, command: &[&str]) -> i64 {
        let reply = self.ask(command);
        if let Reply::Line(line) = &reply
            && let Some(digits) = line.strip_prefix(':')
        {
            return digits.parse().unwrap();
        }
        panic!("{command:?}: expected an integer, got {reply:?}");
    }

    /// Runs a command that must reply with a bulk string, and returns the string.
    #[track_caller]
    pub fn text(&self, command: &[&str]) -> String {
        let reply = self.ask(command);
        let Reply::Bulk(Some(text)) = reply else {
            panic!("{command:?}: expected a string, got {reply:?}")
        };
        String::from_utf8(text).unwrap()
    }

    /// Pauses the process. The kernel still accepts connections, but nothing is answered.
    pub fn freeze(&self) {
        self.process.lock().unwrap().set_paused(true);
    }

    /// Resumes the process after [`freeze`](Self::freeze).
    pub fn thaw(&self) {
        self.process.lock().unwrap().set_paused(false);
    }

    /// Kills the process.
    pub fn kill(&self) {
        self.process.lock().unwrap().kill();
        *self.admin.lock().unwrap() = None;
    }

    /// Kills the process if it is running, and starts it with the same port, arguments and files.
    pub fn restart(&self) {
        self.kill();

        eventually("the server's port is free again", || {
            let command = Command::new(&self.program);
            match ServerProcess::start(command, self.dir.path(), &self.args) {
                Ok(process) => {
                    *self.process.lock().unwrap() = process;
                    true
                }
                Err(error) if error.kind() == ErrorKind::AddrInUse => false,
                Err(error) => panic!("{}: {error}", self.program.display()),
            }
        });
    }
}
