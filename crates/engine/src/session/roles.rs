//! The node's role, as `INFO`, `ROLE` and `HELLO` show it.
//!
//! Load balancers and Sentinel clients send no client to a replica. So during an outage the node shows itself as one, with
//! its link down. `PING` does not change, because a liveness probe must not restart the node.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::Session;
use super::backend::{Backend, NodeFacts};
use crate::clients::outage::Outage;

/// The master of a node that shows itself as a replica.
#[derive(Debug)]
pub(super) struct ShownMaster {
    /// Its client address, or nothing if it is unknown.
    pub(super) address: String,
    /// For how long the link to it has been down, unless it is up.
    pub(super) link_down_time: Option<Duration>,
}

impl<B: Backend> Session<B> {
    /// Returns the master that this node shows, or `None` if it shows itself as one.
    pub(super) fn shown_master(&self, facts: &NodeFacts) -> Option<ShownMaster> {
        let is_out = self.has_outage(Outage::Announced);
        let master = if is_out { facts.master_of_replica() } else { facts.shown_master()? };
        // A learner never calls an election, so it keeps its last leader.
        let is_link_up = facts.leader.is_some() && facts.in_touch && !is_out;
        let link_down_time = (!is_link_up).then(|| self.backend.context().outage.unready_time());
        Some(ShownMaster { address: master.resp.clone(), link_down_time })
    }

    /// Like [`Session::shown_master`], for a reply from which client libraries remember the role.
    pub(super) fn report_master(&self, facts: &NodeFacts) -> Option<ShownMaster> {
        let master = self.shown_master(facts);
        let is_outage_role = master.is_some() && facts.shown_master().is_none();
        self.client.has_outage_role.store(is_outage_role && !self.login.is_direct_caller(), Relaxed);
        master
    }
}
