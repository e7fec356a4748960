//! What an actor does with `redlock run`, and the child that works for it.
//!
//! The child knows nothing of the lock. It writes down that it works for as long as it lives, and whatever happens to `redlock` it
//! has to be dead before anybody else works.

use super::{Actor, Orders};
use crate::clock;
use crate::record::{Flavour, Grant, Recorder, What};
use alloc::sync::Arc;
use core::sync::atomic::{AtomicBool, Ordering};
use core::time::Duration;
use redlock_blocking::Instant;
use redlock_proof::simulate::Dice;
use rustix::process::{Pid, Signal, getppid, kill_process};
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::{self, PipeReader, Write as _};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread;

/// How long a child stops `redlock` at most.
const LONGEST_FREEZE: Duration = Duration::from_secs(3);
/// What `redlock` needs to end its child after it was stopped itself.
const HEAD_START: Duration = Duration::from_millis(300);

/// How often there is no room for what `redlock` says, out of a hundred times.
const UNREAD: u64 = 30;

/// What a child is told.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Errand {
    grant: Grant,
    record: PathBuf,
    resource: String,
    is_shared: bool,
    /// How long it works, if it is let.
    stay: Duration,
    /// Whether it goes on when it is asked to end.
    is_deaf: bool,
    /// Whether there is no room for what `redlock` says.
    is_unread: bool,
    prank: Prank,
}

/// What a child does to the `redlock` that watches over it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Prank {
    /// It stops it, and does nothing itself for as long, as if the whole machine had stood still.
    Freeze,
    Kill,
    None,
}

/// Wants the lock until it is over.
pub(super) fn act(mut actor: Actor) {
    while !actor.is_over() {
        actor.grants += 1;
        if let Err(error) = visit(&mut actor) {
            actor.broken(format!("cannot run redlock: {error}"));
        }
        thread::sleep(Duration::from_millis(actor.dice.between(0, 30)));
    }
}

fn visit(actor: &mut Actor) -> io::Result<()> {
    let orders = &actor.work.orders;
    let dice = &mut actor.dice;
    let ttl = Duration::from_millis(dice.between(300, 2_000));
    let wait = Duration::from_millis(dice.between(0, 2_000));
    let stay = if dice.chance(80) { dice.between(0, 100) } else { dice.between(500, 4_000) };
    let errand = Errand {
        grant: Grant { process: orders.process, actor: actor.number, number: actor.grants },
        record: orders.record.clone(),
        resource: if dice.chance(80) { "door" } else { "{door}:side" }.into(),
        stay: Duration::from_millis(stay),
        is_shared: orders.has_readers && dice.chance(70),
        is_deaf: dice.chance(50),
        is_unread: dice.chance(UNREAD),
        prank: match dice.below(10) {
            0 => Prank::Freeze,
            1 => Prank::Kill,
            _ => Prank::None,
        },
    };
    let mut command = command(orders, &errand, ttl, wait)?;
    let unread = if errand.is_unread { Some(full_pipe(&mut command)?) } else { None };
    let start = clock::now();
    let mut running = command.spawn()?;
    if let Some(pipe) = unread {
        // For as long as it can have the lock. After that it may wait until somebody listens.
        let until = start.saturating_add(wait + errand.stay + ttl);
        while running.try_wait()?.is_none() && clock::now() < until {
            thread::sleep(Duration::from_millis(5));
        }
        drop(pipe);
    }
    let status = running.wait()?;
    actor.in_time("a command", start, wait + errand.stay + LONGEST_FREEZE);
    // 64 and 126 to 127: it could not do what it was told. 70 is a lock that was lost.
    if matches!(status.code(), Some(64 | 126 | 127)) {
        actor.broken(format!("redlock exited with {status}"));
    }
    Ok(())
}

/// The `redlock run` that has this errand done. Nobody reads what it says.
pub(super) fn command(
    orders: &Orders,
    errand: &Errand,
    ttl: Duration,
    wait: Duration,
) -> io::Result<Command> {
    let this = std::env::current_exe()?;
    // By way of this program, so that it is killed when we are.
    let mut command = Command::new(&this);
    command
        .arg("serve")
        .arg(&orders.command)
        .args(["run", if errand.is_shared { "--shared" } else { "--fenced" }]);
    command.args(["--ttl", &format!("{}ms", ttl.as_millis()), "--wait", &format!("{}ms", wait.as_millis())]);
    command.arg(&errand.resource).arg("--").arg(&this).arg("toil").arg(serde_json::to_string(errand)?);
    command.env("REDLOCK_NODES", orders.nodes.join(","));
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    Ok(command)
}

/// `None` where there is no such process any more.
fn parent_of(process: Pid) -> Option<String> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("PPid:")).map(str::to_owned)
}

/// Has the command complain into a pipe that is full.
fn full_pipe(command: &mut Command) -> io::Result<PipeReader> {
    let (reader, mut writer) = io::pipe()?;
    rustix::io::ioctl_fionbio(&writer, true)?;
    while writer.write(&[b'.'; 1024]).is_ok() {}
    while writer.write(b".").is_ok() {}
    rustix::io::ioctl_fionbio(&writer, false)?;
    command.stderr(writer);
    Ok(reader)
}

impl Errand {
    /// Nothing but to work for so long.
    pub(super) fn plain(actor: &Actor, resource: &str, stay: Duration) -> Self {
        let orders = &actor.work.orders;
        Self {
            grant: Grant { process: orders.process, actor: actor.number, number: actor.grants },
            record: orders.record.clone(),
            resource: resource.to_owned(),
            stay,
            is_shared: false,
            is_deaf: false,
            is_unread: false,
            prank: Prank::None,
        }
    }

    /// Works.
    ///
    /// # Errors
    ///
    /// Those of the system.
    pub(crate) fn run(&self) -> io::Result<()> {
        let start = clock::now();
        let recorder = Recorder::open(&self.record)?;
        let is_asked = Arc::new(AtomicBool::new(false));
        signal_hook::flag::register(signal_hook::consts::SIGTERM, Arc::clone(&is_asked))?;
        let what = What::Enter {
            grant: self.grant,
            flavour: Flavour::Command,
            resources: vec![self.resource.clone()],
            until: start,
            is_shared: self.is_shared,
            fence: std::env::var("REDLOCK_FENCE").ok().and_then(|fence| fence.parse().ok()),
            style: format!("{:?}{}", self.prank, if self.is_unread { ", unread" } else { "" }),
        };
        recorder.write(start, what);
        let mut dice = Dice::seeded(start.as_nanos());
        let redlock = getppid().and_then(parent_of);
        let mut prank_at = start.saturating_add(self.stay / 2);
        loop {
            let now = clock::now();
            let spent = now.saturating_duration_since(start);
            if spent >= self.stay || (is_asked.load(Ordering::SeqCst) && !self.is_deaf) {
                recorder.write(now, What::Leave { grant: self.grant });
                return Ok(());
            }
            recorder.write(now, What::Until { grant: self.grant, until: now });
            if now >= prank_at {
                prank_at = Instant::MAX;
                self.play(&mut dice, redlock.as_deref());
            }
            thread::sleep(Duration::from_millis(3));
        }
    }

    /// `redlock` was the parent of its keeper when this began.
    fn play(&self, dice: &mut Dice<'_>, redlock: Option<&str>) {
        let Some(watcher) = getppid() else { return };
        match self.prank {
            Prank::Freeze => {
                let _gone = kill_process(watcher, Signal::STOP);
                thread::sleep(LONGEST_FREEZE / 100 * u32::try_from(dice.between(1, 100)).unwrap_or(1));
                let _gone = kill_process(watcher, Signal::CONT);
                // It was awake before its child, and had the time to see that the lock is over.
                thread::sleep(HEAD_START);
            }
            // Who kills `redlock` and its keeper at the same moment is told that nobody is left to end the command.
            Prank::Kill if parent_of(watcher).as_deref() == redlock => {
                let _gone = kill_process(watcher, Signal::KILL);
            }
            Prank::Kill | Prank::None => {}
        }
    }
}
