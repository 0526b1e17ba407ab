//! The rate of each operation: the three profiles of the workload model, and one for the rare operations.
//!
//! The rates are assumptions about a file-transfer server with three hosts and one store: an office (P1), a site with
//! full logging (P2), and a flood of small files with watched folders (P3).

/// An operation of one client. The letters are those of the workload model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    /// B: a transfer is created.
    Create,
    /// C: another client polls its state, through another node.
    Poll,
    /// D: a session starts, on its own connection.
    Start,
    /// E: a session reports its progress.
    Progress,
    /// G: files complete, each with an event.
    Files,
    /// H: a session ends.
    End,
    /// I: a poll for changed transfers.
    List,
    /// J: a poll for new events.
    Events,
    /// K: a folder is browsed.
    Browse,
    /// L: a token is created.
    Token,
    /// M: a permission is granted.
    Permit,
    /// N: a host's heartbeat.
    Heartbeat,
    /// R: a load balancer's health check, inline, on its own connection.
    Check,
    /// S: a watched folder's changes.
    Watch,
    /// A short-lived connection that authenticates one request.
    Connect,
    /// O: unfinished transfers are inspected.
    Reap,
    /// P: old transfers are deleted.
    Clean,
    /// Q: a tenant is removed, with all its data.
    DeleteTenant,
    /// T: an administrator inspects the store.
    Inspect,
}

/// All operations, in report order.
pub(super) const OPERATIONS: &[(Operation, &str)] = &[
    (Operation::Create, "create"),
    (Operation::Poll, "poll"),
    (Operation::Start, "start"),
    (Operation::Progress, "progress"),
    (Operation::Files, "files"),
    (Operation::End, "end"),
    (Operation::List, "list"),
    (Operation::Events, "events"),
    (Operation::Browse, "browse"),
    (Operation::Token, "token"),
    (Operation::Permit, "permit"),
    (Operation::Heartbeat, "heartbeat"),
    (Operation::Check, "check"),
    (Operation::Watch, "watch"),
    (Operation::Connect, "connect"),
    (Operation::Reap, "reap"),
    (Operation::Clean, "clean"),
    (Operation::DeleteTenant, "delete tenant"),
    (Operation::Inspect, "look around"),
];

/// The workload of a site. Rates are per second.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Profile {
    pub(crate) name: &'static str,
    /// Long-lived connections.
    pub(crate) connections: usize,
    /// Short-lived connections.
    churn: f64,
    transfers: f64,
    /// Concurrent sessions.
    pub(super) sessions: usize,
    progress: f64,
    files: f64,
    /// Completed files per report.
    pub(super) files_batch: usize,
    polls: f64,
    pollers: f64,
    browses: f64,
    watches: f64,
    /// Multiplies the rate of the rare maintenance operations.
    maintenance: f64,
}

/// All profiles.
pub(crate) const PROFILES: &[Profile] = &[
    Profile {
        name: "P1",
        connections: 60,
        churn: 1.0,
        transfers: 0.2,
        sessions: 10,
        progress: 2.0,
        files: 0.0,
        files_batch: 20,
        polls: 10.0,
        pollers: 3.0,
        browses: 5.0,
        watches: 0.0,
        maintenance: 1.0,
    },
    Profile {
        name: "P2",
        connections: 300,
        churn: 5.0,
        transfers: 2.0,
        sessions: 60,
        progress: 60.0,
        files: 200.0,
        files_batch: 50,
        polls: 60.0,
        pollers: 8.0,
        browses: 30.0,
        watches: 2.0,
        maintenance: 1.0,
    },
    Profile {
        name: "P3",
        connections: 300,
        churn: 20.0,
        transfers: 5.0,
        sessions: 60,
        progress: 60.0,
        files: 1100.0,
        files_batch: 100,
        polls: 60.0,
        pollers: 8.0,
        browses: 10.0,
        watches: 10.0,
        maintenance: 1.0,
    },
    Profile {
        name: "upkeep",
        connections: 10,
        churn: 1.0,
        transfers: 1.0,
        sessions: 10,
        progress: 0.0,
        files: 0.0,
        files_batch: 20,
        polls: 0.0,
        pollers: 0.0,
        browses: 0.0,
        watches: 0.0,
        maintenance: 600.0,
    },
];

/// Intervals of the periodic operations, in seconds.
const POLL_INTERVAL: f64 = 5.0;
const WATCH_INTERVAL: f64 = 3.0;
const HEARTBEAT_INTERVAL: f64 = 5.0;
const CHECK_INTERVAL: f64 = 2.0;
const REAP_INTERVAL: f64 = 600.0;
const CLEAN_INTERVAL: f64 = 3600.0;
const DELETE_INTERVAL: f64 = 3600.0;
const INSPECT_INTERVAL: f64 = 300.0;
/// Hosts of the site.
const HOSTS: f64 = 3.0;

impl Profile {
    /// Returns an operation's rate per second.
    pub(super) fn rate(&self, operation: Operation) -> f64 {
        match operation {
            Operation::Create | Operation::Start | Operation::End | Operation::Token => self.transfers,
            Operation::Poll => self.polls,
            Operation::Progress => self.progress,
            Operation::Files => self.files / self.files_batch as f64,
            Operation::List | Operation::Events => self.pollers / POLL_INTERVAL,
            Operation::Browse => self.browses,
            Operation::Permit => self.transfers / 10.0,
            Operation::Heartbeat => HOSTS / HEARTBEAT_INTERVAL,
            Operation::Check => HOSTS / CHECK_INTERVAL,
            Operation::Watch => self.watches / WATCH_INTERVAL,
            Operation::Connect => (self.churn - self.transfers).max(0.0),
            Operation::Reap => self.maintenance / REAP_INTERVAL,
            Operation::Clean => self.maintenance / CLEAN_INTERVAL,
            Operation::DeleteTenant => self.maintenance / DELETE_INTERVAL,
            Operation::Inspect => self.maintenance / INSPECT_INTERVAL,
        }
    }

    /// Returns the total rate of all operations.
    pub(crate) fn operations_rate(&self) -> f64 {
        OPERATIONS.iter().map(|(operation, _)| self.rate(*operation)).sum()
    }

    /// Maps `uniform`, in [0, 1), to an index in `OPERATIONS`, weighted by rate.
    pub(super) fn pick(&self, uniform: f64) -> usize {
        let mut at = uniform * self.operations_rate();
        for (number, (operation, _)) in OPERATIONS.iter().enumerate() {
            let rate = self.rate(*operation);
            if at < rate {
                return number;
            }
            at -= rate;
        }
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_picked_by_their_rate() {
        for profile in PROFILES {
            let mut seen = vec![0_u32; OPERATIONS.len()];
            for step in 0..10_000 {
                seen[profile.pick(f64::from(step) / 10_000.0)] += 1;
            }
            for ((operation, name), seen) in OPERATIONS.iter().zip(seen) {
                let expected = 10_000.0 * profile.rate(*operation) / profile.operations_rate();
                assert!((f64::from(seen) - expected).abs() < 3.0, "{} {name}: {seen}", profile.name);
            }
        }
    }
}
