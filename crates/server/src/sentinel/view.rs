//! A snapshot of the cluster in Sentinel's terms: the master, its replicas and the Sentinels.
//!
//! The Redis Cluster emulation reports the same master. Invariant: a view depends only on the node's facts, its
//! admission, and whether it is out.

use quorate_engine::session::{Admission, MemberFacts, NodeFacts};
use quorate_settings::ClusterId;

use crate::{HostPort, Roles};

/// One node of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) id: u64,
    /// Its client address.
    pub(crate) address: Address,
    /// Its Sentinel address, if any.
    pub(super) sentinel: Option<Address>,
    pub(super) is_voter: bool,
    /// Whether it has responded recently.
    pub(crate) alive: bool,
    pub(crate) accepts_clients: bool,
    pub(crate) offset: u64,
}

/// A host and a port, which Sentinel reports separately.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl Address {
    fn parse(text: &str) -> Option<Address> {
        let HostPort { host, port } = HostPort::parse(text).ok()?;
        Some(Address { host: host.to_owned(), port })
    }
}

/// The cluster as this node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct View {
    cluster: ClusterId,
    pub(crate) me: u64,
    /// Raft's term, which is Sentinel's epoch.
    pub(crate) epoch: u64,
    pub(crate) leader: Option<u64>,
    /// All members that clients can reach, by id.
    pub(super) members: Vec<Member>,
    pub(super) master: Option<u64>,
    /// Whether the master counts as down: this node is out, and knows of no master that serves.
    pub(crate) is_down: bool,
}

impl View {
    /// Builds a view. `last` is the master of the previous one.
    pub(crate) fn of(
        facts: &NodeFacts,
        admission: Admission,
        is_out: bool,
        roles: Roles,
        last: Option<u64>,
    ) -> View {
        let serves = admission.is_serving() && !is_out;
        let members: Vec<Member> =
            facts.members.iter().filter_map(|member| of_member(facts, serves, member)).collect();
        let is_reachable = |id: &u64| members.iter().any(|member| member.id == *id);
        let accepts_clients =
            |id: &u64| members.iter().any(|member| member.id == *id && member.accepts_clients);
        let leader = facts.leader.filter(is_reachable);
        let master = match roles {
            Roles::Any => {
                let voters = members.iter().filter(|member| member.is_voter).map(|member| member.id);
                let best = [facts.node].into_iter().chain(leader).chain(voters).find(accepts_clients);
                best.or(is_out.then_some(facts.node))
            }
            Roles::Leader => leader.or(last.filter(is_reachable)),
        };
        View {
            cluster: facts.cluster,
            me: facts.node,
            epoch: facts.term,
            leader,
            is_down: is_out && master.filter(accepts_clients).is_none(),
            members,
            master,
        }
    }

    /// The master to send clients to. A node that serves keeps naming its last one during an election, as Sentinel does.
    /// Any other node names only a master that it has seen serve.
    pub(super) fn available_master(&self) -> Option<&Member> {
        let serves = self.member(self.me).is_some_and(|me| me.accepts_clients);
        self.master().filter(|master| serves || master.accepts_clients)
    }

    pub(crate) fn member(&self, id: u64) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// The master, as long as there is a node that can be one.
    pub(crate) fn master(&self) -> Option<&Member> {
        self.member(self.master?)
    }

    /// All nodes but the master.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| Some(member.id) != self.master)
    }

    /// How many replicas run and keep up with the log.
    pub(super) fn connected_replicas(&self) -> usize {
        self.replicas().filter(|member| member.alive).count()
    }

    /// The façades of other nodes.
    pub(super) fn sentinels(&self) -> impl Iterator<Item = (&Member, &Address)> {
        let others = self.members.iter().filter(|member| member.id != self.me);
        others.filter_map(|member| Some((member, member.sentinel.as_ref()?)))
    }

    /// Returns the size of a majority of the voters.
    pub(super) fn quorum(&self) -> usize {
        self.members.iter().filter(|member| member.is_voter).count() / 2 + 1
    }

    /// Returns the number of live voters.
    pub(super) fn usable(&self) -> usize {
        self.members.iter().filter(|member| member.is_voter && member.alive).count()
    }

    /// Returns the 40-digit id of a node's Sentinel, the same on every node.
    pub(super) fn sentinel_id(&self, node: u64) -> String {
        format!("{}{:08x}", self.cluster, node & 0xffff_ffff)
    }

    /// Returns the 40-digit run id of a node, the same on every node.
    pub(crate) fn run_id(&self, node: u64) -> String {
        format!("{:08x}{}", node & 0xffff_ffff, self.cluster)
    }
}

fn of_member(facts: &NodeFacts, serves: bool, member: &MemberFacts) -> Option<Member> {
    let is_me = member.id == facts.node;
    Some(Member {
        id: member.id,
        address: Address::parse(&member.resp)?,
        sentinel: Address::parse(&member.sentinel),
        is_voter: member.voter,
        alive: is_me || member.alive,
        accepts_clients: if is_me { serves } else { member.alive && !member.closed },
        offset: if is_me { facts.applied } else { member.durable.unwrap_or(facts.applied) },
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Three nodes as seen by node 2, with node 1 as the leader.
    pub(crate) fn facts() -> NodeFacts {
        let member = |id: u64| MemberFacts {
            id,
            resp: format!("10.0.0.{id}:6379"),
            sentinel: format!("10.0.0.{id}:26379"),
            voter: true,
            alive: true,
            closed: false,
            durable: None,
        };
        NodeFacts {
            cluster: ClusterId::from_le_bytes([0xab; 16]),
            node: 2,
            leader: Some(1),
            term: 7,
            members: (1..=3).map(member).collect(),
            ..NodeFacts::default()
        }
    }

    #[test]
    fn the_master_is_a_node_that_serves() {
        let facts = facts();
        let master =
            |facts: &NodeFacts, admission, roles, last| View::of(facts, admission, false, roles, last).master;
        let leaderless = NodeFacts { leader: None, ..facts.clone() };
        for (facts, admission, roles, last, expected) in [
            (&facts, Admission::Open, Roles::Any, None, Some(2)),
            (&leaderless, Admission::Open, Roles::Any, None, Some(2)),
            (&facts, Admission::OutOfMemory, Roles::Any, None, Some(2)),
            (&facts, Admission::OutOfMemory, Roles::Any, None, Some(2)),
            (&facts, Admission::Draining, Roles::Any, Some(2), Some(1)),
            (&leaderless, Admission::Loading, Roles::Any, Some(2), Some(1)),
            (&facts, Admission::Open, Roles::Leader, None, Some(1)),
            (&leaderless, Admission::Open, Roles::Leader, None, None),
            (&leaderless, Admission::Open, Roles::Leader, Some(3), Some(3)),
        ] {
            assert_eq!(master(facts, admission, roles, last), expected, "{admission:?} {roles:?} {last:?}");
        }
        let empty = NodeFacts::default();
        assert_eq!(master(&empty, Admission::Loading, Roles::Any, None), None);
        let mut cut_off = leaderless;
        cut_off.members[0].alive = false;
        assert_eq!(master(&cut_off, Admission::Draining, Roles::Any, None), Some(3));
    }

    #[test]
    fn a_node_that_does_not_serve_names_only_a_master_that_does() {
        let mut alone = facts();
        alone.members.iter_mut().for_each(|member| member.alive = false);
        let leading = NodeFacts { leader: Some(2), ..facts() };
        for (facts, roles, expected) in [
            (&facts(), Roles::Any, Some(1)),
            (&facts(), Roles::Leader, Some(1)),
            (&leading, Roles::Any, Some(1)),
            (&leading, Roles::Leader, None),
            (&alone, Roles::Any, None),
            (&alone, Roles::Leader, None),
        ] {
            for (admission, is_out) in [(Admission::Open, true), (Admission::Loading, false)] {
                let view = View::of(facts, admission, is_out, roles, None);
                let named = view.available_master().map(|master| master.id);
                assert_eq!(
                    (named, view.is_down),
                    (expected, is_out && expected.is_none()),
                    "{roles:?} {is_out}"
                );
            }
        }
        let electing =
            View::of(&NodeFacts { leader: None, ..alone }, Admission::Open, false, Roles::Leader, Some(1));
        assert_eq!(electing.available_master().map(|master| master.id), Some(1));
    }

    #[test]
    fn run_ids_and_sentinel_ids_are_distinct_and_have_forty_digits() {
        let view = View::of(&facts(), Admission::Open, false, Roles::Any, None);
        let ids = [view.sentinel_id(1), view.sentinel_id(2), view.run_id(1), view.run_id(2)];
        for (i, id) in ids.iter().enumerate() {
            assert!(id.len() == 40 && id.chars().all(|c| c.is_ascii_hexdigit()), "{id}");
            assert!(!ids[..i].contains(id), "{id}");
        }
        assert_eq!((view.quorum(), view.usable(), view.sentinels().count()), (2, 3, 2));
    }
}
