//! Runs an election and a semaphore on the engine, with a `mio` event loop instead of an adapter.
//!
//! `own-loop SECONDS URL...` competes for both, and keeps what it gets for that many seconds. Start
//! it three times: one process leads, and two hold a slot. End one of them, and the others take
//! over.
#![allow(
    clippy::print_stdout,
    clippy::wildcard_enum_match_arm,
    reason = "written like application code"
)]

mod driver;

use driver::{Driver, now, random};
use redlock_core::election::Candidate;
use redlock_core::{AcquireRequest, Config, Event, Instant};
use std::error::Error;
use std::time::Duration;

const SLOTS: [&str; 2] = ["own-loop:slot:0", "own-loop:slot:1"];

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let seconds = arguments
        .next()
        .ok_or("usage: own-loop SECONDS URL...")?
        .parse()?;
    let config = Config::builder()
        .nodes(arguments)
        .client_name(format!("own-loop[{}]", std::process::id()))
        .default_ttl(Duration::from_secs(3))
        .build()?;

    let mut driver = Driver::new(config)?;
    let end = now().saturating_add(Duration::from_secs(seconds));
    let result = compete(&mut driver, end);

    // Closing releases the locks. Otherwise they would remain until their TTL expires.
    driver.client.close(now());
    while driver.next_event(Instant::MAX)? != Some(Event::Closed) {}
    result
}

fn compete(driver: &mut Driver, end: Instant) -> Result<(), Box<dyn Error>> {
    let mut candidate = Candidate::new(driver.client.config());
    let mut campaign = None;
    let mut term = None;
    let mut needs_slot = true;

    loop {
        let request = AcquireRequest::new("own-loop:leader", random()?).fenced();
        if let Some(request) = candidate.campaign(request, now()) {
            campaign = Some(driver.client.acquire(request, now()));
        }
        if needs_slot {
            needs_slot = false;
            let request = AcquireRequest::all(SLOTS, random()?).wait(Duration::MAX);
            driver.client.acquire_any(request, now());
        }

        let Some(event) = driver.next_event(end)? else {
            return Ok(());
        };
        println!("{event}");
        match event {
            Event::Acquired {
                operation,
                lock,
                fence,
                ..
            } if Some(operation) == campaign => {
                candidate
                    .elected(fence, now())
                    .map_err(|kind| kind.to_string())?;
                term = Some(lock);
                println!("leads in epoch {}", fence.map_or(0, u64::from));
            }
            Event::AcquireFailed { operation, .. } if Some(operation) == campaign => {
                candidate.failed(now())
            }
            Event::Lost { lock, .. } if Some(lock) == term => candidate.ended(now()),

            Event::Acquired { lock, .. } => {
                let slot = driver
                    .client
                    .lock(lock)
                    .and_then(|view| view.resources().next());
                println!(
                    "holds {}",
                    String::from_utf8_lossy(slot.unwrap_or_default())
                );
            }
            Event::AcquireFailed { error, .. } => return Err(error.into()),
            Event::Lost { .. } => needs_slot = true,
            _ => {}
        }
    }
}
