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

/// Makes `command` a [`clean_command`]. Call it before setting any variable.
pub fn clean_environment(command: &mut Command) {
    // After `env_clear`, the standard library may use `fork` instead of `posix_spawn`. That is slow
    // with many threads, and stalls the simulated nodes of concurrent tests.
    for (name, _) in env::vars_os() {
        if !is_inherited(&name) {
            command.env_remove(name);
        }
    }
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
