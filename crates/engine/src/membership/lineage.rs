//! The rules by which nodes agree on a restored cluster's lineage during formation.
//!
//! Invariant: a cluster id stands for one initial state. All nodes that hold the id hold the same lineage, or none.

pub(crate) use quorate_recovery::Lineage;
use serde::{Deserialize, Serialize};

/// A node's part in a restore, as its peers see it during formation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RestoreStatus {
    /// The lineage of the node's cluster, or else of its staged state.
    pub(crate) lineage: Option<Lineage>,
    /// Whether the node is configured to restore at startup.
    pub(crate) at_start: bool,
}

/// Why a node cannot be a member of the cluster that the founder would form.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Conflict {
    #[error(
        "node {node} expects a restore to {theirs}, but the lowest-numbered node has restored nothing; stop \
         that node, and run the same quorate restore on it"
    )]
    FounderNotRestored { node: u32, theirs: Lineage },
    #[error(
        "node {node} expects a restore to {theirs}, but the lowest-numbered node was restored to {founder}; \
         stop the node that is wrong, check the source of the restore with quorate verify, move the node's data \
         directory away, and restore it with the same moment and flags"
    )]
    OtherState { node: u32, theirs: Lineage, founder: Box<Lineage> },
    #[error(
        "node {node} has begun to form an empty cluster, but the lowest-numbered node was restored; stop \
         node {node}, check with quorate recover that its data directory holds no keys, and move it away"
    )]
    BegunEmpty { node: u32 },
    #[error(
        "node {node} has the setting restore-from, but the lowest-numbered node has not; use the same \
         setting on all nodes"
    )]
    FounderNotConfigured { node: u32 },
}

impl RestoreStatus {
    /// Whether there is nothing to send.
    pub(crate) fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    /// Checks that the node with this status and number may be in the cluster that `founder` forms. `has_cluster` says
    /// whether the node already holds a cluster id.
    pub(crate) fn check(self, node: u32, has_cluster: bool, founder: Self) -> Result<(), Conflict> {
        match (self.lineage, founder.lineage) {
            (Some(theirs), None) => Err(Conflict::FounderNotRestored { node, theirs }),
            (Some(theirs), Some(founder)) if theirs != founder => {
                Err(Conflict::OtherState { node, theirs, founder: Box::new(founder) })
            }
            (None, Some(_)) if has_cluster => Err(Conflict::BegunEmpty { node }),
            (None, None) if self.at_start && !founder.at_start && !has_cluster => {
                Err(Conflict::FounderNotConfigured { node })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_settings::ClusterId;

    use super::*;

    #[test]
    fn a_node_that_expects_data_accepts_no_other_cluster() {
        let restored = |fingerprint| RestoreStatus {
            lineage: Some(
                quorate_storage::Lineage {
                    parent: Some(ClusterId(u128::MAX)),
                    index: 2,
                    time_ms: 3,
                    fingerprint,
                }
                .into(),
            ),
            at_start: false,
        };
        let (blank, at_start) = (RestoreStatus::default(), RestoreStatus { lineage: None, at_start: true });
        // The node, the founder, and whether they agree before and after the node has a cluster id.
        for (node, founder, agree) in [
            (blank, blank, [true, true]),
            (blank, at_start, [true, true]),
            (blank, restored(1), [true, false]),
            (at_start, blank, [false, true]),
            (at_start, at_start, [true, true]),
            (at_start, restored(1), [true, false]),
            (restored(1), blank, [false, false]),
            (restored(1), at_start, [false, false]),
            (restored(1), restored(1), [true, true]),
            (restored(1), restored(2), [false, false]),
        ] {
            let found = [false, true].map(|has_cluster| node.check(2, has_cluster, founder).is_ok());
            assert_eq!(found, agree, "{node:?} with {founder:?}");
            let sent = serde_json::to_vec(&node).expect("JSON");
            assert_eq!(serde_json::from_slice::<RestoreStatus>(&sent).expect("the same JSON"), node);
        }
    }
}
