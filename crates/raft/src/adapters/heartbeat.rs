//! The leader's heartbeat RPC to one peer.
//!
//! openraft sends a peer's next heartbeat only when the previous one has a reply. While a reply is outstanding, the same
//! heartbeat is therefore sent again at every interval, and the first reply counts. So the peer receives heartbeats at the
//! configured rate whatever the round trip is, and a late reply still confirms the leader. openraft dates the
//! confirmation from the first copy, which can only shorten the leader's lease.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream::FuturesUnordered};
use quorate_storage::NodeId;
use tokio::time::sleep;

use super::network::Network;
use crate::{CallError, Channel, wire::message};

/// A heartbeat without a reply fails after this many election timeouts.
const TIMEOUT_FACTOR: u32 = 4;

/// Sends a heartbeat, and returns the first reply.
pub(super) async fn send(network: &Network, target: NodeId, body: Bytes) -> Result<Bytes, CallError> {
    let Network { options, replication, transport, .. } = network;
    let limit = options.election_max * TIMEOUT_FACTOR;
    let mut copies = FuturesUnordered::new();
    loop {
        if replication.traffic.is_suspended(target) {
            let reason = "the leader cannot commit, and has suspended its heartbeats".to_owned();
            return Err(CallError::Unreachable { peer: format!("node {target}"), reason });
        }
        copies.push(async {
            let link = transport.link(target, Channel::Control).await?;
            replication.standby.sent(target, &link, &body);
            link.call(message::APPEND, vec![body.clone()], limit).await
        });
        tokio::select! {
            biased;
            Some(reply) = copies.next() => return reply,
            () = sleep(options.heartbeat) => {}
        }
    }
}

/// Logs a change of whether the round trip to `node` is too long.
pub(super) fn log_round_trip(node: NodeId, round_trip: Duration, is_slow: bool, election: Duration) {
    if is_slow {
        tracing::warn!(
            %node,
            ?round_trip,
            ?election,
            "the round trip to a peer is too long for `election`, so writes may stall; set `election` to at least three round trips on all nodes"
        );
    } else {
        tracing::info!(%node, ?round_trip, "the round trip to a peer is short enough again");
    }
}
