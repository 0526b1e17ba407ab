//! Exit statuses, the same for all commands.

use std::fmt;

/// What the exit status tells a script.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Code {
    /// Something failed; the message says what.
    Failed = 1,
    /// The command line or the settings are wrong. (clap uses the same.)
    Usage = 2,
    /// The cluster refused: unsafe without force, no such node, wrong token.
    Refused = 3,
    /// Nobody can be reached, there is no leader or no quorum, or it is not the time; try again later.
    Unavailable = 4,
    /// No answer in time: whether it took effect is seen in the status.
    Unknown = 5,
}

/// What help says of exit statuses.
pub(crate) const HELP: &str = "\
Exit status:
  0  success
  1  failure
  2  invalid command line or settings
  3  rejected by the cluster (unsafe without --force, unknown node, invalid credentials)
  4  unavailable (no node reachable, no leader or quorum, busy); retry later
  5  timed out; check the cluster status to see whether the operation took effect";

/// Why a command ends, and with which status.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: Code,
    pub(crate) reason: anyhow::Error,
    /// Whether the reason has been told already, as JSON or as part of the output.
    pub(crate) reported: bool,
}

impl Failure {
    pub(crate) fn new(code: Code, reason: anyhow::Error) -> Self {
        Self { code, reason, reported: false }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&in_one_line(&self.reason))
    }
}

/// An error and its causes, each once. Errors of libraries, and some of ours, name their cause in their own text and have
/// it as their source as well.
pub(crate) fn in_one_line(error: &anyhow::Error) -> String {
    let mut line = String::new();
    for cause in error.chain() {
        let cause = cause.to_string();
        if line.is_empty() {
            line = cause;
        } else if !line.ends_with(&cause) {
            line = format!("{line}: {cause}");
        }
    }
    line
}

impl From<anyhow::Error> for Failure {
    fn from(reason: anyhow::Error) -> Self {
        Self::new(Code::Failed, reason)
    }
}
