//! The ways into the log: the writes of this node's clients, their pending deliveries, and the batches of peers.

use std::time::Duration;

use quorate_commands::Ticket;
use quorate_keyspace::Millis;
use quorate_machine::log::batch;
use quorate_machine::state::internal;
use quorate_raft::NodeId;
use tokio::time::Instant;

use super::Replication;
use crate::clients::late_writes::rule::Arrival;
use crate::replication::leader::Proposal;
use crate::requests::batcher::Gauges;
use crate::requests::chain::ChainLink;
use crate::requests::group::{Failure, Receipt, RequestGroup, Slot};
use crate::requests::{coalesce, disk_admission, internal_requests};

/// How long a write on a full disk waits for the state, to find out whether it frees data.
const STATE_LOCK_TIMEOUT: Duration = Duration::from_secs(1);

impl Replication {
    /// Queues a group for the next batch. Not an `async fn`, whose future would hold a second copy of the group.
    pub(crate) fn submit(
        &self,
        group: RequestGroup,
        link: ChainLink,
        arrival: Arrival,
        frees_data: bool,
    ) -> impl Future<Output = Result<Receipt, Failure>> {
        self.batcher.submit(group, link, arrival, frees_data)
    }

    /// See [`Backend::send_submitted`](crate::session::Backend::send_submitted).
    pub(crate) async fn send_submitted(&self) {
        if coalesce::is_skipping() {
            self.batcher.send_in_background(self.tasks.runtime());
        } else {
            self.batcher.send_submitted().await;
        }
    }

    /// See [`Backend::is_writing_to`](crate::session::Backend::is_writing_to).
    pub(crate) fn is_writing_to(&self, keys: &[&[u8]]) -> bool {
        self.batcher.is_writing_to(keys)
    }

    /// Returns whether a group is known to free data in the local state.
    pub(crate) async fn frees_data(&self, slots: &[Slot]) -> bool {
        let checked =
            self.shared.read_async(|replicated| disk_admission::frees_data(slots, &replicated.state));
        tokio::time::timeout(STATE_LOCK_TIMEOUT, checked).await.unwrap_or(false)
    }

    /// Returns the numbers of queued and in-flight writes.
    pub(crate) fn write_gauges(&self) -> Gauges {
        self.batcher.gauges()
    }

    /// Returns whether no write is left that a graceful shutdown should wait for.
    pub(crate) fn is_drained(&self) -> bool {
        self.batcher.is_drained()
    }

    /// See [`Batcher::interrupt`](crate::requests::batcher::Batcher::interrupt).
    pub(crate) fn interrupt_writes(&self) {
        self.batcher.interrupt();
    }

    /// Ends the open writes, and rejects new ones.
    pub(crate) fn close_writes(&self) {
        self.batcher.close();
    }

    /// See [`Backend::claim`](crate::session::Backend::claim).
    pub(crate) async fn claim_delivery(&self, ticket: Ticket) -> Result<(), Option<Millis>> {
        let acks = self.batcher.acks();
        while !acks.is_fresh(ticket) {
            // The claim is stale, after an election for example. Renewing it reveals whether a longer partition has let
            // the element go to another client.
            let requested_at = Instant::now();
            let renewal = internal::renew_delivery(ticket);
            let is_renewed = self.batcher.write_internal(renewal).await.is_ok();
            if !is_renewed
                || !self.shared.read(|replicated| replicated.state.deliveries.get(ticket).is_some())
            {
                return Err(acks.give_up(ticket));
            }
            acks.renewed(ticket, requested_at);
        }
        Ok(())
    }

    /// See [`Backend::settle`](crate::session::Backend::settle).
    pub(crate) fn settle_delivery(&self, ticket: Ticket, is_received: bool) {
        self.batcher.acks().ack(ticket, is_received);
    }

    /// See [`Backend::commit_tick`](crate::session::Backend::commit_tick).
    pub(crate) async fn commit_tick(&self) {
        internal_requests::refresh_timestamp(&self.batcher).await;
    }

    /// On the leader: proposes a batch that a peer has forwarded.
    pub(crate) fn propose_forwarded(&self, sender: NodeId, proposal: Proposal) {
        self.raft.notify_commit_eagerly(sender);
        self.leader.propose(proposal);
    }

    /// On the leader: proposes a state check.
    pub(crate) fn propose_state_check(&self) {
        // A periodic check follows a rejected one.
        self.leader.propose(Proposal { data: batch::requested_check(), on_rejected: Box::new(|_| ()) });
    }
}
