//! The agreed time in a cluster with nodes of version 0.1.0: below feature level 3.
//!
//! There a read decides what exists by the time that its barrier tells, which goes on between stamps. A later leader
//! sees the stamps in its log, but not what barriers have told. So a barrier's time stays within [`GRANT`] of the newest
//! stamp that the leader has applied, and a new leader begins in one of two ways:
//!
//! - Its time is [`GRANT`] above the newest stamp of the terms before its own.
//! - The leader before it has said what time it is, and hands out nothing more. So it is after a planned transfer.
//!
//! While neither holds it waits, for a part of [`GRANT`] at most.
//!
//! The leader that raises the level ends this: before it stamps that entry it tells nothing more ahead of the stamps. So
//! a node that has applied the entry is past all that was told.

use std::time::Duration;

use quorate_keyspace::Millis;
use quorate_raft::NodeId;

use super::{ClusterClock, State, Takeover};
#[cfg(doc)]
use crate::host::clock::GRANT;
use crate::host::clock::{SharedClock, plus_grant};

impl State {
    /// The time that goes with a read barrier of this leader.
    pub(super) fn legacy_read_time(
        &mut self,
        term: u64,
        applied: Millis,
        wall: &SharedClock,
    ) -> Option<Millis> {
        // Until the first stamp is applied, reads would be answered from before the election, or the stop.
        if self.leading.as_ref().is_none_or(|office| office.began > plus_grant(applied)) {
            return None;
        }
        let (clock, target) = self.clock_of(term, wall)?;
        let time = clock.barrier(target, applied);
        if let Some(office) = &mut self.leading {
            office.read_time_max = time.max(office.read_time_max);
        }
        Some(time)
    }
}

impl ClusterClock {
    /// The level is about to be raised: from here on barriers tell nothing ahead of the stamps.
    pub(crate) fn end_legacy_reads(&self) {
        if let Some(office) = &mut self.state.lock().leading {
            office.expiry_by_log = true;
        }
    }

    /// Whether a new leader has to ask this node what it has told.
    pub(super) fn must_query(&self, node: NodeId, takeover: Takeover) -> bool {
        !takeover.expiry_by_log
            && node.0 == takeover.last.node
            && self.now() < Some(plus_grant(takeover.applied))
    }
}

/// # Errors
/// A new leader would begin at `began`, and an earlier one may have told a later time: it has to wait for this while.
pub(super) fn check_past_grant(began: Millis, takeover: Takeover) -> Result<(), Duration> {
    let covered = plus_grant(takeover.applied);
    if began < covered { Err(Duration::from_millis(covered.0.abs_diff(began.0))) } else { Ok(()) }
}
