//! Locates the program to run and explains why it cannot be started.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;

use crate::exit::{self, Failure};
use crate::text;

/// The longest `#!` line that Linux reads.
const MAX_SHEBANG_BYTES: u64 = 256;
/// Characters that are common in a shell line and rare in a program's name.
const SHELL_SYNTAX: &[u8] = b" |&;<>$=";

/// Fails if the program is missing or not executable. Call this before acquiring the lock, so that
/// a broken host does not keep the others from running the job.
pub(super) fn check(command: &[OsString]) -> Result<(), Failure> {
    let Some(program) = command.first() else {
        return Ok(());
    };

    let paths = candidates(program);
    if paths.is_empty() || paths.iter().any(|path| is_executable(path)) {
        return Ok(());
    }

    let exists = !program.is_empty() && paths.iter().any(|path| path.exists());
    let cause = if exists { Errno::ACCESS } else { Errno::NOENT };
    Err(cannot_run(command, &cause.into()))
}

pub(super) fn cannot_run(command: &[OsString], error: &io::Error) -> Failure {
    let program = command.first().map(OsString::as_os_str).unwrap_or_default();
    let (code, cause) = if error.kind() == io::ErrorKind::NotFound {
        let cause = missing_interpreter(program).or_else(|| shell_line(program));
        (exit::NOT_FOUND, cause)
    } else {
        (exit::NOT_EXECUTABLE, None)
    };
    let cause = cause.unwrap_or_else(|| error.to_string());

    Failure::new(
        code,
        format_args!("cannot run {}: {cause}", text::quoted_arg(program)),
    )
}

/// Returns the paths that `exec` would try. Empty if `PATH` is unset, because the default is
/// system-specific.
fn candidates(program: &OsStr) -> Vec<PathBuf> {
    if program.as_bytes().contains(&b'/') {
        return vec![program.into()];
    }

    let Some(path) = std::env::var_os("PATH") else {
        return Vec::new();
    };
    std::env::split_paths(&path)
        .map(|directory| directory.join(program))
        .collect()
}

fn is_executable(path: &Path) -> bool {
    path.is_file() && accessat(CWD, path, Access::EXEC_OK, AtFlags::EACCESS).is_ok()
}

/// Suggests `-c` if the name of a missing program looks like a shell line.
fn shell_line(program: &OsStr) -> Option<String> {
    let name = program.as_bytes();
    let has_syntax = name.iter().any(|byte| SHELL_SYNTAX.contains(byte));
    has_syntax.then(|| "not found; use -c 'LINE' for a shell line".to_owned())
}

/// The kernel reports a script's missing interpreter as if the script itself were missing.
fn missing_interpreter(program: &OsStr) -> Option<String> {
    let script = candidates(program)
        .into_iter()
        .find(|path| is_executable(path))?;

    let mut head = Vec::new();
    let file = File::open(script).ok()?;
    file.take(MAX_SHEBANG_BYTES).read_to_end(&mut head).ok()?;

    let line = head.strip_prefix(b"#!")?.trim_ascii_start();
    let interpreter = line.split(|byte| b" \t\n".contains(byte)).next()?;

    let hint = if interpreter.contains(&b'\r') {
        "; convert the script's line endings from CRLF to LF"
    } else {
        ""
    };
    Some(format!(
        "interpreter {} not found{hint}",
        text::quoted(interpreter)
    ))
}
