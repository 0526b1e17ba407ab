//! Rollback detection: a node does not keep its id on a disk image that predates its last start.
//!
//! A node learns of a rollback from its peers at startup, so the guarantee needs a peer that knows and that replies. That
//! peer, the witness, has applied a batch from a later incarnation than the image's. It is reachable when the node starts,
//! and keeps serving until the node has an id. Any new fault or restart ends the check, because it could prevent the reply.

use std::collections::BTreeMap;

use quorate_engine::Phase;
use quorate_storage::Identity;

use crate::host::Host;

/// A rollback that the starting node must detect.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rollback {
    pub(super) number: u32,
    /// The identity in the restored image.
    pub(super) image: Identity,
    pub(super) witness: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Rollbacks {
    pub(super) pending: Option<Rollback>,
}

impl Rollbacks {
    /// Ends the check without a result.
    pub(crate) fn cancel(&mut self) {
        self.pending = None;
    }

    /// Must be called after every tick.
    pub(crate) fn check(&mut self, hosts: &BTreeMap<u32, Host>) -> Result<(), String> {
        self.pending = self.pending.filter(|rollback| is_serving(&hosts[&rollback.witness]));
        let Some(Rollback { number, image, witness }) = self.pending else { return Ok(()) };
        let Some(id) = hosts[&number].node.lock().as_ref().and_then(|node| node.id()) else { return Ok(()) };
        self.pending = None;
        if id == image.node_id {
            return Err(format!(
                "node {number} kept its id on a disk image of start {}, but node {witness} knows of a later start",
                image.incarnation
            ));
        }
        Ok(())
    }
}

/// Returns whether a host's node serves, and is not about to exit.
fn is_serving(host: &Host) -> bool {
    let Some(node) = host.node.lock().clone() else { return false };
    let phase = node.phase().borrow().clone();
    host.up && host.disk_is_healthy && !node.draining() && matches!(phase, Phase::Serving)
}
