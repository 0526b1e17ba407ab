//! The agreed time on one node, and how it goes on when the leader changes.
//!
//! The leader hands time out in the stamps of entries. Every node goes on with what the last stamp said, or
//! what it has asked since, so the next leader begins where the last leader was, and time neither leaps nor waits.
//!
//! ```text
//! leader   ──stamp─────────stamp──┐ dies, or hands over
//! another  ───────hears─────────hears──┴─begins──stamp──
//! ```
//!
//! What exists follows from the stamps alone: a key is there until an entry is applied whose stamp is at or after its
//! expiry. So a new leader has to be no earlier than the newest stamp in its log, and finds that there. What a node
//! *shows* of time between two stamps ([`ClusterClock::now`]) is its own idea of it, and decides nothing.
//!
//! After a full stop nobody knows how much time has passed. Then the voters' clocks tell, and time may leap ahead,
//! once, before anybody is served.
//!
//! Below feature level 3 reads go by a time that barriers tell, ahead of the stamps: see `older`.
//!
//! What it leaves to others: wall clocks, and the rate at which time is corrected ([`crate::host::clock`]); asking
//! other nodes, and when stamps are made ([`crate::replication::leader`]).
//!
//! Invariants: for any two times that have decided what exists, the one that did later (in real time) is not smaller.
//! What one node shows never runs backwards.
//!
//! Called by: the leader task, which also runs on nodes that do not lead; the barrier service; the peer service;
//! sessions, for what they show.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use quorate_keyspace::Millis;
use quorate_mutations::Mutation;
use quorate_raft::{LeaderId, Members, NodeId};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::host::clock::{APART_MAX, LeaderClock, SharedClock};
use crate::membership::rules;
use crate::replication::peers::ClockReport;

mod legacy;

/// After a full stop, how long the clocks of all voters are waited for where those that are known differ.
const CLOCKS_TIMEOUT: Duration = Duration::from_secs(3);
/// The same where they differ by little.
const CLOSE_CLOCKS_TIMEOUT: Duration = Duration::from_millis(1_200);
/// A node that has listened to stamps for so long has heard one when it was made, or has asked the leader. The
/// first ones after a start may have been in the log for a while.
const WARM_UP_DURATION: Duration = Duration::from_secs(2);
/// What this node tells of the time is what the clocks say, if they are no further from the agreed time than this.
const NEAR_CLOCKS_MS: i64 = 50;
/// How often it looks at the clocks for that.
const CLOCKS_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How much faster than this node's clock the leader's may run: by a sixteenth while it is corrected, and by an eighth if
/// the hosts' clocks differ as much as leases allow.
const LEADER_RATE_MAX: (u32, u32) = (6, 5);
/// The pause before a new leader tries again to begin.
const RETRY_BACKOFF: Duration = Duration::from_millis(1);

/// What a new leader finds in the log, once it has applied every entry of earlier terms.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Takeover {
    /// The state's clock.
    pub(crate) applied: Millis,
    /// The leader before.
    pub(crate) last: LeaderId,
    /// Whether that one has voted for this one: it was there a moment ago, and is worth asking.
    pub(crate) is_transfer: bool,
    /// Whether stamps alone decide what exists: from feature level [`level::EXPIRY_BY_LOG`] on.
    ///
    /// [`level::EXPIRY_BY_LOG`]: crate::membership::level::STAMPS_DECIDE
    pub(crate) expiry_by_log: bool,
}

/// What a node knows of the agreed time.
pub(crate) struct ClusterClock {
    wall: Arc<SharedClock>,
    /// The least that it can be: what the state's clock showed when this node started, and the time since.
    lower_bound: LeaderClock,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// None until a leader's stamp has been heard of since this start of the node.
    clock: Option<LeaderClock>,
    /// The leader whose time that is.
    follows: LeaderId,
    /// What was heard last, and when that began.
    last_observed: Option<Millis>,
    observing_since: Option<Instant>,
    /// The latest time that was shown.
    shown: Millis,
    /// What the leader's clock showed, and when it had been asked.
    leader_reading: Option<(Millis, Instant)>,
    /// What the clocks said when they were last looked at.
    clocks: Option<(Millis, Instant)>,
    /// While this node leads.
    leading: Option<LeaderTerm>,
    /// The last leadership in which this node handed out time, since this start.
    led: LeaderId,
    /// The last leader that has asked what time it is. No leader before it hands out any here.
    successor: LeaderId,
}

struct LeaderTerm {
    leader: LeaderId,
    /// What the clock showed at its beginning.
    began: Millis,
    members: watch::Receiver<Arc<Members>>,
    expiry_by_log: bool,
    /// The latest time that a barrier has told ahead of the stamps.
    read_time_max: Millis,
}

impl State {
    /// The clock, if this node leads in that term, and where it should go.
    fn clock_of(&mut self, term: u64, wall: &SharedClock) -> Option<(&mut LeaderClock, Option<Millis>)> {
        let office = self.leading.as_ref().filter(|office| office.leader.term == term)?;
        let others = rules::others_in_quorum(&office.members.borrow());
        let clock = self.clock.as_mut()?;
        let target = wall.slew_target(others, clock.now());
        Some((clock, target))
    }
}

impl ClusterClock {
    /// `applied` is the state's clock.
    pub(crate) fn new(wall: Arc<SharedClock>, applied: Millis) -> ClusterClock {
        ClusterClock {
            wall,
            lower_bound: LeaderClock::new_at(applied, Instant::now()),
            state: Mutex::default(),
        }
    }

    /// What time it is, to tell it, as far as this node has heard of it since its start. Never less than it has said before.
    ///
    /// A stamp has come some milliseconds late, and clients compare what they are told with clocks of their own. So where the
    /// clocks are right, it is their time.
    pub(crate) fn now(&self) -> Option<Millis> {
        let mut state = self.state.lock();
        let now = state.clock.as_ref()?.now();
        let seen = state.clocks.filter(|(_, at)| at.elapsed() < CLOCKS_POLL_INTERVAL);
        let (said, at) = seen.unwrap_or_else(|| (self.wall.clamp_to_median(now), Instant::now()));
        state.clocks = Some((said, at));
        // A clock that shows whole milliseconds is half of one behind.
        let since = (at.elapsed() + Duration::from_micros(500)).as_millis() as i64;
        let clocks = Millis(said.0.saturating_add(since));
        let is_near = clocks.0.saturating_sub(now.0).saturating_abs() <= NEAR_CLOCKS_MS;
        state.shown = state.shown.max(if is_near { clocks } else { now });
        Some(state.shown)
    }

    /// Hears what the leader's clock showed after it had been asked.
    pub(crate) fn record_leader_reading(&self, time: Millis, requested: Instant) {
        self.state.lock().leader_reading = Some((time, requested));
    }

    /// What the clock of the leader that was asked last shows by now, or a little more: as much as it can have been ahead of
    /// this node's.
    pub(crate) fn leader_upper_bound(&self) -> Option<Millis> {
        let (time, asked) = self.state.lock().leader_reading?;
        let since = (asked.elapsed() * LEADER_RATE_MAX.0 / LEADER_RATE_MAX.1).as_millis() as i64 + 1;
        Some(Millis(time.0.saturating_add(since)))
    }

    /// The time for an entry's stamp, if this node hands it out in that term.
    pub(crate) fn next_timestamp(&self, term: u64) -> Option<Millis> {
        let mut state = self.state.lock();
        let (clock, target) = state.clock_of(term, &self.wall)?;
        Some(clock.stamp(target))
    }

    /// How long until a stamp that is made then says `due`, or later, on the leader.
    pub(crate) fn until(&self, due: Millis) -> Duration {
        let state = self.state.lock();
        let now = state.clock.as_ref().map_or(Millis(0), LeaderClock::now);
        Duration::from_millis(u64::try_from(due.since(now)).unwrap_or(0))
    }

    /// The least time to read at that goes with a barrier, if this node hands out time in that term; `applied` looks at
    /// the state's clock.
    pub(crate) fn read_time(&self, term: u64, applied: impl FnOnce() -> Millis) -> Option<Millis> {
        let mut state = self.state.lock();
        let applied = applied();
        let office = state.leading.as_ref().filter(|office| office.leader.term == term)?;
        if !office.expiry_by_log {
            return state.legacy_read_time(term, applied, &self.wall);
        }
        // Until the first stamp is applied, reads would be answered from before a stop of all nodes.
        (office.began <= applied || Mutation::EarlierTerm.is_on())
            .then_some(applied.max(office.read_time_max))
    }

    /// Hears of a stamp that the present leader has made, or of what another node knows. The same stamp is heard once:
    /// after it time goes on.
    pub(crate) fn observe(&self, time: Millis) {
        let mut state = self.state.lock();
        if state.last_observed.replace(time) == Some(time) {
            return;
        }
        state.observing_since.get_or_insert_with(Instant::now);
        match &mut state.clock {
            Some(clock) => clock.observe(time),
            None => state.clock = Some(LeaderClock::new_at(time, Instant::now())),
        }
    }

    /// Hears what the leader's clock showed a moment ago, where no stamp tells of it.
    pub(crate) fn observe_probe(&self, time: Millis) {
        let mut state = self.state.lock();
        if let State { clock: Some(clock), leading: None, .. } = &mut *state {
            clock.observe(time);
        }
    }

    /// Goes by the time of the leader that has made this stamp, if that is a new one. It may have begun a little behind, as
    /// stamps reached it late. A node that stayed ahead of it would shorten the life of its keys when it leads itself.
    pub(crate) fn follow(&self, leader: LeaderId, stamp: Millis) {
        let mut state = self.state.lock();
        if leader <= state.follows {
            return;
        }
        state.follows = leader;
        if let Some(clock) = &mut state.clock {
            // A stamp that is further behind has been lying about.
            let least = Millis(clock.now().0.saturating_sub(APART_MAX.as_millis() as i64));
            *clock = LeaderClock::new_at(stamp.max(least), Instant::now());
        }
    }

    /// Answers a node that leads now: what this one knows, once it hands out nothing more as an earlier leader.
    pub(crate) fn report_to(&self, successor: LeaderId) -> Option<ClockReport> {
        let mut state = self.state.lock();
        state.successor = successor.max(state.successor);
        if state.leading.as_ref().is_some_and(|office| office.leader < successor) {
            state.leading = None;
        }
        let time = state.clock.as_ref()?.now();
        Some(ClockReport { time, led: state.led.term })
    }

    /// This node leads no more.
    pub(crate) fn step_down(&self) {
        self.state.lock().leading = None;
    }

    /// Whether this node hands out time.
    pub(crate) fn is_leading(&self) -> bool {
        self.state.lock().leading.is_some()
    }

    /// Begins to hand out time as a new leader that has applied every entry of earlier terms; `ask` asks another node
    /// what it [tells](ClusterClock::tell), for a bounded time.
    pub(crate) async fn take_over<A: Future<Output = Option<ClockReport>>>(
        &self,
        leader: LeaderId,
        takeover: Takeover,
        members: watch::Receiver<Arc<Members>>,
        query: impl Fn(NodeId) -> A,
    ) {
        let voters = rules::voters(&members.borrow());
        let others = voters.iter().copied().filter(|node| node.0 != leader.node);
        // Who has just started asks the others. Who has heard the last leader's stamps needs nobody, but for `older`.
        // But they came late, and leaders that follow each other quickly would lose most of their time that way.
        let is_sure = self.is_warmed_up();
        let knows_better = |node: NodeId| takeover.is_transfer && node.0 == takeover.last.node;
        let asked = others
            .filter(|node| !is_sure || knows_better(*node) || self.must_query(*node, takeover))
            .map(|node| {
                let answer = query(node);
                async move { (node.0, answer.await) }
            });
        let mut answers: FuturesUnordered<_> = asked.collect();
        // One of them may be dead and say nothing. Only `older` needs the word of a certain one.
        let mut missing = rules::others_in_quorum(&members.borrow());
        let mut has_report = takeover.expiry_by_log;
        while let Some((node, word)) = answers.next().await {
            let Some(word) = word else { continue };
            has_report |= takeover.last == LeaderId { term: word.led, node };
            self.observe(word.time);
            missing = missing.saturating_sub(1);
            if missing == 0 && takeover.expiry_by_log {
                break;
            }
        }
        if self.now().is_none() {
            let others = (rules::others_in_quorum(&members.borrow()), voters.len().saturating_sub(1));
            self.resume(takeover.applied, others).await;
        }
        while let Err(early) = self.begin(leader, takeover, has_report, &members) {
            tokio::time::sleep(early).await;
        }
    }

    /// Whether this node has heard what time it is from a leader that made a stamp then, or was one itself.
    fn is_warmed_up(&self) -> bool {
        let state = self.state.lock();
        state.led != LeaderId::default()
            || state.observing_since.is_some_and(|since| since.elapsed() >= WARM_UP_DURATION)
    }

    /// Goes on after a stop of all nodes, once the clocks are known: of so many other voters, and of all others where
    /// those differ. `applied` is the state's clock.
    ///
    /// At least as much time has passed as this node runs. Where the clocks are ahead of that, keys have expired
    /// meanwhile. Where they are behind, time goes on from where it was, so that what is set from now on lasts its
    /// time.
    async fn resume(&self, applied: Millis, (quorum, all): (usize, usize)) {
        // A node that has just started knows its own clock alone, and that may be the wrong one.
        self.wall.until_sampled(quorum).await;
        let soon = Instant::now() + CLOSE_CLOCKS_TIMEOUT;
        if tokio::time::timeout(CLOCKS_TIMEOUT, self.wall.until_certain(all, APART_MAX)).await.is_err() {
            tracing::warn!(
                "the voters' clocks disagree and some have not reported; cluster time may lag behind"
            );
        }
        // Of two clocks the earlier one is taken. By as much as that is wrong, the next stop of all nodes would shorten
        // the life of keys.
        let near = Duration::from_millis(NEAR_CLOCKS_MS.unsigned_abs());
        let _one_is_missing = tokio::time::timeout_at(soon, self.wall.until_certain(all, near)).await;
        let mut clock = self.lower_bound;
        // That stamp may have arrived a moment ago, however long this node runs.
        clock.raise(applied.max(self.wall.median_range().0));
        self.state.lock().clock.get_or_insert(clock);
    }

    /// # Errors
    /// An earlier leader may have told a later time: try again after this while.
    fn begin(
        &self,
        leader: LeaderId,
        takeover: Takeover,
        has_report: bool,
        members: &watch::Receiver<Arc<Members>>,
    ) -> Result<(), Duration> {
        let mut state = self.state.lock();
        let State { clock: Some(clock), led, successor, .. } = &mut *state else { return Err(RETRY_BACKOFF) };
        if leader < *successor {
            // This node will soon hear that it leads no more.
            return Err(RETRY_BACKOFF);
        }
        let others = rules::others_in_quorum(&members.borrow());
        let began = clock.stamp(self.wall.slew_target(others, clock.now())).max(takeover.applied);
        if !has_report && *led != takeover.last {
            legacy::check_past_grant(began, takeover)?;
        }
        clock.raise(began);
        *led = leader;
        state.follows = leader;
        let (members, stamps_decide) = (members.clone(), takeover.expiry_by_log);
        state.leading = Some(LeaderTerm {
            leader,
            began,
            members,
            expiry_by_log: stamps_decide,
            read_time_max: Millis(0),
        });
        Ok(())
    }

    /// How many milliseconds the known wall clocks are ahead of the agreed time: the voters', and this node's own.
    pub(crate) fn clocks_ahead(&self, me: NodeId) -> BTreeMap<NodeId, i64> {
        self.now().map(|now| self.wall.ahead_of(now, me)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
