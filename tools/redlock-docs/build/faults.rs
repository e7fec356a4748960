//! Prepares the examples for the table of faults in `tests/examples/faults/`.

/// A block with one of these calls takes a lock, so the table must list it.
const LOCKING_CALLS: [&str; 5] = [
    "acquire(",
    "acquire_all(",
    "acquire_any(",
    "adopt(",
    "elect(",
];

/// Each text and its replacement, which runs in virtual time and reports to the witness.
const STAND_INS: [(&str, &str); 10] = [
    ("#[tokio::main]", ""),
    ("Redlock::connect(", "Redlock::connect_current("),
    ("tokio::task::spawn_blocking(", "stand_ins::spawn_blocking("),
    (
        "tasks.spawn_blocking(",
        "stand_ins::spawn_blocking_on(tasks, ",
    ),
    ("use rusqlite::", "use stand_ins::"),
    ("use rustix::", "use stand_ins::"),
    (
        r#"println!("lock valid for {:?}", guard.remaining())"#,
        "let _guard = &guard; stand_ins::work().await",
    ),
    (
        r#"println!("holding {}", guard.resource())"#,
        "let _guard = &guard; stand_ins::work().await",
    ),
    (
        r#"println!("counting the orders")"#,
        "stand_ins::work().await",
    ),
    (r#"println!("reporting")"#, "stand_ins::work().await"),
];

pub(crate) fn takes_lock(code: &str) -> bool {
    LOCKING_CALLS.iter().any(|call| code.contains(call))
}

pub(crate) fn with_stand_ins(code: &str) -> String {
    let mut code = code.to_owned();
    for (text, stand_in) in STAND_INS {
        code = code.replace(text, stand_in);
    }
    code
}

/// Returns the text from the heading before a block to the next heading, without line breaks.
pub(crate) fn section(page: &str, code: &str) -> Option<String> {
    const HEADING: &str = "\n##";
    let (before, after) = page.split_once(code)?;
    let before = before.rsplit(HEADING).next()?;
    let after = after.split(HEADING).next()?;

    let text = format!("{before}{code}{after}");
    Some(text.split_whitespace().collect::<Vec<_>>().join(" "))
}
