//! The leader probe: every node requests a read index about once a second, whether or not a client reads.
//!
//! A read index touches no disk, so an idle cluster stays idle. It proves that the leader has a quorum, and it carries
//! the commit index and the cluster time. Three things follow from it:
//! - readiness ([`crate::replication::health`]);
//! - how stale a local read may be while nothing is written (`node::backend`);
//! - the cluster time on a node whose newest applied timestamp is old, because the cluster is idle or the node lags.
//!
//! Invariant: if [`LeaderProbe::is_within`] holds, this node has applied everything that was acknowledged that long
//! ago.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_keyspace::Millis;
use tokio::time::{Instant, sleep, timeout};

use crate::replication::health::{Health, NotReady, Position};
use crate::replication::read_index::{ReadIndex, ReadIndexSource};
use crate::requests::batcher::Batcher;

/// The longest and the shortest interval between two probes.
const INTERVAL_MAX: Duration = Duration::from_secs(1);
const INTERVAL_MIN: Duration = Duration::from_millis(50);
/// This many probes fit into the staleness of a local read, and into the readiness timeout.
const PROBES_PER_TIMEOUT: u32 = 4;
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// A node knows the cluster time if its own is this close to the leader's, in milliseconds.
const TIME_ERROR_MAX_MS: u64 = 500;

/// The results of this node's probes of the leader.
pub(crate) struct LeaderProbe {
    source: ReadIndexSource,
    batcher: Arc<Batcher>,
    interval: Duration,
    /// The readiness timeout.
    timeout: Duration,
    state: Mutex<State>,
    /// While this node's disk is slow, the entries by which a peer is ahead; otherwise 0.
    pub(crate) disk_lag: AtomicU64,
}

struct State {
    health: Health,
    /// The newest read index, and when it was requested.
    latest: Option<(ReadIndex, Instant)>,
    /// When the newest applied read index before that one was requested.
    up_to_date: Option<Instant>,
}

impl State {
    fn up_to_date(&self, applied: u64) -> Option<Instant> {
        let latest = self.latest.filter(|(read_index, _)| read_index.index <= applied);
        latest.map(|(_, requested)| requested).max(self.up_to_date)
    }
}

impl LeaderProbe {
    /// `staleness_max` is the staleness limit of local reads, `timeout` the readiness timeout.
    pub(crate) fn new(
        source: ReadIndexSource,
        batcher: Arc<Batcher>,
        staleness_max: Duration,
        timeout: Duration,
    ) -> LeaderProbe {
        let interval = (staleness_max.min(timeout) / PROBES_PER_TIMEOUT).clamp(INTERVAL_MIN, INTERVAL_MAX);
        let state = Mutex::new(State { health: Health::new(timeout), latest: None, up_to_date: None });
        LeaderProbe { source, batcher, interval, timeout, state, disk_lag: AtomicU64::new(0) }
    }

    /// Whether this node has applied every write that was acknowledged at least this long ago.
    pub(crate) fn is_within(&self, span: Duration) -> bool {
        let applied = self.source.shared.applied();
        self.state.lock().up_to_date(applied).is_some_and(|requested| requested.elapsed() <= span)
    }

    /// Whether a leader with a quorum has replied to a probe that is no older than this.
    pub(crate) fn is_confirmed_within(&self, span: Duration) -> bool {
        self.state.lock().latest.is_some_and(|(_, requested)| requested.elapsed() <= span)
    }

    /// Whether a leader with a quorum has replied within the readiness timeout.
    pub(crate) fn has_quorum(&self) -> bool {
        self.state.lock().health.has_quorum(Instant::now())
    }

    /// Returns the time since a leader with a quorum last replied, if one has.
    pub(crate) fn leader_silence(&self) -> Option<Duration> {
        self.state.lock().latest.map(|(_, requested)| requested.elapsed())
    }

    /// Whether `time` is the leader's cluster time, roughly. The timestamps of a backlog make a node's own time wrong.
    pub(crate) fn confirms_time(&self, time: Millis) -> bool {
        self.state.lock().latest.is_some_and(|(read_index, requested)| {
            let leader = read_index.time.0.saturating_add(requested.elapsed().as_millis() as i64);
            leader.abs_diff(time.0) <= TIME_ERROR_MAX_MS
        })
    }

    /// Whether replication lets this node serve a read and a write now.
    pub(crate) fn check(&self) -> Result<(), NotReady> {
        let position = self.position();
        let result = self.state.lock().health.check(Instant::now(), &position);
        result.map_err(|cause| cause.given_disk_lag(self.disk_lag.load(Relaxed)))
    }

    /// Whether a step of a request is halfway to being overdue.
    pub(crate) fn is_delayed(&self) -> bool {
        let position = self.position();
        self.state.lock().health.is_delayed(Instant::now(), &position)
    }

    /// Probes until it is dropped.
    pub(crate) async fn run(&self) {
        let ReadIndexSource { raft, peers, shared, .. } = &self.source;
        let mut rounds = peers.transport().ticker().every(self.interval);
        let mut leadership = raft.leadership();
        let (mut applied, mut has_failed) = (shared.applied(), false);
        loop {
            tokio::select! {
                biased;
                _ = rounds.tick() => self.observe(),
                Ok(()) = leadership.changed() => {}
                () = sleep(RETRY_BACKOFF), if has_failed => {}
            }
            let is_idle = std::mem::replace(&mut applied, shared.applied()) == applied;
            has_failed = tokio::select! {
                biased;
                read_index = self.probe(is_idle || has_failed) => read_index.is_none(),
                // A leader that lost its power does not reply.
                Ok(()) = leadership.changed() => true,
            };
        }
    }

    /// Requests one read index and records it. A request `as_reader` saves the leader a round trip, but makes it send
    /// commit notices eagerly for a while, which costs throughput under load.
    pub(crate) async fn probe(&self, as_reader: bool) -> Option<ReadIndex> {
        let requested = Instant::now();
        let request = async {
            if as_reader {
                self.source.request(false).await
            } else {
                self.source.request_in_background().await
            }
        };
        let read_index = timeout(PROBE_TIMEOUT, request).await.ok()??;
        self.source.leader.time.observe_probe(read_index.time);
        let applied = self.source.shared.applied();
        let term = self.source.raft.leadership().borrow().term;
        let mut state = self.state.lock();
        state.up_to_date = state.up_to_date(applied);
        state.latest = Some((read_index, requested));
        state.health.confirm(Instant::now(), term, read_index.index);
        Some(read_index)
    }

    fn observe(&self) {
        let position = self.position();
        let leadership = *self.source.raft.leadership().borrow();
        let leader_log_end = match leadership.leader.filter(|_| leadership.term == position.term) {
            Some(_) if leadership.leader_is_me => Some((Instant::now(), position.received)),
            Some(leader) => self.source.peers.log_end(leader, position.term),
            None => None,
        };
        self.state.lock().health.observe(Instant::now(), &position, leader_log_end);
    }

    fn position(&self) -> Position {
        let ReadIndexSource { raft, peers, shared, .. } = &self.source;
        let metrics = raft.metrics();
        let replies = |node| peers.replied_within(node, self.timeout / 2) && !peers.is_dead(node);
        let is_reachable = |leader: &_| *leader == metrics.node || replies(*leader);
        Position {
            term: metrics.term,
            leader: metrics.leader.filter(is_reachable).map(|leader| leader.0),
            received: metrics.last_log.unwrap_or(0),
            durable: metrics.durable.map_or(0, |id| id.index),
            committed: metrics.committed.map_or(0, |id| id.index),
            applied: shared.applied(),
            oldest_batch: self.batcher.oldest_batch(),
            can_forward: !self.batcher.disconnected(),
        }
    }
}
