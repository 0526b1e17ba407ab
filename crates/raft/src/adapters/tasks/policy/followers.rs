//! Decides which followers a leader keeps its log for while disk space is short. No I/O.
//!
//! A follower that loses the log gets a snapshot, and its clients lose the replies to their open writes. So the leader
//! keeps the log for every follower that makes progress, and lets writes wait for it. It does not wait for long.

use std::{collections::BTreeMap, time::Duration};

use quorate_storage::NodeId;
use tokio::time::Instant;

use crate::Metrics;

/// How long a follower may be unresponsive, make no progress, or keep the leader's log waiting.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a follower may be unresponsive once the log is exhausted.
const EXHAUSTED_SILENCE_TIMEOUT: Duration = Duration::from_secs(1);

/// The progress of the followers that lack entries of the leader's snapshot.
#[derive(Debug, Default)]
pub(super) struct Followers {
    /// The last entry of each, and since when it is that.
    behind: BTreeMap<NodeId, (u64, Instant)>,
}

/// How far the log may be purged.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Purge {
    pub(super) upto: u64,
    /// Followers that lack entries up to there.
    pub(super) abandoned: Vec<NodeId>,
}

impl Followers {
    /// Plans a purge of at most the entries up to `covered`. `waited` is `None` unless the log is exhausted, and then the
    /// time for which it has been waiting for space.
    pub(super) fn plan(
        &mut self,
        metrics: &Metrics,
        covered: u64,
        waited: Option<Duration>,
        now: Instant,
    ) -> Purge {
        let before = std::mem::take(&mut self.behind);
        let silence_max = if waited.is_some() { EXHAUSTED_SILENCE_TIMEOUT } else { FOLLOWER_TIMEOUT };
        let mut upto = covered;
        for (node, matched) in metrics.replication.iter().filter(|(node, _)| **node != metrics.node) {
            let matched = matched.map_or(0, |id| id.index);
            if matched >= covered {
                continue;
            }
            let since =
                before.get(node).filter(|(known, _)| *known == matched).map_or(now, |(_, since)| *since);
            self.behind.insert(*node, (matched, since));
            let since_response = metrics.responded(*node);
            let is_responsive = since_response.is_some_and(|ago| ago < silence_max);
            let is_too_slow = waited.is_some_and(|waited| waited.max(now - since) >= FOLLOWER_TIMEOUT);
            // Equal volumes fill up together, and a full follower continues once it borrows its reserve. The leader's
            // snapshot would need far more space.
            let is_stuck = metrics.full_peers.contains(node) && now - since >= FOLLOWER_TIMEOUT;
            if is_responsive && !is_too_slow && !is_stuck {
                upto = upto.min(matched);
            }
        }
        let abandoned = self.behind.iter().filter(|(_, (matched, _))| *matched < upto);
        Purge { upto, abandoned: abandoned.map(|(node, _)| *node).collect() }
    }
}

#[cfg(test)]
mod tests {
    use quorate_storage::LogId;

    use super::*;

    const SLOW: NodeId = NodeId(3);

    fn leader(matched: u64, since_response: Duration) -> Metrics {
        let at = |index| Some(LogId::new(1, 1, index));
        Metrics {
            node: NodeId(1),
            replication: [(NodeId(1), at(5)), (NodeId(2), at(120)), (SLOW, at(matched))].into(),
            since_response: [(NodeId(2), Some(Duration::ZERO)), (SLOW, Some(since_response))].into(),
            ..Metrics::default()
        }
    }

    #[test]
    fn the_log_is_kept_only_for_followers_that_can_use_it() {
        let (now, none) = (Instant::now(), Duration::ZERO);
        let kept = |upto| Purge { upto, abandoned: Vec::new() };
        let abandoned = Purge { upto: 100, abandoned: vec![SLOW] };
        let mut followers = Followers::default();
        assert_eq!(followers.plan(&leader(40, none), 100, Some(none), now), kept(40));
        let later = now + FOLLOWER_TIMEOUT;
        assert_eq!(followers.plan(&leader(40, none), 100, None, later), kept(40), "there is still space");
        assert_eq!(followers.plan(&leader(40, none), 100, Some(none), later), abandoned, "no progress");
        assert_eq!(followers.plan(&leader(50, none), 100, Some(none), later), kept(50));
        assert_eq!(
            followers.plan(&leader(60, none), 100, Some(FOLLOWER_TIMEOUT), later),
            abandoned,
            "too slow"
        );
        assert_eq!(
            followers.plan(&leader(70, FOLLOWER_TIMEOUT), 100, None, later),
            abandoned,
            "unresponsive"
        );
        let full = Metrics { full_peers: [SLOW].into(), ..leader(80, none) };
        assert_eq!(followers.plan(&full, 100, None, later), kept(80), "it may borrow its reserve");
        assert_eq!(
            followers.plan(&full, 100, None, later + FOLLOWER_TIMEOUT),
            abandoned,
            "its disk stays full"
        );
    }
}
