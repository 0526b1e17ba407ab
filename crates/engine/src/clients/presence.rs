//! Whether a client still waits for its writes.
//!
//! A client that has timed out continues on another node, where its abandoned write would replace a newer one. But some
//! clients send a command and close at once, and expect it to run. They differ in how long they waited before they
//! closed. After a stall of this node that is unknown, so all input is taken to be as old as the stall.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A client that closes this long after a request has given up on it.
pub(crate) const WAIT_MIN: Duration = Duration::from_millis(250);
/// A client that closes earlier has its request sent for this long, which outlasts a failover.
pub(crate) const UNATTENDED_MAX: Duration = Duration::from_millis(1_500);
/// How often a running node calls [`Stalls::note_running`].
pub(crate) const RUNNING_INTERVAL: Duration = Duration::from_millis(125);
/// A longer gap between those calls is a stall.
const STALL_MIN: Duration = Duration::from_millis(500);
/// The time that a node takes to read the input which has accumulated during a stall.
const BACKLOG_DURATION: Duration = Duration::from_millis(250);

/// What a connection knows about its client.
#[derive(Debug, Default)]
pub struct Presence(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The start of a stall during which requests may have arrived, and when they were read.
    stall: Option<(Instant, Instant)>,
    /// The arrival of the requests that are submitted next, if they have waited for something else.
    dated_back: Option<Instant>,
    /// When the client closed its side, or the connection ended.
    left: Option<Instant>,
    /// It has given up on a request, and so on all that follow it.
    has_given_up: bool,
}

impl Presence {
    /// Records that the client has closed its side, or that the connection has ended.
    pub fn note_left(&self) {
        self.0.lock().left.get_or_insert_with(Instant::now);
    }

    /// Dates the requests that were just read back to the start of a stall. The connection has looked for the end of its
    /// input first.
    pub fn note_stall(&self, start: Instant) {
        let mut state = self.0.lock();
        state.stall = Some((start, Instant::now()));
        state.has_given_up |= state.left.is_some();
    }

    /// Returns the earliest time at which a request that is submitted `now` may have arrived.
    pub(crate) fn arrival(&self, now: Instant) -> Instant {
        let mut state = self.0.lock();
        let stalled =
            state.stall.filter(|(_, read)| now - *read < BACKLOG_DURATION).map_or(now, |(start, _)| start);
        state.dated_back.take().map_or(stalled, |arrival| arrival.min(stalled))
    }

    /// Makes the next [`Presence::arrival`] no later than this one.
    pub(crate) fn date_back(&self, arrival: Instant) {
        self.0.lock().dated_back = Some(arrival);
    }

    /// Returns whether the client has given up on a request. That is final, also for its later requests.
    pub(crate) fn has_given_up(&self, arrival: Instant, now: Instant) -> bool {
        let mut state = self.0.lock();
        state.has_given_up |=
            state.left.is_some_and(|left| left - arrival >= WAIT_MIN || now - arrival >= UNATTENDED_MAX);
        state.has_given_up
    }
}

/// Detects that the node's process has not run, as after `SIGSTOP` or while its host was paused.
#[derive(Debug, Default)]
pub struct Stalls(Mutex<Running>);

#[derive(Debug, Default)]
struct Running {
    last_seen: Option<Instant>,
    /// The start and the end of the last stall.
    stall: Option<(Instant, Instant)>,
}

impl Running {
    fn recent_stall(&self, now: Instant) -> Option<Instant> {
        let ended = self.stall.filter(|(_, end)| now - *end < BACKLOG_DURATION).map(|(start, _)| start);
        // A connection may resume before the next call of `note_running`.
        ended.or(self.last_seen.filter(|seen| now - *seen >= STALL_MIN))
    }
}

impl Stalls {
    pub(crate) fn note_running(&self) {
        let (mut running, now) = (self.0.lock(), Instant::now());
        if let Some(start) = running.last_seen.replace(now).filter(|seen| now - *seen >= STALL_MIN) {
            running.stall = Some((start, now));
        }
    }

    /// Returns the start of a stall that has just ended.
    #[must_use]
    pub fn recent(&self) -> Option<Instant> {
        let now = Instant::now();
        self.0.lock().recent_stall(now)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stall_is_known_from_the_moment_it_ends_until_its_input_is_read() {
        let (stalls, start) = (Stalls::default(), Instant::now());
        stalls.note_running();
        advance(2 * RUNNING_INTERVAL).await;
        assert_eq!(stalls.recent(), None);
        advance(STALL_MIN).await;
        assert_eq!(stalls.recent(), Some(start));
        stalls.note_running();
        assert_eq!(stalls.recent(), Some(start));
        advance(BACKLOG_DURATION).await;
        assert_eq!(stalls.recent(), None);
    }
}
