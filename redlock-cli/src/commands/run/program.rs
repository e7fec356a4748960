//! Locates the program to run and explains why it cannot be started.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, AtFlags, CWD, FileType, Mode, RawMode, accessat, stat};
use rustix::io::Errno;

use crate::args::SHELL_BUILTINS;
use crate::exit::{self, Failure};
use crate::text;

/// The longest `#!` line that Linux reads.
const MAX_SHEBANG_BYTES: u64 = 256;
/// Characters that are common in a shell line and rare in a program's name.
const SHELL_SYNTAX: &[u8] = b" |&;<>$=";

/// What is known about a path before `exec` tries it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Finding {
    Missing,
    NotExecutable,
    /// Nothing has shown that `exec` would fail.
    MayRun,
}

/// Fails if the program is missing or not executable. Call this before acquiring the lock, so that
/// a broken host does not keep the others from running the job.
pub(super) fn check(command: &[OsString]) -> Result<(), Failure> {
    let Some(program) = command.first() else {
        return Ok(());
    };

    // In `redlock run LOCK -- cd app && job`, the job would run after the release.
    if let Some(builtin) = SHELL_BUILTINS.iter().find(|builtin| program == **builtin) {
        return Err(format!(
            "`{builtin}` is a shell command, and the rest of its line would run without the lock; \
             pass the whole line with -c 'LINE'"
        )
        .into());
    }

    let paths = candidates(program);
    let has = |finding| paths.iter().any(|path| examine(path) == finding);
    if paths.is_empty() || has(Finding::MayRun) {
        return Ok(());
    }

    let exists = !program.is_empty() && has(Finding::NotExecutable);
    let cause = if exists { Errno::ACCESS } else { Errno::NOENT };
    Err(cannot_run(command, &cause.into()))
}

pub(super) fn cannot_run(command: &[OsString], error: &io::Error) -> Failure {
    let program = command.first().map_or_default(OsString::as_os_str);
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

fn examine(path: &Path) -> Finding {
    let mode = stat(path).map(|status| status.st_mode);
    let access = accessat(CWD, path, Access::EXEC_OK, AtFlags::EACCESS);
    interpret(mode, access)
}

/// Counts only the errors that describe the path. A seccomp profile can deny either system call,
/// usually with `EPERM`, and still allow `exec`.
fn interpret(mode: Result<RawMode, Errno>, access: Result<(), Errno>) -> Finding {
    match mode {
        // `EACCES` concerns a directory on the way, such as another user's entry in `PATH`.
        Err(Errno::NOENT | Errno::NOTDIR | Errno::ACCESS | Errno::LOOP | Errno::NAMETOOLONG) => {
            Finding::Missing
        }
        Ok(mode) if !is_executable_file(mode) => Finding::NotExecutable,
        _ if access == Err(Errno::NOENT) => Finding::Missing,
        _ if access == Err(Errno::ACCESS) => Finding::NotExecutable,
        _ => Finding::MayRun,
    }
}

/// Returns whether this is the mode of a regular file that at least one user may execute.
fn is_executable_file(mode: RawMode) -> bool {
    FileType::from_raw_mode(mode) == FileType::RegularFile
        && Mode::from_raw_mode(mode).intersects(Mode::XUSR | Mode::XGRP | Mode::XOTH)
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
        .find(|path| examine(path) == Finding::MayRun)?;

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

#[cfg(test)]
mod tests {
    use super::*;

    const PROGRAM: RawMode = 0o100_755;
    const DOCUMENT: RawMode = 0o100_644;
    const DIRECTORY: RawMode = 0o040_755;

    #[test]
    fn a_failed_system_call_does_not_rule_out_a_program() {
        for failure in [Errno::PERM, Errno::NOSYS, Errno::IO] {
            for (mode, access) in [
                (Ok(PROGRAM), Err(failure)),
                (Err(failure), Ok(())),
                (Err(failure), Err(failure)),
            ] {
                let finding = interpret(mode, access);
                assert_eq!(finding, Finding::MayRun, "{mode:?}, {access:?}");
            }
        }
    }

    #[test]
    fn either_system_call_can_rule_out_a_program_alone() {
        let denied = Errno::PERM;
        for (mode, access, expected) in [
            (Ok(DOCUMENT), denied, Finding::NotExecutable),
            (Ok(DIRECTORY), denied, Finding::NotExecutable),
            (Err(Errno::NOENT), denied, Finding::Missing),
            (Ok(PROGRAM), Errno::ACCESS, Finding::NotExecutable),
            (Err(denied), Errno::ACCESS, Finding::NotExecutable),
            (Err(denied), Errno::NOENT, Finding::Missing),
        ] {
            let finding = interpret(mode, Err(access));
            assert_eq!(finding, expected, "{mode:?}, {access:?}");
        }
    }
}
