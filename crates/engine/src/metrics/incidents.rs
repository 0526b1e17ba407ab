//! What has recently gone wrong for a node's clients.

use serde::{Deserialize, Serialize};

/// A kind of event that is the server's doing, or that harms other clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum IncidentKind {
    /// A request got `-OOM`, `-MISCONF`, `-CLUSTERDOWN` or `-BUSY`.
    RequestFailed,
    /// A connection was rejected at a limit.
    ConnectionRejected,
    /// A client was disconnected at a buffer limit.
    ClientDisconnected,
    /// A login had a wrong user or password.
    LoginFailed,
    /// A command ran for at least [`IncidentKind::SLOW_COMMAND_MS`].
    SlowCommand,
    /// A write was given up, because it would have taken effect too late.
    WriteDropped,
}

impl IncidentKind {
    /// The execution time from which a command is an incident, in milliseconds.
    pub const SLOW_COMMAND_MS: u64 = 500;
    pub(crate) const ALL: [IncidentKind; 6] = [
        IncidentKind::RequestFailed,
        IncidentKind::ConnectionRejected,
        IncidentKind::ClientDisconnected,
        IncidentKind::LoginFailed,
        IncidentKind::SlowCommand,
        IncidentKind::WriteDropped,
    ];

    /// Returns the name that JSON and the metrics use.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            IncidentKind::RequestFailed => "request-failed",
            IncidentKind::ConnectionRejected => "connection-rejected",
            IncidentKind::ClientDisconnected => "client-disconnected",
            IncidentKind::LoginFailed => "login-failed",
            IncidentKind::SlowCommand => "slow-command",
            IncidentKind::WriteDropped => "write-dropped",
        }
    }
}

/// The incidents of one kind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Incidents {
    /// Their number since the node started.
    pub total: u64,
    /// Their number in each interval of five seconds. The last interval has not ended yet.
    pub recent: Vec<u64>,
    /// The most frequent causes in these intervals, with their counts. They name no key and no client.
    pub causes: Vec<(String, u64)>,
    /// The same for the clients and keys that were involved.
    pub sources: Vec<(String, u64)>,
}
