//! Servers on loopback, without persistence.

use redlock_test::{ServerProcess, free_port};
use rustix::process::Signal;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

pub(crate) const PROGRAM: &str = "redis-server";

/// The servers on which one table is measured.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Setup {
    One,
    /// One server behind the latency proxy.
    OneDistant,
    /// One server with a memory limit and `volatile-lru`, as managed services have.
    OneEvicting,
    /// One server that is paused repeatedly.
    OneStalling,
    Three,
    ThreeWithOneStalling,
    Five,
}

impl Setup {
    /// The one-way latency to a distant server.
    pub(crate) const DISTANT_LATENCY: Duration = Duration::from_micros(250);

    pub(crate) fn count(self) -> usize {
        match self {
            Self::One | Self::OneDistant | Self::OneEvicting | Self::OneStalling => 1,
            Self::Three | Self::ThreeWithOneStalling => 3,
            Self::Five => 5,
        }
    }

    pub(crate) fn stalls(self) -> bool {
        matches!(self, Self::OneStalling | Self::ThreeWithOneStalling)
    }

    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::One => "one server",
            Self::OneDistant => "one server, 0.25 ms away",
            Self::OneEvicting => "one server, `volatile-lru`",
            Self::OneStalling => "one server, stalling",
            Self::Three => "three servers",
            Self::ThreeWithOneStalling => "three servers, one stalling",
            Self::Five => "five servers",
        }
    }
}

pub(crate) struct Server {
    port: u16,
    process: ServerProcess,
    /// Declared last, so that it is removed after the process has ended.
    _dir: TempDir,
}

/// A server that has just started delays a client's first acquire for at most this long.
const WHILE_NEW: Duration = Duration::from_secs(12);

/// The commands that count as lock traffic. `GET`, `DEL` and `PEXPIRE` are only called by scripts.
const LOCK_COMMANDS: [&str; 8] = [
    "set",
    "eval",
    "evalsha",
    "delex",
    "delifeq",
    "pttl",
    "client|tracking",
    "client|caching",
];

pub(crate) struct Servers(pub(crate) Vec<Server>);

impl Servers {
    pub(crate) fn start(count: usize) -> io::Result<Self> {
        let servers = (0..count).map(|_| Server::start());
        let servers = Self(servers.collect::<io::Result<_>>()?);
        std::thread::sleep(WHILE_NEW);
        Ok(servers)
    }

    pub(crate) fn ports(&self) -> Vec<u16> {
        self.0.iter().map(|server| server.port).collect()
    }

    pub(crate) fn all(&self, command: &str) -> io::Result<Vec<String>> {
        self.0.iter().map(|server| server.query(command)).collect()
    }

    /// Sets an eviction policy, and a memory limit that no workload reaches.
    pub(crate) fn allow_evictions(&self) -> io::Result<()> {
        for setting in ["maxmemory 1gb", "maxmemory-policy volatile-lru"] {
            let replies = self.all(&format!("CONFIG SET {setting}"))?;
            if let Some(reply) = replies.iter().find(|reply| !reply.starts_with("+OK")) {
                return Err(io::Error::other(format!("cannot set {setting}: {reply}")));
            }
        }
        Ok(())
    }

    /// Returns the number of lock keys on all nodes, after waiting up to `timeout` for pending
    /// releases.
    pub(crate) fn keys_left(&self, timeout: Duration) -> io::Result<u64> {
        let until = Instant::now() + timeout;
        loop {
            let keys = self.all("KEYS *")?;
            // A server queue is not a lock, and it expires within 10 s. A fence counter must stay.
            let is_lock = |line: &&str| {
                !line.starts_with(['*', '$'])
                    && !line.ends_with(":redlock-waiting")
                    && !line.ends_with(":fence")
            };
            let left = keys
                .iter()
                .flat_map(|keys| keys.lines())
                .filter(is_lock)
                .count() as u64;

            if left == 0 || Instant::now() >= until {
                return Ok(left);
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Returns the calls of [`LOCK_COMMANDS`] on all nodes since the statistics were reset.
    /// Of the commands that scripts call, only `SET` and `PTTL` are included.
    pub(crate) fn commands(&self) -> io::Result<f64> {
        Ok(self.calls(&LOCK_COMMANDS)?.iter().sum())
    }

    /// Like [`commands`](Self::commands), for the server that has run the most.
    pub(crate) fn commands_of_busiest(&self) -> io::Result<f64> {
        Ok(self.calls(&LOCK_COMMANDS)?.into_iter().fold(0.0, f64::max))
    }

    /// Returns how often each node has set a TTL since the statistics were reset. Batches count
    /// once per lock.
    pub(crate) fn ttl_updates(&self) -> io::Result<f64> {
        let total: f64 = self.calls(&["set", "pexpire"])?.iter().sum();
        Ok(total / self.0.len() as f64)
    }

    /// Returns how often each server has run these commands.
    fn calls(&self, commands: &[&str]) -> io::Result<Vec<f64>> {
        let mut sums = Vec::new();
        for info in self.all("INFO commandstats")? {
            let mut sum = 0.0;
            for line in info.lines() {
                let Some((name, rest)) = line
                    .strip_prefix("cmdstat_")
                    .and_then(|line| line.split_once(':'))
                else {
                    continue;
                };

                let calls = rest
                    .strip_prefix("calls=")
                    .and_then(|rest| rest.split(',').next());
                let calls: f64 = calls.and_then(|calls| calls.parse().ok()).unwrap_or(0.0);
                if commands.contains(&name) {
                    sum += calls;
                }
            }
            sums.push(sum);
        }
        Ok(sums)
    }

    /// Returns the mean memory use per node in MiB.
    pub(crate) fn memory(&self) -> io::Result<f64> {
        let infos = self.all("INFO memory")?;
        let used = infos.iter().filter_map(|info| {
            info.split_once("used_memory:")?
                .1
                .lines()
                .next()?
                .parse::<f64>()
                .ok()
        });
        Ok(used.sum::<f64>() / self.0.len() as f64 / 1_048_576.0)
    }

    /// Returns the total CPU time of all nodes in microseconds.
    pub(crate) fn cpu(&self) -> f64 {
        let cpu_nanos = |server: &Server| {
            let times =
                std::fs::read_to_string(format!("/proc/{}/schedstat", server.process.id())).ok()?;
            times.split(' ').next()?.parse::<f64>().ok()
        };
        self.0.iter().filter_map(cpu_nanos).sum::<f64>() / 1000.0
    }
}

impl Server {
    fn start() -> io::Result<Self> {
        let port = free_port();
        let dir = TempDir::new()?;
        let command = tied_to_parent(&[PROGRAM])?;
        let process = ServerProcess::start(command, dir.path(), &["--port", &port.to_string()])
            .map_err(|error| io::Error::other(format!("{PROGRAM}: {error}")))?;
        Ok(Self {
            port,
            process,
            _dir: dir,
        })
    }

    pub(crate) fn signal(&mut self, signal: Signal) {
        self.process.signal(signal);
    }

    fn query(&self, command: &str) -> io::Result<String> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port))?;
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        stream.write_all(format!("{command}\r\nQUIT\r\n").as_bytes())?;

        let mut reply = Vec::new();
        stream.read_to_end(&mut reply)?;
        let reply = String::from_utf8_lossy_owned(reply);
        Ok(reply.trim_suffix("+OK\r\n").to_owned())
    }
}

/// Returns a command that runs `args` through [`become_server`], so that it cannot outlive this
/// process.
fn tied_to_parent(args: &[&str]) -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("serve").args(args).process_group(0);
    Ok(command)
}

/// Starts an etcd or ZooKeeper process.
pub(crate) fn serve(args: &[&str]) -> io::Result<Child> {
    tied_to_parent(args)?
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
}

/// Replaces this process with a server that is killed when its parent exits.
pub(crate) fn become_server(args: &[String]) -> io::Error {
    let _unsupported = rustix::process::set_parent_process_death_signal(Some(Signal::KILL));
    match args.split_first() {
        Some((program, args)) => Command::new(program).args(args).exec(),
        None => io::ErrorKind::InvalidInput.into(),
    }
}
