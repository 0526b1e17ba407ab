//! A snapshot of the cluster in Sentinel's terms: the master, its replicas and the Sentinels.
//!
//! The Redis Cluster emulation reports the same master. Invariant: a view depends only on the node's facts, its
//! readiness, and how long it has had no leader.

use std::time::Duration;

use quorate_engine::NotReady;
use quorate_engine::session::{Admission, MemberFacts, NodeFacts};

use crate::{HostPort, Roles};

/// A node that has had no leader for this long cannot serve, and reports the master as down.
pub(super) const DOWN_TIMEOUT: Duration = Duration::from_secs(5);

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
    cluster: String,
    pub(crate) me: u64,
    /// Raft's term, which is Sentinel's epoch.
    pub(crate) epoch: u64,
    pub(crate) leader: Option<u64>,
    /// All members that clients can reach, by id.
    pub(super) members: Vec<Member>,
    pub(super) master: Option<u64>,
    /// How long there has been no leader, if the master counts as down.
    pub(crate) down: Option<Duration>,
    /// The version that the Sentinel port reports; the port sets it from the cluster's feature level.
    pub(super) redis_version: &'static str,
}

impl View {
    /// Builds a view. `leaderless` is the time without a leader, and `last` the master of the previous view.
    pub(crate) fn of(
        facts: &NodeFacts,
        admission: Admission,
        roles: Roles,
        leaderless: Duration,
        last: Option<u64>,
    ) -> View {
        let members: Vec<Member> =
            facts.members.iter().filter_map(|member| of_member(facts, admission, member)).collect();
        let reachable = |id: u64| members.iter().any(|member| member.id == id);
        let leader = facts.leader.filter(|id| reachable(*id));
        let last = last.filter(|id| reachable(*id));
        let serves = admission.is_serving() && reachable(facts.node);
        let other = || {
            members.iter().find(|member| member.id != facts.node && member.is_voter && member.accepts_clients)
        };
        let master = match roles {
            Roles::Any if serves => Some(facts.node),
            // A node that does not serve redirects clients to one that does.
            Roles::Any => leader.filter(|id| *id != facts.node).or_else(|| other().map(|member| member.id)),
            Roles::Leader => leader.or(last),
        };
        let down = (leaderless >= DOWN_TIMEOUT).then_some(leaderless);
        View {
            cluster: facts.cluster.clone(),
            me: facts.node,
            epoch: facts.term,
            leader,
            members,
            master,
            down,
            redis_version: quorate_commands::REDIS_VERSION,
        }
    }

    /// The view of a node that is not ready: it sends clients to a node that is, or calls the master down.
    pub(crate) fn not_ready(mut self, cause: &NotReady, roles: Roles, leaderless: Duration) -> View {
        let me = self.me;
        // The readiness timeout has passed already.
        let down = Some(DOWN_TIMEOUT + leaderless);
        match cause {
            // The admission covers these.
            NotReady::Starting(_) | NotReady::Ended(_) | NotReady::Draining => return self,
            NotReady::NoLeader | NotReady::NoQuorum { .. } | NotReady::CommitStalled { .. } => {
                self.down = down
            }
            _ if self.master == Some(me) => {
                let others =
                    || self.members.iter().filter(|member| member.id != me && member.accepts_clients);
                let leader = others().find(|member| Some(member.id) == self.leader);
                let ready = leader.or_else(|| others().next()).map(|member| member.id);
                match ready.filter(|_| roles == Roles::Any) {
                    Some(ready) => self.master = Some(ready),
                    None if matches!(
                        cause,
                        NotReady::Lagging { .. }
                            | NotReady::LongCommand { .. }
                            | NotReady::ApplyPaused
                            | NotReady::WritesStalled
                    ) =>
                    {
                        self.down = down;
                    }
                    // It still serves reads.
                    None => {}
                }
            }
            _ => {}
        }
        self.members
            .iter_mut()
            .filter(|member| member.id == me)
            .for_each(|member| member.accepts_clients = false);
        self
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
        format!("{:0>32}{:08x}", self.cluster, node & 0xffff_ffff)
    }

    /// Returns the 40-digit run id of a node, the same on every node.
    pub(crate) fn run_id(&self, node: u64) -> String {
        format!("{:08x}{:0>32}", node & 0xffff_ffff, self.cluster)
    }
}

fn of_member(facts: &NodeFacts, admission: Admission, member: &MemberFacts) -> Option<Member> {
    let is_me = member.id == facts.node;
    Some(Member {
        id: member.id,
        address: Address::parse(&member.resp)?,
        sentinel: Address::parse(&member.sentinel),
        is_voter: member.voter,
        alive: is_me || member.alive,
        accepts_clients: if is_me { admission.is_serving() } else { member.alive && !member.closed },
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
            cluster: "ab".repeat(16),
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
        let master = |facts: &NodeFacts, admission, roles, last| {
            View::of(facts, admission, roles, Duration::ZERO, last).master
        };
        let leaderless = NodeFacts { leader: None, ..facts.clone() };
        for (facts, admission, roles, last, expected) in [
            (&facts, Admission::Open, Roles::Any, None, Some(2)),
            (&leaderless, Admission::Open, Roles::Any, None, Some(2)),
            (&facts, Admission::OutOfMemory, Roles::Any, None, Some(2)),
            (&facts, Admission::MemoryPressure { runs_scripts: false }, Roles::Any, None, Some(2)),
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
        assert!(View::of(&cut_off, Admission::Open, Roles::Any, DOWN_TIMEOUT, None).down.is_some());
    }

    #[test]
    fn a_node_that_is_not_ready_sends_no_client_to_itself() {
        let lagging = NotReady::Lagging { entries: 9, bottleneck: quorate_engine::Bottleneck::Disk };
        let mut alone = facts();
        alone.members.iter_mut().for_each(|member| member.closed = true);
        let leading = NodeFacts { leader: Some(2), ..facts() };
        for (facts, cause, roles, master, is_down) in [
            (&facts(), &lagging, Roles::Any, 1, false),
            (&facts(), &lagging, Roles::Leader, 1, false),
            (&leading, &lagging, Roles::Leader, 2, true),
            (&alone, &lagging, Roles::Any, 2, true),
            (&alone, &NotReady::DiskFull, Roles::Any, 2, false),
            (&facts(), &NotReady::NoQuorum { leader: 1 }, Roles::Any, 2, true),
            (&facts(), &NotReady::CommitStalled { index: 1 }, Roles::Leader, 1, true),
        ] {
            let view = View::of(facts, Admission::Open, roles, Duration::ZERO, None);
            let view = view.not_ready(cause, roles, Duration::ZERO);
            assert_eq!((view.master, view.down.is_some()), (Some(master), is_down), "{cause:?} {roles:?}");
            assert!(view.member(2).is_some_and(|me| !me.accepts_clients));
        }
    }

    #[test]
    fn run_ids_and_sentinel_ids_are_distinct_and_have_forty_digits() {
        let view = View::of(&facts(), Admission::Open, Roles::Any, Duration::ZERO, None);
        let ids = [view.sentinel_id(1), view.sentinel_id(2), view.run_id(1), view.run_id(2)];
        for (i, id) in ids.iter().enumerate() {
            assert!(id.len() == 40 && id.chars().all(|c| c.is_ascii_hexdigit()), "{id}");
            assert!(!ids[..i].contains(id), "{id}");
        }
        assert_eq!((view.quorum(), view.usable(), view.sentinels().count()), (2, 3, 2));
    }
}
