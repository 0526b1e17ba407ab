//! Take-over as plain values and pure functions: the survivors of a cluster without a quorum form its *successor*.
//!
//! ```text
//! survivor:   running ─► frozen ─┬─► decided ─► a member of the successor
//!                                └─► abandoned: running again
//! any other:  running ─► fenced ─┬─► rejoining ─► a learner of the successor
//!                                └─► frozen, to reverse the take-over
//! ```
//!
//! Nodes exchange one symmetric message, their `Standing`, and `Record::learn` derives the next state from it. No
//! node coordinates, so any survivor can crash at any step. `parts::take_over` does the I/O.
//!
//! Invariants:
//! - A survivor reports its copy only after it has fsynced that report, and never changes it. So all survivors choose
//!   the same founder, and one cluster id has one initial state.
//! - The chosen copy has every entry that a survivor or the archive knows to be committed.
//! - A node that has abandoned a plan is never frozen for it again. The founder may have decided all the same, so the next
//!   take-over replaces that successor too.
//! - Only a take-over fences a cluster. Lineage does not, because a drill has one too.
//!
//! These types are JSON on disk and between nodes. Their field names must not change.

mod api;
mod copies;
mod planning;
mod record;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_raft::{Members, NodeInfo};
use quorate_settings::{ClusterId, id_as_number};
use serde::{Deserialize, Serialize};

pub use self::api::*;
pub(crate) use self::copies::{Choice, LogEnd};
pub(crate) use self::planning::{Reply, Survey};
pub(crate) use self::record::{Record, Step};
use crate::membership::admin::Addresses;
use crate::membership::lineage::Lineage;
use crate::membership::{rules, sites};

/// The old cluster must have shown no sign of life for this long. It outlasts elections, leases and most restarts.
pub(crate) const QUIET_TIMEOUT: Duration = Duration::from_secs(15);

/// A node's description of itself: both the request and the response of an exchange.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Standing {
    /// Its cluster, or `NONE`. From the decision on, that is the successor.
    #[serde(with = "id_as_number")]
    pub(crate) cluster: ClusterId,
    pub(crate) number: u32,
    /// Its peer address, followed by those of the other members.
    pub(crate) addresses: Vec<String>,
    pub(crate) lineage: Option<Lineage>,
    /// Whether its cluster has a leader with a quorum.
    pub(crate) is_serving: bool,
    /// The clusters from which its own has taken over.
    pub(crate) replaced: Vec<Replaced>,
    pub(crate) fence: Option<Fence>,
    pub(crate) attempt: Option<Attempt>,
    pub(crate) abandoned: Vec<Abandoned>,
    /// What a plan needs to know of it. `None` while it is starting, frozen or stopping.
    pub(crate) survivor: Option<Survivor>,
}

/// A node that can be asked to take part.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Survivor {
    pub(crate) node: u64,
    pub(crate) end: LogEnd,
    /// The cluster time of the last entry that it has applied.
    pub(crate) time_ms: i64,
    /// The cluster's feature level.
    pub(crate) level: u32,
    /// The members, by number.
    pub(crate) hosts: BTreeMap<u32, Host>,
    /// The ids of the voters: two sets during a change.
    pub(crate) voters: Vec<BTreeSet<u64>>,
    /// The time since it last heard from a leader with a quorum, if it has since its start.
    pub(crate) leader_silence_ms: Option<u64>,
    /// Why it cannot take part, as a predicate.
    pub(crate) obstacle: Option<String>,
}

/// A member of the old cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Host {
    pub(crate) addresses: Addresses,
    pub(crate) site: String,
    pub(crate) is_voter: bool,
}

/// A confirmed take-over.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Plan {
    #[serde(with = "id_as_number")]
    pub(crate) parent: ClusterId,
    /// The id of the new cluster, which also identifies this attempt.
    #[serde(with = "id_as_number")]
    pub(crate) successor: ClusterId,
    /// The node that made the plan, and so can read the archive.
    pub(crate) initiator: u32,
    pub(crate) survivors: BTreeMap<u32, Host>,
    /// They become learners of the successor, whose nodes thus keep looking for them.
    pub(crate) lost: BTreeMap<u32, Host>,
    pub(crate) archive: Option<LogEnd>,
    pub(crate) missing_after_ms: i64,
    /// The clusters that the successor replaces besides its parent.
    pub(crate) replaced: Vec<Replaced>,
}

/// One survivor's progress in a plan.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Attempt {
    pub(crate) plan: Plan,
    /// The last entry that the node knew to be committed when it froze. Its disk may record an earlier one.
    pub(crate) committed: EntryId,
    /// The end of its log, once it has restarted without Raft.
    pub(crate) end: Option<LogEnd>,
    pub(crate) decision: Option<Decision>,
    /// Whether its data directory belongs to the successor.
    pub(crate) is_formed: bool,
}

/// The founder's commitment to a plan. It has the successor's first snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Decision {
    pub(crate) founder: u32,
    pub(crate) lineage: Lineage,
    /// The copy from which the successor starts.
    pub(crate) source: LogEnd,
}

/// A cluster that a take-over has replaced.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Replaced {
    #[serde(with = "id_as_number")]
    pub(crate) cluster: ClusterId,
    /// The part of its log that the successor includes.
    pub(crate) included: LogEnd,
    /// The successor may lack the writes after this cluster time.
    pub(crate) missing_after_ms: i64,
}

/// The knowledge that a successor exists.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Fence {
    #[serde(with = "id_as_number")]
    pub(crate) successor: ClusterId,
    pub(crate) replaced: Vec<Replaced>,
    /// The peer addresses of the successor's members.
    pub(crate) addresses: Vec<String>,
}

/// A plan that a survivor has given up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Abandoned {
    #[serde(with = "id_as_number")]
    pub(crate) parent: ClusterId,
    #[serde(with = "id_as_number")]
    pub(crate) successor: ClusterId,
    pub(crate) reason: String,
}

impl Standing {
    /// Returns whether two clusters serve the same data without a take-over between them. A restored cluster with an
    /// unknown parent counts, because nodes meet only at the addresses of their members.
    pub(crate) fn is_rival_of(&self, other: &Standing) -> bool {
        let descends = |child: &Standing, other: &Standing| {
            child.lineage.is_some_and(|own| {
                own.parent.is_none_or(|parent| {
                    parent == other.cluster || other.lineage.is_some_and(|theirs| theirs.parent == own.parent)
                })
            })
        };
        let replaces = |one: &Standing, other: &Standing| find(&one.replaced, other.cluster).is_some();
        let have_common_ancestor = self.replaced.iter().any(|one| other.replaces(one.cluster));
        self.cluster != other.cluster
            && (self.is_serving && other.is_serving)
            && (descends(self, other) || descends(other, self) || have_common_ancestor)
            && !(replaces(self, other) || replaces(other, self))
    }

    /// Returns whether its cluster has taken over from `cluster`.
    pub(crate) fn replaces(&self, cluster: ClusterId) -> bool {
        find(&self.replaced, cluster).is_some()
    }
}

impl Survivor {
    /// Describes a node with these members.
    pub(crate) fn of(members: &Members) -> Survivor {
        let mut hosts: BTreeMap<u32, Host> = BTreeMap::new();
        // Of two members with one number, the later one is replacing the other.
        for (id, info) in &members.nodes {
            let NodeInfo { peer, resp, admin, sentinel, .. } = info.clone();
            let host = hosts.entry(rules::number_of(*id)).or_default();
            *host = Host {
                addresses: Addresses { peer, resp, admin, sentinel },
                site: sites::site_of(info).to_owned(),
                is_voter: host.is_voter || members.is_voter(*id),
            };
        }
        let voters = members.voters.iter().map(|set| set.iter().map(|id| id.0).collect()).collect();
        Survivor { hosts, voters, ..Survivor::default() }
    }

    /// Returns how much longer it must not hear from a leader, if it has recently.
    pub(crate) fn remaining_silence(&self) -> Option<Duration> {
        let silence = Duration::from_millis(self.leader_silence_ms?);
        QUIET_TIMEOUT.checked_sub(silence)
    }
}

impl Plan {
    /// Returns the successor's first membership.
    pub(crate) fn members(&self, voters: &BTreeSet<u32>) -> Members {
        let node = |(number, host): (&u32, &Host)| {
            let Addresses { peer, resp, admin, sentinel } = host.addresses.clone();
            let info = NodeInfo { number: *number, peer, resp, admin, sentinel, ..NodeInfo::default() };
            (rules::first_id(*number), sites::with_site(info, &host.site))
        };
        let nodes: BTreeMap<_, _> = self.survivors.iter().chain(&self.lost).map(node).collect();
        let voters: BTreeSet<_> = voters.iter().map(|number| rules::first_id(*number)).collect();
        let learners = nodes.keys().filter(|id| !voters.contains(id)).copied().collect();
        Members { voters: vec![voters], learners, nodes }
    }
}

impl Fence {
    /// Returns what the successor has of a cluster, if it has replaced that one.
    pub(crate) fn of(&self, cluster: ClusterId) -> Option<&Replaced> {
        find(&self.replaced, cluster)
    }
}

fn find(replaced: &[Replaced], cluster: ClusterId) -> Option<&Replaced> {
    replaced.iter().find(|one| one.cluster == cluster)
}
