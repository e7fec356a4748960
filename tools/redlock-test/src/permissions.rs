//! The ACL rules that the documentation recommends. Tests grant exactly these, which keeps the
//! tables correct.

use std::fs;
use std::path::Path;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/permissions.md");

/// The table rows for optional library features.
const FEATURES: [&str; 8] = [
    "A server that has been promoted",
    "Multi-key locks",
    "Fencing tokens",
    "Extending on a server that is out of memory",
    "Remaining TTL in error messages",
    "Wait queue",
    "Shared locks",
    "Immediate loss detection",
];

/// Returns the rules that plain locks need on `program`.
pub fn minimal(program: &Path) -> Vec<String> {
    let program = crate::programs::all()
        .iter()
        .find(|known| known.path == program)
        .unwrap();

    documented(match program.product.as_str() {
        "Redis" if program.version >= (8, 4) => "Redis from 8.4",
        "Valkey" if program.version >= (9, 0) => "Valkey from 9.0",
        "Valkey" if program.version >= (8, 1) => "Valkey 8.1",
        _ => "Redis before 8.4, Valkey before 8.1",
    })
}

/// Returns the rules that all library features together need on `program`.
pub fn all_features(program: &Path) -> Vec<String> {
    minimal(program)
        .into_iter()
        .chain(FEATURES.into_iter().flat_map(documented))
        .collect()
}

/// Returns the rules of the example user.
pub fn example() -> Vec<String> {
    let page = fs::read_to_string(PAGE).unwrap();
    let (_, rules) = page
        .lines()
        .find_map(|line| line.split_once(" >PASSWORD "))
        .unwrap();
    rules.split(' ').map(String::from).collect()
}

/// Returns the rules in the table row whose first cell is `row`.
pub fn documented(row: &str) -> Vec<String> {
    let page = fs::read_to_string(PAGE).unwrap();
    let prefix = format!("| {row} | `");
    let cell = page.lines().find_map(|line| line.strip_prefix(&prefix));
    let cell = cell.unwrap_or_else(|| panic!("{PAGE} has no table row {row:?}"));
    rules_in(cell)
}

/// Returns the rules before the closing backtick of a table cell.
fn rules_in(cell: &str) -> Vec<String> {
    let rules = cell.split('`').next().unwrap().replace("\\|", "|");
    rules.split(' ').map(String::from).collect()
}
