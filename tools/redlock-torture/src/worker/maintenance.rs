//! The actors of a `--day` run. They hold many locks throughout, and keep acquiring new ones.

use super::Actor;
use super::adapter::{Client, Held, Request};
use super::commands::{self, Task};
use crate::clock;
use crate::record::What;
use crate::server::MAX_TTL;
use redlock_blocking::LostReason;
use rustix::process::{Pid, Signal, kill_process};
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// The wait limit of each acquire. No lock is contended.
const WAIT: Duration = Duration::from_secs(10);
/// The pause between two new locks.
const PAUSE: Duration = Duration::from_millis(20);
/// How many locks a `redlock run` actor holds. Each needs its own processes.
const MAX_COMMANDS: u32 = 4;
/// Longer than any run.
const ALL_DAY: Duration = Duration::from_secs(300);

impl Actor {
    fn kept(&self, number: u32) -> String {
        format!(
            "day-kept-{}-{}-{number}",
            self.work.config.process, self.number
        )
    }

    fn fresh(&self) -> String {
        format!("day-new-{}-{}", self.work.config.process, self.number)
    }

    /// Returns a callback that records the loss of a lock as a violation.
    fn on_lost(&self, name: &str) -> impl FnOnce(LostReason) + Send + use<> {
        let work = Arc::clone(&self.work);
        let name = name.to_owned();
        move |reason| work.violation(format!("{name} was lost: {reason}"))
    }

    /// Records the grant of a new lock.
    fn record_grant(&mut self) {
        self.grants += 1;
        let config = &self.work.config;
        let grant = self.grant();
        let at = clock::now();
        let what = What::Enter {
            grant,
            flavour: config.flavour,
            resources: vec![self.fresh()],
            until: at,
            fence: None,
            is_shared: false,
            style: "new".into(),
        };

        self.work.recorder.write(at, what);
        self.work.recorder.write(at, What::Leave { grant });
    }
}

/// Holds locks through a library adapter.
pub(super) async fn keep<C: Client>(mut actor: Actor) {
    let client = match C::new(&actor.work.config.nodes, None) {
        Ok(client) => client,
        Err(error) => return actor.violation(format!("cannot create the client: {error}")),
    };
    let request = |name: &str, max_hold| Request {
        max_hold,
        ..Request::new(name.to_owned(), MAX_TTL, WAIT)
    };

    let mut kept = Vec::new();
    for name in (0..actor.work.config.keeps).map(|number| actor.kept(number)) {
        match client.acquire(&request(&name, Some(Duration::MAX))).await {
            Ok(guard) => {
                guard.on_lost(actor.on_lost(&name));
                kept.push(guard);
            }
            Err(error) => actor.violation(format!("{name}: {error}")),
        }
    }

    while !actor.is_over() {
        match client.acquire(&request(&actor.fresh(), None)).await {
            Ok(_guard) => actor.record_grant(),
            Err(error) => actor.violation(error.to_string()),
        }
        C::sleep(PAUSE).await;
    }

    if kept.iter().any(|guard| !guard.is_held()) {
        actor.violation("some locks were lost before the end of the run".into());
    }
    drop(kept);
    client.close().await;
}

/// Holds locks through `redlock run`.
pub(super) fn keep_by_command(mut actor: Actor) {
    let mut kept: Vec<(String, Child)> = Vec::new();
    for number in 0..actor.work.config.keeps.min(MAX_COMMANDS) {
        let name = actor.kept(number);
        actor.grants += 1;
        let task = Task::plain(&actor, &name, ALL_DAY);
        match commands::command(&actor.work.config, &task, MAX_TTL, WAIT)
            .and_then(|mut run| run.spawn())
        {
            Ok(run) => kept.push((name, run)),
            Err(error) => actor.violation(format!("{name}: {error}")),
        }
    }

    while !actor.is_over() {
        actor.grants += 1;
        let task = Task::plain(&actor, &actor.fresh(), Duration::ZERO);
        match commands::command(&actor.work.config, &task, MAX_TTL, WAIT)
            .and_then(|mut run| run.stderr(Stdio::piped()).output())
        {
            Ok(output) if output.status.success() => {}
            Ok(output) => actor.violation(format!(
                "redlock: {}",
                String::from_utf8_lossy(&output.stderr)
            )),
            Err(error) => actor.violation(format!("cannot run redlock: {error}")),
        }
        thread::sleep(PAUSE);
    }

    for (name, mut run) in kept {
        // `redlock` forwards the signal, and the child exits successfully.
        let _gone = kill_process(Pid::from_child(&run), Signal::TERM);
        match run.wait() {
            Ok(status) if status.success() => {}
            Ok(status) => actor.violation(format!("{name}: redlock exited with {status}")),
            Err(error) => actor.violation(format!("{name}: {error}")),
        }
    }
}
