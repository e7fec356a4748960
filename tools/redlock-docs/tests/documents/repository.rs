//! Lists and reads the repository's files. All paths are relative to its root.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Every file except build output and hidden files. `.ci` and `.cargo` are included.
pub(crate) static FILES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let mut files = Vec::new();
    let mut directories = vec![root()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).unwrap() {
            let entry = entry.unwrap();
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_hidden = name.starts_with('.') && name != ".ci" && name != ".cargo";
            // `CARGO_TARGET_DIR` can give the build directory any name.
            let is_output = name == "target" || entry.path().join("CACHEDIR.TAG").exists();
            if is_hidden || is_output || name == "artifacts" {
                continue;
            }

            if entry.file_type().unwrap().is_dir() {
                directories.push(entry.path());
            } else {
                let path = entry.path();
                let relative = path.strip_prefix(root()).unwrap();
                files.push(relative.to_string_lossy().replace('\\', "/"));
            }
        }
    }

    files.sort();
    files
});

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

pub(crate) fn read(path: &str) -> String {
    fs::read_to_string(root().join(path))
        .unwrap_or_else(|error| panic!("cannot read {path}: {error}"))
}

/// Concatenates all files whose path passes `filter`.
pub(crate) fn read_all(filter: impl Fn(&str) -> bool) -> String {
    FILES
        .iter()
        .filter(|path| filter(path))
        .map(|path| read(path))
        .collect()
}

/// Returns whether a file's path ends with these components, or contains them if they end with `/`.
pub(crate) fn has_path(components: &str) -> bool {
    let wanted = format!("/{components}");
    let mut paths = FILES.iter().map(|path| format!("/{path}"));
    paths.any(|path| {
        if wanted.ends_with('/') {
            path.contains(&wanted)
        } else {
            path.ends_with(&wanted)
        }
    })
}
