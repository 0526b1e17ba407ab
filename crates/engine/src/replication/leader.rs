//! The leader task: timestamps and proposes batches, and advances cluster time with ticks.
//!
//! Every node runs it; on a follower it only observes timestamps. Batches from the local batcher and from other nodes'
//! forwarding streams share one bounded queue, and are proposed in its order.
//!
//! Invariants: nothing gets a timestamp before this node has applied every entry of earlier terms, because only then is
//! the last published time known. A rejected batch is reported to its origin, which resends it. A leader that may
//! have lost acknowledged writes proposes nothing but its loss report until that is applied.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::BytesMut;
use quorate_keyspace::Millis;
use quorate_mutations::Mutation;
use quorate_raft::{LeaderId, LeaderRejection, Leadership, NodeId, Raft};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::apply::shared::SharedState;
use crate::replication::cluster_clock::{ClusterClock, TermStart};
use crate::replication::peers::Peers;
use quorate_machine::log::batch::{self, Timestamp};

/// Batches that may wait for the leader task.
const INBOX_BATCHES: usize = 1024;
/// The minimum interval between ticks that expire or evict keys.
const TICK_INTERVAL_MIN: Duration = Duration::from_millis(25);
/// The same for a backlog of such keys, once the previous tick is applied.
const BACKLOG_TICK_INTERVAL: Duration = Duration::from_millis(5);
/// The burst of ticks allowed before that interval applies, so that single keys expire on time.
const TICK_BURST_MAX: u32 = 8;
/// An idle leader ticks this often, so that the log has a recent time if all nodes stop. Running nodes get the time
/// from their probes ([`crate::replication::leader_probe`]).
const IDLE_TICK_INTERVAL: Duration = Duration::from_secs(60);
/// How often a leader rechecks whether a tick is due, because its clock slews. It also ticks this often while its last
/// timestamp is unapplied: that entry may have been rejected, and reads wait for a leader's first timestamp.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A follower observes timestamps at most this often.
const OBSERVE_INTERVAL: Duration = Duration::from_millis(25);
/// How often the leader proposes a state check.
const STATE_CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// How long a new leader tries to take over cluster time before it starts again.
const TERM_START_TIMEOUT: Duration = Duration::from_secs(5);
const TIME_QUERY_TIMEOUT: Duration = Duration::from_millis(300);

/// A sealed batch on its way into the log.
pub(crate) struct Proposal {
    /// The entry's payload, still without its timestamp.
    pub(crate) data: BytesMut,
    /// Called at most once, if the leader rejects or loses the entry.
    pub(crate) on_rejected: Box<dyn FnOnce(LeaderRejection) + Send>,
}

/// The handle of the leader task.
pub(crate) struct Leader {
    inbox: mpsc::Sender<Proposal>,
    inbox_bytes: AtomicUsize,
    peers: Peers,
    pub(crate) time: ClusterClock,
}

impl Leader {
    pub(crate) fn new(time: ClusterClock, peers: Peers) -> (Arc<Leader>, mpsc::Receiver<Proposal>) {
        let (inbox, proposals) = mpsc::channel(INBOX_BATCHES);
        (Arc::new(Leader { inbox, inbox_bytes: AtomicUsize::new(0), peers, time }), proposals)
    }

    /// Queues a batch, or rejects it at once if the queue is full.
    pub(crate) fn propose(&self, proposal: Proposal) {
        self.inbox_bytes.fetch_add(proposal.data.len(), Relaxed);
        if let Err(error) = self.inbox.try_send(proposal) {
            let (mpsc::error::TrySendError::Full(proposal) | mpsc::error::TrySendError::Closed(proposal)) =
                error;
            self.inbox_bytes.fetch_sub(proposal.data.len(), Relaxed);
            (proposal.on_rejected)(LeaderRejection::Retry("too many batches are queued"));
        }
    }

    /// Returns the bytes of the queued batches. Each origin limits its batches in flight, and so this sum.
    pub(crate) fn inbox_bytes(&self) -> usize {
        self.inbox_bytes.load(Relaxed)
    }

    fn timestamp(&self, term: u64, seed: u64) -> Option<Timestamp> {
        Some(Timestamp::new(self.time.next_timestamp_micros(term)?, seed))
    }

    /// Runs until `stop`.
    pub(crate) async fn run(
        self: Arc<Leader>,
        raft: Raft,
        shared: Arc<SharedState>,
        mut seeds: impl FnMut() -> u64 + Send,
        mut proposals: mpsc::Receiver<Proposal>,
        stop: CancellationToken,
    ) {
        // Until an election, a restarted node takes its last known leader for the current one.
        let log_end_at_start = raft.durable();
        let mut leadership = raft.leadership();
        let mut applied = shared.applied.subscribe();
        let mut listened = Instant::now();
        let mut leading: Option<u64> = None;
        let mut batches = Vec::with_capacity(64);
        let mut times = TickSchedule::new(Instant::now());
        let rounds = self.peers.transport().ticker();
        let mut timer = pin!(tokio::time::sleep(TICK_INTERVAL_MIN));
        loop {
            // The timer may fire early and is then set again, so most batches need not reset it.
            let next = rounds.next(POLL_INTERVAL).min(Instant::now() + self.until_tick(&times, &shared));
            if leading.is_some() && (next < timer.deadline() || timer.is_elapsed()) {
                timer.as_mut().reset(next);
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                // Recompute the timer.
                () = shared.due_moved(), if leading.is_some() => {}
                changed = leadership.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let now = *leadership.borrow_and_update();
                    leading = now.leader_is_me.then_some(now.term);
                    self.time.step_down();
                    match leading {
                        Some(term) => {
                            self.begin_term(&raft, &shared, term, &stop).await;
                            // The first timestamp publishes the time to all nodes.
                            times = TickSchedule::new(times.checked);
                            self.tick(&raft, &shared, term, &mut times, seeds()).await;
                        }
                        None => self.observe_timestamp(&shared, now, log_end_at_start),
                    }
                }
                () = &mut timer, if leading.is_some() => {
                    let Some(term) = leading else { continue };
                    if !self.time.is_leading() {
                        self.begin_term(&raft, &shared, term, &stop).await;
                    }
                    self.tick(&raft, &shared, term, &mut times, seeds()).await;
                }
                taken = proposals.recv_many(&mut batches, 64) => {
                    if taken == 0 {
                        return;
                    }
                    for proposal in batches.drain(..) {
                        let bytes = proposal.data.len();
                        self.propose_one(&raft, &shared, leading, seeds(), proposal, &mut times).await;
                        self.inbox_bytes.fetch_sub(bytes, Relaxed);
                    }
                }
                () = next_entry(&mut applied, listened), if leading.is_none() => {
                    listened = Instant::now();
                    self.observe_timestamp(&shared, *leadership.borrow(), log_end_at_start);
                }
            }
        }
    }

    /// Returns the time until the next tick, unless a batch brings a timestamp first.
    fn until_tick(&self, times: &TickSchedule, shared: &SharedState) -> Duration {
        let idle = if shared.clock() < times.time { POLL_INTERVAL } else { IDLE_TICK_INTERVAL };
        let (due, has_more, applied) = (shared.next_due(), shared.has_more_to_evict(), shared.clock());
        let usual = times.until_tick(idle, due, has_more, |due| self.time.until(due));
        if has_more || due <= applied { usual.min(times.until_backlog_tick(applied)) } else { usual }
    }

    /// Proposes a tick if one is due.
    async fn tick(&self, raft: &Raft, shared: &SharedState, term: u64, times: &mut TickSchedule, seed: u64) {
        let Some(timestamp) = self.timestamp(term, seed) else { return times.ticked() };
        // A slewing clock may not have reached the due time yet.
        if !self.until_tick(times, shared).is_zero() {
            return;
        }
        let checks = times.checked.elapsed() >= STATE_CHECK_INTERVAL;
        if checks {
            times.checked = Instant::now();
        }
        if shared.next_due() <= timestamp.time {
            times.ticked();
        }
        times.timestamped(timestamp.time);
        times.last_tick = Some((Instant::now(), timestamp.time));
        let data = if owes_loss_report(raft, shared, term) {
            batch::loss_report(timestamp)
        } else if checks {
            batch::check(timestamp)
        } else {
            batch::tick(timestamp)
        };
        // A rejected tick is harmless: another follows, or the next leader proposes its own.
        let _ = raft.propose(data, |_| ()).await;
    }

    async fn propose_one(
        &self,
        raft: &Raft,
        shared: &SharedState,
        leading: Option<u64>,
        seed: u64,
        proposal: Proposal,
        times: &mut TickSchedule,
    ) {
        let Proposal { mut data, on_rejected: refused } = proposal;
        let ready = leading.filter(|term| !owes_loss_report(raft, shared, *term));
        let Some(timestamp) = ready.and_then(|term| self.timestamp(term, seed)) else {
            return refused(LeaderRejection::Retry("the leader is not ready"));
        };
        times.timestamped(timestamp.time);
        if let Err(error) = batch::set_timestamp(&mut data, timestamp) {
            // Only a peer of another version can send this; its batches can never pass here.
            tracing::error!(%error, "cannot timestamp a batch");
            return refused(LeaderRejection::Retry("cannot timestamp the batch"));
        }
        if let Err(error) = raft.propose(data.freeze(), refused).await {
            tracing::debug!(%error, "Raft is not accepting proposals");
        }
    }

    /// Follows the current leader's last timestamp. Ignores those of earlier leaders, and those up to
    /// `log_end_at_start`, which may be arbitrarily old.
    fn observe_timestamp(&self, shared: &SharedState, now: Leadership, log_end_at_start: u64) {
        let present = now.leader.map(|leader| LeaderId { term: now.term, node: leader.0 });
        let timestamped = shared.proposers().timestamped;
        if present == Some(timestamped) && shared.applied() > log_end_at_start {
            self.time.follow(timestamped, shared.clock());
            self.time.observe(shared.clock());
        }
    }

    /// Takes over cluster time for a term. After a timeout it is retried at the next tick.
    async fn begin_term(&self, raft: &Raft, shared: &SharedState, term: u64, stop: &CancellationToken) {
        let mut leadership = raft.leadership();
        let deposed =
            async { leadership.wait_for(|now| !now.leader_is_me || now.term != term).await.is_ok() };
        tokio::select! {
            () = stop.cancelled() => {}
            _ = deposed => {}
            begun = tokio::time::timeout(TERM_START_TIMEOUT, self.begin(raft, shared, term)) => {
                if matches!(begun, Ok(Some(()))) {
                    tracing::info!(term, "this node is now the leader");
                }
            }
        }
    }

    async fn begin(&self, raft: &Raft, shared: &SharedState, term: u64) -> Option<()> {
        let index = raft.read_index().await.ok()?;
        shared.wait_applied(index).await;
        let leader = LeaderId { term, node: self.peers.transport().identity().node.0 };
        let last = shared.proposers().before;
        let is_transfer = raft.last_vote_of(NodeId(last.node)) == Some(leader);
        let start = TermStart { applied: shared.clock(), last, is_transfer };
        self.time.follow(shared.proposers().timestamped, start.applied);
        let query = |node| self.peers.time(node, term, TIME_QUERY_TIMEOUT);
        self.time.begin_term(leader, start, raft.members_watch(), query).await;
        Some(())
    }
}

/// Returns whether the leader of `term` has yet to apply a loss report. A timestamp from the unvouched election or a later
/// one proves that the report was made, because no leader proposes anything before it. A snapshot does not show whose
/// timestamp it holds, so a leader that has applied none since its snapshot may repeat the report.
fn owes_loss_report(raft: &Raft, shared: &SharedState, term: u64) -> bool {
    raft.unvouched_election(term).is_some_and(|election| shared.proposers().timestamped < election)
        && !Mutation::LossUnreported.is_on()
}

/// Schedules a leader's ticks.
struct TickSchedule {
    /// When the last timestamp was made.
    timestamped: Option<Instant>,
    /// The rate limiter's virtual time: each tick for a due key, made or failed, advances it by `TICK_INTERVAL_MIN`.
    ticked: Option<Instant>,
    /// When the last tick was made, and its timestamp.
    last_tick: Option<(Instant, Millis)>,
    /// The last timestamp.
    time: Millis,
    /// When the last state check was proposed.
    checked: Instant,
}

impl TickSchedule {
    fn new(checked: Instant) -> TickSchedule {
        TickSchedule { timestamped: None, ticked: None, last_tick: None, time: Millis(i64::MIN), checked }
    }

    /// Records a new timestamp.
    fn timestamped(&mut self, time: Millis) {
        (self.timestamped, self.time) = (Some(Instant::now()), time);
    }

    /// Charges the rate limiter for a tick that reached a due key, or could not be made.
    fn ticked(&mut self) {
        let now = Instant::now();
        self.ticked = Some(self.ticked.map_or(now, |ticked| ticked.max(now)) + TICK_INTERVAL_MIN);
    }

    /// Returns the time until the next tick for a backlog, or until it is worth checking again. `applied` is the last
    /// applied timestamp. Batches do not postpone it, because they remove fewer keys than ticks.
    fn until_backlog_tick(&self, applied: Millis) -> Duration {
        match self.last_tick {
            Some((made, time)) if time <= applied => BACKLOG_TICK_INTERVAL.saturating_sub(made.elapsed()),
            _ => BACKLOG_TICK_INTERVAL,
        }
    }

    /// Returns the time until the next tick. `idle` is the idle interval, `due` the next expiry or deadline, and
    /// `until` converts it to a duration.
    fn until_tick(
        &self,
        idle: Duration,
        due: Millis,
        has_more: bool,
        until: impl FnOnce(Millis) -> Duration,
    ) -> Duration {
        let free = Instant::now() + TICK_INTERVAL_MIN * (TICK_BURST_MAX - 1);
        let apart = self.ticked.map_or(Duration::ZERO, |ticked| ticked.saturating_duration_since(free));
        let Some(timestamped) = self.timestamped else { return apart };
        let since = timestamped.elapsed();
        let next = if has_more || due <= self.time {
            // The last timestamp has reached it, and the next entry continues the remaining work.
            TICK_INTERVAL_MIN.saturating_sub(since)
        } else {
            apart.max(until(due))
        };
        next.min(idle.saturating_sub(since)).min(STATE_CHECK_INTERVAL.saturating_sub(self.checked.elapsed()))
    }
}

/// Waits for the next applied entry, but at least until `OBSERVE_INTERVAL` after `listened`.
async fn next_entry(applied: &mut watch::Receiver<u64>, listened: Instant) {
    tokio::time::sleep_until(listened + OBSERVE_INTERVAL).await;
    // The state outlives this task.
    let _ = applied.changed().await;
}
