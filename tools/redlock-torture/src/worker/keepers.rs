//! Who keeps many locks for as long as a day of operations lasts, and takes others all the time.

use super::Actor;
use super::adapter::{Ask, Client, Held};
use super::commands::{self, Errand};
use crate::clock;
use crate::record::{Grant, What};
use crate::server::LONGEST_TTL;
use alloc::sync::Arc;
use core::time::Duration;
use redlock_blocking::LostReason;
use rustix::process::{Pid, Signal, kill_process};
use std::process::{Child, Stdio};
use std::thread;

/// How long may be waited for any lock: they are all free.
const WAIT: Duration = Duration::from_secs(10);
/// Between two new ones.
const PAUSE: Duration = Duration::from_millis(20);
/// How many a command keeps: each is a process of its own, with its child.
const MOST_COMMANDS: u32 = 4;
/// Longer than any day.
const ALL_DAY: Duration = Duration::from_secs(300);

impl Actor {
    fn kept(&self, number: u32) -> String {
        format!("day-kept-{}-{}-{number}", self.work.orders.process, self.number)
    }

    fn fresh(&self) -> String {
        format!("day-new-{}-{}", self.work.orders.process, self.number)
    }

    /// Tells of the loss of a lock, which must not be.
    fn on_lost(&self, name: &str) -> impl FnOnce(LostReason) + Send + use<> {
        let (work, name) = (Arc::clone(&self.work), name.to_owned());
        move |reason| work.broken(format!("{name} was lost: {reason}"))
    }

    /// A new one was to be had.
    fn visited(&mut self) {
        self.grants += 1;
        let orders = &self.work.orders;
        let grant = Grant { process: orders.process, actor: self.number, number: self.grants };
        let at = clock::now();
        let what = What::Enter {
            grant,
            flavour: orders.flavour,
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

/// With a client of any adapter.
pub(super) async fn keep<C: Client>(mut actor: Actor) {
    let client = match C::new(&actor.work.orders.nodes, None) {
        Ok(client) => client,
        Err(error) => return actor.broken(format!("cannot create the client: {error}")),
    };
    let ask = |name: &str, max_hold| Ask { max_hold, ..Ask::new(name.to_owned(), LONGEST_TTL, WAIT) };
    let mut kept = Vec::new();
    for name in (0..actor.work.orders.keeps).map(|number| actor.kept(number)) {
        match client.acquire(&ask(&name, Some(Duration::MAX))).await {
            Ok(guard) => {
                guard.on_lost(actor.on_lost(&name));
                kept.push(guard);
            }
            Err(error) => actor.broken(format!("{name}: {error}")),
        }
    }
    while !actor.is_over() {
        match client.acquire(&ask(&actor.fresh(), None)).await {
            Ok(_guard) => actor.visited(),
            Err(error) => actor.broken(error.to_string()),
        }
        C::sleep(PAUSE).await;
    }
    if kept.iter().any(|guard| !guard.is_held()) {
        actor.broken("some locks were lost before the end of the run".into());
    }
    drop(kept);
    client.close().await;
}

/// With `redlock run`.
pub(super) fn keep_by_command(mut actor: Actor) {
    let mut kept: Vec<(String, Child)> = Vec::new();
    for number in 0..actor.work.orders.keeps.min(MOST_COMMANDS) {
        let name = actor.kept(number);
        actor.grants += 1;
        let errand = Errand::plain(&actor, &name, ALL_DAY);
        match commands::command(&actor.work.orders, &errand, LONGEST_TTL, WAIT)
            .and_then(|mut run| run.spawn())
        {
            Ok(run) => kept.push((name, run)),
            Err(error) => actor.broken(format!("{name}: {error}")),
        }
    }
    while !actor.is_over() {
        actor.grants += 1;
        let errand = Errand::plain(&actor, &actor.fresh(), Duration::ZERO);
        match commands::command(&actor.work.orders, &errand, LONGEST_TTL, WAIT)
            .and_then(|mut run| run.stderr(Stdio::piped()).output())
        {
            Ok(output) if output.status.success() => {}
            Ok(output) => actor.broken(format!("redlock: {}", String::from_utf8_lossy(&output.stderr))),
            Err(error) => actor.broken(format!("cannot run redlock: {error}")),
        }
        thread::sleep(PAUSE);
    }
    for (name, mut run) in kept {
        // Its child gets it, too, and ends well.
        let _gone = kill_process(Pid::from_child(&run), Signal::TERM);
        match run.wait() {
            Ok(status) if status.success() => {}
            Ok(status) => actor.broken(format!("{name}: redlock exited with {status}")),
            Err(error) => actor.broken(format!("{name}: {error}")),
        }
    }
}
