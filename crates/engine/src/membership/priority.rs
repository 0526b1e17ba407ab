//! The preferred leader: when a leader transfers leadership to a voter with a higher `leader-priority`.
//!
//! A voter must first be *fit* (ready, caught up, and as well connected as the leader) without interruption. Each
//! failure of that voter doubles the time, so leadership cannot flap. Every node counts the failures that it sees, because the node that
//! decides next is the failed leader's successor.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use quorate_raft::NodeId;
use tokio::time::Instant;

/// How long a voter without failures must be fit.
pub(crate) const TRANSFER_BACKOFF: Duration = Duration::from_secs(5);
/// Further failures do not double the backoff again.
const FAILURES_MAX: u32 = 7;
/// A leader that lasts this long has not failed, and its earlier failures are forgotten.
const TENURE_MIN: Duration = Duration::from_secs(600);
/// Failures are also forgotten this long after the last one. It exceeds the longest backoff plus [`TENURE_MIN`].
const FAILURE_TIMEOUT: Duration = Duration::from_secs(3600);

/// One node's record of leaders, and of the voters that could replace it as the leader.
#[derive(Debug, Default)]
pub(crate) struct Preference {
    /// The last known leader, and since when.
    leader: Option<(NodeId, Instant)>,
    /// Since when each candidate has been fit.
    fit_since: BTreeMap<NodeId, Instant>,
    /// The number of each node's failures, and the time of the last one.
    failures: BTreeMap<NodeId, (u32, Instant)>,
}

impl Preference {
    /// Records the current leader. A predecessor that soon lost leadership to a lower priority has failed.
    pub(crate) fn observe_leader(&mut self, now: Instant, leader: NodeId, priority: impl Fn(NodeId) -> u64) {
        if self.leader.is_some_and(|(known, _)| known == leader) {
            return;
        }
        self.fit_since.clear();
        let Some((former, since)) = self.leader.replace((leader, now)) else { return };
        if now - since >= TENURE_MIN {
            self.failures.remove(&former);
        } else if priority(former) > priority(leader) {
            self.record_failure(now, former);
        }
    }

    /// Records that a node did not take or keep leadership.
    pub(crate) fn record_failure(&mut self, now: Instant, node: NodeId) {
        self.fit_since.remove(&node);
        let (count, last) = self.failures.entry(node).or_insert((0, now));
        *count = (*count + 1).min(FAILURES_MAX);
        *last = now;
    }

    /// Returns the voter that should lead instead of a leader with the priority `own`. `fit` has the priorities of the
    /// voters that are fit now; any other voter starts its wait again.
    pub(crate) fn choose(&mut self, now: Instant, own: u64, fit: &BTreeMap<NodeId, u64>) -> Option<NodeId> {
        self.failures.retain(|_, (_, last)| now - *last < FAILURE_TIMEOUT);
        self.fit_since.retain(|node, _| fit.contains_key(node));
        let mut due = Vec::new();
        for (node, priority) in fit.iter().filter(|(_, priority)| **priority > own) {
            let since = *self.fit_since.entry(*node).or_insert(now);
            let failures = self.failures.get(node).map_or(0, |(count, _)| *count);
            if now - since >= TRANSFER_BACKOFF * 2_u32.pow(failures) {
                due.push((Reverse(*priority), *node));
            }
        }
        due.into_iter().min().map(|(_, node)| node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 1's view of a cluster in which each node's priority is its id.
    struct Observer {
        preference: Preference,
        now: Instant,
    }

    impl Observer {
        fn new() -> Observer {
            let mut observer = Observer { preference: Preference::default(), now: Instant::now() };
            observer.led_by(1, 0);
            observer
        }

        fn led_by(&mut self, leader: u64, seconds: u64) {
            self.preference.observe_leader(self.now, NodeId(leader), |node| node.0);
            self.now += Duration::from_secs(seconds);
        }

        /// Checks once a second. Returns the seconds until a transfer, and its target.
        fn wait(&mut self, fit: &[u64], seconds_max: u64) -> Option<(u64, u64)> {
            let fit: BTreeMap<_, _> = fit.iter().map(|id| (NodeId(*id), *id)).collect();
            (0..seconds_max).find_map(|second| {
                self.now += Duration::from_secs(1);
                self.preference.choose(self.now, 1, &fit).map(|node| (second, node.0))
            })
        }
    }

    #[test]
    fn only_a_higher_priority_takes_over_and_the_highest_wins() {
        assert_eq!(Observer::new().wait(&[0, 1], 1000), None);
        assert_eq!(Observer::new().wait(&[0, 2, 3], 1000), Some((5, 3)));
    }

    #[test]
    fn an_interruption_restarts_the_wait() {
        let mut observer = Observer::new();
        for _ in 0..10 {
            assert_eq!(observer.wait(&[3], 5), None);
            assert_eq!(observer.wait(&[], 1), None);
        }
        assert_eq!(observer.wait(&[3], 1000), Some((5, 3)));
    }

    #[test]
    fn a_leader_that_keeps_failing_waits_longer_until_it_lasts() {
        let mut observer = Observer::new();
        for expected in [5, 10, 20, 40, 80, 160, 320, 640, 640] {
            assert_eq!(observer.wait(&[3], 1000), Some((expected, 3)));
            observer.led_by(3, 599);
            observer.led_by(1, 0);
        }
        observer.led_by(3, 600);
        observer.led_by(1, 0);
        assert_eq!(observer.wait(&[3], 1000), Some((5, 3)));
    }

    #[test]
    fn a_failed_transfer_delays_only_its_target_and_is_forgotten() {
        let mut observer = Observer::new();
        assert_eq!(observer.wait(&[3], 1000), Some((5, 3)));
        observer.preference.record_failure(observer.now, NodeId(3));
        assert_eq!(observer.wait(&[2, 3], 1000), Some((5, 2)));
        assert_eq!(observer.wait(&[], 3600), None);
        assert_eq!(observer.wait(&[3], 1000), Some((5, 3)));
    }

    #[test]
    fn yielding_to_a_higher_priority_is_not_a_failure() {
        let mut observer = Observer::new();
        observer.led_by(2, 6);
        observer.led_by(3, 6);
        observer.led_by(1, 0);
        assert_eq!(observer.wait(&[2], 1000), Some((5, 2)));
    }
}
