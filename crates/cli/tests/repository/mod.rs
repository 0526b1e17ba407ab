//! Reads the repository's files, by their paths from its root.

use std::fs;
use std::path::{Path, PathBuf};

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

pub(crate) fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the files below `dir` that end in `suffix`, sorted.
pub(crate) fn files(dir: &str, suffix: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(root().join(dir)).unwrap_or_else(|error| panic!("{dir}: {error}")) {
        let entry = entry.expect("a readable directory");
        let path = Path::new(dir).join(entry.file_name()).display().to_string();
        if !entry.path().is_dir() {
            found.extend(path.ends_with(suffix).then_some(path));
        } else if entry.file_name() != "target" {
            found.extend(files(&path, suffix));
        }
    }
    found.sort();
    found
}
