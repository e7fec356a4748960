//! Copies each Rust block of the manual to `OUT_DIR/PAGE/FUNCTION.rs`, for `tests/examples/`.
//!
//! `FUNCTION` is the name of the block's last function. If a page repeats that name, its later
//! blocks are `FUNCTION-2`, `FUNCTION-3` and so on.
//!
//! `OUT_DIR/faults/` has the blocks that take a lock again, for `tests/examples/faults/`, and
//! `OUT_DIR/locking.rs` lists them. `OUT_DIR/spawned.rs` has the async blocks, for
//! `tests/examples/spawned.rs`.

#[path = "build/faults.rs"]
mod faults;
#[path = "build/spawned.rs"]
mod spawned;

use std::collections::BTreeMap;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

const MANUAL: &str = "../../docs";
/// The pages outside the manual's directory, each with its name in `OUT_DIR`.
const OTHER_PAGES: [(&str, &str); 2] = [
    ("README", "../../README.md"),
    ("redlock-tokio", "../../redlock-tokio/README.md"),
];

/// Source files whose rustdoc has a complete example, in a block that is marked as `rust`.
const RUSTDOC: [(&str, &str); 2] = [
    ("election", "../../redlock-blocking/src/election.rs"),
    ("guard", "../../redlock-blocking/src/guard.rs"),
];

/// Without these changes to an example's text, a test would use the developer's own Redis.
const CONNECT: &str = "Redlock::connect(";
const CONNECT_SIMULATED: &str = "Redlock::connect_simulated(";
const BUILDER: &str = r#"Redlock::builder().node("redis://127.0.0.1/")"#;
const BUILDER_SIMULATED: &str = "simulated_builder()";

/// Without this change, a program's sleeps and waits would take real time.
const MAIN: &str = "#[tokio::main]";
const MAIN_PAUSED: &str = r#"#[tokio::main(flavor = "current_thread", start_paused = true)]"#;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={MANUAL}");

    // Otherwise a test could go on using an example that has left the manual.
    let output = PathBuf::from(env::var("OUT_DIR")?);
    fs::remove_dir_all(&output)?;

    let mut pages = Vec::new();
    for (page, path) in OTHER_PAGES {
        println!("cargo::rerun-if-changed={path}");
        pages.push((page.to_owned(), fs::read_to_string(path)?));
    }
    for (page, path) in RUSTDOC {
        println!("cargo::rerun-if-changed={path}");
        let source = fs::read_to_string(path)?;
        let text = source.replace("\n/// ", "\n").replace("\n///", "\n");
        pages.push((page.to_owned(), text));
    }
    for entry in fs::read_dir(MANUAL)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if let Some(page) = name.strip_suffix(".md") {
            let text = fs::read_to_string(Path::new(MANUAL).join(&name))?;
            pages.push((page.to_owned(), text));
        }
    }

    let mut all_blocks = Vec::new();
    let mut locking = Vec::new();
    for (page, text) in &pages {
        let blocks = rust_blocks(text)?;
        for (name, code) in named_blocks(page, &blocks) {
            write_example(&output, &name, &simulated(code))?;

            // The crate's README only repeats the first example of the main one.
            if faults::takes_lock(code) && page != "redlock-tokio" {
                write_example(&output.join("faults"), &name, &faults::with_stand_ins(code))?;
                let section = faults::section(text, code).ok_or("block without a section")?;
                locking.push((name, section));
            }
        }
        all_blocks.extend(blocks);
    }
    fs::write(output.join("locking.rs"), format!("&{locking:?}"))?;
    fs::write(output.join("spawned.rs"), spawned::modules(&all_blocks)?)?;
    Ok(())
}

fn rust_blocks(page: &str) -> Result<Vec<&str>, Box<dyn Error>> {
    let mut blocks = Vec::new();
    for block in page.split("\n```rust").skip(1) {
        let (_attributes, rest) = block.split_once('\n').ok_or("empty code block")?;
        let (code, _) = rest.split_once("```").ok_or("unclosed code block")?;
        blocks.push(code);
    }
    Ok(blocks)
}

/// Returns each block that has a function, with its name `PAGE/FUNCTION`.
fn named_blocks<'a>(page: &str, blocks: &[&'a str]) -> Vec<(String, &'a str)> {
    let mut named = Vec::new();
    let mut counts = BTreeMap::new();
    for &code in blocks {
        let Some(function) = last_function(code) else {
            continue;
        };

        let count = counts.entry(function).or_insert(0);
        *count += 1;
        if *count == 1 {
            named.push((format!("{page}/{function}"), code));
        } else {
            named.push((format!("{page}/{function}-{count}"), code));
        }
    }
    named
}

fn simulated(code: &str) -> String {
    let code = code.replace(CONNECT, CONNECT_SIMULATED);
    let code = code.replace(BUILDER, BUILDER_SIMULATED);
    // Paused time would race ahead while the program waits for a real signal.
    if code.contains("tokio::signal") {
        code
    } else {
        code.replace(MAIN, MAIN_PAUSED)
    }
}

fn write_example(directory: &Path, name: &str, code: &str) -> Result<(), Box<dyn Error>> {
    let path = directory.join(format!("{name}.rs"));
    fs::create_dir_all(path.parent().ok_or("example without a page")?)?;
    Ok(fs::write(path, code)?)
}

fn last_function(code: &str) -> Option<&str> {
    let (_, signature) = code.rsplit_once("fn ")?;
    signature.split(['(', '<']).next()
}
