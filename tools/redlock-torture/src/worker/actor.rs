//! What an actor does, with a client of any adapter.

use super::Actor;
use super::adapter::{Client, Held, Settings};
use super::plan::{ATTAINABLE, Plan, STARVED_AFTER, Style};
use super::section::Section;
use super::transfer::transfer;
use crate::clock;
use crate::record::What;
use core::time::Duration;
use futures_lite::future;
use redlock_blocking::{AcquireError, AcquireErrorKind, HoldError, LostReason, ReleaseError, Released};
use std::thread;

/// Wants the lock until it is over.
pub(super) async fn act<C: Client>(mut actor: Actor) {
    while !actor.is_over() {
        let mut settings = Settings::choose(&mut actor.dice);
        if actor.work.orders.has_readers {
            settings.node_timeout += ATTAINABLE;
        }
        match C::new(&actor.work.orders.nodes, Some(&settings)) {
            Ok(client) => serve(&mut actor, &client, &settings).await,
            Err(error) => actor.broken(format!("cannot create the client: {error}")),
        }
        // It is dropped, and closes in the background.
    }
}

/// Uses one client until it wants another.
async fn serve<C: Client>(actor: &mut Actor, client: &C, settings: &Settings) {
    loop {
        let plan = Plan::next(&mut actor.dice);
        let plan = if actor.work.orders.has_readers { plan.among_readers(&mut actor.dice) } else { plan };
        visit(actor, client, settings.node_timeout, &plan).await;
        C::sleep(plan.pause).await;
        if plan.changes_client || actor.is_over() {
            return;
        }
    }
}

pub(super) async fn visit<C: Client>(actor: &mut Actor, client: &C, node_timeout: Duration, plan: &Plan) {
    let start = clock::now();
    if matches!(plan.style, Style::Hold | Style::HoldRenew) {
        let held = client.hold(&plan.ask, async |guard| {
            let mut section = Section::enter(actor, plan, guard);
            stay::<C>(&mut section, plan, plan.stay).await;
            section.leave();
        });
        if let Err(HoldError::NotAcquired(error)) = &held.await {
            refused(actor, error);
        }
        return;
    }
    let granted = if let Style::Cancel(after) = plan.style {
        let acquire = async { Some(client.acquire(&plan.ask).await) };
        let gives_up = async {
            C::sleep(after).await;
            None
        };
        let Some(granted) = future::or(acquire, gives_up).await else { return };
        granted
    } else {
        client.acquire(&plan.ask).await
    };
    actor.in_time("an acquire", start, plan.ask.wait.saturating_add(node_timeout));
    match granted {
        Ok(guard) => granted_to(actor, client, node_timeout, plan, guard).await,
        Err(error) => refused(actor, &error),
    }
}

async fn granted_to<C: Client>(
    actor: &mut Actor,
    client: &C,
    node_timeout: Duration,
    plan: &Plan,
    guard: C::Guard,
) {
    let mut section = Section::enter(actor, plan, &guard);
    match plan.style {
        Style::Extend => {
            for _ in 0..actor.dice.between(1, 4) {
                stay::<C>(&mut section, plan, plan.stay).await;
                section.withdraw();
                let start = clock::now();
                let extend = guard.extend(plan.extension(&mut actor.dice));
                if actor.dice.chance(20) {
                    // Called off at any moment of it.
                    let gives_up = C::sleep(Duration::from_millis(actor.dice.below(10)));
                    future::or(extend, gives_up).await;
                } else {
                    extend.await;
                }
                actor.in_time("an extension", start, node_timeout.max(plan.ask.ttl));
            }
            if plan.watches {
                // Whatever came of the extensions: it is held to the last deadline.
                stay::<C>(&mut section, plan, Duration::MAX).await;
            }
        }
        Style::Close => {
            stay::<C>(&mut section, plan, plan.stay).await;
            section.withdraw();
            client.close().await;
            if section.look() {
                actor.broken("the lock is still held after its client was closed".into());
            }
        }
        Style::Oversleep => {
            // Whoever waited in line gets the whole of the ttl a moment after the grant: once the deadline moves.
            for _ in 0..2 {
                let beyond = guard.remaining().saturating_add(Duration::from_millis(1));
                if plan.blocks {
                    thread::sleep(beyond);
                } else if plan.watches {
                    let start = clock::now();
                    guard.lost().await;
                    actor.in_time("the loss notification", start, beyond);
                } else {
                    C::sleep(beyond).await;
                }
            }
            if section.look() {
                actor.broken("the lock is still held after sleeping past its deadline".into());
            }
        }
        Style::Share => {
            let second = guard.share();
            stay::<C>(&mut section, plan, plan.stay).await;
            drop(second);
            stay::<C>(&mut section, plan, plan.stay).await;
        }
        Style::Cancel(_)
        | Style::Drop
        | Style::Hold
        | Style::HoldRenew
        | Style::Release
        | Style::Renew
        | Style::Transfer
        | Style::Adopted
        | Style::Try => stay::<C>(&mut section, plan, plan.stay).await,
    }
    section.leave();
    let start = clock::now();
    drop(section);
    if plan.style == Style::Transfer {
        return transfer(actor, client, plan, guard).await;
    }
    if matches!(plan.style, Style::Close | Style::Drop) {
        drop(guard);
    } else {
        released(actor, guard.release().await);
    }
    actor.in_time("the release", start, node_timeout.max(plan.ask.ttl));
}

/// Stays so long, or until the lock is lost.
pub(super) async fn stay<C: Client>(section: &mut Section<'_, C::Guard>, plan: &Plan, span: Duration) {
    let start = clock::now();
    while section.look() && clock::now().saturating_duration_since(start) < span {
        if plan.blocks {
            thread::sleep(plan.nap);
        } else {
            C::sleep(plan.nap).await;
        }
    }
}

/// Looks whether it may be refused for this.
pub(super) fn refused(actor: &Actor, error: &AcquireError) {
    let is_expected = matches!(
        error.kind,
        AcquireErrorKind::Contended
            | AcquireErrorKind::NoQuorum
            | AcquireErrorKind::TooSlow
            | AcquireErrorKind::WaitOver { .. }
    );
    if error.elapsed >= STARVED_AFTER {
        actor.broken(format!("starved: {error}"));
    } else if !is_expected {
        actor.broken(error.to_string());
    }
}

/// Looks whether this may come of a release.
pub(super) fn released(actor: &Actor, released: Result<Released, ReleaseError>) {
    match released {
        Err(ReleaseError { reason: LostReason::TokenGone, .. }) if !actor.work.orders.is_forgetful => {
            actor.work.recorder.write(clock::now(), What::Missing { grant: actor.grant() });
        }
        Err(error) if error.reason == LostReason::Closed => actor.broken(error.to_string()),
        // One that was stopped for too long has lost it.
        Ok(_) | Err(_) => {}
    }
}
