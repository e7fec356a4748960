//! Runs every example that guards work beside a rival, through the same faults, in virtual time.
//!
//! The rival is another process that runs the same example. `table.rs` has a row for each example.

mod row;
mod stage;
mod stand_ins;
mod table;
mod witness;

use self::row::{DAY, Fault, Row};
use self::stage::{Outcome, Stage};
use self::witness::Plan;
use crate::fixtures::{HOUR, MINUTE, SECOND, start_outage};
use anyhow::{Context as _, Result, ensure};
use std::time::Duration;

/// Outlasts the default TTL. It is used if an example's text does not limit its steps.
const LONG_WORK: Duration = Duration::from_secs(30);

async fn dropped_while_waiting(stage: &mut Stage<'_>) -> Result<()> {
    let holders = stage.hold(Plan::yielding(SECOND)).await?;
    let waiter = stage.start(Plan::yielding(SECOND));
    stage.sleep(SECOND / 4).await;

    stage.drop_call(waiter);
    stage.sleep(SECOND).await;
    // A leader would otherwise keep its lock.
    for holder in holders {
        stage.drop_call(holder);
    }
    stage.sleep(MINUTE).await;

    let work = stage.witness.first_step(waiter);
    ensure!(work.is_none(), "the work started after the drop");
    Ok(())
}

async fn dropped_while_working(stage: &mut Stage<'_>) -> Result<()> {
    let step = stage.row.longest_step.unwrap_or(LONG_WORK);
    for holder in stage.hold(Plan::yielding(step)).await? {
        stage.drop_call(holder);
    }

    stage.take_over(step + stage.row.ttl).await?;
    stage.check_exclusion()
}

/// A timeout or a signal drops the caller, and the program then follows "Shutting down".
async fn dropped_before_shutdown(stage: &mut Stage<'_>) -> Result<()> {
    let step = stage.row.longest_step.unwrap_or(LONG_WORK);
    let holder = stage.hold(Plan::yielding(step)).await?[0];
    stage.drop_call(holder);
    stage.sleep(step / 4).await;
    let survives_drop = stage.witness.is_working(holder);

    let exit = stage.shut_down(holder)?;
    stage.take_over(step + stage.row.ttl).await?;
    stage.sleep(SECOND).await;

    stage.check_exclusion()?;
    ensure!(
        !(survives_drop && stage.witness.was_stopped(holder)),
        "the shutdown stopped the work halfway"
    );
    ensure!(exit.is_finished(), "the shutdown hangs");
    exit.await?
}

async fn hang(stage: &mut Stage<'_>) -> Result<()> {
    let limit = stage.row.longest_hold;
    if limit == DAY {
        // Fewer renewals keep the test short.
        stage.default_ttl = 10 * MINUTE;
    }
    stage.hold(Plan::yielding(2 * DAY)).await?;

    let last_part = limit.min(LONG_WORK);
    stage.sleep(limit.saturating_sub(last_part)).await;
    let early = stage.compete(last_part / 2).await;

    ensure!(early.is_none(), "the lock ended long before {limit:?}");
    stage.take_over(last_part / 2).await?;
    Ok(())
}

/// Cuts the holders off after this many quarters of a step, or never.
async fn slow_step(stage: &mut Stage<'_>, cut_at: Option<u32>) -> Result<()> {
    let longest = stage.row.longest_step.unwrap_or(LONG_WORK);
    // Slightly shorter steps do not keep in phase with the renewals.
    let holders = stage.hold(Plan::blocking(longest * 19 / 20)).await?;

    if let Some(quarters) = cut_at {
        stage.sleep(longest * quarters / 4).await;
        stage.partition(&holders);
        stage.take_over(longest + stage.row.ttl).await?;
    } else {
        stage.compete(10 * longest).await;
        let has_failed = |&holder: &usize| stage.outcome(holder) == Some(Outcome::Failed);
        ensure!(
            !holders.iter().any(has_failed),
            "it failed on healthy nodes"
        );
    }
    stage.sleep(longest).await;
    stage.check_exclusion()
}

async fn outage_before(stage: &mut Stage<'_>) -> Result<()> {
    start_outage(stage.nodes());
    let caller = stage.start(Plan::yielding(SECOND));
    // No example waits for longer than this, unless it waits forever.
    while stage.outcome(caller).is_none() && stage.witness.clock.now() <= 10 * MINUTE {
        stage.sleep(11 * SECOND).await;
    }

    let outcome = stage.outcome(caller);
    ensure!(
        stage.witness.first_step(caller).is_none(),
        "it ran unlocked"
    );
    ensure!(
        matches!(outcome, None | Some(Outcome::Failed)),
        "the outage was reported as {outcome:?}"
    );
    Ok(())
}

async fn outage_during(stage: &mut Stage<'_>, cut_at: Duration) -> Result<()> {
    let step = stage.row.longest_step.unwrap_or(LONG_WORK);
    let holders = stage.hold(Plan::yielding(step)).await?;
    stage.sleep(cut_at).await;

    stage.partition(&holders);
    stage.take_over(step + stage.row.ttl).await?;
    stage.sleep(step).await;

    for holder in holders {
        let outcome = stage.outcome(holder);
        let hides_loss = outcome == Some(Outcome::Done) && stage.witness.was_stopped(holder);
        ensure!(
            outcome != Some(Outcome::Busy) && !hides_loss,
            "the outage was reported as {outcome:?}"
        );
    }
    stage.check_exclusion()
}

async fn crash(stage: &mut Stage<'_>) -> Result<()> {
    let holders = stage.hold(Plan::yielding(HOUR)).await?;
    // Together with the TTL, this exceeds the default wait.
    stage.compete(5 * SECOND).await;

    stage.crash(&holders);
    stage.take_over(stage.row.ttl).await?;

    ensure!(
        !stage.row.outwaits_crash || stage.rivals.len() == 1,
        "the rival's wait ended first"
    );
    stage.check_exclusion()
}

async fn pause(stage: &mut Stage<'_>) -> Result<()> {
    let holders = stage.hold(Plan::blocking(HOUR)).await?;

    stage.partition(&holders);
    let rival = stage.take_over(stage.row.ttl).await?;

    let paused = stage.witness.first_step(holders[0]).context("no work")?;
    ensure!(
        !stage.row.is_fenced || rival.fences_off(&paused),
        "the store would accept the late write"
    );
    Ok(())
}

/// The holder sends a write when its work starts, and stops waiting for the reply.
async fn late_write(stage: &mut Stage<'_>, is_dropped: bool) -> Result<()> {
    const LATENCY: Duration = Duration::from_secs(8);
    let plan = if is_dropped {
        Plan::yielding(LATENCY)
    } else {
        Plan::timing_out(SECOND)
    };
    let holder = stage.hold(plan).await?[0];
    if is_dropped {
        stage.drop_call(holder);
    }

    let sent = stage.witness.first_step(holder).context("no work")?;
    if let Some(retry) = stage.compete(2 * LATENCY).await {
        // A fenced transaction waits for the earlier one, and then sees its write.
        let sees_write = retry.start >= sent.start + LATENCY || retry.fences_off(&sent);
        ensure!(sees_write, "the work was done twice");
    }
    Ok(())
}

/// Runs each variant of a fault on fresh nodes.
fn inject(row: &Row, fault: Fault) -> Result<()> {
    match fault {
        // Nothing can drop a blocking call.
        Fault::Drop | Fault::Shutdown if row.is_blocking() => Ok(()),
        Fault::Drop => {
            Stage::run(row, dropped_while_waiting)?;
            Stage::run(row, dropped_while_working)
        }
        Fault::Shutdown => Stage::run(row, dropped_before_shutdown),
        Fault::Hang => Stage::run(row, hang),
        Fault::SlowStep => {
            for cut_at in (0..16).map(Some).chain([None]) {
                Stage::run(row, async |stage| slow_step(stage, cut_at).await)?;
            }
            Ok(())
        }
        Fault::OutageBefore => Stage::run(row, outage_before),
        Fault::OutageDuring => {
            for cut_at in [Duration::ZERO, 3 * SECOND, 4 * SECOND] {
                Stage::run(row, async |stage| outage_during(stage, cut_at).await)?;
            }
            Ok(())
        }
        Fault::CrashOrPause => {
            Stage::run(row, crash)?;
            Stage::run(row, pause)
        }
        Fault::LateWrite => {
            if !row.is_blocking() {
                Stage::run(row, async |stage| late_write(stage, true).await)?;
            }
            Stage::run(row, async |stage| late_write(stage, false).await)
        }
    }
}

fn check(fault: Fault) {
    let mut failures = Vec::new();
    for row in table::rows() {
        if !row.is_exempt(fault)
            && let Err(error) = inject(&row, fault)
        {
            failures.push(format!("{}: {error}", row.name));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");

    let control = inject(&table::careless(), fault);
    assert!(control.is_err(), "a careless program passes too");
}

#[test]
fn the_caller_is_dropped() {
    check(Fault::Drop);
}

#[test]
fn the_caller_is_dropped_and_the_program_shuts_down() {
    check(Fault::Shutdown);
}

#[test]
fn the_work_hangs() {
    check(Fault::Hang);
}

#[test]
fn a_step_is_slow_and_does_not_yield() {
    check(Fault::SlowStep);
}

#[test]
fn an_outage_begins_before_the_work() {
    check(Fault::OutageBefore);
}

#[test]
fn an_outage_begins_during_the_work() {
    check(Fault::OutageDuring);
}

#[test]
fn the_holder_crashes_or_pauses() {
    check(Fault::CrashOrPause);
}

#[test]
fn a_write_takes_effect_late() {
    check(Fault::LateWrite);
}

#[test]
fn every_example_has_a_row_that_quotes_its_text() {
    /// The name and the section of each block that takes a lock.
    const EXAMPLES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/locking.rs"));
    let rows = table::rows();

    let mut failures = Vec::new();
    for (name, section) in EXAMPLES {
        let has_row = rows.iter().any(|row| row.name == *name);
        if has_row == table::WITHOUT_WORK.contains(name) {
            failures.push(format!("{name} needs either a row or `WITHOUT_WORK`"));
        }

        for row in rows.iter().filter(|row| row.name == *name) {
            if !row.states_longest_hold() {
                failures.push(format!("{name} does not say when hung work loses its lock"));
            }
            for quote in row.quotes.iter().filter(|quote| !section.contains(*quote)) {
                failures.push(format!("{name} does not say: {quote}"));
            }
        }
    }

    assert!(failures.is_empty(), "{failures:#?}");
    for name in rows.iter().map(|row| &row.name).chain(&table::WITHOUT_WORK) {
        assert!(EXAMPLES.iter().any(|(known, _)| known == name), "{name}");
    }
}
