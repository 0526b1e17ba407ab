//! `CLUSTER`, `ASKING`, `READONLY` and `READWRITE`: the session's part of the Redis Cluster emulation.
//!
//! The server supplies the topology (`ClusterEmulation`), because it shares the choice of the master with the Sentinel
//! port. Without an emulation, these commands fail as on a standalone Redis.

use std::time::Duration;

use quorate_commands::{Args, Error};

use super::Session;
use super::backend::{Backend, ReadMode};

/// How long a topology query waits for an election. A partitioned node must let its clients move on to another node.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);

impl<B: Backend> Session<B> {
    pub(super) fn cluster(&mut self, args: Args<'_>) -> Result<(), Error> {
        let Some(emulation) = self.backend.context().cluster_emulation() else {
            return Err(Error::text("ERR This instance has cluster support disabled"));
        };
        if !args.is(0, "CLUSTER") {
            // Every node serves every key, so the other three commands have nothing to change.
            self.output.reply.ok();
            return Ok(());
        }
        emulation.answer(&self.client.origin, args, &mut self.output.reply)
    }

    /// Holds a topology query during an election. Clients send one when they lose the master, and some do not repeat it
    /// if the reply still names that node.
    pub(super) async fn wait_for_topology(&self, args: Args<'_>) {
        let is_query = ["SLOTS", "SHARDS", "NODES"].iter().any(|name| args.is(1, name));
        if is_query && self.backend.context().cluster_emulation().is_some() {
            // Without a leader, the reply shows this node's last known topology.
            let _ = tokio::time::timeout(
                ELECTION_TIMEOUT,
                self.backend.confirm_read(ReadMode::Index, self.caller()),
            )
            .await;
        }
    }
}
