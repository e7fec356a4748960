//! Copies each Rust block of the manual to `OUT_DIR/PAGE/FUNCTION.rs`, for `tests/examples/`.
//!
//! `FUNCTION` is the name of the block's last function.

use core::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

const MANUAL: &str = "../../docs";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={MANUAL}");

    // Otherwise a test could go on using an example that has left the manual.
    let output = PathBuf::from(env::var("OUT_DIR")?);
    fs::remove_dir_all(&output)?;

    for entry in fs::read_dir(MANUAL)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if let Some(page) = name.strip_suffix(".md") {
            let text = fs::read_to_string(Path::new(MANUAL).join(&name))?;
            copy_examples(&text, &output.join(page))?;
        }
    }
    Ok(())
}

fn copy_examples(page: &str, directory: &Path) -> Result<(), Box<dyn Error>> {
    fs::create_dir_all(directory)?;

    for block in page.split("\n```rust").skip(1) {
        let (_attributes, rest) = block.split_once('\n').ok_or("empty code block")?;
        let (code, _) = rest.split_once("```").ok_or("unclosed code block")?;
        if let Some(function) = last_function(code) {
            fs::write(directory.join(format!("{function}.rs")), code)?;
        }
    }
    Ok(())
}

fn last_function(code: &str) -> Option<&str> {
    let (_, signature) = code.rsplit_once("fn ")?;
    signature.split(['(', '<']).next()
}
