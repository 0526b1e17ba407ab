//! A group from its submission until its reply, and the rule that drops it if it would take effect too late.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_machine::state::internal;
use quorate_mutations::Mutation;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{ABANDONED, TIMED_OUT};
use crate::clients::registry::ClientRegistry;
use crate::metrics::IncidentKind;
use crate::requests::chain::ChainLink;
use crate::requests::disk_admission::Claim;
use crate::requests::group::{Failure, Receipt, RequestGroup, Slot};

/// A group and the connection that waits for its replies.
#[derive(Debug)]
pub(crate) struct PendingGroup {
    pub(crate) group: RequestGroup,
    pub(crate) reply: oneshot::Sender<Result<Bytes, Failure>>,
    pub(super) link: ChainLink,
    pub(super) bytes: usize,
    /// Whether it is known to [free data](crate::requests::disk_admission::frees_data).
    pub(super) frees_data: bool,
    /// When its requests arrived.
    pub(super) received: Instant,
    /// When it was queued, less the stalls of the node since its arrival.
    pub(crate) since: Instant,
    /// How long the node has been applying long commands since then.
    pub(super) busy: Duration,
    /// When its batch was sealed; until then, `since`.
    pub(crate) sealed: Instant,
    /// The copies of its batch with at most this many items leave it out, for this reason.
    pub(super) missing_from: Option<(usize, &'static str)>,
}

impl PendingGroup {
    pub(crate) fn new(group: RequestGroup, link: ChainLink, bytes: usize) -> (PendingGroup, Receipt) {
        let (reply, replies) = oneshot::channel();
        let now = Instant::now();
        let (received, since) = group.client.as_ref().map_or((now, now), |client| client.presence.dates(now));
        let (busy, missing_from) = (Duration::ZERO, None);
        (
            PendingGroup {
                group,
                reply,
                link,
                bytes,
                frees_data: false,
                received,
                since,
                busy,
                sealed: since,
                missing_from,
            },
            replies,
        )
    }

    /// Notifies the client that the group has not run, and never will.
    pub(super) fn reject(self, why: &'static str) {
        self.link.give_up(why);
        let _ = self.reply.send(Err(Failure::Refused(why.into())));
    }

    pub(super) fn claim(&self) -> Claim<'_> {
        Claim { slots: &self.group.slots, frees_data: self.frees_data }
    }

    fn expects_reply(&self) -> bool {
        self.group.slots.iter().filter_map(Slot::style).any(|style| !style.silent)
    }

    /// Returns whether its client has waited for the reply, and then left.
    pub(super) fn has_timed_out(&self) -> bool {
        let has_left =
            self.group.client.as_ref().is_some_and(|client| client.presence.has_timed_out(self.received));
        has_left && self.expects_reply() && !Mutation::LateWrite.is_on()
    }

    pub(super) fn is_report(&self) -> bool {
        matches!(&self.group.slots[..], [Slot::Internal(request)] if internal::is_report(request))
    }
}

/// Decides which groups are late, and counts those that are given up.
pub(super) struct LateWrites {
    pub(super) clients: Arc<ClientRegistry>,
    /// How long after its arrival a group may be sent, which is also the longest validity of a copy.
    pub(super) age_max: Duration,
    /// The stall that the write of a departed client survives, unless that client has waited for the reply.
    pub(super) failover_max: Duration,
}

impl LateWrites {
    /// Returns the error reply if it is too late to send the group, or an earlier one of its chain.
    pub(super) fn check(&self, pending: &PendingGroup, now: Instant) -> Option<&'static str> {
        if Mutation::LateWrite.is_on() {
            None
        } else if pending.group.client.as_ref().is_some_and(|client| {
            client.presence.has_given_up(pending.received, pending.expects_reply(), self.failover_max)
        }) {
            Some(ABANDONED)
        } else {
            (self.age(pending, now) >= self.age_max)
                .then_some(TIMED_OUT)
                .or_else(|| pending.link.earlier_error())
        }
    }

    /// Returns the wait of a group that counts towards `hold-max`. All nodes share the time of a long command, so that
    /// counts only as far as this node has stalled.
    pub(super) fn age(&self, pending: &PendingGroup, now: Instant) -> Duration {
        let waited = now - pending.since;
        if pending.busy.is_zero() {
            return waited;
        }
        waited.saturating_sub(pending.busy.saturating_sub(self.clients.stalls.since(pending.since)))
    }

    /// Counts the writes of a group that will not be sent again.
    pub(super) fn count(&self, pending: &PendingGroup) {
        let Some(client) = &pending.group.client else { return };
        client.presence.note_dropped();
        let source = client.source();
        for _ in pending.group.slots.iter().filter(|slot| slot.is_logged() && slot.command().is_some()) {
            self.clients.incidents.record(IncidentKind::WriteDropped, "", &source);
        }
    }

    /// Counts and rejects a group.
    pub(super) fn reject(&self, pending: PendingGroup, why: &'static str) {
        self.count(&pending);
        pending.reject(why);
    }
}
