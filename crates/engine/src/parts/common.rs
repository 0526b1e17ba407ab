//! The configuration and the state of the lower layers, which belong to no single part.

use std::sync::Arc;

use quorate_raft::Transport;

use super::NodeConfig;
use crate::apply::divergence::Divergence;
use crate::apply::memory_gate::MemoryGate;
use crate::apply::shared::SharedState;
use crate::clients::blocked::BlockedClients;
use crate::cluster::addresses;
use crate::host::clock::SharedClock;
use crate::replication::peers::Peers;
use crate::session::ServerContext;

/// Shared handles. A part's constructor clones those that the part uses.
pub(crate) struct Common {
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) clock: Arc<SharedClock>,
    pub(crate) context: Arc<ServerContext>,
    pub(crate) shared: Arc<SharedState>,
    pub(crate) peers: Peers,
    pub(crate) blocked: Arc<BlockedClients>,
    pub(crate) divergence: Arc<Divergence>,
    pub(crate) memory_gate: Arc<MemoryGate>,
}

impl Common {
    pub(crate) fn new(config: Arc<NodeConfig>, transport: Transport) -> Common {
        let context = Arc::new(config.server_context());
        Common {
            shared: config.shared_state(),
            clock: Arc::new(SharedClock::of(config.clock.clone())),
            peers: Peers::new(transport, addresses::advertised(&config.announce.peer)),
            memory_gate: MemoryGate::new(context.clone()),
            blocked: Arc::default(),
            divergence: Arc::default(),
            context,
            config,
        }
    }
}
