//! How a command gets from `redlock run` to its supervisor.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;

use crate::support::{Fleet, outcome, scratch};

/// `pkill -9 -f` would otherwise kill the supervisor, and leave the script's current step running.
#[cfg(target_os = "linux")]
#[test]
fn the_supervisors_command_line_names_neither_the_job_nor_its_lock() {
    let fleet = Fleet::new();
    let mut command = fleet.run("lock:backup -- sh -c");
    command.args([r"tr '\0' ' ' </proc/$PPID/cmdline", "backup.sh"]);

    assert_eq!(outcome(command).stdout.trim(), "lock-keeper __keep");
}

#[test]
fn empty_long_and_binary_arguments_reach_a_nested_command() {
    // Together, they exceed a socket's buffer.
    let long = vec![b'x'; 100_000];
    let arguments: [&[u8]; 8] = [b"", b"\xff\xfe", b"a\nb", &long, &long, &long, b"", b""];
    let received = scratch("arguments");

    let fleet = Fleet::new();
    let mut command = fleet.run("outer --");
    command
        .args([env!("CARGO_BIN_EXE_redlock"), "run", "inner", "--"])
        .args(["sh", "-c", r#"printf '%s|' "$@" >"$0""#])
        .arg(&received)
        .args(arguments.map(OsStr::from_bytes));
    let outcome = outcome(command);

    let mut expected = arguments.join(&b'|');
    expected.push(b'|');
    assert!(fs::read(received).unwrap() == expected, "{outcome:?}");
}
