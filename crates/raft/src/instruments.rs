//! Raft's measurements for monitoring. No decision depends on them.

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Instant,
};

use parking_lot::Mutex;
use quorate_storage::LatencyHistogram;

/// How many appends, fsyncs and commits are remembered.
const MARKS_MAX: usize = 1024;

/// Latencies, the timing of recent entries, and the reason for the last campaign.
#[derive(Debug, Default)]
pub struct Instruments {
    /// Each call of [`StateMachine::apply`](crate::StateMachine::apply).
    pub apply: LatencyHistogram,
    /// Each snapshot that was written.
    pub snapshot_write: LatencyHistogram,
    /// Each snapshot that was installed.
    pub snapshot_install: LatencyHistogram,
    /// The entries that this node, as the leader, has committed by the memory rule.
    pub memory_commits: AtomicU64,
    pub(crate) appended: Marks,
    pub(crate) synced: Marks,
    pub(crate) committed: Marks,
    pub(crate) reserved_bytes: AtomicU64,
    /// The term of the leader to be replaced, and why.
    campaign: Mutex<Option<(u64, Campaign)>>,
}

/// Why a node campaigned before any timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Campaign {
    /// The leader transferred its leadership.
    Transfer,
    /// The leader's peer port refused connections.
    LeaderExited,
}

/// When an entry passed each stage on this node, if it has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EntryTimes {
    /// It was handed to the log.
    pub appended: Option<Instant>,
    /// Its fsync ended.
    pub synced: Option<Instant>,
    /// It was known to be committed.
    pub committed: Option<Instant>,
}

impl Instruments {
    /// Returns the timing of a recent entry.
    #[must_use]
    pub fn entry_times(&self, index: u64) -> EntryTimes {
        let [appended, synced, committed] =
            [&self.appended, &self.synced, &self.committed].map(|marks| marks.reached(index));
        EntryTimes { appended, synced, committed }
    }

    /// Returns the free space that the log leaves for the next snapshot.
    #[must_use]
    pub fn reserved_bytes(&self) -> u64 {
        self.reserved_bytes.load(Relaxed)
    }

    /// Returns why this node campaigned for `term`, unless it was a timeout.
    #[must_use]
    pub fn campaign(&self, term: u64) -> Option<Campaign> {
        let (replaced, reason) = (*self.campaign.lock())?;
        (replaced.checked_add(1) == Some(term)).then_some(reason)
    }

    /// Records a campaign against the leader of `term`. The first reason counts: a leader may exit after a transfer.
    pub(crate) fn campaigning(&self, term: u64, reason: Campaign) {
        let mut campaign = self.campaign.lock();
        if campaign.is_none_or(|(known, _)| known < term) {
            *campaign = Some((term, reason));
        }
    }
}

/// The latest times at which a log position advanced, in ascending order.
#[derive(Debug, Default)]
pub(crate) struct Marks(Mutex<VecDeque<(u64, Instant)>>);

impl Marks {
    /// Records that the position is now `index`. After a truncation it moves back.
    pub(crate) fn record(&self, index: u64, now: Instant) {
        let mut marks = self.0.lock();
        while marks.pop_back_if(|(known, _)| *known >= index).is_some() {}
        if marks.len() == MARKS_MAX {
            marks.pop_front();
        }
        marks.push_back((index, now));
    }

    fn reached(&self, index: u64) -> Option<Instant> {
        let marks = self.0.lock();
        marks.get(marks.partition_point(|(known, _)| *known < index)).map(|(_, at)| *at)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_entry_has_the_time_of_the_first_mark_that_covers_it() {
        let (marks, start) = (Marks::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        for (index, seconds) in [(3, 1), (7, 2), (9, 3), (6, 4)] {
            marks.record(index, at(seconds));
        }
        assert_eq!(
            [3, 4, 6, 7].map(|index| marks.reached(index)),
            [Some(at(1)), Some(at(4)), Some(at(4)), None]
        );
        (10..5000).for_each(|index| marks.record(index, start));
        assert_eq!(marks.0.lock().len(), MARKS_MAX);
    }

    #[test]
    fn a_campaign_explains_only_the_next_term() {
        let instruments = Instruments::default();
        instruments.campaigning(4, Campaign::Transfer);
        instruments.campaigning(4, Campaign::LeaderExited);
        assert_eq!([4, 5, 6].map(|term| instruments.campaign(term)), [None, Some(Campaign::Transfer), None]);
    }
}
