//! The environment of child processes.

use std::env;
use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

/// The variables that a program needs to start, to create temporary files and to record coverage.
const INHERITED: [&str; 6] = [
    "PATH",
    "SYSTEMROOT",
    "TMPDIR",
    "TMP",
    "TEMP",
    "LLVM_PROFILE_FILE",
];
/// The settings of dynamic loaders.
const INHERITED_PREFIXES: [&str; 3] = ["LD_", "DYLD_", "NIX_LD"];

/// Returns a command that inherits only the variables that any program needs to run.
///
/// The user's `REDLOCK_NODES`, `SHELL`, `NO_COLOR` or locale therefore cannot change its result.
pub fn clean_command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    clean_environment(&mut command);
    command
}

/// Replaces all variables of `command` with those of a [`clean_command`].
pub fn clean_environment(command: &mut Command) {
    let inherited = env::vars_os().filter(|(name, _)| is_inherited(name));
    command.env_clear().envs(inherited);
}

fn is_inherited(name: &OsStr) -> bool {
    // Windows ignores the case of names.
    let name = name.to_string_lossy().to_ascii_uppercase();
    INHERITED.contains(&name.as_str())
        || INHERITED_PREFIXES
            .iter()
            .any(|prefix| name.starts_with(prefix))
}

/// Makes `command` preload a shared library, whose directory may contain spaces.
pub fn preload(command: &mut Command, library: &Path) {
    // The loader splits `LD_PRELOAD` at spaces, but not its search path.
    let mut directories = vec![library.parent().unwrap().to_owned()];
    if let Some(inherited) = env::var_os("LD_LIBRARY_PATH") {
        directories.extend(env::split_paths(&inherited));
    }

    command
        .env("LD_LIBRARY_PATH", env::join_paths(directories).unwrap())
        .env("LD_PRELOAD", library.file_name().unwrap());
}
