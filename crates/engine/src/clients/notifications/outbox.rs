//! Per-node outboxes for invalidations and `MONITOR` lines that go to clients of other nodes.
//!
//! ```text
//! tracking, monitors ──► a node's outbox ──► RPC ──► its clients        one RPC in flight per node, in order
//! ```
//!
//! `parts::clients::relay` makes the RPCs. An outbox is bounded by [`OUTBOX_BYTES_MAX`] and by the clients' share of
//! memory. An overflow is never silent: a tracking client gets an invalidation of all keys, and a monitor is
//! disconnected.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::clients::memory::{Charge, ClientMemory};
use crate::clients::registry::ConnectedClient;

const OUTBOX_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Bytes per RPC.
const CALL_BYTES: usize = 1024 * 1024;

/// A message for clients of another node.
#[derive(Debug)]
pub(crate) enum Outgoing {
    /// An invalidation of these keys, or of all keys.
    Invalidation {
        /// The local tracking client, which redirects its invalidations to client `to`.
        tracker: Arc<ConnectedClient>,
        to: u64,
        keys: Option<Vec<Box<[u8]>>>,
    },
    /// A `MONITOR` line.
    MonitorLine(Bytes),
    /// `MONITOR` lines were dropped.
    MonitorGap,
}

impl Outgoing {
    fn bytes(&self) -> usize {
        let content = match self {
            Outgoing::Invalidation { keys, .. } => keys.iter().flatten().map(|key| key.len() + 16).sum(),
            Outgoing::MonitorLine(line) => line.len(),
            Outgoing::MonitorGap => 0,
        };
        content + size_of::<Outgoing>()
    }
}

/// The outboxes, by node number.
#[derive(Debug, Default)]
pub(crate) struct Relay {
    outboxes: Mutex<BTreeMap<u32, Outbox>>,
    arrived: Notify,
    memory: Arc<ClientMemory>,
}

#[derive(Debug)]
struct Outbox {
    messages: Vec<Outgoing>,
    bytes: Charge,
    in_flight: bool,
}

impl Relay {
    pub(crate) fn new(memory: Arc<ClientMemory>) -> Relay {
        Relay { outboxes: Mutex::default(), arrived: Notify::new(), memory }
    }

    /// Queues a message for a node's clients.
    pub(crate) fn send(&self, number: u32, message: Outgoing) {
        let mut outboxes = self.outboxes.lock();
        let outbox = outboxes.entry(number).or_insert_with(|| Outbox {
            messages: Vec::new(),
            bytes: self.memory.charge_common(0),
            in_flight: false,
        });
        outbox.bytes.set(outbox.bytes.get() + message.bytes());
        outbox.messages.push(message);
        if outbox.bytes.get() > OUTBOX_BYTES_MAX.min(self.memory.common_bytes_max()) {
            outbox.collapse();
        }
        if !outbox.in_flight {
            self.arrived.notify_one();
        }
    }

    /// Resolves once there may be messages for a node without an RPC in flight.
    pub(crate) async fn arrived(&self) {
        self.arrived.notified().await;
    }

    /// Takes the next messages for each node without an RPC in flight.
    pub(crate) fn take(&self) -> Vec<(u32, Vec<Outgoing>)> {
        let mut outboxes = self.outboxes.lock();
        let idle = outboxes.iter_mut().filter(|(_, outbox)| !outbox.in_flight);
        idle.map(|(number, outbox)| {
            outbox.in_flight = true;
            (*number, outbox.take())
        })
        .collect()
    }

    /// Takes a node's next messages, if any, after its RPC has completed.
    pub(crate) fn next(&self, number: u32) -> Option<Vec<Outgoing>> {
        let mut outboxes = self.outboxes.lock();
        let outbox = outboxes.get_mut(&number)?;
        if outbox.messages.is_empty() {
            outboxes.remove(&number);
            return None;
        }
        Some(outbox.take())
    }
}

impl Outbox {
    fn take(&mut self) -> Vec<Outgoing> {
        let mut bytes = 0;
        let within = |message: &&Outgoing| {
            let before = bytes;
            bytes += message.bytes();
            before < CALL_BYTES
        };
        let count = self.messages.iter().take_while(within).count();
        let taken: Vec<_> = self.messages.drain(..count).collect();
        self.bytes.set(self.bytes.get() - taken.iter().map(Outgoing::bytes).sum::<usize>());
        taken
    }

    /// Replaces the messages with one full invalidation per tracking client and one monitor gap.
    fn collapse(&mut self) {
        let mut keepers = BTreeMap::new();
        let mut has_missed = false;
        for message in std::mem::take(&mut self.messages) {
            match message {
                Outgoing::Invalidation { tracker: keeper, to, .. } => {
                    drop(keepers.insert((keeper.id, to), keeper))
                }
                Outgoing::MonitorLine(_) | Outgoing::MonitorGap => has_missed = true,
            }
        }
        let all = keepers.into_iter().map(|((_, to), keeper)| Outgoing::Invalidation {
            tracker: keeper,
            to,
            keys: None,
        });
        self.messages = all.chain(has_missed.then_some(Outgoing::MonitorGap)).collect();
        self.bytes.set(self.messages.iter().map(Outgoing::bytes).sum());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::registry::{ClientOrigin, ClientRegistry};

    fn changed(keeper: &Arc<ConnectedClient>, key: &[u8]) -> Outgoing {
        Outgoing::Invalidation { tracker: Arc::clone(keeper), to: 9, keys: Some(vec![key.into()]) }
    }

    #[test]
    fn one_rpc_is_in_flight_per_node_and_order_is_kept() {
        let relay = Relay::default();
        for (number, line) in [(1, "a"), (2, "b"), (1, "c")] {
            relay.send(number, Outgoing::MonitorLine(Bytes::from(line)));
        }
        let said = |messages: &[Outgoing]| {
            let line = |message: &Outgoing| match message {
                Outgoing::MonitorLine(line) => String::from_utf8_lossy(line).into_owned(),
                other => panic!("{other:?}"),
            };
            messages.iter().map(line).collect::<String>()
        };
        let taken = relay.take();
        let taken: Vec<_> = taken.iter().map(|(number, messages)| (*number, said(messages))).collect();
        assert_eq!(taken, [(1, "ac".to_owned()), (2, "b".to_owned())]);
        relay.send(1, Outgoing::MonitorLine(Bytes::from("d")));
        assert!(relay.take().is_empty());
        assert_eq!(relay.next(1).as_deref().map(said).as_deref(), Some("d"));
        assert!(relay.next(1).is_none() && relay.next(2).is_none() && relay.take().is_empty());
    }

    #[test]
    fn a_full_outbox_is_collapsed() {
        let (relay, registry) = (Relay::default(), Arc::new(ClientRegistry::default()));
        let keeper = registry.register(ClientOrigin::default()).handle();
        let key = vec![b'k'; OUTBOX_BYTES_MAX / 4];
        for _ in 0..3 {
            relay.send(1, changed(&keeper, &key));
            relay.send(1, Outgoing::MonitorLine(Bytes::from("a line")));
        }
        relay.send(1, changed(&keeper, &key));
        let taken = relay.take();
        let [(1, messages)] = &taken[..] else { panic!("{taken:?}") };
        assert!(
            matches!(&messages[..], [Outgoing::Invalidation { keys: None, to: 9, .. }, Outgoing::MonitorGap]),
            "{messages:?}"
        );
    }
}
