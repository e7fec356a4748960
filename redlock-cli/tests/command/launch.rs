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

/// `/proc/self/exe` is then the loader, which exits instead of becoming the supervisor.
#[cfg(all(target_os = "linux", not(target_feature = "crt-static")))]
#[test]
fn a_host_that_starts_redlock_through_the_loader_leaves_the_job_to_another() {
    const JOB: &str = "run --wait 0 --at-least 10m job -- echo ran";
    let maps = fs::read_to_string("/proc/self/maps").unwrap();
    let mut files = maps.split_whitespace();
    let loader = files.rfind(|file| file.contains("/ld-")).unwrap();

    let mut fleet = Fleet::new();
    fleet.nodes.truncate(1);
    let mut command = crate::support::program(loader);
    command
        .arg(env!("CARGO_BIN_EXE_redlock"))
        .args(JOB.split(' '))
        .env("REDLOCK_NODES", fleet.urls());

    let first = outcome(command);

    first.assert_code(69);
    first.assert_stderr_contains("before it started the command");
    outcome(fleet.redlock(JOB)).assert_stdout("ran\n");
}

#[test]
fn at_least_keeps_the_lock_if_the_supervisor_is_killed() {
    let mut fleet = Fleet::new();
    fleet.nodes.truncate(1);
    let mut command = fleet.run("--at-least 10m job -- sh -c");
    command.arg("kill -KILL $PPID");

    outcome(command).assert_code(70);

    assert!(fleet.is_on_all_nodes("job"));
}

#[cfg(all(target_os = "linux", target_pointer_width = "64"))]
#[test]
fn a_thread_that_cannot_start_is_named_as_the_cause() {
    const BEYOND_ADDRESS_SPACE: u64 = 1 << 60;
    let fleet = Fleet::new();
    let mut command = fleet.run("job -- true");
    command.env("RUST_MIN_STACK", BEYOND_ADDRESS_SPACE.to_string());

    let outcome = outcome(command);

    outcome.assert_code(69);
    outcome.assert_stderr_contains("cannot start a thread");
    outcome.assert_stderr_contains("check the limits");
}
