//! The observations for `quorate doctor` that are not metrics.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

use quorate_commands::EvictedWithoutTtl;
use quorate_raft::NodeId;

use crate::clients::registry::Class;
use crate::host::pressure;
use crate::metrics::{GroupBacklog, HostPressure, HotKeys, LongCommand, UnreadOutput};
use crate::node::Node;

impl Node {
    /// Probes whether a peer accepts connections while a large message does not get to it and back.
    pub async fn drops_large_packets(&self, peer: u64) -> bool {
        self.inner.common.peers.transport().drops_large_packets(NodeId(peer)).await
    }

    /// Returns how often authenticated clients have sent commands that are not in the command table, by name.
    pub fn unknown_commands(&self) -> BTreeMap<String, u64> {
        self.inner.common.context.unknown_commands.reported()
    }

    /// Returns whether this node can hold fewer connections than `maxclients` allows.
    pub fn is_limited_by_capacity(&self) -> bool {
        self.inner.common.context.client_capacity() < self.inner.common.context.tunables().clients_max
    }

    /// Returns the result of `CONFIG GET *` as this node last knew it. It needs no quorum.
    pub fn applied_settings(&self) -> Vec<(String, String)> {
        let context = &self.inner.common.context;
        context.tunables().settings().get(&context.node_settings, &[b"*"])
    }

    /// Returns the keys that this node's clients request most.
    pub fn hot_keys(&self) -> HotKeys {
        self.inner.common.context.key_sampler.hot_keys()
    }

    /// Returns the script or other long command that has been running longest on this node, if any. A command that
    /// waits for memory is not long.
    pub fn long_command(&self) -> Option<LongCommand> {
        self.inner
            .common
            .context
            .long_commands
            .longest()
            .filter(|_| !self.inner.common.context.memory.pauses.is_paused())
    }

    /// Returns the keys without a TTL that were evicted since the node started.
    pub fn evicted_without_ttl(&self) -> EvictedWithoutTtl {
        self.inner.common.shared.evicted_without_ttl.lock().clone()
    }

    /// Reads the host's counters. Those of a simulated host are 0.
    pub fn host_pressure(&self) -> HostPressure {
        if self.inner.common.config.is_simulated() { HostPressure::default() } else { pressure::measure() }
    }

    /// Returns the clients, other than replicas, for which at least `bytes_min` wait.
    pub fn unread_output(&self, bytes_min: usize) -> Vec<UnreadOutput> {
        let clients = self.inner.common.context.clients.all().into_iter();
        let slow =
            clients.filter(|client| client.unread_bytes() >= bytes_min && client.class() != Class::Replica);
        slow.map(|client| UnreadOutput {
            id: client.id,
            client: client.source(),
            bytes: client.unread_bytes() as u64,
            is_subscriber: client.is_subscribed() || client.monitoring.load(Relaxed),
            idle_seconds: client.idle_seconds(),
        })
        .collect()
    }

    /// Returns the consumer groups with pending entries, of the streams that this node's clients have recently read
    /// through one. It waits while an entry is applied.
    pub async fn group_backlogs(&self) -> Vec<GroupBacklog> {
        self.inner.clients.group_backlogs().await
    }
}
