//! When a connection's requests arrived, and whether its client still waits for them.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::rule::{Arrival, Departure, Stalled, WAIT_MIN};
use super::stalls::Stalls;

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
    /// The earliest moment at which the client may have closed its side, or the connection ended.
    left: Option<Instant>,
    /// What applies to all of its writes once it has left.
    departure: Departure,
    /// When its own last long read ended. The client has requested that wait, so it makes no write late.
    own_read_end: Option<Instant>,
}

impl Presence {
    pub(crate) fn new(stalls: Arc<Stalls>) -> Presence {
        Presence { stalls, state: Mutex::default() }
    }

    /// Dates the requests that are about to be executed.
    pub fn note_requests(&self) {
        self.note_requests_at(Instant::now());
    }

    /// Like [`Presence::note_requests`], for a caller that has just read the clock.
    pub fn note_requests_at(&self, now: Instant) {
        let mut state = self.state.lock();
        let age = self.stalls.input_age(now, state.own_read_end);
        state.received = Some(state.left.map_or(age.arrival, |left| left.min(age.arrival)));
        if state.left.is_none() {
            (state.last_input, state.departure.behind_reads) = (Some(now), age.behind_reads);
            // The client may have seen the error before it sent these requests.
            state.departure.has_lost_write = false;
        }
    }

    /// Records that its first request has waited in the listen backlog of the starting node, for up to this long.
    pub fn note_listen_backlog(&self, wait_max: Duration) {
        self.state.lock().departure.in_backlog = wait_max;
    }

    /// Records that more input has arrived behind the requests that are being executed.
    pub fn note_input(&self) {
        self.state.lock().last_input = Some(Instant::now());
    }

    /// Records that the client has closed its side, or that the connection has ended.
    pub fn note_left(&self) {
        let mut state = self.state.lock();
        let age = self.stalls.input_age(Instant::now(), state.own_read_end);
        if state.left.is_none() {
            (state.left, state.departure.frozen) = (Some(age.arrival), age.frozen);
        }
    }

    /// Records that the client has left with a reset.
    pub fn note_reset(&self) {
        self.note_left();
        self.state.lock().departure.was_reset = true;
    }

    /// Records that the connection's own reads have just occupied its thread for this long.
    #[inline]
    pub(crate) fn note_reads(&self, took: Duration) {
        if took >= WAIT_MIN {
            self.state.lock().own_read_end = Some(Instant::now());
        }
    }

    /// Records that the node could not serve one of the client's requests. If the client leaves without sending more, the
    /// rest of its pipeline is dropped.
    pub(crate) fn note_dropped(&self) {
        let mut state = self.state.lock();
        state.departure.has_lost_write |= state.left.is_some() || state.received.is_some();
    }

    /// Dates the remaining requests from now on.
    pub(crate) fn renew(&self) {
        let mut state = self.state.lock();
        state.received = state.received.map(|_| Instant::now());
    }

    /// Returns the arrival of the requests that are submitted `now`.
    pub(crate) fn arrival(&self, now: Instant) -> Arrival {
        let state = self.state.lock();
        let received = state.received.unwrap_or(now);
        if now < received + WAIT_MIN {
            return Arrival { received, since: now };
        }
        Arrival { received, since: now - self.stalled(&state, received).with_reads.min(now - received) }
    }

    /// Returns how the client has left after a write, and the stalls since that write. `None` while it is connected.
    pub(crate) fn departure(&self, Arrival { received, .. }: Arrival) -> Option<(Departure, Stalled)> {
        let state = self.state.lock();
        let left = state.left?;
        // Later input proves nothing: it may be another request of a shared connection, or `QUIT`.
        let sent = state.last_input.map_or(received, |last| last.min(received));
        Some((Departure { waited: left - sent, ..state.departure }, self.stalled(&state, received)))
    }

    fn stalled(&self, state: &State, received: Instant) -> Stalled {
        let after_own_reads = state.own_read_end.map_or(received, |end| end.max(received));
        let node = self.stalls.since(received);
        Stalled { node, with_reads: node.max(self.stalls.with_reads_since(after_own_reads)) }
    }
}
