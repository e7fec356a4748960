//! Runs the engine's build script, whose output the unit tests include.

#[path = "../build.rs"]
mod engine;

use std::env;
use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    env::set_current_dir("..")?;
    engine::main()
}
