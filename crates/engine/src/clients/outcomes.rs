//! Counts how the requests of this node's clients end, so that the doctor can see whether they succeed.
//!
//! Only an application's work counts as a success: health checks, logins and monitoring also pass during an outage.
//! Likewise, the errors of a health check or of a port scanner are no failures.
//!
//! Invariants: a success takes no lock, and is added once per group. A cause holds no text that a client has chosen.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use quorate_commands::{Command, Flag, Group, InMulti};

use super::incidents::{History, INTERVALS_MAX};
use super::registry::ConnectedClient;
use crate::metrics::Outcomes;

/// The error codes that a cause may name. A script can put data into any other.
const CODES: [&str; 14] = [
    "NOAUTH",
    "WRONGPASS",
    "NOPERM",
    "WRONGTYPE",
    "NOSCRIPT",
    "NOGROUP",
    "BUSYGROUP",
    "EXECABORT",
    "CROSSSLOT",
    "LOADING",
    "OOM",
    "MISCONF",
    "CLUSTERDOWN",
    "BUSY",
];
/// A success after this many failures of its connection is the exception, and no sign of healthy traffic.
const FAILURE_STREAK_MAX: u32 = 20;

/// The successes and failures of a node.
#[derive(Debug, Default)]
pub(crate) struct OutcomeLog {
    succeeded: AtomicU64,
    failures: Mutex<Failures>,
}

#[derive(Debug, Default)]
struct Failures {
    history: History,
    weight: u64,
    /// The successes and the weight at the end of the latest intervals, oldest first.
    marks: VecDeque<(u64, u64)>,
}

impl OutcomeLog {
    pub(crate) fn add_successes(&self, count: u64) {
        self.succeeded.fetch_add(count, Relaxed);
    }

    /// Records an error reply, given without its `-`.
    #[cold]
    pub(crate) fn record_error(&self, client: &ConnectedClient, command: &Command, reply: &[u8]) {
        let word = reply.split(|byte| *byte == b' ').next().unwrap_or_default();
        let code = CODES.into_iter().find(|code| code.as_bytes() == word);
        // A library that cannot log in never sends a data command. Some check for a login with `INFO` or `SELECT`.
        let is_login = command.flags.has(Flag::NoAuth) || code == Some("NOAUTH") && command.name != "ping";
        if !(is_work(command) || command.in_multi == InMulti::Executes || is_login) {
            return;
        }
        match code {
            Some(code) => self.record_request(client, code),
            None => self
                .record_request(client, &format!("errors of {}", command.full_name().to_ascii_uppercase())),
        }
    }

    /// Records a request that has failed.
    #[cold]
    pub(crate) fn record_request(&self, client: &ConnectedClient, cause: &str) {
        client.failure_streak.store(client.failure_streak.load(Relaxed).saturating_add(1), Relaxed);
        self.record(cause, &client.source());
    }

    /// Records a failure of a client, which may have no session.
    pub(crate) fn record(&self, cause: &str, source: &str) {
        let mut failures = self.failures.lock();
        if failures.history.add(cause, source) <= Outcomes::CLIENT_WEIGHT_MAX {
            failures.weight += 1;
        }
    }

    /// Starts the next interval.
    pub(crate) fn advance(&self) {
        let Failures { history, weight, marks } = &mut *self.failures.lock();
        history.advance();
        if marks.len() == INTERVALS_MAX {
            marks.pop_front();
        }
        marks.push_back((self.succeeded.load(Relaxed), *weight));
    }

    pub(crate) fn summary(&self) -> Outcomes {
        let Failures { history, weight, marks } = &*self.failures.lock();
        let succeeded = self.succeeded.load(Relaxed);
        let earlier = if marks.len() == INTERVALS_MAX { marks[0] } else { (0, 0) };
        Outcomes {
            succeeded_total: succeeded,
            weight_total: *weight,
            succeeded: succeeded.saturating_sub(earlier.0),
            weight: *weight - earlier.1,
            failures: history.summary(),
        }
    }
}

impl ConnectedClient {
    /// Notes a reply without an error, and returns whether it counts as a success.
    pub(crate) fn note_success(&self, command: &Command) -> bool {
        if !is_work(command) {
            return false;
        }
        let streak = self.failure_streak.load(Relaxed);
        if streak > 0 {
            self.failure_streak.store(0, Relaxed);
        }
        streak < FAILURE_STREAK_MAX
    }
}

/// Returns whether an error is a script's result, as `LOCKED` from a lock is: it has none of the server's codes.
pub(super) fn is_script_result(command: &Command, error: &[u8]) -> bool {
    let code = error.split(|byte| *byte == b' ').next().unwrap_or_default();
    command.runs_script && !Outcomes::ERROR_CODES.split(' ').any(|known| known.as_bytes() == code)
}

/// Returns whether a command is what an application connects for. A transaction counts by its queued commands.
fn is_work(command: &Command) -> bool {
    match command.group {
        Group::Connection | Group::Server | Group::Cluster | Group::Sentinel | Group::Transactions => false,
        Group::Scripting => command.runs_script,
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_client_has_a_bounded_weight_and_outcomes_leave_the_window() {
        let log = OutcomeLog::default();
        for _ in 0..1000 {
            log.record("NOAUTH", "10.0.0.9");
        }
        log.record("NOAUTH", "10.0.0.8");
        log.add_successes(7);
        let windows = Vec::from_iter((0..=INTERVALS_MAX).map(|_| {
            let Outcomes { succeeded, weight, failures, .. } = log.summary();
            log.advance();
            (succeeded, weight, failures.recent.iter().sum::<u64>())
        }));
        assert_eq!(windows[..INTERVALS_MAX], [(7, Outcomes::CLIENT_WEIGHT_MAX + 1, 1001); INTERVALS_MAX]);
        assert_eq!((windows[INTERVALS_MAX], log.summary().succeeded_total), ((0, 0, 0), 7));
    }
}
