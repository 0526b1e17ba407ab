//! Elections, membership changes and changes of reachability.

use serde::{Deserialize, Serialize};

/// Two nodes report the same event if their times differ by no more than this many milliseconds.
const SAME_EVENT_MS: u64 = 3000;

/// A change in the cluster, as one node saw it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Event {
    /// Cluster time, in milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// What happened.
    pub kind: EventKind,
    /// The ID of the node to which it happened.
    pub node: u64,
    /// The Raft term at that time.
    pub term: u64,
    /// The cause of an election. Only its winner knows it.
    pub cause: Option<ElectionCause>,
}

/// The kind of an [`Event`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum EventKind {
    /// The node became the leader.
    LeaderElected,
    /// The node became a member.
    NodeAdded,
    /// The node became a voter.
    NodePromoted,
    /// The node became a learner.
    NodeDemoted,
    /// The node was removed.
    NodeRemoved,
    /// The node stopped replying to pings.
    NodeUnreachable,
    /// The node replies again.
    NodeReachable,
    /// The cluster reported that acknowledged writes may be missing. The event's node and term are 0.
    WriteLoss,
    /// A kind that only a newer version knows.
    #[default]
    #[serde(other)]
    Unknown,
}

/// Why the winner of an election became a candidate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ElectionCause {
    /// It had seen no leader since it started.
    Startup,
    /// The leader transferred its leadership.
    Transfer,
    /// The leader's process ended: its peer port refused connections.
    LeaderExited,
    /// The leader's heartbeats stopped, or an earlier election had no winner.
    Timeout,
    /// A cause that only a newer version knows.
    #[serde(other)]
    Unknown,
}

impl ElectionCause {
    /// The causes that this version reports.
    pub const ALL: &[ElectionCause] = &[
        ElectionCause::Startup,
        ElectionCause::Transfer,
        ElectionCause::LeaderExited,
        ElectionCause::Timeout,
    ];

    /// Returns its name in JSON and in metric labels.
    pub fn name(self) -> &'static str {
        match self {
            ElectionCause::Startup => "startup",
            ElectionCause::Transfer => "transfer",
            ElectionCause::LeaderExited => "leader_exited",
            ElectionCause::Timeout => "timeout",
            ElectionCause::Unknown => "unknown",
        }
    }
}

impl Event {
    /// Merges the events of several nodes into one history without duplicates, oldest first.
    pub fn merge(events: impl IntoIterator<Item = Event>) -> Vec<Event> {
        let mut events: Vec<Event> = events.into_iter().collect();
        events.sort_by_key(|event| event.time_ms);
        let mut merged: Vec<Event> = Vec::new();
        for event in events {
            match merged.iter_mut().rfind(|known| known.is_same(&event)) {
                Some(known) => known.cause = known.cause.or(event.cause),
                None => merged.push(event),
            }
        }
        merged
    }

    fn is_same(&self, other: &Event) -> bool {
        let is_same_occasion = match self.kind {
            EventKind::LeaderElected => self.term == other.term,
            _ => self.time_ms.abs_diff(other.time_ms) <= SAME_EVENT_MS,
        };
        (self.kind, self.node) == (other.kind, other.node) && is_same_occasion
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merging_keeps_each_event_once_with_the_winners_cause() {
        let event = |time_ms, kind, term| Event { time_ms, kind, node: 2, term, cause: None };
        let elected = event(10, EventKind::LeaderElected, 5);
        let cause = Some(ElectionCause::Transfer);
        let [down, down_again] = [100, 9000].map(|time_ms| event(time_ms, EventKind::NodeUnreachable, 5));
        let merged = Event::merge([
            down_again,
            Event { time_ms: 900, ..down },
            Event { time_ms: 12, cause, ..elected },
            // A node that starts later sees the same leader.
            Event { time_ms: 60_000, ..elected },
            elected,
            down,
        ]);
        assert_eq!(merged, [Event { cause, ..elected }, down, down_again]);
    }

    #[test]
    fn names_of_a_newer_version_are_unknown() {
        let event: Event =
            serde_json::from_str(r#"{"kind":"new","cause":"new","more":1}"#).expect("an event");
        assert_eq!((event.kind, event.cause), (EventKind::Unknown, Some(ElectionCause::Unknown)));
        for cause in ElectionCause::ALL {
            assert_eq!(serde_json::json!(cause), cause.name());
        }
    }
}
