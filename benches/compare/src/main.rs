//! Benchmarks the adapters against a raw socket loop (the "floor") and other clients, on local
//! servers. Clients alternate, each run in a new process. Ratios within a table are more reliable
//! than absolute figures.

mod contestant;
mod coordinators;
mod fairness;
mod floor;
mod label;
mod lock_types;
mod locker;
mod measure;
mod network;
mod options;
mod overload;
mod partner;
mod peers;
mod report;
mod runner;
mod scale;
mod servers;
mod threaded;
mod workloads;

use clap::Parser as _;
use contestant::Role;
use options::Options;
use std::process::ExitCode;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let result = match args.split_first() {
        Some((first, rest)) if first == "serve" => Err(servers::become_server(rest).into()),
        Some((first, rest)) if first == "contestant" => contestant::part(Role::Measured, rest),
        Some((first, rest)) if first == "successor" => contestant::part(Role::Successor, rest),
        Some((first, rest)) if first == "clients" => fairness::clients(rest),
        Some((first, rest)) if first == "lock-types-part" => lock_types::part(rest),
        Some((first, rest)) if first == "scale-part" => scale::part(rest),
        Some((first, rest)) if first == "overload-part" => overload::part(rest),
        _ => runner::run(&Options::parse()),
    };

    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
