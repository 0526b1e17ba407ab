//! Cluster time on one node, and its continuity across leader changes.
//!
//! The leader publishes cluster time in entry timestamps. Every node extrapolates from the last timestamp, or from a
//! later reading of the leader's clock. So the next leader starts where the last one was, and time neither jumps nor
//! stalls.
//!
//! ```text
//! leader    ──timestamp────timestamp──┐ dies, or transfers leadership
//! follower  ─────observes─────observes┴─takes over──timestamp──
//! ```
//!
//! Expiry follows the timestamps alone: a key exists until an entry is applied whose timestamp is at or after its
//! expiry. A new leader therefore only has to start at or after the newest timestamp in its log. The time that a node
//! *reports* between timestamps ([`ClusterClock::now`]) is an estimate and decides nothing.
//!
//! After all nodes have stopped, the elapsed time is unknown. The voters' wall clocks ([`crate::host::clock`]) then
//! decide, and time may jump forward once, before any client is served.
//!
//! Invariants: of two times that have decided expiry, the later one in real time is not smaller. The time that one node
//! reports never runs backwards.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::{Mutex, MutexGuard};
use quorate_keyspace::Millis;
use quorate_mutations::Mutation;
use quorate_raft::{LeaderId, Members, NodeId};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::host::clock::{APART_MAX, LeaderClock, SharedClock, SlewTarget};
use crate::membership::rules;
use crate::replication::peers::ClockReport;

/// After a full stop, how long to wait for all voters' clocks if the known ones disagree.
const CLOCKS_TIMEOUT: Duration = Duration::from_secs(3);
/// The same if they disagree only slightly.
const CLOSE_CLOCKS_TIMEOUT: Duration = Duration::from_millis(1_200);
/// After observing timestamps for this long, a node has seen a fresh one or has queried the leader. The first ones
/// after a start may be old log entries.
const WARM_UP_DURATION: Duration = Duration::from_secs(2);
/// The node reports the wall clocks' time if that is at most this far from cluster time.
const NEAR_CLOCKS_MS: i64 = 50;
/// How often it compares its own wall clock with the others for that.
const CLOCKS_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How much faster than this node's clock the leader's may run: 1/16 for slewing, plus the 1/8 drift that leases allow.
const LEADER_RATE_MAX: (u32, u32) = (6, 5);
const RETRY_BACKOFF: Duration = Duration::from_millis(1);

/// A new leader's inputs for taking over cluster time, once it has applied every entry of earlier terms.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TermStart {
    /// The newest applied timestamp.
    pub(crate) applied: Millis,
    /// The previous leader.
    pub(crate) last: LeaderId,
    /// Whether the previous leader voted for this one, so that it was alive a moment ago and is worth querying.
    pub(crate) is_transfer: bool,
}

/// A node's view of cluster time.
pub(crate) struct ClusterClock {
    wall: Arc<SharedClock>,
    /// A lower bound: the newest applied timestamp when this node started, plus its uptime.
    lower_bound: LeaderClock,
    state: Mutex<State>,
    /// The origin of the monotonic times below, which are in microseconds. Reads load them without the lock.
    epoch: Instant,
    /// What [`ClusterClock::now`] returns until `shown_until`.
    shown_ms: AtomicI64,
    shown_until: AtomicI64,
    /// The last reading of the leader's clock, turned back to the epoch at [`LEADER_RATE_MAX`]; `i64::MIN` without one.
    leader_micros_at_epoch: AtomicI64,
}

#[derive(Default)]
struct State {
    /// `None` until this incarnation has observed a leader's timestamp.
    clock: Option<LeaderClock>,
    /// The leader whose time `clock` follows.
    follows: LeaderId,
    /// The last observed time, and when the first one was observed.
    last_observed: Option<Millis>,
    observing_since: Option<Instant>,
    /// The latest time that was reported, in microseconds.
    shown_micros: i64,
    /// The host's time in suspension that `clock` includes.
    suspended: Duration,
    /// The milliseconds by which this node's wall clock is ahead of the others, and when that was measured.
    wall_error: Option<(i64, Instant)>,
    /// Set while this node publishes time as the leader.
    leading: Option<LeaderTerm>,
    /// The last term in which this incarnation published time.
    led: LeaderId,
    /// The newest leader that has queried this node's time. The node publishes none for an earlier term.
    successor: LeaderId,
}

struct LeaderTerm {
    leader: LeaderId,
    /// The cluster time at the start of the term.
    began: Millis,
    members: watch::Receiver<Arc<Members>>,
}

impl State {
    /// Returns the clock and its slew target, if this node publishes time in `term`.
    fn clock_of(&mut self, term: u64, wall: &SharedClock) -> Option<(&mut LeaderClock, Option<SlewTarget>)> {
        let leading = self.leading.as_ref().filter(|leading| leading.leader.term == term)?;
        let others = rules::others_in_quorum(&leading.members.borrow());
        Some((self.clock.as_mut()?, wall.slew_target(others)))
    }

    /// Advances the clock by the time for which the host was suspended since the last call.
    fn count_suspension(&mut self, wall: &SharedClock) {
        let total = wall.suspended();
        let missed = total - std::mem::replace(&mut self.suspended, total);
        if let Some(clock) = &mut self.clock {
            clock.skip(missed);
        }
    }
}

/// Returns by how much a leader's clock may advance in this many microseconds.
#[inline]
fn at_leader_rate(micros: i64) -> i64 {
    micros * i64::from(LEADER_RATE_MAX.0) / i64::from(LEADER_RATE_MAX.1)
}

impl ClusterClock {
    /// `applied` is the newest applied timestamp.
    pub(crate) fn new(wall: Arc<SharedClock>, applied: Millis) -> ClusterClock {
        ClusterClock {
            wall,
            lower_bound: LeaderClock::new_at(applied, Instant::now()),
            state: Mutex::default(),
            epoch: Instant::now(),
            shown_ms: AtomicI64::new(0),
            shown_until: AtomicI64::new(0),
            leader_micros_at_epoch: AtomicI64::new(i64::MIN),
        }
    }

    /// Locks the state, with a clock that includes any suspension of the host.
    fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        state.count_suspension(&self.wall);
        state
    }

    /// Returns the time to report to clients, once this incarnation has observed one. It never decreases.
    pub(crate) fn now(&self) -> Option<Millis> {
        Some(Millis(self.now_micros()?.div_euclid(1000)))
    }

    /// Like [`ClusterClock::now`], in microseconds.
    ///
    /// Timestamps arrive a few milliseconds late, and clients compare the result with their own clocks. So while the
    /// wall clocks are right, this is their time.
    pub(crate) fn now_micros(&self) -> Option<i64> {
        let mut state = self.state.lock();
        self.micros_at(&mut state, Instant::now())
    }

    fn micros_at(&self, state: &mut State, at: Instant) -> Option<i64> {
        let estimate = state.clock.as_ref()?.micros_at(at);
        let known = state.wall_error.filter(|(_, measured)| at - *measured < CLOCKS_POLL_INTERVAL);
        let measure = || (self.wall.wall_error_ms(Millis(estimate / 1000)), at);
        let (error_ms, _) = *state.wall_error.insert(known.unwrap_or_else(measure));
        let mut now = self.wall.wall_micros().saturating_sub(error_ms.saturating_mul(1000));
        if now.abs_diff(estimate) > NEAR_CLOCKS_MS.unsigned_abs() * 1000 {
            // Every read calls this, so only a distant wall clock makes it look for a suspension.
            state.count_suspension(&self.wall);
            now = state.clock.as_ref()?.micros_at(at);
        }
        state.shown_micros = state.shown_micros.max(now);
        Some(state.shown_micros)
    }

    /// Returns this node's estimate of the leader's time, once this incarnation has observed one.
    pub(crate) fn estimate(&self) -> Option<Millis> {
        self.lock().clock.as_ref().map(LeaderClock::now)
    }

    /// Returns [`ClusterClock::now`] and [`ClusterClock::leader_upper_bound`] for a read that has just arrived. It takes the
    /// lock once per millisecond, in a call that it passes to `slow`.
    #[inline]
    pub(crate) fn for_read(
        &self,
        arrival: Instant,
        slow: impl FnOnce(&dyn Fn() -> Option<Millis>) -> Option<Millis>,
    ) -> (Option<Millis>, Option<Millis>) {
        let micros = self.since_epoch(arrival);
        let shown = match micros < self.shown_until.load(Ordering::Acquire) {
            true => Some(Millis(self.shown_ms.load(Ordering::Relaxed))),
            false => slow(&|| self.show(arrival, micros)),
        };
        (shown, self.leader_upper_bound_at(micros))
    }

    #[cold]
    fn show(&self, at: Instant, micros: i64) -> Option<Millis> {
        let mut state = self.state.lock();
        let now = self.micros_at(&mut state, at)?;
        self.shown_ms.store(now.div_euclid(1000), Ordering::Relaxed);
        self.shown_until.store(micros + 1000 - now.rem_euclid(1000), Ordering::Release);
        Some(Millis(now.div_euclid(1000)))
    }

    #[inline]
    fn since_epoch(&self, at: Instant) -> i64 {
        (at - self.epoch).as_micros() as i64
    }

    /// Records a reading of the leader's clock that was requested at `requested`.
    pub(crate) fn record_leader_reading(&self, time: Millis, requested: Instant) {
        let at_epoch =
            time.0.saturating_mul(1000).saturating_sub(at_leader_rate(self.since_epoch(requested)));
        self.leader_micros_at_epoch.store(at_epoch, Ordering::Release);
    }

    /// Returns an upper bound on the current time of the leader that was read last.
    pub(crate) fn leader_upper_bound(&self) -> Option<Millis> {
        self.leader_upper_bound_at(self.since_epoch(Instant::now()))
    }

    #[inline]
    fn leader_upper_bound_at(&self, micros: i64) -> Option<Millis> {
        let at_epoch =
            Some(self.leader_micros_at_epoch.load(Ordering::Acquire)).filter(|at| *at != i64::MIN)?;
        Some(Millis(at_epoch.saturating_add(at_leader_rate(micros)).div_euclid(1000) + 1))
    }

    /// Returns the next entry's timestamp, if this node publishes time in `term`.
    pub(crate) fn next_timestamp(&self, term: u64) -> Option<Millis> {
        Some(Millis(self.next_timestamp_micros(term)?.div_euclid(1000)))
    }

    pub(crate) fn next_timestamp_micros(&self, term: u64) -> Option<i64> {
        let mut state = self.lock();
        let (clock, target) = state.clock_of(term, &self.wall)?;
        Some(clock.slew(target))
    }

    /// Returns how long it takes until this clock reaches `due`.
    pub(crate) fn until(&self, due: Millis) -> Duration {
        let state = self.lock();
        let now = state.clock.as_ref().map_or(Millis(0), LeaderClock::now);
        Duration::from_millis(u64::try_from(due.since(now)).unwrap_or(0))
    }

    /// Returns the time for a read index, if this node publishes time in `term`. `applied` is the newest applied timestamp.
    pub(crate) fn read_index_time(&self, term: u64, applied: Millis) -> Option<Millis> {
        let began = self.state.lock().leading.as_ref()?.began;
        // Until this leader's first timestamp is applied, the state's clock may predate a full stop.
        (began <= applied || Mutation::EarlierTerm.is_on()).then(|| self.next_timestamp(term))?
    }

    /// Follows a timestamp of the current leader, or a peer's time. A repeated value is ignored, so the clock keeps
    /// running.
    pub(crate) fn observe(&self, time: Millis) {
        let mut state = self.lock();
        if state.last_observed.replace(time) == Some(time) {
            return;
        }
        state.observing_since.get_or_insert_with(Instant::now);
        match &mut state.clock {
            Some(clock) => clock.observe(time),
            None => state.clock = Some(LeaderClock::new_at(time, Instant::now())),
        }
    }

    /// Follows a reading of the leader's clock, for when no recent timestamp has been applied.
    pub(crate) fn observe_probe(&self, time: Millis) {
        let mut state = self.lock();
        if let State { clock: Some(clock), leading: None, .. } = &mut *state {
            clock.observe(time);
        }
    }

    /// Resets the clock to a new leader's timestamp. That leader may have started slightly behind, because timestamps
    /// reached it late. A node that stayed ahead of it would shorten TTLs when it becomes the leader itself.
    pub(crate) fn follow(&self, leader: LeaderId, timestamp: Millis) {
        let mut state = self.lock();
        if leader <= state.follows {
            return;
        }
        state.follows = leader;
        if let Some(clock) = &mut state.clock {
            // A timestamp that is further behind is merely old.
            let least = Millis(clock.now().0.saturating_sub(APART_MAX.as_millis() as i64));
            *clock = LeaderClock::new_at(timestamp.max(least), Instant::now());
        }
    }

    /// Replies to a new leader's query. From then on this node publishes no time for an earlier term.
    pub(crate) fn report_to(&self, successor: LeaderId) -> Option<ClockReport> {
        let mut state = self.lock();
        state.successor = successor.max(state.successor);
        if state.leading.as_ref().is_some_and(|leading| leading.leader < successor) {
            state.leading = None;
        }
        let time = state.clock.as_ref()?.now();
        Some(ClockReport { time, led: state.led.term })
    }

    /// Stops publishing time.
    pub(crate) fn step_down(&self) {
        self.state.lock().leading = None;
    }

    /// Returns whether this node publishes time.
    pub(crate) fn is_leading(&self) -> bool {
        self.state.lock().leading.is_some()
    }

    /// Starts publishing time, as a new leader that has applied every entry of earlier terms. `query` fetches a peer's
    /// [report](ClusterClock::report_to), with a timeout.
    pub(crate) async fn begin_term<A: Future<Output = Option<ClockReport>>>(
        &self,
        leader: LeaderId,
        start: TermStart,
        members: watch::Receiver<Arc<Members>>,
        query: impl Fn(NodeId) -> A,
    ) {
        let voters = rules::voters(&members.borrow());
        let others = voters.iter().copied().filter(|node| node.0 != leader.node);
        // A freshly started node queries all voters. A node that has followed the last leader needs none. But
        // timestamps arrive late, and a quick series of leaders would lose that delay each time, so a live predecessor
        // is queried too.
        let is_sure = self.is_warmed_up();
        let knows_better = |node: NodeId| start.is_transfer && node.0 == start.last.node;
        let requested = others.filter(|node| !is_sure || knows_better(*node)).map(|node| {
            let reply = query(node);
            async move { (node.0, reply.await) }
        });
        let mut replies: FuturesUnordered<_> = requested.collect();
        // A voter may be dead, so a quorum is enough.
        let mut missing = rules::others_in_quorum(&members.borrow());
        // A lagging voter may still follow an earlier leader that was ahead. So its time counts only if a live
        // predecessor cannot report its own.
        let mut awaits_predecessor = start.is_transfer;
        let mut deferred = None;
        while let Some((node, report)) = replies.next().await {
            if let Some(report) = report {
                let is_predecessor = start.last == LeaderId { term: report.led, node };
                missing = missing.saturating_sub(1);
                if !awaits_predecessor {
                    self.observe(report.time);
                } else if is_predecessor {
                    deferred = Some(report.time);
                    break;
                } else {
                    deferred = deferred.max(Some(report.time));
                }
            }
            awaits_predecessor &= node != start.last.node;
            if missing == 0 && !awaits_predecessor {
                break;
            }
        }
        if let Some(time) = deferred {
            self.observe(time);
        }
        if self.now().is_none() {
            let others = (rules::others_in_quorum(&members.borrow()), voters.len().saturating_sub(1));
            self.resume(start.applied, others).await;
        }
        while !self.begin(leader, start.applied, &members) {
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    /// Returns whether this node has observed a fresh timestamp, or has been the leader.
    fn is_warmed_up(&self) -> bool {
        let state = self.state.lock();
        state.led != LeaderId::default()
            || state.observing_since.is_some_and(|since| since.elapsed() >= WARM_UP_DURATION)
    }

    /// Resumes after a full stop. Waits for the wall clocks of `quorum` other voters, or of `all` if they disagree.
    ///
    /// At least this node's uptime has passed. If the wall clocks are ahead of that, keys have expired meanwhile. If
    /// they are behind, time continues from where it was, so that new TTLs last their full duration.
    async fn resume(&self, applied: Millis, (quorum, all): (usize, usize)) {
        // A freshly started node knows only its own clock, which may be the wrong one.
        self.wall.until_sampled(quorum).await;
        let soon = Instant::now() + CLOSE_CLOCKS_TIMEOUT;
        if tokio::time::timeout(CLOCKS_TIMEOUT, self.wall.until_certain(all, APART_MAX)).await.is_err() {
            tracing::warn!(
                "the voters' clocks disagree and some have not reported; cluster time may lag behind"
            );
        }
        // Of two clocks the earlier one is taken, and its error would shorten TTLs at the next full stop.
        let near = Duration::from_millis(NEAR_CLOCKS_MS.unsigned_abs());
        // A voter may be down.
        let _ = tokio::time::timeout_at(soon, self.wall.until_certain(all, near)).await;
        let mut clock = self.lower_bound;
        // The newest timestamp may have just arrived, whatever this node's uptime.
        clock.raise(applied.max(self.wall.median_at_least()));
        self.lock().clock.get_or_insert(clock);
    }

    /// Starts to publish time, at `applied` or later. Returns whether it has.
    fn begin(&self, leader: LeaderId, applied: Millis, members: &watch::Receiver<Arc<Members>>) -> bool {
        let mut state = self.lock();
        let State { clock: Some(clock), led, successor, .. } = &mut *state else { return false };
        if leader < *successor {
            // This node has been deposed, and will learn so soon.
            return false;
        }
        let others = rules::others_in_quorum(&members.borrow());
        let began = Millis(clock.slew(self.wall.slew_target(others)).div_euclid(1000)).max(applied);
        clock.raise(began);
        *led = leader;
        state.follows = leader;
        state.leading = Some(LeaderTerm { leader, began, members: members.clone() });
        true
    }

    /// Returns how many milliseconds the voters' wall clocks, and this node's, are ahead of cluster time.
    pub(crate) fn clocks_ahead(&self, me: NodeId) -> BTreeMap<NodeId, i64> {
        self.now().map(|now| self.wall.ahead_of(now, me)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
