//! Exit statuses, the same for all commands except [`crate::doctor`].

use std::fmt;

/// The exit status of a failed command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Code {
    /// A general failure.
    Failed = 1,
    /// The command line or the settings are wrong. (clap uses the same.)
    Usage = 2,
    /// The cluster rejected the request: unsafe without `--force`, unknown node, or invalid credentials.
    Refused = 3,
    /// No node is reachable, there is no leader or quorum, or the cluster is busy. Retry later.
    Unavailable = 4,
    /// The request timed out. The cluster status shows whether it took effect.
    Unknown = 5,
}

/// The help text on exit statuses.
pub(crate) const HELP: &str = "\
Exit status (`doctor` has its own):
  0  success
  1  failure
  2  invalid command line or settings
  3  rejected by the cluster (unsafe without --force, unknown node, invalid credentials)
  4  unavailable (no node reachable, no leader or quorum, busy); retry later
  5  timed out; check the cluster status to see whether the operation took effect";

/// The error of a command, with its exit status.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: Code,
    pub(crate) reason: anyhow::Error,
    /// Whether the reason has already been printed, as JSON or as part of the output.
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

/// Formats an error and its sources in one line. A source that the error's own text already ends with is not repeated.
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
