//! The recent elections and membership changes that this node has seen.
//!
//! A starting node learns of old changes while it catches up. They are not recorded, because their times are unknown.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use quorate_raft::{Campaign, Members, NodeId};

use super::Telemetry;
use crate::metrics::{ElectionCause, Event, EventKind, NodeMetrics};

const EVENTS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct History {
    events: VecDeque<Event>,
    leader_changes: u64,
    elections_won: BTreeMap<ElectionCause, u64>,
}

impl History {
    pub(super) fn record(&mut self, time_ms: i64, kind: EventKind, node: NodeId, term: u64) {
        self.push(Event { time_ms, kind, node: node.0, term, cause: None });
    }

    pub(super) fn copy_to(&self, metrics: &mut NodeMetrics) {
        metrics.events = self.events.iter().copied().collect();
        metrics.leader_changes = self.leader_changes;
        metrics.elections_won.clone_from(&self.elections_won);
    }

    fn push(&mut self, event: Event) {
        self.leader_changes += u64::from(event.kind == EventKind::LeaderElected);
        if let Some(cause) = event.cause {
            *self.elections_won.entry(cause).or_default() += 1;
        }
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
        }
        self.events.push_back(event);
    }
}

/// Records changes of the leader and of the membership until Raft stops.
pub(super) async fn watch(telemetry: &Telemetry) {
    let Some(replication) = telemetry.replication.get() else { return };
    let (mut leadership, mut members) = (replication.raft().leadership(), replication.raft().members_watch());
    let (mut known_leader, mut known_members) = (None, Arc::<Members>::default());
    loop {
        let is_caught_up = telemetry.lifecycle.has_caught_up();
        let now = *leadership.borrow_and_update();
        if let Some(leader) = now.leader
            && known_leader.replace((now.term, leader)) != Some((now.term, leader))
            && (is_caught_up || now.leader_is_me)
        {
            let cause = now.leader_is_me.then(|| match replication.raft().instruments().campaign(now.term) {
                Some(Campaign::Transfer) => ElectionCause::Transfer,
                Some(Campaign::LeaderExited) => ElectionCause::LeaderExited,
                None if is_caught_up => ElectionCause::Timeout,
                None => ElectionCause::Startup,
            });
            let (time_ms, kind) = (telemetry.time_ms(), EventKind::LeaderElected);
            telemetry.records.history.lock().push(Event {
                time_ms,
                kind,
                node: leader.0,
                term: now.term,
                cause,
            });
        }
        let before = std::mem::replace(&mut known_members, Arc::clone(&members.borrow_and_update()));
        if is_caught_up && !before.nodes.is_empty() {
            for (kind, node) in changes(&before, &known_members) {
                telemetry.record_event(kind, node);
            }
        }
        let changed = tokio::select! {
            biased;
            changed = leadership.changed() => changed,
            changed = members.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

/// Returns what has changed between two memberships.
fn changes(before: &Members, after: &Members) -> Vec<(EventKind, NodeId)> {
    let added = after.nodes.keys().filter(|node| !before.nodes.contains_key(node));
    let mut changes: Vec<_> = added.map(|node| (EventKind::NodeAdded, *node)).collect();
    let promoted = after.voter_ids().into_iter().filter(|node| !before.is_voter(*node));
    changes.extend(promoted.map(|node| (EventKind::NodePromoted, node)));
    for node in before.nodes.keys().copied() {
        if !after.nodes.contains_key(&node) {
            changes.push((EventKind::NodeRemoved, node));
        } else if before.is_voter(node) && !after.is_voter(node) {
            changes.push((EventKind::NodeDemoted, node));
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(voters: &[u64], learners: &[u64]) -> Members {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect();
        let nodes = voters.iter().chain(learners).map(|id| (NodeId(*id), Default::default())).collect();
        Members { voters: vec![ids(voters)], learners: ids(learners), nodes }
    }

    #[test]
    fn each_change_of_a_member_is_one_event() {
        let (before, after) = (members(&[1, 2, 3], &[4]), members(&[1, 4], &[2, 5]));
        let expected = [
            (EventKind::NodeAdded, 5),
            (EventKind::NodePromoted, 4),
            (EventKind::NodeDemoted, 2),
            (EventKind::NodeRemoved, 3),
        ];
        assert_eq!(changes(&before, &after), expected.map(|(kind, id)| (kind, NodeId(id))));
        assert_eq!(changes(&after, &after), []);
    }

    #[test]
    fn counters_outlast_the_bounded_events() {
        let (mut history, mut metrics) = (History::default(), NodeMetrics::default());
        (0..100).for_each(|term| history.record(0, EventKind::LeaderElected, NodeId(1), term));
        history.copy_to(&mut metrics);
        assert_eq!((metrics.leader_changes, metrics.events.len(), metrics.events[0].term), (100, 64, 36));
    }
}
