//! A batch from sealing until it is applied here, and the copies of it that are sent to leaders.
//!
//! Each copy leaves out the groups that have been abandoned by then, and is valid only for a short time. The first valid
//! copy in the log takes effect. So a write cannot wait out a partition, on this node or in the network.
//!
//! Invariant: a group that one copy leaves out is missing from all later ones. The number of items therefore shows
//! which groups a copy holds.

use std::mem;
use std::time::Duration;

use bytes::BytesMut;
use quorate_commands::State;
use quorate_machine::log::batch::{BatchBuilder, Origin};
use quorate_mutations::Mutation;
use quorate_resp::Request;
use tokio::time::Instant;

use super::{Failure, LateWrites, PendingGroup, TIMED_OUT, fail};
use crate::clients::identity::Identity;
use crate::requests::group::RequestGroup;

#[derive(Debug)]
pub(super) struct InFlightBatch {
    pub(super) sequence: u64,
    /// The groups whose clients have no reply yet.
    pub(super) groups: Vec<PendingGroup>,
    /// The size of the groups when it was sealed.
    pub(super) bytes: usize,
    /// Delivery acks that piggyback on the batch. They have no slot.
    acks: Option<Request>,
    /// It holds nothing but reports on nodes.
    pub(super) has_only_reports: bool,
    pub(super) sealed: Instant,
    /// How long the node has been busy since then. Clients keep waiting during that time.
    pub(super) busy: Duration,
}

impl InFlightBatch {
    pub(super) fn new(
        sequence: u64,
        groups: Vec<PendingGroup>,
        bytes: usize,
        acks: Option<Request>,
        sealed: Instant,
    ) -> InFlightBatch {
        let has_only_reports = acks.is_none() && groups.iter().all(PendingGroup::is_report);
        InFlightBatch { sequence, groups, bytes, acks, has_only_reports, sealed, busy: Duration::ZERO }
    }

    /// Serialises a copy without the abandoned groups. Also returns whether it holds a command, and so needs a deadline.
    pub(super) fn copy(
        &mut self,
        origin: Origin,
        level: u32,
        now: Instant,
        late: &LateWrites,
    ) -> (BytesMut, bool) {
        // Allocate the full size at once: spare capacity from growing would stay in the log's memory.
        let mut batch = BatchBuilder::with_capacity(self.bytes + 64);
        let (mut left_out, mut has_command, mut principal) = (Vec::new(), false, None);
        let names_principals = level >= State::JUDGED_REQUESTS && !Mutation::UnjudgedWrite.is_on();
        for pending in self.groups.iter_mut().filter(|pending| pending.missing_from.is_none()) {
            // A younger group was checked for its age when it was queued.
            let is_young = pending.arrival.is_recent(now);
            if let Some(why) = if is_young { pending.link.earlier_error() } else { late.check(pending, now) }
            {
                pending.link.give_up(why);
                left_out.push((pending, why));
                continue;
            }
            let RequestGroup { identity, slots, .. } = &pending.group;
            let own = identity.as_deref().filter(|_| names_principals).map(Identity::principal);
            if mem::replace(&mut principal, own) != own {
                batch.set_principal(own);
            }
            let user = identity.as_deref().filter(|own| !names_principals && !own.user.is_unrestricted());
            slots
                .iter()
                .for_each(|slot| slot.encode(&mut batch, level, user.map(|own| &own.user.name()[..])));
            has_command |= slots.iter().any(|slot| slot.command().is_some());
        }
        if let Some(acks) = &self.acks {
            batch.push_internal(acks.args());
        }
        left_out.into_iter().for_each(|(pending, why)| pending.missing_from = Some((batch.items(), why)));
        (batch.seal(origin, self.sequence), has_command)
    }

    /// Notifies the clients that the outcome is unknown, if they have waited for `hold`. The batch stays in flight, because
    /// sequence numbers have no gaps.
    pub(super) fn expire(&mut self, now: Instant, hold: Duration, late: &LateWrites) {
        if now - self.sealed >= hold.saturating_add(self.busy) && !Mutation::LateWrite.is_on() {
            for pending in &self.groups {
                late.count(pending);
                pending.link.give_up(TIMED_OUT);
            }
            fail(mem::take(&mut self.groups), &Failure::Unknown);
        }
    }

    /// Returns the groups of the copy with this many items, which is being applied. Rejects the others.
    pub(super) fn complete(mut self, items: usize, late: &LateWrites) -> Vec<PendingGroup> {
        let missing = |pending: &PendingGroup| pending.missing_from.filter(|(from, _)| items <= *from);
        for pending in self.groups.extract_if(.., |pending| missing(pending).is_some()) {
            let (_, why) = missing(&pending).expect("it was left out");
            late.reject(pending, why);
        }
        self.groups
    }
}
