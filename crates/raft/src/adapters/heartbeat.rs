//! The leader's heartbeat RPC to one peer.
//!
//! openraft sends a peer's next heartbeat only when the previous one has a reply. While a reply is outstanding, the same
//! heartbeat is therefore sent again at every interval, and the first reply counts. So the peer receives heartbeats at the
//! configured rate whatever the round trip is, and a late reply still confirms the leader. openraft dates the
//! confirmation from the first copy, which can only shorten the leader's lease.
//!
//! Called by: openraft's heartbeat task for that peer.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream::FuturesUnordered};
use quorate_storage::NodeId;
use tokio::time::{Instant, sleep};

use super::Shared;
use crate::{CallError, Channel, RaftOptions, Transport, wire::message};

/// A heartbeat without a reply fails after this many election timeouts.
const TIMEOUT_FACTOR: u32 = 4;
/// Consecutive round trips on the other side of the limit after which the state flips.
const SAMPLES: u32 = 16;

/// Sends a heartbeat, and returns the first reply.
pub(super) async fn send(
    shared: &Shared,
    transport: &Transport,
    target: NodeId,
    body: Bytes,
) -> Result<Bytes, CallError> {
    let limit = shared.options.election_max * TIMEOUT_FACTOR;
    let mut copies = FuturesUnordered::new();
    loop {
        if shared.outflow.is_suspended(target) {
            let reason = "the leader cannot commit, and has suspended its heartbeats".to_owned();
            return Err(CallError::Unreachable { peer: format!("node {target}"), reason });
        }
        copies.push(async {
            let link = transport.link(target, Channel::Control).await?;
            shared.standby.sent(target, &link, &body);
            link.call(message::APPEND, vec![body.clone()], limit).await
        });
        tokio::select! {
            biased;
            Some(reply) = copies.next() => return reply,
            () = sleep(shared.options.heartbeat) => {}
        }
    }
}

/// Logs when the round trip to a peer stays too long for the election timeout.
#[derive(Debug, Default)]
pub(super) struct RoundTrips {
    is_slow: bool,
    /// Consecutive samples that contradict `is_slow`.
    contrary: u32,
}

impl RoundTrips {
    /// Records the reply to a heartbeat that was sent at `sent`.
    pub(super) fn record(&mut self, node: NodeId, sent: Instant, options: &RaftOptions) {
        let (round_trip, election) = (sent.elapsed(), options.election_max);
        match self.sample(round_trip, options) {
            Some(true) => tracing::warn!(
                %node,
                ?round_trip,
                ?election,
                "the round trip to a peer is too long for `election`, so writes may stall; set `election` to at least three round trips on all nodes"
            ),
            Some(false) => {
                tracing::info!(%node, ?round_trip, "the round trip to a peer is short enough again")
            }
            None => {}
        }
    }

    /// Returns the new value of `is_slow`, if this sample changes it.
    fn sample(&mut self, round_trip: Duration, options: &RaftOptions) -> Option<bool> {
        // The leader takes writes while a quorum has confirmed it within the election timeout. A confirmation is up to two
        // round trips and one heartbeat interval old before the next one arrives.
        let is_slow = round_trip * 2 + options.heartbeat > options.election_max;
        self.contrary = if is_slow == self.is_slow { 0 } else { self.contrary + 1 };
        (self.contrary == SAMPLES).then(|| {
            *self = Self { is_slow, contrary: 0 };
            is_slow
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_round_trip_beyond_the_limit_is_reported_and_only_once() {
        let (mut round_trips, options) = (RoundTrips::default(), RaftOptions::default());
        let mut reports = |millis, count| -> Vec<bool> {
            (0..count).filter_map(|_| round_trips.sample(Duration::from_millis(millis), &options)).collect()
        };
        assert_eq!(reports(205, 100), [false; 0]);
        assert_eq!(reports(900, SAMPLES - 1), [false; 0]);
        assert_eq!(reports(1, 1), [false; 0]);
        assert_eq!(reports(250, 100), [true]);
        assert_eq!(reports(1, 100), [false]);
    }
}
