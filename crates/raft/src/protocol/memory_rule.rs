//! The leader's side of `acknowledge = memory`, and the argument for its safety. `tests/model/` has a model of it.
//!
//! An entry is committed when a majority has it on disk, as in Raft, or by the *memory rule*: when all voters hold it.
//! Both rules always run, so a slow or dead voter needs no detection. A follower sends a *receipt* when an entry enters
//! its in-memory log, and its usual response after the fsync. Once all receipts are in, the entry is *released*: the
//! replication streams report it to openraft as acknowledged.
//!
//! # Only a crash of all voters loses an entry
//!
//! - A voter gives a receipt only while its durable vote is for this leader, so before it votes in a later term.
//! - A receipt counts only while the voter's marker file is durable. A voter that restarts with it is in doubt
//!   ([`super::doubt`]). So each voter has the entry or knows that it may have lost it.
//! - A voter that is not in doubt votes for no candidate that lacks the entry, and a candidate needs the vote of one.
//!   If there is none, it needs all votes, and reports that writes may be lost.
//!
//! # What is lost is a bounded suffix
//!
//! - The rule is used only after an entry of this term is on a majority of disks. So every later leader has the log up
//!   to the [durable commit index](super::commit_index), and earlier terms are never affected.
//! - The same holds for the last membership entry. A candidate therefore needs votes from the voters that gave the
//!   receipts, or has a later membership entry and all entries before it.
//! - The rule is suspended while a released entry has lacked a majority of disks for [`MEMORY_COMMIT_BOUND`].

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

use quorate_mutations::Mutation;
use quorate_storage::{LeaderId, LogId, NodeId};

/// Entries that are committed, but not on a majority of disks, were all committed within this time.
pub const MEMORY_COMMIT_BOUND: Duration = Duration::from_millis(100);
/// When a voter lags this long, the leader stops requesting receipts, so that the others remove their markers.
const LAG_MAX: Duration = Duration::from_millis(500);
/// When the disks have committed this many entries in a row, fsyncs are no longer delayed.
const DISK_COMMITS_MAX: u64 = 8;
/// Fsyncs are delayed after this many releases. Until then the disks compete without a handicap.
const STREAK_MIN: u32 = 8;
/// The streak restarts at this length, because the delay itself may be why the disks lose.
const STREAK_MAX: u32 = 1024;
/// With fewer voters, a majority needs the leader's disk.
const VOTERS_MIN: usize = 3;

/// What a node has confirmed about an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Confirmation {
    /// It has received the entry, but would not notice losing it.
    Received,
    /// It has the entry in memory, and its marker on disk.
    Held,
    /// It has the entry on disk.
    Durable,
}

/// The confirmations of one leader's term.
#[derive(Debug, Default)]
pub(crate) struct MemoryRule {
    leader: LeaderId,
    /// Empty unless this node leads and the configuration is not joint.
    voters: Vec<NodeId>,
    /// The index of the membership entry that names `voters`.
    voters_index: u64,
    /// The last membership entry that this leader has appended; `voters` follows it with a delay.
    membership_index: u64,
    nodes: BTreeMap<NodeId, Progress>,
    /// The last entry of this term that is on a majority of disks; 0 if none.
    durable: u64,
    released: u64,
    /// The number of releases since the disks last committed [`DISK_COMMITS_MAX`] entries in a row.
    streak: u32,
    /// The releases above `durable`, with their times. The replication window bounds their number.
    exposed: VecDeque<(u64, Instant)>,
    /// An entry that some voter has not received, and since when another one has it.
    straggling: Option<(u64, Instant)>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    received: u64,
    held: u64,
    durable: Option<LogId>,
}

impl MemoryRule {
    /// Resets the state for a later leader. Returns false for an earlier one, whose streams may still be running.
    fn enter_term(&mut self, leader: LeaderId) -> bool {
        if self.leader < leader {
            *self = Self { leader, ..Self::default() };
        }
        self.leader == leader
    }

    /// Sets the voters of the membership entry at `index`: none if it is joint, or if this node does not lead.
    pub(crate) fn set_voters(&mut self, leader: LeaderId, index: u64, voters: Vec<NodeId>, now: Instant) {
        assert!(voters.is_sorted_by(|a, b| a < b), "the voters are unsorted or repeated: {voters:?}");
        if self.enter_term(leader) {
            (self.voters, self.voters_index) = (voters, index);
            self.advance(now);
        }
    }

    /// Records a membership entry. Must be called before any node confirms it.
    pub(crate) fn appended_membership(&mut self, id: LogId) {
        if self.enter_term(id.leader) && !Mutation::MembershipInMemory.is_on() {
            self.membership_index = id.index;
        }
    }

    /// Records what `node` has confirmed to `leader` about the entries up to `id`.
    pub(crate) fn confirm(
        &mut self,
        leader: LeaderId,
        node: NodeId,
        id: LogId,
        what: Confirmation,
        now: Instant,
    ) {
        if !self.enter_term(leader) {
            return;
        }
        let progress = self.nodes.entry(node).or_default();
        progress.received = progress.received.max(id.index);
        if what >= Confirmation::Held {
            progress.held = progress.held.max(id.index);
        }
        if what == Confirmation::Durable {
            progress.durable = progress.durable.max(Some(id));
        }
        assert!(progress.held <= progress.received, "a node holds more than it has received: {progress:?}");
        assert!(
            progress.durable.is_none_or(|id| id.index <= progress.held),
            "a node has more on disk than it holds: {progress:?}"
        );
        self.advance(now);
    }

    fn advance(&mut self, now: Instant) {
        if !self.has_current_voters() {
            return;
        }
        let of_this_term = |id: &LogId| id.leader == self.leader;
        let durable = self.majority(|node| node.durable.filter(of_this_term).map_or(0, |id| id.index));
        self.durable = self.durable.max(durable);
        while self.exposed.pop_front_if(|(index, _)| *index <= self.durable).is_some() {}

        let received = self.all(|node| node.received);
        let newest = self.of_voters(|node| node.received).max().unwrap_or_default();
        self.straggling.take_if(|(index, _)| *index <= received);
        if received < newest {
            self.straggling.get_or_insert((newest, now));
        }

        let held = match Mutation::MajorityOfReceipts.is_on() {
            false => self.all(|node| node.held),
            true => self.majority(|node| node.held),
        };
        let is_within_bound = self.exposed.front().is_none_or(|(_, at)| now - *at < MEMORY_COMMIT_BOUND)
            || Mutation::BoundIgnored.is_on();
        if held > self.released.max(self.durable) && is_within_bound && self.is_applicable() {
            self.release(held, now);
        } else if self.durable >= self.released + DISK_COMMITS_MAX {
            self.streak = 0;
        }
        assert_eq!(
            self.exposed.back().map(|(index, _)| *index),
            (self.released > self.durable).then_some(self.released),
            "the timed commits in memory do not match those beyond the durable index {}",
            self.durable
        );
    }

    /// Commits the entries up to `index`. The assertions are the premises of the safety argument.
    fn release(&mut self, index: u64, now: Instant) {
        let is_held_by_all = self.of_voters(|node| node.held).all(|held| held >= index);
        assert!(
            is_held_by_all || Mutation::MajorityOfReceipts.is_on(),
            "entry {index} commits in memory, but the voters hold only {:?}",
            self.of_voters(|node| node.held).collect::<Vec<_>>()
        );
        assert!(
            self.voters.len() >= VOTERS_MIN,
            "entry {index} commits in memory with too few voters: {:?}",
            self.voters
        );
        assert!(
            self.durable > 0,
            "entry {index} commits in memory before any of {:?} is on a majority of disks",
            self.leader
        );
        assert!(
            self.durable >= self.membership_index,
            "entry {index} commits in memory, but the membership entry {} is beyond the durable index {}",
            self.membership_index,
            self.durable
        );
        assert!(
            index > self.released,
            "the commit in memory does not advance: {index} after {}",
            self.released
        );
        self.released = index;
        self.exposed.push_back((index, now));
        self.streak = (self.streak + 1) % STREAK_MAX;
    }

    fn has_current_voters(&self) -> bool {
        !self.voters.is_empty() && self.voters_index >= self.membership_index
    }

    fn is_applicable(&self) -> bool {
        let is_membership_durable = self.durable >= self.voters_index || Mutation::MembershipInMemory.is_on();
        self.has_current_voters()
            && self.voters.len() >= VOTERS_MIN
            && self.voters.contains(&NodeId(self.leader.node))
            && self.durable > 0
            && is_membership_durable
    }

    fn of_voters(&self, index: impl Fn(Progress) -> u64 + Clone) -> impl Iterator<Item = u64> + Clone {
        self.voters.iter().map(move |voter| index(self.nodes.get(voter).copied().unwrap_or_default()))
    }

    /// Returns the highest index that all voters have reached.
    fn all(&self, index: impl Fn(Progress) -> u64 + Clone) -> u64 {
        self.of_voters(index).min().unwrap_or_default()
    }

    /// Returns the highest index that a majority has reached.
    fn majority(&self, index: impl Fn(Progress) -> u64 + Clone) -> u64 {
        let indexes = self.of_voters(index);
        let is_reached =
            |index: &u64| indexes.clone().filter(|other| other >= index).count() > self.voters.len() / 2;
        indexes.clone().filter(is_reached).max().unwrap_or_default()
    }

    /// Returns whether the voters should give `leader` receipts that count.
    pub(crate) fn is_wanted(&self, leader: LeaderId, now: Instant) -> bool {
        self.leader == leader
            && self.is_applicable()
            && self.straggling.is_none_or(|(_, at)| now - at < LAG_MAX)
    }

    /// Returns whether commits have recently not waited for the disks, so that fsyncs may be delayed to save CPU time.
    pub(crate) fn is_ahead_of_disks(&self) -> bool {
        self.streak >= STREAK_MIN
    }

    /// Returns whether `node` is known to be a voter of `leader`.
    pub(crate) fn is_voter(&self, leader: LeaderId, node: NodeId) -> bool {
        self.leader == leader && self.voters.contains(&node)
    }

    /// Returns the last entry that the memory rule has committed for `leader`; 0 if none.
    pub(crate) fn released(&self, leader: LeaderId) -> u64 {
        if self.leader == leader { self.released } else { 0 }
    }

    pub(crate) fn leader(&self) -> LeaderId {
        self.leader
    }

    /// Returns the last released entry, and the last entry on a majority of disks.
    pub(crate) fn indexes(&self) -> (u64, u64) {
        (self.released, self.durable)
    }

    /// Returns the last entry that `node` has confirmed to `leader` as durable.
    pub(crate) fn durable_on(&self, leader: LeaderId, node: NodeId) -> Option<LogId> {
        self.nodes.get(&node).filter(|_| self.leader == leader)?.durable
    }
}

#[cfg(test)]
mod tests {
    use super::{Confirmation::*, *};

    const LEADER: LeaderId = LeaderId { term: 2, node: 1 };

    fn id(index: u64) -> LogId {
        LogId { leader: LEADER, index }
    }

    fn confirm(
        rule: &mut MemoryRule,
        nodes: &[u64],
        index: u64,
        what: Confirmation,
        now: Instant,
    ) -> (u64, u64) {
        nodes.iter().for_each(|node| rule.confirm(LEADER, NodeId(*node), id(index), what, now));
        rule.indexes()
    }

    /// Returns a rule whose first entry, at index 5, is on a majority of disks.
    fn established(voters: &[u64], now: Instant) -> MemoryRule {
        let mut rule = MemoryRule::default();
        rule.set_voters(LEADER, 0, voters.iter().copied().map(NodeId).collect(), now);
        confirm(&mut rule, voters, 5, Durable, now);
        rule
    }

    #[test]
    fn an_entry_is_released_when_all_voters_hold_it() {
        let now = Instant::now();
        let mut rule = established(&[1, 2, 3], now);
        assert_eq!(confirm(&mut rule, &[1, 2, 4], 6, Held, now), (0, 5), "node 4 is a learner");
        assert_eq!(confirm(&mut rule, &[3], 6, Received, now), (0, 5), "it has no marker");
        assert_eq!(confirm(&mut rule, &[3], 7, Held, now), (6, 5));
        assert_eq!(confirm(&mut rule, &[2], 7, Durable, now), (6, 5));
        assert_eq!(confirm(&mut rule, &[1], 7, Durable, now), (6, 7), "the disks were first");
    }

    #[test]
    fn a_term_begins_on_disk() {
        let (mut rule, now) = (MemoryRule::default(), Instant::now());
        rule.set_voters(LEADER, 0, [1, 2, 3].map(NodeId).into(), now);
        for node in 1..=3 {
            rule.confirm(LEADER, NodeId(node), LogId::new(1, 3, 4), Durable, now);
        }
        assert!(!rule.is_wanted(LEADER, now));
        assert_eq!(confirm(&mut rule, &[1, 2, 3], 6, Held, now), (0, 0));
        assert_eq!(confirm(&mut rule, &[2, 3], 5, Durable, now), (6, 5));

        let later = LeaderId { term: 4, node: 1 };
        rule.set_voters(later, 0, [1, 2, 3].map(NodeId).into(), now);
        assert_eq!(confirm(&mut rule, &[1, 2, 3], 9, Durable, now), (0, 0), "an earlier term's streams");
    }

    #[test]
    fn a_membership_entry_is_committed_on_disk() {
        let now = Instant::now();
        let mut rule = established(&[1, 2, 3], now);
        rule.appended_membership(id(6));
        assert_eq!(confirm(&mut rule, &[1, 2, 3], 7, Held, now), (0, 5));
        rule.set_voters(LEADER, 6, [1, 2, 3].map(NodeId).into(), now);
        assert_eq!(rule.indexes(), (0, 5));
        assert_eq!(confirm(&mut rule, &[1, 2], 6, Durable, now), (7, 6));
    }

    #[test]
    fn the_rule_needs_three_voters_including_the_leader() {
        let now = Instant::now();
        for voters in [&[1, 2][..], &[2, 3, 4]] {
            let mut rule = established(voters, now);
            assert_eq!(confirm(&mut rule, &[1, 2, 3, 4], 6, Held, now), (0, 5));
            assert!(!rule.is_wanted(LEADER, now));
        }
    }

    #[test]
    fn slow_disks_suspend_the_rule() {
        let now = Instant::now();
        let mut rule = established(&[1, 2, 3], now);
        assert_eq!(confirm(&mut rule, &[1, 2, 3], 6, Held, now), (6, 5));
        assert_eq!(confirm(&mut rule, &[1, 2, 3], 7, Held, now + MEMORY_COMMIT_BOUND / 2), (7, 5));
        let now = now + MEMORY_COMMIT_BOUND;
        assert_eq!(confirm(&mut rule, &[1, 2, 3], 8, Held, now), (7, 5));
        assert_eq!(confirm(&mut rule, &[1, 2], 6, Durable, now), (8, 6));
    }

    #[test]
    fn fsyncs_are_not_delayed_while_the_disks_commit() {
        let now = Instant::now();
        let mut rule = established(&[1, 2, 3], now);
        let last = 5 + u64::from(STREAK_MIN);
        for index in 6..=last {
            assert!(!rule.is_ahead_of_disks());
            confirm(&mut rule, &[1, 2, 3], index, Held, now);
        }
        confirm(&mut rule, &[1, 2], last + 1, Durable, now);
        assert!(rule.is_ahead_of_disks());
        confirm(&mut rule, &[1, 2], last + DISK_COMMITS_MAX, Durable, now);
        assert!(!rule.is_ahead_of_disks());
        confirm(&mut rule, &[1, 2, 3], last + DISK_COMMITS_MAX + 1, Held, now);
        assert!(!rule.is_ahead_of_disks(), "one slow fsync is no streak");
    }

    #[test]
    fn the_disks_regularly_compete_without_a_delay() {
        let now = Instant::now();
        let mut rule = established(&[1, 2, 3], now);
        let undelayed = (6..).take(3 * STREAK_MAX as usize).filter(|index| {
            confirm(&mut rule, &[1, 2, 3], *index, Held, now);
            !rule.is_ahead_of_disks()
        });
        assert_eq!(undelayed.count(), 3 * STREAK_MIN as usize);
    }

    #[test]
    fn receipts_are_not_wanted_while_a_voter_lags() {
        let now = Instant::now();
        let mut rule = established(&[1, 2, 3], now);
        assert!(rule.is_wanted(LEADER, now + LAG_MAX), "an idle voter does not lag");
        confirm(&mut rule, &[1, 2], 6, Durable, now);
        assert!(rule.is_wanted(LEADER, now) && !rule.is_wanted(LEADER, now + LAG_MAX));
        confirm(&mut rule, &[3], 6, Durable, now + LAG_MAX);
        assert!(rule.is_wanted(LEADER, now + LAG_MAX));
    }
}
