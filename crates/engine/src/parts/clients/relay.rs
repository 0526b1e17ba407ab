//! Requests about the clients of other nodes. Invalidations and `MONITOR` lines are relayed with one call in flight per
//! node.
//!
//! If an invalidation cannot be delivered, the tracking client is disconnected, so it never keeps a stale value because
//! another node was unreachable. The queues are in `clients::notifications::outbox`, and the receiving side is
//! `session::remote_clients`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_raft::NodeId;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::Clients;
use crate::clients::notifications::outbox::Outgoing;
use crate::clients::notifications::tracking::redirect_broke;
use crate::membership::rules;
use crate::session::{OutputLimits, PeerReplies, remote_clients};

/// How long a send is retried.
const SEND_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// How often other nodes are notified that this node has monitors.
const MONITOR_ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);

impl Clients {
    /// See [`Backend::query_other_nodes`](crate::session::Backend::query_other_nodes).
    pub(crate) async fn query_other_nodes(&self, client: Option<u64>, request: Bytes) -> PeerReplies {
        let number = client.and_then(|id| self.context.clients.remote_node_of(id));
        let is_target = |node: &NodeId| number.is_none_or(|number| rules::number_of(*node) == number);
        let others = self.reachable_peers().into_iter().filter(is_target);
        let replies = others.map(|node| self.peers.client_ops(node, request.clone()));
        let replies = Vec::from_iter(join_all(replies).await.into_iter().flatten());
        let members =
            self.replication.get().map(|replication| replication.raft().members().nodes).unwrap_or_default();
        let asked = members.keys().filter(|node| is_target(node)).count()
            - usize::from(number.is_none() && !members.is_empty());
        PeerReplies { is_partial: replies.len() < asked, sum: replies.into_iter().flatten().sum() }
    }

    /// Returns the `CLIENT LIST` lines of the other nodes. Nodes that time out are omitted.
    pub(crate) async fn remote_client_lines(&self, kind: Bytes) -> String {
        let lists = self.reachable_peers().into_iter().map(|node| self.peers.clients(node, kind.clone()));
        join_all(lists).await.into_iter().flatten().collect()
    }

    /// Queries the other nodes' TLS ports. The membership holds one client address per node, which is the plaintext one
    /// on a node that has both.
    pub(crate) async fn remote_tls_ports(&self) -> Vec<(u64, u16)> {
        let query = async |node: NodeId| {
            let replies = self.peers.client_ops(node, remote_clients::encode(&[b"TLSPORT"])).await?;
            Some((node.0, u16::try_from(*replies.first()?).ok()?))
        };
        join_all(self.reachable_peers().into_iter().map(query)).await.into_iter().flatten().collect()
    }

    /// Returns the other members that are reachable. There are none before Raft runs.
    pub(super) fn reachable_peers(&self) -> Vec<NodeId> {
        self.replication.get().map(|replication| replication.reachable_peers()).unwrap_or_default()
    }
}

pub(super) async fn run(part: Arc<Clients>, stop: CancellationToken) {
    tokio::select! {
        () = stop.cancelled() => {}
        () = relay_messages(&part) => {}
        () = announce_monitors(&part) => {}
    }
}

async fn relay_messages(part: &Clients) {
    let relay = &part.context.clients.relay;
    let mut in_flight = FuturesUnordered::new();
    loop {
        let messages = relay.take();
        in_flight.extend(messages.into_iter().map(|(number, messages)| deliver(part, number, messages)));
        tokio::select! {
            _ = timeout(MONITOR_ANNOUNCE_INTERVAL, relay.arrived()) => {}
            Some(()) = in_flight.next() => {}
        }
    }
}

async fn announce_monitors(part: &Clients) {
    loop {
        sleep(MONITOR_ANNOUNCE_INTERVAL).await;
        if part.context.notifications.monitors.has_local() {
            let watches = remote_clients::encode_monitor_announcement(part.context.clients.number());
            let calls =
                part.reachable_peers().into_iter().map(|node| part.peers.client_ops(node, watches.clone()));
            // A node that misses this is notified in the next round.
            let _ = join_all(calls).await;
        }
    }
}

/// Sends messages to a node, followed by those that are queued meanwhile.
async fn deliver(part: &Clients, number: u32, messages: Vec<Outgoing>) {
    let mut next = Some(messages);
    while let Some(messages) = next {
        let replies = send(part, number, &messages).await;
        handle_undelivered(messages, replies.as_deref(), &part.context.tunables().output_limits);
        next = part.context.clients.relay.next(number);
    }
}

async fn send(part: &Clients, number: u32, messages: &[Outgoing]) -> Option<Vec<i64>> {
    let (body, deadline) = (remote_clients::encode_outgoing(messages), Instant::now() + SEND_TIMEOUT);
    loop {
        let node = part.reachable_peers().into_iter().rfind(|node| rules::number_of(*node) == number);
        if let Some(node) = node
            && let Some(replies) = part.peers.client_ops(node, body.clone()).await
        {
            return Some(replies);
        }
        if Instant::now() >= deadline {
            return None;
        }
        sleep(RETRY_BACKOFF).await;
    }
}

/// Handles undelivered invalidations: reports a broken redirect, or disconnects the client if the outcome is unknown.
fn handle_undelivered(messages: Vec<Outgoing>, replies: Option<&[i64]>, limits: &OutputLimits) {
    let replies = replies.filter(|replies| replies.len() == messages.len());
    for (i, message) in messages.into_iter().enumerate() {
        let Outgoing::Invalidation { tracker, to, .. } = message else { continue };
        match replies.map(|replies| replies[i]) {
            Some(0) => redirect_broke(&tracker, to, limits),
            Some(_) => {}
            None => tracker.kill(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::{ClientOrigin, ClientRegistry, ServerContext};

    #[test]
    fn a_tracking_client_gets_its_invalidation_or_is_disconnected() {
        let limits = ServerContext::new(quorate_commands::Settings::default()).tunables().output_limits;
        let registry = Arc::new(ClientRegistry::default());
        // The other node's reply, whether the client is disconnected, and whether its redirect is marked broken.
        for (replies, is_ended, is_broken) in [
            (Some(&[1][..]), false, false),
            (Some(&[0]), false, true),
            (None, true, false),
            (Some(&[]), true, false),
        ] {
            let tracker = registry.register(ClientOrigin::default());
            let message = Outgoing::Invalidation { tracker: tracker.handle(), to: 7, keys: None };
            handle_undelivered(vec![message], replies, &limits);
            let shown = tracker.line(&Default::default()).to_string();
            assert_eq!(
                (tracker.is_killed(), shown.contains("flags=R")),
                (is_ended, is_broken),
                "{replies:?}"
            );
        }
    }
}
