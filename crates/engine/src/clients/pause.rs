//! `CLIENT PAUSE`: suspends the requests of this node's clients, not those of the whole cluster.
//!
//! As in Redis, a new pause never shortens or weakens the current one. `session::execute` checks it for every request.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::incidents::IncidentLog;
use super::registry::ConnectedClient;
use crate::metrics::{IncidentKind, Outcomes};

/// A pause for a cutover is over within this time. In a longer one, a waiting request is an incident.
const BRIEF_PAUSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a waiting request is recorded: at least once in each interval of the incidents.
const INCIDENT_INTERVAL: Duration = Duration::from_secs(4);

/// The commands that a pause suspends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PauseScope {
    /// Commands that write.
    Write,
    /// All commands.
    All,
}

/// The current pause, if any.
#[derive(Debug, Default)]
pub struct Pause {
    /// False if there is certainly no pause, which lets requests skip the lock.
    may_be_paused: AtomicBool,
    current: Mutex<Option<(PauseScope, Instant)>>,
    /// When the latest pause began, without its extensions.
    began: Mutex<Option<Instant>>,
    changed: Notify,
}

impl Pause {
    /// Begins or extends a pause.
    pub fn begin(&self, scope: PauseScope, length: Duration) {
        // Capped, so that the deadline cannot overflow.
        let until = Instant::now() + length.min(Duration::from_secs(100 * 365 * 86_400));
        let mut current = self.current.lock();
        *current = match self.unexpired(*current) {
            Some((old_scope, old_until)) => Some((scope.max(old_scope), until.max(old_until))),
            None => {
                *self.began.lock() = Some(Instant::now());
                Some((scope, until))
            }
        };
        self.may_be_paused.store(true, Relaxed);
    }

    /// Ends the pause, if there is one.
    pub fn end(&self) {
        *self.current.lock() = None;
        self.may_be_paused.store(false, Relaxed);
        self.changed.notify_waiters();
    }

    /// Returns whether a command must wait.
    pub fn holds(&self, writes: bool) -> bool {
        self.may_be_paused.load(Relaxed) && self.until(writes).is_some()
    }

    /// Waits until such a command may run.
    pub async fn wait(&self, writes: bool) {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            let Some(until) = self.until(writes) else { return };
            tokio::select! {
                () = tokio::time::sleep_until(until) => {}
                () = changed => {}
            }
        }
    }

    /// Like [`Pause::wait`], and records the request as failing while the pause is no longer brief.
    pub(crate) async fn hold(&self, writes: bool, client: &ConnectedClient, incidents: &IncidentLog) {
        while self.holds(writes) {
            let began = *self.began.lock();
            if began.is_some_and(|began| began.elapsed() >= BRIEF_PAUSE_TIMEOUT) {
                let cause = if self.holds(false) { Outcomes::ALL_PAUSED } else { Outcomes::WRITES_PAUSED };
                incidents.record(IncidentKind::RequestFailed, cause, &client.source());
            }
            let _ = tokio::time::timeout(INCIDENT_INTERVAL, self.wait(writes)).await;
        }
    }

    fn until(&self, writes: bool) -> Option<Instant> {
        let mut current = self.current.lock();
        *current = self.unexpired(*current);
        if current.is_none() {
            self.may_be_paused.store(false, Relaxed);
        }
        let (scope, until) = (*current)?;
        (scope == PauseScope::All || writes).then_some(until)
    }

    fn unexpired(&self, pause: Option<(PauseScope, Instant)>) -> Option<(PauseScope, Instant)> {
        pause.filter(|&(_, until)| Instant::now() < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_holds_and_ends() {
        let pause = Pause::default();
        assert!(!pause.holds(true));
        pause.begin(PauseScope::Write, Duration::from_secs(5));
        assert_eq!((pause.holds(true), pause.holds(false)), (true, false));
        let start = Instant::now();
        pause.wait(false).await;
        assert_eq!(start.elapsed(), Duration::ZERO);
        pause.wait(true).await;
        assert!(start.elapsed() >= Duration::from_secs(5));
        assert!(!pause.holds(true));
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_pause_does_not_end_a_full_pause() {
        let pause = Pause::default();
        pause.begin(PauseScope::All, Duration::from_secs(60));
        pause.begin(PauseScope::Write, Duration::from_secs(1));
        tokio::time::advance(Duration::from_secs(2)).await;
        assert!(pause.holds(false));
        pause.end();
        assert!(!pause.holds(false));
    }
}
