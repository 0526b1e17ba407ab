//! Tests whether large packets get through to a peer and back.
//!
//! On a path with a smaller MTU than its ends assume, small messages pass while a connection stalls for good at its first
//! large one. The probe therefore uses a connection of its own.
//!
//! Called by: the leader's watchdog (`adapters/tasks/watchdog.rs`), and the node for `quorate doctor`.

use std::time::Duration;

use bytes::Bytes;
use quorate_storage::NodeId;
use tokio::{sync::watch, time::Instant};

use super::{CallError, Channel, Link, Transport};
use crate::wire::message;

/// More than one packet holds, even with jumbo frames.
const PROBE_BYTES: usize = 16 << 10;

/// The result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Path {
    /// Large messages pass.
    Clear,
    /// The handshake passes, and a large message does not.
    DropsLargePackets,
    /// There is no connection.
    Unreachable,
}

impl Transport {
    /// Sends a large message that the peer echoes.
    pub(crate) async fn probe(&self, to: NodeId) -> Path {
        let Ok(target) = self.target(to, Channel::Control) else { return Path::Unreachable };
        let Ok(link) = Link::calls(&self.inner, target).await else { return Path::Unreachable };
        let body = vec![Bytes::from_static(&[0; PROBE_BYTES])];
        match link.call(message::ECHO, body, self.idle_timeout()).await {
            // A node whose Raft is not running replies with an error, after it has received the message.
            Ok(_) | Err(CallError::Remote(_)) => Path::Clear,
            Err(_) => Path::DropsLargePackets,
        }
    }

    /// Returns whether large messages are lost between this node and a peer that is known to reply to small ones.
    pub async fn drops_large_packets(&self, to: NodeId) -> bool {
        let (options, started) = (&self.inner.options, Instant::now());
        match self.probe(to).await {
            Path::Clear => false,
            Path::DropsLargePackets => true,
            // With TLS, the handshake already stalls at the certificates.
            Path::Unreachable => options.tls.is_some() && started.elapsed() >= options.connect_timeout,
        }
    }

    /// Changes whenever a connection on which a peer forwards batches to this node times out.
    pub(crate) fn forward_timeouts(&self) -> watch::Receiver<()> {
        self.inner.forward_timeouts.subscribe()
    }

    /// How long a connection may carry no bytes before it is closed.
    pub(crate) fn idle_timeout(&self) -> Duration {
        self.inner.options.idle_timeout
    }
}
