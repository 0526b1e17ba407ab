//! What has recently gone wrong for a node's clients.

use serde::{Deserialize, Serialize};

/// A kind of event that is the server's doing, or that harms other clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum IncidentKind {
    /// A request got `-OOM`, `-MISCONF`, `-CLUSTERDOWN` or `-BUSY`, or waits for a lasting `CLIENT PAUSE`.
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

/// Successes and failures of application requests, including failures caused by the client.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Outcomes {
    /// Successful requests since the node started.
    pub succeeded_total: u64,
    /// The weight of the failures since then: their number, up to [`Outcomes::CLIENT_WEIGHT_MAX`] and without
    /// [probes](Outcomes::PROBES_MAX).
    pub weight_total: u64,
    /// Successful requests in the recent intervals of `failures`.
    pub succeeded: u64,
    /// The weight of the failures in these intervals.
    pub weight: u64,
    /// Failed requests, logins and TLS handshakes.
    pub failures: Incidents,
}

impl Outcomes {
    /// The codes of the server's own errors. A script chooses the code of its errors, and could put data into it.
    pub const ERROR_CODES: &str = "BUSY BUSYGROUP BUSYKEY CLUSTERDOWN CROSSSLOT DENIED ERR EXECABORT INVALIDOBJ IOERR \
                                   LOADING MASTERDOWN MISCONF MOVED NOAUTH NOGROUP NOPERM NOPROTO NOSCRIPT NOTBUSY OOM \
                                   READONLY TRYAGAIN UNBLOCKED UNKILLABLE WRONGPASS WRONGTYPE";
    /// The most failures of one client that count in an interval. A client that retries in a tight loop would otherwise
    /// outweigh any healthy traffic.
    pub const CLIENT_WEIGHT_MAX: u64 = 19;
    /// The failed attempts to connect or to log in that have no weight, per interval. Probes fail this often.
    pub const PROBES_MAX: u64 = 10;
    /// The cause of requests that wait for `CLIENT PAUSE … WRITE`.
    pub const WRITES_PAUSED: &str = "CLIENT PAUSE WRITE";
    /// The cause of requests that wait for `CLIENT PAUSE … ALL`.
    pub const ALL_PAUSED: &str = "CLIENT PAUSE ALL";
    /// The cause of scripts that were aborted at a limit.
    pub const SCRIPT_ABORTED: &str = "aborted scripts";
    /// The cause of clients that `protected-mode` rejects.
    pub const PROTECTED: &str = "DENIED";
    /// The cause of [`SentinelFailure::UnknownMaster`].
    pub const UNKNOWN_MASTER: &str = "unknown Sentinel master name";
    /// The cause of [`SentinelFailure::Login`].
    pub const SENTINEL_LOGIN: &str = "Sentinel logins";
    /// The start of the cause of failed TLS handshakes.
    pub const TLS_FAILED: &str = "TLS handshakes";
}

/// Why a client of the Sentinel port finds no master.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SentinelFailure {
    /// It has requested a name that is not in `sentinel-names`.
    UnknownMaster,
    /// Its password is wrong or missing.
    Login,
}
