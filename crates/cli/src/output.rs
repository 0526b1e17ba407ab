//! Standard output and standard error that tolerate a closed pipe (`quorate … 2>&1 | head`), on which the standard
//! library's macros panic.
//!
//! Invariant: text may come from files and servers, so its control characters are escaped. Only [`bytes`] is verbatim.

use std::io::{IsTerminal, Write};
use std::sync::mpsc;
use std::time::Duration;

use quorate_settings::printable;

/// Returns to the start of the line and clears it. The status line of `quorate dev` begins with this.
pub(crate) const CLEAR_LINE: &str = "\r\x1b[K";

const FINAL_ERROR_TIMEOUT: Duration = Duration::from_secs(1);

/// Escapes all control characters except those that begin a status line.
pub(crate) fn escaped(text: &str) -> String {
    let start = if text.starts_with(CLEAR_LINE) { CLEAR_LINE } else { "" };
    format!("{start}{}", printable(&text[start.len()..]))
}

/// Writes a line to standard error just before exit, with a timeout so that a stalled reader cannot hang the process.
pub(crate) fn final_error(line: String) {
    let (done, is_done) = mpsc::channel();
    std::thread::spawn(move || {
        note(&format!("{line}\n"));
        let _ = done.send(());
    });
    let _ = is_done.recv_timeout(FINAL_ERROR_TIMEOUT);
}

/// Writes text.
pub(crate) fn text(text: &str) {
    bytes(printable(text).as_bytes());
}

/// Writes a line.
pub(crate) fn line(line: &str) {
    text(&format!("{line}\n"));
}

/// Writes to standard error. A failed write affects neither the command nor its exit status.
pub(crate) fn note(text: &str) {
    let _ = std::io::stderr().lock().write_all(printable(text).as_bytes());
}

/// Warns a user at a terminal that this is a debug build, whose speed is not representative.
pub(crate) fn note_if_unoptimised() {
    if cfg!(debug_assertions) && std::io::stderr().is_terminal() {
        note("This build is not optimised. To measure performance, build with --release.\n");
    }
}

/// Writes bytes to standard output. Exits quietly if the write fails.
pub(crate) fn bytes(bytes: &[u8]) {
    let mut out = std::io::stdout().lock();
    if out.write_all(bytes).and_then(|()| out.flush()).is_err() {
        std::process::exit(0);
    }
}

/// Converts a duration for JSON output.
pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_status_line_keeps_its_control_characters() {
        assert_eq!(escaped("\r\x1b[Kkey \x1b]0;a\x07"), "\r\x1b[Kkey \\u001b]0;a\\u0007");
        assert_eq!(escaped("a\r\x1b[K\n"), "a\\u000d\\u001b[K\n");
    }
}
