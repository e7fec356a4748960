//! The work that a lost write would visibly break: jobs that run once, and locks that outlast a
//! failover.
//!
//! Each actor keeps one client, because a new one could not connect from the minority side of a
//! partition.

use super::adapter::{Client, Request};
use super::plan::{Plan, Style};
use super::{Actor, actor};
use crate::clock;
use crate::record::What;
use std::process::{Command, Stdio};
use std::time::Duration;

/// A new job is due after each period.
const JOB_PERIOD: Duration = Duration::from_millis(100);
/// How many of the latest jobs a worker chooses from. They span the longest failover.
const OPEN_JOBS: u64 = 150;
/// Longer than any worker can consider a job open.
const AT_LEAST: Duration = Duration::from_secs(60);
const LEADERS: [&str; 3] = ["{door}:leader-1", "{door}:leader-2", "{door}:leader-3"];

impl Actor {
    /// Chooses the newest job or, like a host whose scheduler is late, an older one. Returns its
    /// number and its lock.
    fn choose_job(&mut self) -> (u64, String) {
        let age = if self.dice.chance(30) {
            0
        } else {
            self.dice.below(OPEN_JOBS)
        };
        let newest = u128::from(clock::now().as_nanos()) / JOB_PERIOD.as_nanos();
        let job = u64::try_from(newest)
            .unwrap_or_default()
            .saturating_sub(age);
        (job, format!("{{door}}:job-{job}"))
    }

    fn record_job(&self, job: u64) {
        self.work.recorder.write(
            clock::now(),
            What::Job {
                job,
                process: self.work.config.process,
            },
        );
    }

    fn steady_client<C: Client>(&self) -> Option<C> {
        let client = C::new(&self.work.config.nodes, None);
        client
            .map_err(|error| self.violation(format!("cannot create the client: {error}")))
            .ok()
    }
}

pub(super) async fn run_jobs<C: Client>(mut actor: Actor) {
    let Some(client) = actor.steady_client::<C>() else {
        return;
    };

    while !actor.is_over() {
        let (job, lock) = actor.choose_job();
        let request = Request {
            at_least: AT_LEAST,
            ..Request::new(lock, Duration::from_secs(10), Duration::ZERO)
        };
        if let Ok(_guard) = client.acquire(&request).await {
            actor.record_job(job);
        }
        C::sleep(JOB_PERIOD).await;
    }
}

pub(super) fn run_jobs_by_command(mut actor: Actor) {
    while !actor.is_over() {
        let (job, lock) = actor.choose_job();
        let mut command = Command::new(&actor.work.config.command);
        command.args([
            "run",
            "--wait",
            "0",
            "--at-least",
            &format!("{}s", AT_LEAST.as_secs()),
            &lock,
        ]);
        command
            .args(["--", "echo", "ran"])
            .env("REDLOCK_NODES", actor.work.config.nodes.join(","));

        match command.stdin(Stdio::null()).stderr(Stdio::null()).output() {
            Ok(output) if output.stdout.is_empty() => {}
            Ok(_) => actor.record_job(job),
            Err(error) => actor.violation(format!("cannot run redlock: {error}")),
        }
        std::thread::sleep(JOB_PERIOD * 5);
    }
}

/// Holds fenced locks for seconds, so that a holder on the old primary meets its rivals on the new
/// one.
pub(super) async fn lead<C: Client>(mut actor: Actor) {
    let Some(client) = actor.steady_client::<C>() else {
        return;
    };

    while !actor.is_over() {
        let lock = LEADERS
            .get(actor.dice.index(LEADERS.len()))
            .copied()
            .unwrap_or_default();
        let longest = if actor.dice.chance(70) { 200 } else { 7_000 };
        let plan = Plan {
            request: Request {
                is_fenced: true,
                ..Request::new(
                    lock.into(),
                    Duration::from_secs(8),
                    Duration::from_millis(500),
                )
            },
            work_time: Duration::from_millis(actor.dice.below(longest)),
            poll_interval: Duration::from_millis(20),
            blocks: false,
            style: Style::Release,
            ..Plan::next(&mut actor.dice)
        };

        actor::run_plan(&mut actor, &client, Duration::from_millis(500), &plan).await;
    }
}
