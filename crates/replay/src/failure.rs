//! The errors of replays and of the binary's commands.

use std::fmt;

/// The class of a failure. Its number is the binary's exit status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Code {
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

/// An error with its class.
#[derive(Debug)]
pub struct Failure {
    /// What the caller can do about it.
    pub code: Code,
    /// The error and its sources.
    pub reason: anyhow::Error,
    /// Whether the reason has already been printed, as JSON or as part of the output.
    pub reported: bool,
}

impl Failure {
    /// Returns a failure that has not been reported yet.
    pub fn new(code: Code, reason: anyhow::Error) -> Self {
        Self { code, reason, reported: false }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&in_one_line(&self.reason))
    }
}

/// Formats an error and its sources in one line. A source that the error's own text already ends with is not repeated.
pub fn in_one_line(error: &anyhow::Error) -> String {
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
