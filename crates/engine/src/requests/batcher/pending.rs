//! A group from its submission until its reply, and its check for [late writes](crate::clients::late_writes).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_machine::state::internal;
use quorate_mutations::Mutation;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{ABANDONED, TIMED_OUT};
use crate::clients::late_writes::rule::{Arrival, Departure, Rule, Stalled, Verdict, Wait};
use crate::clients::registry::{ClientRegistry, ConnectedClient};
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
    pub(crate) arrival: Arrival,
    /// How long the node has been applying long commands since its arrival.
    pub(super) busy: Duration,
    /// When its batch was sealed; until then, its arrival.
    pub(crate) sealed: Instant,
    /// The copies of its batch with at most this many items leave it out, for this reason.
    pub(super) missing_from: Option<(usize, &'static str)>,
}

impl PendingGroup {
    pub(crate) fn new(
        group: RequestGroup,
        link: ChainLink,
        arrival: Arrival,
        bytes: usize,
    ) -> (PendingGroup, Receipt) {
        let (reply, receipt) = oneshot::channel();
        let (busy, sealed, missing_from) = (Duration::ZERO, arrival.since, None);
        (
            PendingGroup {
                group,
                reply,
                link,
                bytes,
                frees_data: false,
                arrival,
                busy,
                sealed,
                missing_from,
            },
            receipt,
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

    /// Returns its client, unless that is an in-process caller.
    pub(super) fn connection(&self) -> Option<&ConnectedClient> {
        self.group.client.as_deref().filter(|client| !client.is_direct_caller())
    }

    fn expects_reply(&self) -> bool {
        self.group.slots.iter().filter_map(Slot::style).any(|style| !style.silent)
    }

    fn departure(&self) -> Option<(Departure, Stalled)> {
        self.group.client.as_ref()?.presence.departure(self.arrival)
    }

    /// Returns whether its client has waited for the reply, and then left.
    pub(super) fn has_timed_out(&self) -> bool {
        let has_left = self.departure().is_some_and(|(departure, _)| departure.may_have_waited());
        has_left && self.expects_reply() && !Mutation::LateWrite.is_on()
    }

    pub(super) fn is_report(&self) -> bool {
        matches!(&self.group.slots[..], [Slot::Internal(request)] if internal::is_report(request))
    }
}

/// Decides which groups are late, and counts those that are given up.
pub(super) struct LateWrites {
    pub(super) clients: Arc<ClientRegistry>,
    pub(super) rule: Rule,
}

impl LateWrites {
    /// Returns the error reply if it is too late to send the group, or an earlier one of its chain.
    pub(super) fn check(&self, pending: &PendingGroup, now: Instant) -> Option<&'static str> {
        if Mutation::LateWrite.is_on() {
            return None;
        }
        match self.rule.verdict(self.wait(pending, now), pending.expects_reply(), pending.departure()) {
            Verdict::Send => pending.link.earlier_error(),
            Verdict::TimedOut => Some(TIMED_OUT),
            Verdict::Abandoned => {
                pending.group.client.iter().for_each(|client| client.presence.note_dropped());
                Some(ABANDONED)
            }
        }
    }

    pub(super) fn wait(&self, PendingGroup { arrival, busy, .. }: &PendingGroup, now: Instant) -> Wait {
        let stalled = if busy.is_zero() { Duration::ZERO } else { self.clients.stalls.since(arrival.since) };
        Wait { total: now - arrival.since, busy: *busy, stalled }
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
