//! Decides which process groups a request to stop has yet to reach.
//!
//! Many programs treat a second SIGTERM as a forced exit, but a process that gets none keeps the
//! lock. This state machine does no I/O.

use rustix::process::Pid;

use super::processes::Process;
use super::scanner::Groups;

/// The progress of one request to stop. A further request starts afresh.
#[derive(Debug)]
pub(super) struct Shutdown {
    reached: Groups,
    /// The signal to the running command's group, until it has been repeated.
    first_signal: Option<GroupSignal>,
    /// Whether a child was reaped since the last scan began, or there was no scan yet.
    needs_scan: bool,
    is_scanning: bool,
}

#[derive(Clone, Copy, Debug)]
struct GroupSignal {
    group: Pid,
    /// When it was sent, in the unit of [`Process::started`].
    sent: u64,
}

impl Shutdown {
    /// Starts a request that has reached no group.
    pub(super) const fn new() -> Self {
        Self {
            reached: Groups::new(),
            first_signal: None,
            needs_scan: true,
            is_scanning: false,
        }
    }

    /// Starts a request that reached the command's `group` at `sent`, in clock ticks since boot.
    pub(super) fn sent_to(group: Pid, sent: u64) -> Self {
        Self {
            reached: Groups::from([group.as_raw_nonzero()]),
            first_signal: Some(GroupSignal { group, sent }),
            ..Self::new()
        }
    }

    /// Returns the groups that must not get another SIGTERM.
    pub(super) const fn reached(&self) -> &Groups {
        &self.reached
    }

    /// Records that `groups` were sent SIGTERM.
    pub(super) fn on_signalled(&mut self, groups: &Groups) {
        self.reached.extend(groups);
    }

    /// Records the exit of a child, which may have left further groups behind.
    pub(super) const fn on_reaped(&mut self) {
        self.needs_scan = true;
    }

    /// Returns whether to start a scan now. Pass its result to [`on_scan`](Self::on_scan).
    pub(super) const fn begin_scan(&mut self) -> bool {
        // A backlog of scans would delay the one that finds processes before the lock expires.
        if self.is_scanning || !self.needs_scan {
            return false;
        }

        self.needs_scan = false;
        self.is_scanning = true;
        true
    }

    /// Makes SIGTERM due once more for the command's group if none of its members got the first.
    pub(super) fn on_scan(&mut self, descendants: &[Process]) {
        self.is_scanning = false;
        let Some(GroupSignal { group, sent }) = self.first_signal else {
            return;
        };

        // While an older member lives, the newer ones may be doing its clean-up. An empty scan
        // proves nothing, because `/proc` may be missing or hide the members.
        let members = descendants.iter().filter(|process| process.group == group);
        let oldest = members.map(|member| member.started).min();
        if oldest.is_some_and(|started| started >= sent) {
            self.first_signal = None;
            self.reached.remove(&group.as_raw_nonzero());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMMAND: Pid = Pid::from_raw(40).unwrap();
    const OTHER: Pid = Pid::from_raw(50).unwrap();
    const SENT: u64 = 1_000;

    fn process(group: Pid, started: u64) -> Process {
        Process {
            pid: group,
            parent: Pid::INIT.as_raw_nonzero(),
            group,
            started,
            is_zombie: false,
        }
    }

    fn groups(ids: &[Pid]) -> Groups {
        ids.iter().map(|id| id.as_raw_nonzero()).collect()
    }

    #[test]
    fn the_commands_group_is_due_again_only_if_no_member_got_the_signal() {
        let older = process(COMMAND, SENT - 1);
        let newer = process(COMMAND, SENT + 1);
        for (scan, is_due) in [
            (vec![], false),
            (vec![older], false),
            (vec![newer, older], false),
            (vec![process(OTHER, SENT + 1)], false),
            (vec![newer], true),
            (vec![newer, process(OTHER, SENT - 1)], true),
            // A trap usually forks within the tick of its signal.
            (vec![process(COMMAND, SENT)], true),
        ] {
            let mut shutdown = Shutdown::sent_to(COMMAND, SENT);

            shutdown.on_scan(&scan);

            assert_eq!(shutdown.reached().is_empty(), is_due, "{scan:?}");
        }
    }

    #[test]
    fn the_signal_is_repeated_once_and_only_for_the_commands_group() {
        let newer = [process(COMMAND, SENT + 1), process(OTHER, SENT + 1)];
        let mut shutdown = Shutdown::sent_to(COMMAND, SENT);
        shutdown.on_signalled(&groups(&[OTHER]));
        shutdown.on_scan(&[process(COMMAND, SENT - 1)]);

        shutdown.on_scan(&newer);
        assert_eq!(shutdown.reached(), &groups(&[OTHER]));

        shutdown.on_signalled(&groups(&[COMMAND]));
        shutdown.on_scan(&newer);
        assert_eq!(shutdown.reached(), &groups(&[COMMAND, OTHER]));
    }

    #[test]
    fn children_that_exit_during_a_scan_cause_one_more() {
        let mut shutdown = Shutdown::new();
        assert!(shutdown.begin_scan());

        shutdown.on_reaped();
        shutdown.on_reaped();
        assert!(!shutdown.begin_scan());

        shutdown.on_scan(&[]);
        assert!(shutdown.begin_scan());

        shutdown.on_scan(&[]);
        assert!(!shutdown.begin_scan());
    }
}
