//! Checks mutual exclusion on real servers while injecting server, network and client faults.
//!
//! The program starts five servers with append-only files, each behind a proxy that can delay,
//! truncate and withhold traffic. Worker processes compete for locks through every adapter and
//! through `redlock run`, and log their critical sections to one file. Meanwhile servers and
//! workers are paused, killed and replaced.
//!
//! The faults stay within Redlock's assumptions: a node that may have lost data, or whose clock
//! jumped forward, is unreachable for the longest TTL. Any overlap of two critical sections in the
//! log is therefore a defect.
#![forbid(unsafe_code)]

mod chaos;
mod check;
mod clock;
mod dice;
mod network;
mod options;
mod programs;
mod record;
mod server;
mod summary;
mod tail;
mod topology;
mod torture;
mod wall_clock;
mod worker;
mod workers;
mod world;

use clap::Parser as _;
use std::error::Error;
use std::io::Write as _;
use std::process::ExitCode;
use std::{env, io};

/// `EX_UNAVAILABLE` from `sysexits.h`: the run could not reach a verdict.
const EXIT_UNAVAILABLE: u8 = 69;

fn main() -> ExitCode {
    let mut words = env::args().skip(1).peekable();
    // Internal subcommands, with which this program starts its own child processes.
    let subcommand = words.next_if(|word| ["serve", "work", "task"].contains(&word.as_str()));

    let ended = match subcommand.as_deref() {
        Some("serve") => Err(server::become_server(words).into()),
        Some("work") => parse_json(words.next()).and_then(|config| Ok(worker::work(config)?)),
        Some(_) => parse_json(words.next()).and_then(|task: worker::Task| Ok(task.run()?)),
        None => {
            return torture::run(&options::Options::parse()).unwrap_or_else(|error| fail(&error));
        }
    };
    ended.map_or_else(|error| fail(&error.to_string()), |()| ExitCode::SUCCESS)
}

/// Parses the JSON argument of an internal subcommand.
fn parse_json<T: serde::de::DeserializeOwned>(word: Option<String>) -> Result<T, Box<dyn Error>> {
    Ok(serde_json::from_str(&word.unwrap_or_default())?)
}

fn fail(text: &str) -> ExitCode {
    let _gone = writeln!(io::stderr(), "torture: {text}");
    ExitCode::from(EXIT_UNAVAILABLE)
}
