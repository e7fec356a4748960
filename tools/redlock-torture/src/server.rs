//! A server in a process of its own, which can be killed and started again: with what it knew, with what it knew some time ago,
//! with nothing, as another version, or as its own replica.

use crate::clock;
use crate::wall_clock::WallClock;
use core::net::SocketAddr;
use core::time::Duration;
use redlock_blocking::Instant;
use redlock_proof::simulate::Dice;
use redlock_test::{Program, ServerProcess, free_port};
use rustix::process::Signal;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Nobody asks for a lock that lives longer without being renewed.
pub(crate) const LONGEST_TTL: Duration = Duration::from_secs(2);
/// How long a server may take to answer what is asked of it here.
const PATIENCE: Duration = Duration::from_millis(300);
/// How often a process may end before it is clear that it cannot read what another version has left.
const MOST_STARTS: u32 = 3;
/// The one who may do everything, whatever rights are taken from the others.
const OPERATOR: &str = "operator";
/// What clients log in with. A client keeps the passwords of its addresses for as long as it lives, so that one is replaced by
/// having both for a while: servers get the new one, clients are started with it, and then the old one goes.
pub(crate) const PASSWORD: &str = "secret";
/// A key that is there wherever anything is remembered.
const MARK: &str = "torture:mark";

/// One server.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) program: Program,
    folder: PathBuf,
    addr: SocketAddr,
    remembers: bool,
    child: Option<ServerProcess>,
    state: State,
    /// Until when it stays dead or stopped, or refuses things.
    until: Instant,
    /// Whether it refuses things.
    refuses: bool,
    clock: WallClock,
    memory: Memory,
    /// When its process was started, and how often since it was last up.
    started: Instant,
    starts: u32,
    /// Whom it copies, until it is promoted.
    follows: Option<SocketAddr>,
}

/// What a server knows of the locks that it has granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Memory {
    /// All of them.
    Whole,
    /// All, if it can read what another version has left.
    Doubtful,
    /// Some may be missing: until those are over, it has to stay away from all clients.
    Lost,
}

/// How it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Dead,
    /// Its process runs, and has not answered yet.
    Starting,
    Stopped,
    Up,
}

impl Server {
    /// Starts one on a free port, to copy another one where that is given. It is not up yet.
    ///
    /// # Errors
    ///
    /// Those of the system.
    pub(crate) fn start(
        program: Program,
        folder: PathBuf,
        remembers: bool,
        shim: Option<PathBuf>,
        follows: Option<SocketAddr>,
        dice: &mut Dice<'_>,
    ) -> io::Result<Self> {
        std::fs::create_dir_all(&folder)?;
        let mut clock = WallClock::new(shim, folder.with_extension("clock"));
        clock.set(WallClock::any(dice))?;
        let mut server = Self {
            until: Instant::ZERO,
            refuses: false,
            clock,
            program,
            folder,
            addr: SocketAddr::from(([127, 0, 0, 1], free_port())),
            remembers,
            child: None,
            state: State::Dead,
            memory: Memory::Whole,
            started: clock::now(),
            starts: 0,
            follows,
        };
        server.revive()?;
        Ok(server)
    }

    /// Starts another one that copies this one, to take its place.
    ///
    /// # Errors
    ///
    /// Those of the system.
    pub(crate) fn replica(&self, folder: PathBuf, dice: &mut Dice<'_>) -> io::Result<Self> {
        let shim = self.clock.shim.clone();
        Self::start(self.program.clone(), folder, self.remembers, shim, Some(self.addr), dice)
    }

    /// Whether clients must not reach it yet: a server that may have forgotten locks stays away until the longest of them is
    /// over.
    pub(crate) fn is_away(&self) -> bool {
        match self.memory {
            Memory::Whole => false,
            Memory::Doubtful => true,
            Memory::Lost => clock::now() < self.started.saturating_add(LONGEST_TTL),
        }
    }

    /// Whether a replica has all that its master had, by now, and writes it down.
    pub(crate) fn is_in_step(&self) -> bool {
        let wanted = ["master_link_status:up", "aof_rewrite_in_progress:0", "aof_rewrite_scheduled:0"];
        self.state == State::Up
            && self.ask("INFO", PATIENCE).is_some_and(|info| wanted.iter().all(|line| info.contains(line)))
    }

    /// Makes a replica a master. What its master had answered last may be missing.
    pub(crate) fn promote(&mut self) {
        self.command("REPLICAOF NO ONE");
        self.follows = None;
        self.forget();
    }

    /// It may have lost locks just now.
    fn forget(&mut self) {
        self.memory = Memory::Lost;
        self.started = clock::now();
    }

    /// Ends it for good.
    pub(crate) fn retire(mut self) {
        self.kill();
        let _gone = (std::fs::remove_dir_all(&self.folder), std::fs::remove_dir_all(self.older()));
    }

    /// Keeps a copy of what it knows now.
    ///
    /// # Errors
    ///
    /// Those of the file system.
    pub(crate) fn take_snapshot(&self) -> io::Result<()> {
        let older = self.older();
        let _none = std::fs::remove_dir_all(&older);
        copy(&self.folder, &older)
    }

    pub(crate) fn has_snapshot(&self) -> bool {
        self.older().is_dir()
    }

    /// Kills it, and starts it with what it knew when the snapshot was taken.
    ///
    /// # Errors
    ///
    /// Those of the system.
    pub(crate) fn restore(&mut self) -> io::Result<()> {
        self.kill();
        std::fs::remove_dir_all(&self.folder)?;
        std::fs::rename(self.older(), &self.folder)?;
        self.forget();
        self.revive()
    }

    /// Kills it, and starts it with nothing.
    ///
    /// # Errors
    ///
    /// Those of the system.
    pub(crate) fn empty(&mut self) -> io::Result<()> {
        self.kill();
        self.wipe()?;
        self.revive()
    }

    /// Kills it, and starts another version with its files.
    ///
    /// # Errors
    ///
    /// Those of the system.
    pub(crate) fn replace(&mut self, program: Program) -> io::Result<()> {
        self.kill();
        self.program = program;
        self.memory = Memory::Doubtful;
        self.revive()
    }

    fn wipe(&mut self) -> io::Result<()> {
        std::fs::remove_dir_all(&self.folder)?;
        std::fs::create_dir_all(&self.folder)?;
        self.forget();
        Ok(())
    }

    fn older(&self) -> PathBuf {
        self.folder.with_extension("older")
    }

    pub(crate) const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Whether it does all that is asked of it.
    pub(crate) fn is_well(&self) -> bool {
        self.is_up() && !self.refuses && !self.is_away()
    }

    pub(crate) fn is_up(&self) -> bool {
        self.state == State::Up
    }

    /// Starts it again, on the same port, with the same files.
    fn revive(&mut self) -> io::Result<()> {
        if self.memory == Memory::Lost && !self.is_away() {
            // What it had forgotten was over by the time that it was killed.
            self.memory = Memory::Whole;
        }
        let port = self.addr.port().to_string();
        let remembers = if self.remembers { "yes" } else { "no" };
        // By way of this program, so that the server ends when we do, however we end.
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("serve").arg(&self.program.path);
        // In a group of its own, so that the terminal's Ctrl-C comes to us alone.
        command.process_group(0);
        let mut args = Vec::new();
        let mut add = |option: &[&str]| args.extend(option.iter().map(ToString::to_string));
        add(&["--port", &port]);
        // What was answered is on disk, or at least out of the process: who is killed and comes back knows it.
        add(&["--appendonly", remembers, "--appendfsync", "always"]);
        add(&["--user", OPERATOR, "on", "nopass", "~*", "&*", "+@all"]);
        add(&["--user", "default", "on", &format!(">{PASSWORD}"), "~*", "&*", "+@all"]);
        // A master that gets a replica does not wait for more of them.
        add(&["--repl-diskless-sync-delay", "0"]);
        if let Some(master) = self.follows {
            add(&["--replicaof", &master.ip().to_string(), &master.port().to_string()]);
            add(&["--masteruser", OPERATOR, "--masterauth", "any"]);
        }
        self.clock.show(&mut command);
        self.child = Some(ServerProcess::spawn(command, &self.folder, &args)?);
        self.state = State::Starting;
        self.refuses = false;
        self.started = clock::now();
        self.starts += 1;
        Ok(())
    }

    /// Brings it back once its time is over.
    ///
    /// # Errors
    ///
    /// Those of the system.
    pub(crate) fn tend(&mut self) -> io::Result<()> {
        self.clock.tend()?;
        let is_over = clock::now() >= self.until;
        match self.state {
            State::Dead if is_over => self.revive()?,
            State::Starting => self.look_whether_up()?,
            State::Stopped if is_over => {
                self.signal(Signal::CONT);
                self.state = State::Up;
            }
            State::Up if is_over && self.refuses => {
                self.refuses = !["ACL SETUSER default allkeys allchannels +@all", "CONFIG SET maxmemory 0"]
                    .iter()
                    .all(|line| self.says(line, "+OK\r\n"));
            }
            State::Dead | State::Stopped | State::Up => {}
        }
        Ok(())
    }

    /// Its time is over.
    pub(crate) const fn mend(&mut self) {
        self.until = Instant::ZERO;
    }

    /// One whose process has ended, because its port was not free yet, is started again.
    fn look_whether_up(&mut self) -> io::Result<()> {
        let Some(child) = &mut self.child else { return Ok(()) };
        if child.has_exited() {
            if self.memory != Memory::Whole && self.starts > MOST_STARTS {
                self.wipe()?;
            }
            return self.revive();
        }
        // Another process may have the port.
        let ours = format!("process_id:{}\r\n", child.id());
        let info = self.ask("INFO server", Duration::from_millis(50));
        // One that still loads its files, or finds that it cannot, is asked in vain.
        let mark = self.ask(&format!("EXISTS {MARK}"), Duration::from_millis(50));
        let mark = mark.filter(|said| said.starts_with(':') && info.is_some_and(|info| info.contains(&ours)));
        if let Some(mark) = mark {
            self.state = State::Up;
            self.starts = 0;
            match self.memory {
                Memory::Doubtful if mark == ":1\r\n" => self.memory = Memory::Whole,
                Memory::Doubtful => self.forget(),
                Memory::Lost | Memory::Whole => {}
            }
            if self.follows.is_none() {
                self.command(&format!("SET {MARK} 1"));
            }
        }
        Ok(())
    }

    /// Kills it; it is started again after so long.
    pub(crate) fn kill_for(&mut self, span: Duration) {
        self.kill();
        self.until = clock::now().saturating_add(span);
    }

    /// Stops it for so long.
    pub(crate) fn stop_for(&mut self, span: Duration) {
        self.signal(Signal::STOP);
        self.state = State::Stopped;
        self.until = clock::now().saturating_add(span);
    }

    /// Has it refuse things for so long.
    pub(crate) fn refuse_for(&mut self, span: Duration, line: &str) {
        self.command(line);
        self.refuses = true;
        self.until = clock::now().saturating_add(span);
    }

    /// Its wall clock is so far ahead from now on. Where it is set forward, locks are over before their time, as if they were
    /// forgotten.
    ///
    /// # Errors
    ///
    /// Those of the system.
    pub(crate) fn set_clock(&mut self, ahead: i64) -> io::Result<()> {
        if ahead <= self.clock.ahead() {
            return self.clock.set(ahead);
        }
        self.kill();
        self.clock.set(ahead)?;
        self.forget();
        self.revive()
    }

    /// Its wall clock is moved there, so slowly that locks allow for it.
    pub(crate) fn slew_clock(&mut self, ahead: i64) {
        self.clock.slew(ahead);
    }

    fn kill(&mut self) {
        self.child = None;
        self.state = State::Dead;
    }

    fn signal(&mut self, signal: Signal) {
        if let Some(child) = &mut self.child {
            child.signal(signal);
        }
    }

    /// The end of its log.
    pub(crate) fn last_words(&self) -> String {
        self.child.as_ref().map(ServerProcess::log_tail).unwrap_or_default()
    }

    /// Has it do something, as an operator would.
    pub(crate) fn command(&self, line: &str) {
        let _said = self.ask(line, PATIENCE);
    }

    /// Whether it answers so.
    pub(crate) fn says(&self, line: &str, answer: &str) -> bool {
        self.ask(line, PATIENCE).is_some_and(|said| said == answer)
    }

    /// What it says; not the whole of a long answer.
    pub(crate) fn ask(&self, line: &str, patience: Duration) -> Option<String> {
        let mut client = TcpStream::connect_timeout(&self.addr, patience).ok()?;
        client.set_read_timeout(Some(patience)).ok()?;
        client.write_all(format!("AUTH {OPERATOR} any\r\n{line}\r\n").as_bytes()).ok()?;
        client.read_exact(&mut [0; "+OK\r\n".len()]).ok()?;
        let mut said = vec![0; 16 * 1024];
        let length = client.read(&mut said).ok()?;
        said.truncate(length);
        String::from_utf8(said).ok()
    }
}

/// Copies a folder while somebody writes to its files: each ends somewhere, as after a crash.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let to = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &to)?;
        } else if entry.file_type()?.is_file() {
            std::fs::copy(entry.path(), to)?;
        }
    }
    Ok(())
}

/// Becomes the server that these words call, which ends when its parent does.
pub(crate) fn become_server(mut words: impl Iterator<Item = String>) -> io::Error {
    end_with_parent();
    match words.next() {
        Some(program) => Command::new(Path::new(&program)).args(words).exec(),
        None => io::ErrorKind::InvalidInput.into(),
    }
}

/// This process is killed when the thread that started it ends.
pub(crate) fn end_with_parent() {
    #[cfg(target_os = "linux")]
    let _unsupported = rustix::process::set_parent_process_death_signal(Some(Signal::KILL));
}
