//! Connection attempts that cluster members make to this node while it has no identity.
//!
//! A node with an empty disk learns from them that its former cluster still runs. The listener completes such a
//! handshake, so that the peer proves that it knows the secret, records the visit, and closes the connection.

use std::collections::VecDeque;

use parking_lot::Mutex;
use quorate_settings::ClusterId;
use quorate_storage::NodeId;
use tokio::time::Instant;

use super::{PeerIdentity, Transport};
use crate::wire::handshake::Hello;

/// Visits that are remembered; the oldest goes first.
const VISITS_MAX: usize = 256;

/// The latest attempt of a cluster member to reach another member at this node's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Visit {
    /// The member that connected.
    pub from: NodeId,
    /// The member that it expected here.
    pub wanted: NodeId,
    /// When it connected.
    pub at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Visits(Mutex<VecDeque<Visit>>);

/// Whether a hello is that of a member that expects another member, while this node is none.
pub(super) fn is_visit(me: &PeerIdentity, hello: &Hello) -> bool {
    me.cluster == ClusterId::NONE
        && me.node.0 == 0
        && hello.from.cluster != ClusterId::NONE
        && hello.to.0 != 0
}

impl Visits {
    pub(super) fn record(&self, hello: &Hello) {
        let (from, wanted) = (hello.from.node, hello.to);
        let mut visits = self.0.lock();
        visits.retain(|visit| (visit.from, visit.wanted) != (from, wanted));
        if visits.len() == VISITS_MAX {
            visits.pop_front();
        }
        visits.push_back(Visit { from, wanted, at: Instant::now() });
    }
}

impl Transport {
    /// The members that have connected while this node had no identity.
    #[must_use]
    pub fn visits(&self) -> Vec<Visit> {
        self.inner.visits.0.lock().iter().copied().collect()
    }
}
