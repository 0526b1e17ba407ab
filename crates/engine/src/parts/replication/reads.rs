//! The read path: the read index, and the read modes `lease` and `local`, which can do without a request to the leader.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use quorate_commands::State;
use quorate_keyspace::Millis;
use quorate_mutations::Mutation;
use quorate_raft::{LeadershipAck, LeaseRead, NodeId, ServiceError};
use tokio::time::Instant;

use super::Replication;
use crate::replication::peers::encode_lease;
use crate::replication::read_index::{BEHIND, ReadIndex};
use crate::requests::group::{Failure, Slot};
use crate::session::{Caller, ReadMode, ReadTimes};

/// The pause after a failed request for the commit index, unless the leader changes first.
const RETRY_BACKOFF: Duration = Duration::from_millis(10);
/// The reply to a local read that would exceed `staleness-max`.
const TOO_STALE: &str =
    "CLUSTERDOWN This node has had no contact with a leader within staleness-max; the read would be stale";

impl Replication {
    #[cfg(test)]
    pub(crate) fn read_index_source(&self) -> super::ReadIndexSource {
        self.source.clone()
    }

    /// Waits until this node has applied a new read index. Returns the earliest time to read at.
    pub(crate) fn wait_read_index(&self, caller: Caller) -> impl Future<Output = Result<Millis, Failure>> {
        self.read_index.wait(false, caller)
    }

    /// Obtains a read index as soon as there is a leader.
    pub(crate) async fn first_read_index(&self) -> ReadIndex {
        let mut leadership = self.raft.leadership();
        loop {
            leadership.mark_unchanged();
            if let Some(read_index) = self.probe.probe(true).await {
                return read_index;
            }
            tokio::select! {
                // After Raft has stopped, this branch is disabled and only the backoff remains.
                Ok(()) = leadership.changed() => {}
                () = tokio::time::sleep(RETRY_BACKOFF) => {}
            }
        }
    }

    /// Replies to a peer's request for a read index, which may include a lease.
    pub(crate) async fn serve_read_index(
        &self,
        sender: NodeId,
        with_lease: bool,
        body: Bytes,
    ) -> Result<Bytes, ServiceError> {
        if self.has_other_history(sender) {
            return Err("the requester was never a member".into());
        }
        let requester = LeadershipAck::decode(body).map(|ack| (sender, ack));
        // A request without a leadership ack is a health probe, for which no client waits.
        if requester.is_some() {
            self.raft.notify_commit_eagerly(sender);
        }
        let wants_lease = with_lease && requester.is_some();
        let (index, lease) = self.source.serve(requester, wants_lease).await?;
        Ok(if with_lease { encode_lease(index, lease) } else { Bytes::copy_from_slice(&index.encode()) })
    }

    /// Waits until `reads`, or any read if they are unknown, can be served in read mode `lease`. Renews a lease that is
    /// about to expire.
    pub(crate) async fn lease_read_index(
        &self,
        reads: Option<&[Slot]>,
        caller: Caller,
    ) -> Result<Millis, Failure> {
        let (lease, lease_reads) = (self.source.lease_read(Instant::now()), &self.source.lease_reads);
        if let Some(LeaseRead { index, is_committed, expires_soon }) = lease {
            if expires_soon {
                self.read_index.renew_lease();
            }
            if is_committed {
                self.shared.wait_applied(index).await;
            }
            if self.shared.applied() >= index
                || reads
                    .is_some_and(|reads| lease_reads.are_unaffected(&self.raft, &self.shared, index, reads))
            {
                lease_reads.local.add(1);
                return Ok(self.shared.clock());
            }
        }
        lease_reads.fallback.fetch_add(1, Ordering::Relaxed);
        // A follower does not wait for its received entries: they may never commit, and applying them may take longer
        // than obtaining a read index. It keeps a valid lease, because a new one may start at an entry that it lacks.
        self.read_index.wait(lease.is_none(), caller).await.map_err(|failure| self.with_cause(failure))
    }

    /// See [`Backend::read_directly`](crate::session::Backend::read_directly).
    #[inline]
    pub(crate) fn read_directly(
        &self,
        mode: ReadMode,
        arrival: Instant,
        read: impl FnOnce(&State, ReadTimes) -> usize,
    ) -> usize {
        let is_confirmed = match mode {
            ReadMode::Index => false,
            ReadMode::Lease => self.has_applied_lease_index(arrival),
            ReadMode::Local => self.tasks.on_own_clock(|| self.check_staleness().is_ok()),
        };
        if !is_confirmed {
            return 0;
        }
        let (shown, leader_time_max) =
            self.leader.time.for_read(arrival, |show| self.tasks.on_own_clock(show));
        let due_by = leader_time_max.filter(|by| mode == ReadMode::Lease && self.shared.next_due() <= *by);
        let times = ReadTimes { shown: shown.unwrap_or(Millis(i64::MIN)), due_by };
        let done = self.shared.read_if_free(|replicated| read(&replicated.state, times)).unwrap_or(0);
        if done > 0 && mode == ReadMode::Lease {
            self.source.lease_reads.local.add(1);
        }
        done
    }

    /// Returns whether a lease lets any read run on the applied state. Renews a lease that is about to expire.
    fn has_applied_lease_index(&self, arrival: Instant) -> bool {
        let Some(LeaseRead { index, expires_soon, .. }) = self.source.lease_read(arrival) else {
            return false;
        };
        if expires_soon {
            self.read_index.renew_lease();
        }
        self.shared.applied() >= index || Mutation::DirectReadAhead.is_on()
    }

    /// Checks that the local state is within `staleness-max`, and returns its time.
    pub(crate) async fn confirm_local_read(&self) -> Result<Millis, Failure> {
        let state_time = self.check_staleness()?;
        if self.shared.is_held_up() {
            // Otherwise each such read would occupy a thread until the state is free.
            self.shared.read_async(|_| ()).await;
        }
        Ok(state_time)
    }

    fn check_staleness(&self) -> Result<Millis, Failure> {
        let leadership = *self.raft.leadership().borrow();
        let bound = self.config.staleness_max;
        let has_leader = leadership.leader_is_me
            || leadership.leader.is_some_and(|leader| self.peers.replied_within(leader, bound));
        let state_time = self.shared.clock();
        // Right after startup, only wall clocks are available.
        let now = self.leader.time.now().unwrap_or_else(|| self.source.wall.now());
        if has_leader && (is_recent(state_time, now, bound) || self.probe.is_within(bound)) {
            Ok(state_time)
        } else if has_leader && self.probe.is_confirmed_within(bound) {
            Err(self.with_cause(Failure::Refused(BEHIND.into())))
        } else {
            Err(Failure::Refused(TOO_STALE.into()))
        }
    }
}

/// Returns whether the state's clock lags `now` by at most `bound`.
///
/// A partitioned leader still believes that it leads, and so do the nodes on its side. But it commits nothing, so the
/// state's clock stalls there.
fn is_recent(state_time: Millis, now: Millis, bound: Duration) -> bool {
    i128::from(now.0) - i128::from(state_time.0) <= i128::try_from(bound.as_millis()).unwrap_or(i128::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_with_a_stalled_clock_is_too_stale_for_local_reads() {
        let bound = Duration::from_secs(5);
        assert!(is_recent(Millis(1_000), Millis(6_000), bound));
        assert!(!is_recent(Millis(1_000), Millis(6_001), bound));
        // A new leader's clock may be ahead of ours.
        assert!(is_recent(Millis(6_450), Millis(6_000), bound));
        assert!(!is_recent(Millis(0), Millis(i64::MAX), bound));
        assert!(is_recent(Millis(i64::MAX), Millis(i64::MIN), Duration::MAX));
    }
}
