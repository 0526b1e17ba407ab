//! When a connection's requests arrived, and whether its client still waits for them.
//!
//! A client that has timed out continues on another node, where its abandoned write would replace a newer one. That can
//! happen only if this node has [stalled](super::stalls) while the others went on. But some clients send a command and
//! close at once, and expect it to run. The two kinds differ in how long they waited before they closed. Where that
//! leaves a doubt, the acknowledged write is protected.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::stalls::Stalls;

/// A client that closes this long after a request has given up on it. A shorter stall makes no write late. This is half
/// of the shortest timeouts in common use.
pub(crate) const WAIT_MIN: Duration = Duration::from_millis(25);
/// A freeze hides how long a client has waited. After one of this length, every client that has left counts as having
/// waited. Shorter ones, as in the live migration of a virtual machine, must not cost a shell pipe its writes.
const FREEZE_GRACE: Duration = Duration::from_millis(1_200);

/// What a connection knows about its client.
#[derive(Debug)]
pub struct Presence {
    stalls: Arc<Stalls>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// When the requests that are being executed arrived. `None` for an in-process client.
    received: Option<Instant>,
    /// When input was last read.
    last_input: Option<Instant>,
    /// The arrival of the requests that are submitted next, if they have waited for a read index.
    dated_back: Option<Instant>,
    /// The earliest moment at which the client may have closed its side, or the connection ended.
    left: Option<Instant>,
    /// Its wait is unknown: it left during a freeze of at least [`FREEZE_GRACE`], or sent before the node accepted clients.
    is_wait_unknown: bool,
    /// How long its input may have waited behind long reads. As in Redis, that costs a client without replies nothing.
    behind_reads: Duration,
    /// When its own last long read ended. The client has requested that wait, so it makes no write late.
    own_read_end: Option<Instant>,
    /// One of its writes was dropped after it left. The rest of its pipeline must not run without that write.
    has_given_up: bool,
}

impl State {
    fn has_timed_out(&self, received: Instant) -> bool {
        // Later input proves nothing: it may be another request of a shared connection, or `QUIT`.
        let sent = self.last_input.map_or(received, |last| last.min(received));
        self.left.is_some_and(|left| self.is_wait_unknown || left - sent >= WAIT_MIN)
    }
}

impl Presence {
    pub(crate) fn new(stalls: Arc<Stalls>) -> Presence {
        Presence { stalls, state: Mutex::default() }
    }

    /// Dates the requests that are about to be executed.
    pub fn note_requests(&self) {
        let mut state = self.state.lock();
        let age = self.stalls.input_age(state.own_read_end);
        state.received = Some(state.left.map_or(age.arrival, |left| left.min(age.arrival)));
        if state.left.is_none() {
            (state.last_input, state.behind_reads) = (Some(Instant::now()), age.behind_reads);
        }
    }

    /// Records that its first request has waited in the listen backlog of the starting node, for up to this long.
    pub fn note_listen_backlog(&self, wait_max: Duration) {
        self.state.lock().is_wait_unknown = wait_max >= WAIT_MIN;
    }

    /// Records that more input has arrived behind the requests that are being executed.
    pub fn note_input(&self) {
        self.state.lock().last_input = Some(Instant::now());
    }

    /// Records that the client has closed its side, or that the connection has ended.
    pub fn note_left(&self) {
        let mut state = self.state.lock();
        let age = self.stalls.input_age(state.own_read_end);
        if state.left.is_none() {
            state.left = Some(age.arrival);
            state.is_wait_unknown |= age.frozen >= FREEZE_GRACE;
        }
    }

    /// Records that the connection's own reads have just occupied its thread for this long.
    pub(crate) fn note_reads(&self, took: Duration) {
        if took >= WAIT_MIN {
            self.state.lock().own_read_end = Some(Instant::now());
        }
    }

    /// Returns for how long stalls and the long reads of other clients have delayed a request.
    fn delay(&self, state: &State, received: Instant) -> Duration {
        let after_own_reads = state.own_read_end.map_or(received, |end| end.max(received));
        self.stalls.since(received).max(self.stalls.with_reads_since(after_own_reads))
    }

    /// Dates the remaining requests from now on.
    pub(crate) fn renew(&self) {
        let mut state = self.state.lock();
        state.received = state.received.map(|_| Instant::now());
    }

    /// Returns when the requests that are submitted `now` arrived, and from when their wait counts towards `hold-max`.
    /// That wait includes the stalls since their arrival, but not the time that earlier requests have taken.
    pub(crate) fn dates(&self, now: Instant) -> (Instant, Instant) {
        let mut state = self.state.lock();
        let (received, dated_back) = (state.received.unwrap_or(now), state.dated_back.take());
        let stalled = if now - received < WAIT_MIN { Duration::ZERO } else { self.delay(&state, received) };
        let since = now - stalled.min(now - received);
        (received, dated_back.map_or(since, |earlier| earlier.min(since)))
    }

    /// Returns the second of the [`Presence::dates`].
    pub(crate) fn arrival(&self, now: Instant) -> Instant {
        self.dates(now).1
    }

    /// Makes the next [`Presence::arrival`] no later than this one.
    pub(crate) fn date_back(&self, arrival: Instant) {
        self.state.lock().dated_back = Some(arrival);
    }

    /// Returns whether the client has left, and may first have waited for the reply to a request that was `received` then.
    pub(crate) fn has_timed_out(&self, received: Instant) -> bool {
        self.state.lock().has_timed_out(received)
    }

    /// Returns whether a write must be dropped because its client has left, and the node has stalled since the write
    /// was `received`. Unless the client may have waited for a reply, the stall must be longer than a failover.
    pub(crate) fn has_given_up(
        &self,
        received: Instant,
        expects_reply: bool,
        failover_max: Duration,
    ) -> bool {
        let mut state = self.state.lock();
        if state.left.is_none() {
            return false;
        }
        let is_late = if expects_reply && state.has_timed_out(received) {
            self.delay(&state, received) >= WAIT_MIN
        } else {
            self.stalls.since(received) >= failover_max.saturating_add(state.behind_reads)
        };
        state.has_given_up |= is_late;
        state.has_given_up
    }

    /// Records that one of the client's writes was dropped.
    pub(crate) fn note_dropped(&self) {
        let mut state = self.state.lock();
        state.has_given_up |= state.left.is_some();
    }
}
