//! Safety rules for membership changes, as pure functions. [`crate::cluster`] carries the changes out.
//!
//! The number of voters stays odd, a majority of them stays alive, a promoted node has caught up, and no node id is
//! used twice. `force` overrides the first three.

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use quorate_machine::ids::{first_id, number_of, rejoin_id};
use quorate_raft::{Members, NodeId, NodeInfo};

use crate::membership::admin::{Refusal, RefusalKind};

/// The largest number that a node may have.
pub(crate) const NUMBER_MAX: u32 = 999;
/// A learner that lacks no more entries than this has caught up.
pub(crate) const LAG_ENTRIES_MAX: u64 = 1000;

/// A member has this label for each peer address of a host that it has replaced, directly or not, newest first.
const REPLACES: &str = "replaces";
const REPLACED_HOSTS_MAX: usize = 8;

/// The leader's knowledge of the members, beyond the membership itself.
#[derive(Debug, Clone, Default)]
pub(crate) struct LeaderView {
    /// How many entries each member lags; absent if it is unreachable.
    pub lag: BTreeMap<NodeId, u64>,
    /// The highest id that each number ever had, members or not.
    pub highest_ids: BTreeMap<u32, NodeId>,
}

impl LeaderView {
    pub(crate) fn alive(&self, id: NodeId) -> bool {
        self.lag.contains_key(&id)
    }

    fn caught_up(&self, id: NodeId) -> bool {
        self.lag.get(&id).is_some_and(|lag| *lag <= LAG_ENTRIES_MAX)
    }
}

pub(crate) fn reject(kind: RefusalKind, detail: impl Into<String>) -> Refusal {
    Refusal { kind, detail: detail.into() }
}

pub(crate) fn unavailable(detail: impl Into<String>) -> Refusal {
    reject(RefusalKind::Unavailable, detail)
}

/// All voters of a membership, both sides of a joint one.
pub(crate) fn voters(members: &Members) -> BTreeSet<NodeId> {
    members.voters.iter().flatten().copied().collect()
}

/// Returns how many other voters a quorum needs besides this node.
pub(crate) fn others_in_quorum(members: &Members) -> usize {
    members.voters.iter().map(|set| set.len() / 2).max().unwrap_or(0)
}

/// Whether no entry can commit without `node`, and it needs no other.
pub(crate) fn is_sole_voter(members: &Members, node: NodeId) -> bool {
    voters(members).into_iter().eq([node])
}

/// Whether the nodes with these numbers prove that `me` was removed, if they all say so. `members` is its own latest
/// membership.
///
/// They do if that membership has no quorum without them. Fewer may run on old disk images, beside a quorum that has
/// the newer data. A node without a membership has no data, and a sole voter that has missed its removal was rolled back.
pub(crate) fn is_removal_proven(members: &Members, me: NodeId, numbers: &BTreeSet<u32>) -> bool {
    let lacks_quorum = |voters: &BTreeSet<NodeId>| {
        voters.iter().filter(|id| !numbers.contains(&number_of(**id))).count() <= voters.len() / 2
    };
    !numbers.is_empty()
        && (members.voters.is_empty()
            || is_sole_voter(members, me)
            || members.voters.iter().any(lacks_quorum))
}

/// Rejects a change that needs a quorum. Waiting does not help if the voters' disks are lost.
pub(crate) fn without_quorum(what: &str) -> Refusal {
    let detail = format!(
        "{what}; check that a majority of the voters is running. If their disks are lost, no node can replace them: \
         run quorate doctor on a survivor, which says how to continue from its data"
    );
    reject(RefusalKind::Unavailable, detail)
}

pub(crate) fn check_not_joint(members: &Members) -> Result<(), Refusal> {
    if members.voters.len() > 1 {
        return Err(reject(RefusalKind::Busy, "another membership change is in progress; try again later"));
    }
    Ok(())
}

fn check_member(members: &Members, id: NodeId) -> Result<(), Refusal> {
    if members.nodes.contains_key(&id) {
        return Ok(());
    }
    let ids: Vec<_> = members.nodes.keys().map(|id| id.0.to_string()).collect();
    Err(reject(
        RefusalKind::NotFound,
        format!("node {} is not a member of the cluster; members: {}", id.0, ids.join(", ")),
    ))
}

/// Rejects a voter set that is even or has no live majority.
pub(crate) fn check_voters(target: &BTreeSet<NodeId>, view: &LeaderView) -> Result<(), Refusal> {
    if target.is_empty() {
        return Err(reject(RefusalKind::Invalid, "a cluster needs at least one voter"));
    }
    if target.len().is_multiple_of(2) {
        let detail = format!(
            "the change would leave {} voters, an even number, which tolerates no more failures than a cluster \
             of {}; keep the number odd, or force the change if this is an intermediate step",
            target.len(),
            target.len() - 1
        );
        return Err(reject(RefusalKind::Unsafe, detail));
    }
    check_live_majority(target, view)
}

fn check_live_majority(target: &BTreeSet<NodeId>, view: &LeaderView) -> Result<(), Refusal> {
    let alive = target.iter().filter(|id| view.alive(**id)).count();
    if alive <= target.len() / 2 {
        let detail = format!(
            "the change would lose the quorum: only {alive} of the {} voters would be reachable; \
                 start the other nodes first",
            target.len()
        );
        return Err(reject(RefusalKind::Unsafe, detail));
    }
    Ok(())
}

/// Returns the voters after promoting `nodes`; `None` if they are voters already.
pub(crate) fn promote(
    members: &Members,
    view: &LeaderView,
    nodes: &[NodeId],
    force: bool,
) -> Result<Option<BTreeSet<NodeId>>, Refusal> {
    check_not_joint(members)?;
    let mut target = voters(members);
    for id in nodes {
        check_member(members, *id)?;
        if target.insert(*id) && !force {
            check_caught_up(*id, view)?;
        }
    }
    if target == voters(members) {
        return Ok(None);
    }
    if !force {
        check_voters(&target, view)?;
    }
    Ok(Some(target))
}

pub(crate) fn check_caught_up(id: NodeId, view: &LeaderView) -> Result<(), Refusal> {
    let detail = || format!("node {} has not caught up with the log yet; try again later", id.0);
    if view.caught_up(id) { Ok(()) } else { Err(reject(RefusalKind::Busy, detail())) }
}

/// Returns the voters after demoting or removing `nodes`; `None` if none of them is a voter.
pub(crate) fn without(
    members: &Members,
    view: &LeaderView,
    nodes: &[NodeId],
    force: bool,
) -> Result<Option<BTreeSet<NodeId>>, Refusal> {
    check_not_joint(members)?;
    for id in nodes {
        check_member(members, *id)?;
    }
    let before = voters(members);
    let target: BTreeSet<_> = before.iter().filter(|id| !nodes.contains(id)).copied().collect();
    if target == before {
        return Ok(None);
    }
    if target.is_empty() {
        return Err(reject(RefusalKind::Invalid, "a cluster needs at least one voter"));
    }
    if !force {
        check_voters(&target, view)?;
    }
    Ok(Some(target))
}

/// Returns the voters after a switchover to `nodes`; `None` if they are the voters already.
pub(crate) fn switch_over(
    members: &Members,
    view: &LeaderView,
    nodes: &[NodeId],
    force: bool,
) -> Result<Option<BTreeSet<NodeId>>, Refusal> {
    check_not_joint(members)?;
    nodes.iter().try_for_each(|id| check_member(members, *id))?;
    let target: BTreeSet<NodeId> = nodes.iter().copied().collect();
    if target == voters(members) {
        return Ok(None);
    }
    if !force || target.is_empty() {
        check_voters(&target, view)?;
        target.iter().try_for_each(|id| check_caught_up(*id, view))?;
    }
    // Without it the change could never commit, and would stop the old voters too.
    check_live_majority(&target, view)?;
    Ok(Some(target))
}

/// Returns the voters after replacing `old` with `new`; `None` if that has been done already.
pub(crate) fn replace(
    members: &Members,
    view: &LeaderView,
    old: NodeId,
    new: NodeId,
    force: bool,
) -> Result<Option<BTreeSet<NodeId>>, Refusal> {
    check_not_joint(members)?;
    check_member(members, new)?;
    let before = voters(members);
    if !members.nodes.contains_key(&old) && before.contains(&new) {
        return Ok(None);
    }
    check_member(members, old)?;
    if !before.contains(&old) {
        return Err(reject(RefusalKind::Invalid, format!("node {} is not a voter", old.0)));
    }
    if !force {
        check_caught_up(new, view)?;
    }
    let mut target = before;
    target.remove(&old);
    target.insert(new);
    if !force && number_of(old) == number_of(new) {
        // A node gets its own vote back even if the operator has forced an even number of voters.
        check_live_majority(&target, view)?;
    } else if !force {
        check_voters(&target, view)?;
    }
    Ok(Some(target))
}

/// Returns the id for a node that is being added, and whether it is a member already.
///
/// A member with the same number and peer address keeps its id, unless `disk_lost`. The number of a live node is never
/// given out again, whichever address the newcomer advertises: that would be a second host with a copy of its settings.
/// A replaced host gets its number back only from an operator, who adds it.
pub(crate) fn admit(
    members: &Members,
    view: &LeaderView,
    number: Option<u32>,
    peer: &str,
    disk_lost: bool,
) -> Result<(NodeId, bool), Refusal> {
    check_not_joint(members)?;
    if peer.is_empty() {
        return Err(reject(RefusalKind::Invalid, "the node's peer address is missing: expected HOST:PORT"));
    }
    let same = |info: &NodeInfo| info.peer == peer && number.is_none_or(|number| number == info.number);
    let listed = members.nodes.iter().rev().find(|(_, info)| same(info));
    if let Some((id, _)) = listed.filter(|_| !disk_lost) {
        return Ok((*id, true));
    }
    let number = match listed.map(|(_, info)| info.number).or(number) {
        Some(number) if (1..=NUMBER_MAX).contains(&number) => number,
        Some(number) => {
            let detail = format!("invalid node number {number}: expected 1 to {NUMBER_MAX}");
            return Err(reject(RefusalKind::Invalid, detail));
        }
        None => free_number(members, view)?,
    };
    let successor =
        members.nodes.iter().find(|(_, info)| info.number == number && replaced(info).any(|old| old == peer));
    if let Some((id, info)) = successor.filter(|_| disk_lost && listed.is_none()) {
        let detail = format!(
            "the host at {peer} was replaced by node {} at {}; stop it, or give it an unused number. To give it \
             that node's place, stop that node, and run `quorate cluster add --peer {} --number {number}`",
            id.0,
            info.peer,
            quorate_settings::shell_word(peer)
        );
        return Err(reject(RefusalKind::Invalid, detail));
    }
    let other = members.nodes.iter().find(|(id, info)| info.number == number && view.alive(**id));
    if let Some((id, info)) = other {
        let detail = format!(
            "node number {number} is in use by node {} at {}, which is running; choose another number, or \
             stop that node first",
            id.0, info.peer
        );
        return Err(reject(RefusalKind::Invalid, detail));
    }
    Ok((next_id(members, view, number), false))
}

fn replaced(info: &NodeInfo) -> impl Iterator<Item = &str> {
    info.labels.iter().filter(|(name, _)| name == REPLACES).map(|(_, address)| address.as_str())
}

/// Completes the info of a node that is admitted under `id`, with its number and the hosts that it replaces.
pub(crate) fn admitted(members: &Members, id: NodeId, info: NodeInfo) -> NodeInfo {
    let number = number_of(id);
    let former = members.nodes.values().rev().filter(|former| former.number == number);
    let addresses = former.flat_map(|former| [former.peer.as_str()].into_iter().chain(replaced(former)));
    let mut seen = BTreeSet::from([info.peer.as_str()]);
    let others = addresses.filter(|address| seen.insert(*address)).take(REPLACED_HOSTS_MAX);
    let labels = others.map(|address| (REPLACES.to_owned(), address.to_owned())).collect();
    NodeInfo { number, labels, ..info }
}

fn next_id(members: &Members, view: &LeaderView, number: u32) -> NodeId {
    let member = members.nodes.keys().filter(|id| number_of(**id) == number).max().copied();
    let ever = view.highest_ids.get(&number).copied();
    member.max(ever).map_or(first_id(number), rejoin_id)
}

fn free_number(members: &Members, view: &LeaderView) -> Result<u32, Refusal> {
    let taken = |number: &u32| {
        view.highest_ids.contains_key(number) || members.nodes.keys().any(|id| number_of(*id) == *number)
    };
    (1..=NUMBER_MAX)
        .find(|number| !taken(number))
        .ok_or_else(|| reject(RefusalKind::Invalid, "cannot assign a node number: all numbers are in use"))
}

/// Returns `(old, new)` for the members that rejoined with an empty disk and have yet to replace their former ids,
/// newest first. They may be voters already, if an operator has promoted them.
pub(crate) fn pending_replacements(members: &Members) -> Vec<(NodeId, NodeId)> {
    members.nodes.keys().rev().filter_map(|new| Some((former_voter(members, *new)?, *new))).collect()
}

/// The id under which a node voted before it lost its disk, for as long as that id still is a voter.
pub(crate) fn former_voter(members: &Members, node: NodeId) -> Option<NodeId> {
    voters(members).into_iter().find(|old| number_of(*old) == number_of(node) && *old < node)
}

/// Learners that stay learners until an operator promotes them: their number votes under no id.
pub(crate) fn unpromoted(members: &Members) -> BTreeSet<NodeId> {
    let voting: BTreeSet<u32> = voters(members).into_iter().map(number_of).collect();
    members.nodes.keys().copied().filter(|id| !voting.contains(&number_of(*id))).collect()
}

/// Says how to make learners voters. It names no promotion that would leave an even number of voters.
#[must_use]
pub fn promotion_advice(voters: usize, learners: &[u64]) -> String {
    let ids = Vec::from_iter(learners.iter().map(u64::to_string)).join(" ");
    if (voters + learners.len()).is_multiple_of(2) {
        "add or rejoin one more node and promote them together, because the number of voters must stay odd"
            .to_owned()
    } else {
        format!("run: quorate cluster promote {ids}")
    }
}

/// Returns the former ids of nodes that lost their disks. They no longer vote, and are to be removed.
pub(crate) fn obsolete_ids(members: &Members) -> BTreeSet<NodeId> {
    let voters = voters(members);
    let newest = |id: &NodeId| {
        members.nodes.keys().filter(|other| number_of(**other) == number_of(*id)).max().copied() == Some(*id)
    };
    members.nodes.keys().filter(|id| !voters.contains(id) && !newest(id)).copied().collect()
}

/// Returns `(old, new)` for the learners that were admitted in place of a voter, at its address. While `old` still
/// replies there, `new` cannot be running: it was a host with a copy of the voter's settings.
pub(crate) fn possible_copies(members: &Members) -> Vec<(NodeId, NodeId)> {
    let address = |id: &NodeId| members.nodes.get(id).map(|info| &info.peer);
    let mut pairs = pending_replacements(members);
    pairs.retain(|(old, new)| !members.is_voter(*new) && address(old) == address(new));
    pairs
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    #[test]
    fn a_removal_is_proven_by_nodes_without_which_there_is_no_quorum() {
        let is_proven = |members: &Members, numbers: &[u32]| {
            is_removal_proven(members, NodeId(3), &numbers.iter().copied().collect())
        };
        let three = members(&[1, 1002, 3], &[4]);
        assert!(!is_proven(&three, &[1]) && !is_proven(&three, &[1, 4, 5]) && is_proven(&three, &[1, 2]));
        let shrinking = Members { voters: vec![ids(&[1, 2, 3]), ids(&[1])], ..three };
        assert!(is_proven(&shrinking, &[1]) && !is_proven(&shrinking, &[2]));
        assert!(is_proven(&members(&[1], &[3]), &[1]));
        for rolled_back_or_empty in [members(&[3], &[]), Members::default()] {
            assert!(is_proven(&rolled_back_or_empty, &[1]) && !is_proven(&rolled_back_or_empty, &[]));
        }
    }

    pub(crate) fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().map(|id| NodeId(*id)).collect()
    }

    pub(crate) fn members(voting: &[u64], learning: &[u64]) -> Members {
        let nodes = voting.iter().chain(learning).map(|id| {
            let number = number_of(NodeId(*id));
            let info = NodeInfo { number, peer: format!("host{number}:1"), ..NodeInfo::default() };
            (NodeId(*id), info)
        });
        Members { voters: vec![ids(voting)], learners: ids(learning), nodes: nodes.collect() }
    }

    pub(crate) fn view(alive: &[(u64, u64)]) -> LeaderView {
        LeaderView {
            lag: alive.iter().map(|(id, lag)| (NodeId(*id), *lag)).collect(),
            ..LeaderView::default()
        }
    }

    fn kind<T: std::fmt::Debug>(result: Result<T, Refusal>) -> RefusalKind {
        result.expect_err("it is refused").kind
    }

    #[test]
    fn promotions_keep_the_number_of_voters_odd() {
        let members = members(&[1, 2, 3], &[4, 5]);
        let view = view(&[(1, 0), (2, 0), (3, 0), (4, 10), (5, 5000)]);
        let n = |id| NodeId(id);
        assert_eq!(kind(promote(&members, &view, &[n(4)], false)), RefusalKind::Unsafe);
        assert_eq!(kind(promote(&members, &view, &[n(4), n(5)], false)), RefusalKind::Busy);
        assert_eq!(promote(&members, &view, &[n(4), n(5)], true), Ok(Some(ids(&[1, 2, 3, 4, 5]))));
        assert_eq!(promote(&members, &view, &[n(2)], false), Ok(None));
        assert_eq!(kind(promote(&members, &view, &[n(9)], false)), RefusalKind::NotFound);
    }

    #[test]
    fn a_switchover_needs_new_voters_that_can_commit() {
        let members = members(&[1, 2, 3], &[4, 5, 6]);
        let to = |nodes: &[u64], alive: &[(u64, u64)], force| {
            switch_over(&members, &view(alive), &Vec::from_iter(ids(nodes)), force)
        };
        let all = [(1, 0), (2, 0), (3, 0), (4, 0), (5, 0), (6, 0)];
        assert_eq!(to(&[4, 5, 6], &all, false), Ok(Some(ids(&[4, 5, 6]))));
        assert_eq!(to(&[1, 2, 3], &all, false), Ok(None));
        assert_eq!(kind(to(&[4, 5], &all, false)), RefusalKind::Unsafe);
        assert_eq!(kind(to(&[], &all, true)), RefusalKind::Invalid);
        assert_eq!(kind(to(&[4, 5, 9], &all, true)), RefusalKind::NotFound);
        assert_eq!(kind(to(&[4, 5, 6], &all[..5], false)), RefusalKind::Busy);
        assert_eq!(to(&[4, 5, 6], &all[..5], true), Ok(Some(ids(&[4, 5, 6]))));
        assert_eq!(kind(to(&[4, 5, 6], &all[..4], true)), RefusalKind::Unsafe);
    }

    #[test]
    fn removals_keep_a_living_majority() {
        let members = members(&[1, 2, 3, 4, 5], &[]);
        let view = view(&[(1, 0), (2, 0), (3, 0)]);
        let n = |id| NodeId(id);
        assert_eq!(without(&members, &view, &[n(4), n(5)], false), Ok(Some(ids(&[1, 2, 3]))));
        assert_eq!(kind(without(&members, &view, &[n(1), n(2)], false)), RefusalKind::Unsafe);
        assert_eq!(kind(without(&members, &view, &[n(5)], false)), RefusalKind::Unsafe);
        assert_eq!(without(&members, &view, &[n(5)], true), Ok(Some(ids(&[1, 2, 3, 4]))));
        let all = [n(1), n(2), n(3), n(4), n(5)];
        assert_eq!(kind(without(&members, &view, &all, true)), RefusalKind::Invalid);
    }

    #[test]
    fn a_change_waits_for_the_one_before() {
        let mut joint = members(&[1, 2, 3], &[4]);
        joint.voters.push(ids(&[1, 2, 4]));
        assert_eq!(kind(promote(&joint, &view(&[]), &[NodeId(4)], true)), RefusalKind::Busy);
        assert_eq!(kind(admit(&joint, &view(&[]), None, "x:1", false)), RefusalKind::Busy);
    }

    #[test]
    fn a_node_that_lost_its_disk_gets_a_new_id_and_replaces_its_old_one() {
        let before = members(&[1, 2, 3], &[]);
        let alive = view(&[(1, 0), (2, 0)]);
        assert_eq!(admit(&before, &alive, Some(3), "host3:1", false), Ok((NodeId(3), true)));
        assert_eq!(admit(&before, &alive, Some(3), "host3:1", true), Ok((NodeId(1003), false)));
        let after = members(&[1, 2, 3], &[1003]);
        assert_eq!(pending_replacements(&after), [(NodeId(3), NodeId(1003))]);
        assert_eq!(obsolete_ids(&after), ids(&[]));
        let alive = view(&[(1, 0), (2, 0), (1003, 3)]);
        assert_eq!(replace(&after, &alive, NodeId(3), NodeId(1003), false), Ok(Some(ids(&[1, 2, 1003]))));
        let promoted = members(&[1, 2, 3, 1003], &[]);
        assert_eq!(pending_replacements(&promoted), [(NodeId(3), NodeId(1003))]);
        assert_eq!(replace(&promoted, &alive, NodeId(3), NodeId(1003), false), Ok(Some(ids(&[1, 2, 1003]))));
        let demoted = members(&[1, 2, 1003], &[3]);
        assert_eq!((pending_replacements(&demoted), obsolete_ids(&demoted)), (Vec::new(), ids(&[3])));
        let done = members(&[1, 2, 1003], &[]);
        assert_eq!(replace(&done, &alive, NodeId(3), NodeId(1003), false), Ok(None));
        let alive = view(&[(1, 0), (2, 0)]);
        assert_eq!(admit(&done, &alive, Some(3), "host3:1", true), Ok((NodeId(2003), false)));
    }

    #[test]
    fn a_lost_vote_comes_back_among_an_even_number_of_voters() {
        let members = members(&[1, 2, 3, 4], &[5, 1003, 1004]);
        assert_eq!(pending_replacements(&members), [(NodeId(4), NodeId(1004)), (NodeId(3), NodeId(1003))]);
        assert_eq!((former_voter(&members, NodeId(5)), unpromoted(&members)), (None, ids(&[5])));
        let alive = view(&[(1, 0), (2, 0), (5, 0), (1003, 0)]);
        let replaced = |new| replace(&members, &alive, NodeId(3), NodeId(new), false);
        assert_eq!(replaced(1003), Ok(Some(ids(&[1, 2, 4, 1003]))));
        assert_eq!(kind(replaced(5)), RefusalKind::Unsafe);
    }

    #[test]
    fn a_host_with_the_settings_of_a_running_node_does_not_replace_it() {
        let members = members(&[1, 2, 3], &[]);
        let copied = |view: &LeaderView| admit(&members, view, Some(2), "new:1", true);
        assert_eq!(kind(copied(&view(&[(1, 0), (2, 0), (3, 0)]))), RefusalKind::Invalid);
        assert_eq!(copied(&view(&[(1, 0), (3, 0)])), Ok((NodeId(1002), false)), "a new host for a dead one");
        let at_its_address = admit(&members, &view(&[(1, 0), (2, 0), (3, 0)]), Some(2), "host2:1", true);
        assert_eq!(kind(at_its_address), RefusalKind::Invalid);
    }

    #[test]
    fn ids_are_never_given_twice() {
        let members = members(&[1, 2, 3], &[]);
        let mut view = view(&[(1, 0), (2, 0), (3, 0)]);
        assert_eq!(admit(&members, &view, None, "new:1", false), Ok((NodeId(4), false)));
        view.highest_ids.insert(4, NodeId(1004));
        assert_eq!(admit(&members, &view, None, "new:1", false), Ok((NodeId(5), false)));
        assert_eq!(admit(&members, &view, Some(4), "new:1", false), Ok((NodeId(2004), false)));
        assert_eq!(kind(admit(&members, &view, Some(2), "new:1", false)), RefusalKind::Invalid);
        assert_eq!(kind(admit(&members, &view, Some(1000), "new:1", false)), RefusalKind::Invalid);
    }

    #[test]
    fn a_replaced_host_gets_its_number_back_only_from_an_operator() {
        let down = view(&[(1, 0), (2, 0)]);
        let enter = |members: &mut Members, peer: &str, joins: bool| {
            let (id, _) = admit(members, &down, Some(3), peer, joins)?;
            let info = admitted(members, id, NodeInfo { peer: peer.into(), ..NodeInfo::default() });
            members.nodes.insert(id, info);
            Ok::<_, Refusal>(id)
        };
        let mut members = members(&[1, 2, 3], &[]);
        enter(&mut members, "d:1", true).unwrap();
        assert!(enter(&mut members.clone(), "host3:1", true).is_ok(), "it is a member until the swap");
        // The replacement loses its disk, and is then replaced itself.
        for peer in ["d:1", "e:1"] {
            let new = enter(&mut members, peer, true).unwrap();
            members.nodes.retain(|id, info| *id == new || info.number != 3);
            assert_eq!(kind(enter(&mut members, "host3:1", true)), RefusalKind::Invalid);
        }
        assert_eq!(kind(enter(&mut members, "d:1", true)), RefusalKind::Invalid);
        assert_eq!(admit(&members, &down, None, "d:1", true), Ok((NodeId(4), false)));
        enter(&mut members, "d:1", false).unwrap();
        enter(&mut members, "d:1", true).unwrap();
    }
}
