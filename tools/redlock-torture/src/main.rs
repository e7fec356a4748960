//! Checks mutual exclusion on real servers while injecting server, network and client faults.
//!
//! The program starts five servers with append-only files, each behind a proxy that can delay, truncate and
//! withhold traffic. Worker processes compete for locks through every adapter and through `redlock run`, and
//! log their critical sections to one file. Meanwhile servers and workers are paused, killed and replaced.
//!
//! The faults stay within Redlock's assumptions: a node that may have lost data, or whose clock jumped forward,
//! is unreachable for the longest TTL. Any overlap of two critical sections in the log is therefore a defect.
#![forbid(unsafe_code)]

extern crate alloc;

mod chaos;
mod check;
mod clock;
mod options;
mod programs;
mod record;
mod server;
mod story;
mod tail;
mod topology;
mod torture;
mod wall_clock;
mod worker;
mod workers;
mod world;

use clap::Parser as _;
use core::error::Error;
use std::io::Write as _;
use std::process::ExitCode;
use std::{env, io};

fn main() -> ExitCode {
    let mut words = env::args().skip(1).peekable();
    // What this program starts of itself comes first.
    let ended = match words.next_if(|word| ["serve", "work", "toil"].contains(&word.as_str())).as_deref() {
        Some("serve") => Err(server::become_server(words).into()),
        Some("work") => told(words.next()).and_then(|orders| Ok(worker::work(orders)?)),
        Some(_) => told(words.next()).and_then(|errand: worker::Errand| Ok(errand.run()?)),
        None => return torture::run(&options::Options::parse()).unwrap_or_else(|error| complain(&error)),
    };
    ended.map_or_else(|error| complain(&error.to_string()), |()| ExitCode::SUCCESS)
}

/// What a process is told in the one word that it is started with.
fn told<T: serde::de::DeserializeOwned>(word: Option<String>) -> Result<T, Box<dyn Error>> {
    Ok(serde_json::from_str(&word.unwrap_or_default())?)
}

fn complain(text: &str) -> ExitCode {
    let _gone = writeln!(io::stderr(), "torture: {text}");
    ExitCode::from(69)
}
