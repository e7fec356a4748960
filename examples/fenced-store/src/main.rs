//! Shows how a fencing token protects a SQLite database from a stale lock holder.
//!
//! The first process acquires a lock, reads a balance and is paused until the lock expires. A
//! second process acquires the lock and updates the balance. When the first process resumes, the
//! database refuses its write because it carries an older fencing token.
//!
//! Run it with `cargo run -p fenced-store`. It uses simulated nodes unless `REDLOCK_NODES` is set.

use redlock_blocking::config::{Clock as _, Instant, SystemClock};
use redlock_blocking::{Fence, Guard, Redlock};
use redlock_sim::{Dialect, Server, TcpNode};
use rusqlite::{Connection, params};
use rustix::process::{Pid, Signal, kill_process};
use std::error::Error;
use std::io::{BufRead as _, BufReader, Write as _, stdin, stdout};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;
use std::{env, thread};

const RESOURCE: &str = "account:1";
const TTL: Duration = Duration::from_millis(500);

type Failure = Box<dyn Error>;

fn main() -> ExitCode {
    let role = env::args().nth(1);
    let result = match role.as_deref() {
        Some("stale") => stale_holder(),
        _ => demo(),
    };
    match result {
        Ok(code) => code,
        Err(error) => {
            log(&format!("failed: {error}"));
            ExitCode::FAILURE
        }
    }
}

// ---- The store ----

fn open(path: &Path) -> Result<Connection, Failure> {
    let store = Connection::open(path)?;
    store.busy_timeout(Duration::from_secs(5))?;
    store.execute_batch(
        "CREATE TABLE IF NOT EXISTS account \
         (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL, fence INTEGER NOT NULL);
         INSERT OR IGNORE INTO account VALUES (1, 100, 0);",
    )?;
    Ok(store)
}

fn balance(store: &Connection) -> Result<i64, Failure> {
    let query = "SELECT balance FROM account WHERE id = 1";
    Ok(store.query_row(query, [], |row| row.get(0))?)
}

/// Stores the fencing token and reads the balance. Without storing it, a former holder could write
/// after this read, and the next write would undo that change.
fn read_for_update(store: &Connection, fence: Fence) -> Result<i64, Failure> {
    let fence = i64::try_from(fence.get())?;
    let query = "UPDATE account SET fence = max(fence, ?1) WHERE id = 1 RETURNING balance";
    Ok(store.query_row(query, [fence], |row| row.get(0))?)
}

/// Writes the balance unless a newer holder has read it. One statement makes the check and the
/// write atomic.
fn write_balance(store: &Connection, balance: i64, fence: Fence) -> Result<bool, Failure> {
    // Fence counters are signed 64-bit integers in Redis, so they fit in a SQLite column.
    let fence = i64::try_from(fence.get())?;
    let written = store.execute(
        "UPDATE account SET balance = ?1, fence = ?2 WHERE id = 1 AND fence <= ?2",
        params![balance, fence],
    )?;
    Ok(written == 1)
}

// ---- The two processes ----

fn lock(redlock: &Redlock) -> Result<(Guard, Fence), Failure> {
    let guard = redlock.acquire(RESOURCE).ttl(TTL).fenced().lock()?;
    let fence = guard.fence().ok_or("the lock has no fencing token")?;
    Ok((guard, fence))
}

/// Runs the first process, which is paused between checking its lock and writing.
fn stale_holder() -> Result<ExitCode, Failure> {
    let store = open(&PathBuf::from(
        env::args_os().nth(2).ok_or("missing database path")?,
    ))?;
    let redlock = Redlock::connect(nodes_from_environment().ok_or("REDLOCK_NODES is not set")?)?;

    let (guard, fence) = lock(&redlock)?;
    let computed = read_for_update(&store, fence)? - 30;
    if !guard.is_held() {
        return Err("the lock expired before the process was paused".into());
    }

    writeln!(stdout(), "{fence}")?;
    // The parent pauses this process here.
    stdin().read_line(&mut String::new())?;

    let is_held = guard.is_held();
    let is_written = write_balance(&store, computed, fence)?;
    log(&format!(
        "  the first process resumes: is_held() returns {is_held}; its write with fence {fence} {}",
        if is_written {
            "was accepted"
        } else {
            "was refused"
        }
    ));
    Ok(if is_written {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}

fn demo() -> Result<ExitCode, Failure> {
    let (urls, _nodes) = match nodes_from_environment() {
        Some(urls) => (urls, Vec::new()),
        None => simulated_nodes()?,
    };
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("store.sqlite");
    let store = open(&path)?;
    log(&format!("initial balance: {}", balance(&store)?));

    let mut child = Command::new(env::current_exe()?)
        .arg("stale")
        .arg(&path)
        .env("REDLOCK_NODES", urls.join(","))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut line = String::new();
    BufReader::new(child.stdout.take().ok_or("no pipe")?).read_line(&mut line)?;
    let stale: u64 = line
        .trim()
        .parse()
        .map_err(|_| "the first process did not get the lock")?;
    log(&format!(
        "  the first process acquires the lock with fence {stale}, reads 100 and is paused \
         before writing 70"
    ));
    let pid = Pid::from_child(&child);
    kill_process(pid, Signal::STOP)?;

    // The second process waits for the first one's lock to expire.
    let redlock = Redlock::connect(&urls)?;
    let (guard, fence) = lock(&redlock)?;
    let new = read_for_update(&store, fence)? - 50;
    let is_written = write_balance(&store, new, fence)?;
    guard.release()?;
    log(&format!(
        "  the second process acquires the expired lock with fence {fence} and {} {new}",
        if is_written {
            "writes"
        } else {
            "fails to write"
        }
    ));

    kill_process(pid, Signal::CONT)?;
    if let Some(mut input) = child.stdin.take() {
        input.write_all(b"resume\n")?;
    }
    let refused = wait(&mut child)?;

    let left = balance(&store)?;
    let is_safe = refused && is_written && left == 50 && fence.get() > stale;
    log(&format!(
        "balance {left}: {}",
        if is_safe {
            "nothing was lost"
        } else {
            "fencing failed"
        }
    ));
    Ok(if is_safe {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Waits up to 20 s for the child to exit, and returns whether it succeeded.
fn wait(child: &mut std::process::Child) -> Result<bool, Failure> {
    let end = now().saturating_add(Duration::from_secs(20));
    while now() < end {
        if let Some(status) = child.try_wait()? {
            return Ok(status.success());
        }
        thread::sleep(Duration::from_millis(5));
    }

    child.kill()?;
    Err("the first process did not exit".into())
}

// ---- Helpers ----

fn nodes_from_environment() -> Option<Vec<String>> {
    let list = env::var("REDLOCK_NODES").ok()?;
    Some(list.split(',').map(str::to_owned).collect())
}

fn simulated_nodes() -> Result<(Vec<String>, Vec<TcpNode>), Failure> {
    let nodes = (1..=3).map(|seed| TcpNode::start(Server::new(Dialect::Valkey9, seed)));
    let nodes = nodes.collect::<Result<Vec<_>, _>>()?;
    let urls = nodes.iter().map(|node| format!("redis://{}", node.addr()));
    Ok((urls.collect(), nodes))
}

fn now() -> Instant {
    SystemClock.now()
}

/// Prints to stderr, because the first process sends its fencing token to the parent on stdout.
fn log(line: &str) {
    drop(writeln!(std::io::stderr(), "{line}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_former_holder_cannot_write_after_its_successor_has_read() {
        let store = open(Path::new(":memory:")).unwrap();
        let [former, successor] = [1, 2].map(Fence::new);

        assert_eq!(read_for_update(&store, former).unwrap(), 100);
        assert_eq!(read_for_update(&store, successor).unwrap(), 100);

        assert!(!write_balance(&store, 70, former).unwrap());
        assert!(write_balance(&store, 50, successor).unwrap());
    }
}
