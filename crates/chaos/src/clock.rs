//! Per-process wall clock skew, using libfaketime.
//!
//! The library is preloaded into each node and reads the offset from a file. The machine's clock is never set, and
//! monotonic clocks are unaffected.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The multi-threaded variant of libfaketime.
const LIBRARY: &str = "libfaketimeMT.so.1";

/// Returns the path of libfaketime, if it is installed.
pub fn find_faketime() -> Option<PathBuf> {
    let debian = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let dirs = [debian.as_str(), "/usr/lib64", "/usr/lib", "/usr/local/lib"].map(Path::new);
    let candidates = dirs.into_iter().flat_map(|dir| [dir.join("faketime"), dir.to_owned()]);
    candidates.map(|dir| dir.join(LIBRARY)).find(|library| library.exists())
}

/// Makes the command's wall clock follow the offset in `file`, within a second.
pub(crate) fn follow(command: &mut Command, library: &Path, file: &Path) {
    command.env("LD_PRELOAD", library).env("FAKETIME_TIMESTAMP_FILE", file).env_remove("FAKETIME");
    command.env("FAKETIME_CACHE_DURATION", "0").env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    command.env("NO_FAKE_STAT", "1");
}

/// Sets the clock that follows `file` ahead by `ahead_seconds`.
pub(crate) fn set(file: &Path, ahead_seconds: i64) -> io::Result<()> {
    // Replace the file atomically, so that it is never read half-written.
    let new = file.with_extension("new");
    fs::write(&new, format!("{ahead_seconds:+}\n"))?;
    fs::rename(new, file)
}
