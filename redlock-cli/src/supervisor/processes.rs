//! The processes of this machine, as the kernel tells them (Linux; elsewhere none are known).

use alloc::collections::BTreeMap;
use core::num::NonZeroI32;
use core::time::Duration;
use std::{fs, thread};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, wait};

use crate::clock;

/// How long to wait for who was killed: the kernel may be unable to end it, in a device or a dead file system, and we may
/// not be allowed to.
const KILLED_GRACE: Duration = Duration::from_secs(2);
/// How often to look whether somebody is left.
const LOOK_AGAIN: Duration = Duration::from_millis(2);

/// Stands for those whom the system hides from us, as it does with others' processes where `/proc` is mounted with `hidepid`.
pub(super) const HIDDEN: i32 = 0;

/// A process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Process {
    pub(crate) pid: Pid,
    parent: NonZeroI32,
    /// Its process group.
    pub(crate) group: Pid,
    /// When it was started, in the kernel's ticks.
    pub(crate) started: u64,
    /// Whether it has ended, and its parent has not taken note.
    pub(crate) is_over: bool,
}

impl Process {
    /// The process of this number.
    pub(crate) fn of(pid: Pid) -> Option<Self> {
        let stat = fs::read(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?;
        Self::parse(&String::from_utf8_lossy(&stat))
    }

    /// As the kernel counts them.
    pub(crate) fn number(&self) -> i32 {
        self.pid.as_raw_nonzero().get()
    }

    /// Whether its parent is this process.
    pub(crate) fn is_ours(&self) -> bool {
        self.parent == getpid().as_raw_nonzero()
    }

    fn parse(stat: &str) -> Option<Self> {
        // The name comes second, in parentheses, and may have anything in it.
        let (pid, _) = stat.split_once(' ')?;
        let (_, rest) = stat.rsplit_once(") ")?;
        let fields: Vec<&str> = rest.split(' ').collect();
        let number = |text: &str| text.parse().ok().and_then(Pid::from_raw);
        let [state, parent, group, ..] = *fields else { return None };
        Some(Self {
            pid: number(pid)?,
            parent: number(parent)?.as_raw_nonzero(),
            group: number(group)?,
            started: fields.get(19)?.parse().ok()?,
            is_over: matches!(state, "Z" | "X"),
        })
    }
}

/// All that this process started and what that started, down to the last, for which it is the reaper.
pub(crate) fn below_us() -> Vec<Process> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    let mut children: BTreeMap<NonZeroI32, Vec<Process>> = BTreeMap::new();
    for entry in entries.flatten() {
        let pid = entry.file_name().to_str().and_then(|name| name.parse().ok()).and_then(Pid::from_raw);
        if let Some(process) = pid.and_then(Process::of) {
            children.entry(process.parent).or_default().push(process);
        }
    }
    let mut below = children.remove(&getpid().as_raw_nonzero()).unwrap_or_default();
    let mut seen = 0;
    while let Some(process) = below.get(seen) {
        let more = children.remove(&process.pid.as_raw_nonzero());
        below.extend(more.unwrap_or_default());
        seen += 1;
    }
    below
}

/// Whether this system tells of its processes. In a namespace without a `/proc` of its own it tells of others.
pub(crate) fn are_known() -> bool {
    let own = fs::read_link("/proc/self").ok();
    own.and_then(|own| own.to_str()?.parse().ok()) == Some(getpid().as_raw_nonzero())
}

/// Whether we may signal the processes of all users.
#[cfg(target_os = "linux")]
pub(super) fn may_signal_all() -> bool {
    rustix::thread::capabilities(None)
        .is_ok_and(|ours| ours.effective.contains(rustix::thread::CapabilitySet::KILL))
}

/// Whether we may signal the processes of all users: none are known.
#[cfg(not(target_os = "linux"))]
pub(super) const fn may_signal_all() -> bool {
    true
}

/// Takes note of children that have ended. The first process of a container gets those of others.
pub(crate) fn reap() {
    while matches!(wait(WaitOptions::NOHANG), Ok(Some(_)) | Err(Errno::INTR)) {}
}

/// Kills this process group and all that is below this process, or what of it was started `since` then, until nothing is
/// left. Those who were `seen` before come first: on a busy machine it takes a while to look for all. Returns what does not go.
pub(crate) fn kill_below_us(group: Option<Pid>, seen: &[Process], since: Option<u64>) -> Vec<i32> {
    if let Some(group) = group {
        // All at once: nobody in it can start another while it is killed.
        let _gone = kill_process_group(group, Signal::KILL);
    }
    // Its number may be another's by now.
    let is_same =
        |process: &&Process| Process::of(process.pid).is_some_and(|now| now.started == process.started);
    for process in seen.iter().filter(is_same) {
        let _gone = kill_process(process.pid, Signal::KILL);
    }
    let until = clock::of_the_machine().saturating_add(KILLED_GRACE);
    loop {
        let begun = clock::of_the_machine();
        let mut left = below_us();
        left.retain(|process| process.started >= since.unwrap_or(0));
        for process in &left {
            let _gone = kill_process(process.pid, Signal::KILL);
        }
        let is_nobody_left = loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some(_)) | Err(Errno::INTR) => {}
                Ok(None) => break false,
                Err(_) => break true,
            }
        };
        // Who had children before must not wait for them.
        if is_nobody_left || (since.is_some() && left.is_empty()) {
            return Vec::new();
        }
        let now = clock::of_the_machine();
        if now >= until {
            return if left.is_empty() {
                vec![HIDDEN]
            } else {
                left.iter().filter(|process| !process.is_over).map(Process::number).collect()
            };
        }
        // Who was killed needs the processor, too, to end.
        thread::sleep(LOOK_AGAIN.max(now.saturating_duration_since(begun)));
    }
}

/// What a person calls it: its name and its number.
pub(crate) fn name(pid: i32) -> String {
    if pid == HIDDEN {
        return "a process that the system hides".to_owned();
    }
    let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    match name.trim() {
        "" => format!("process {pid}"),
        name => format!("{name} (process {pid})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_look_like_the_rest() {
        let pid = |number| Pid::from_raw(number).unwrap();
        let stat = "42 (a) S 1 1 (b) S 7 40 40 0 -1 4194560 0 0 0 0 0 0 0 0 20 0 1 0 12345 0 0";
        let parent = pid(7).as_raw_nonzero();
        let process = Process { pid: pid(42), parent, group: pid(40), started: 12345, is_over: false };
        assert_eq!(Process::parse(stat), Some(process));
        for nonsense in
            ["", "42", "42 (a) S", "x (a) S 1 1 1", "42 (a) S 0 0 0 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 1"]
        {
            assert_eq!(Process::parse(nonsense), None, "{nonsense}");
        }
    }
}
