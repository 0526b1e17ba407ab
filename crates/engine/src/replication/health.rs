//! Health evaluation: decides from recent observations whether this node can serve a read and a write now.
//!
//! Each check measures how long one step of a request has been overdue, never how many entries are outstanding. So the
//! same timeout fits an idle cluster, a busy one and one with large entries.
//!
//! | step | overdue when, for longer than the timeout |
//! |---|---|
//! | a quorum confirms the leader | no read index has arrived |
//! | the leader commits | an entry in the leader's log has stayed uncommitted |
//! | this node applies | a committed entry has stayed unapplied |
//! | this node's writes reach the log | a batch has stayed open, or there was no connection to send one over |
//!
//! This module does no I/O and reads no clock. [`crate::replication::leader_probe`] makes the observations.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The readiness timeout is at least this long, and at least this many election timeouts: an ordinary election must not
/// make a node unready.
const TIMEOUT_MIN: Duration = Duration::from_secs(2);
const ELECTIONS_MIN: u32 = 4;
/// A local step that has been outstanding for this long is named as the cause of a lag.
const BOTTLENECK_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a node is not ready. The text names the cause and the remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotReady {
    /// The node is starting; the text says what it waits for.
    #[error("{0}")]
    Starting(String),
    /// The node has stopped, has failed or was removed from its cluster; the text says which.
    #[error("{0}")]
    Ended(String),
    /// The node drains for a graceful shutdown.
    #[error("the node is draining for a graceful shutdown")]
    Draining,
    /// The node's own disk is full.
    #[error("the disk is full")]
    DiskFull,
    /// So many other disks are full that no quorum can append to the log.
    #[error("writes cannot commit: the disks of too many voters are full; free some space on them")]
    QuorumDiskFull,
    /// No leader is known, or the leader is unreachable.
    #[error("no leader is reachable; a majority of the voters must run and reach each other")]
    NoLeader,
    /// The leader is reachable, but no quorum confirms it.
    #[error(
        "the leader, node {leader}, has no quorum; a majority of the voters must run, reach it and fsync in time"
    )]
    NoQuorum {
        /// The leader's id.
        leader: u64,
    },
    /// A quorum confirms the leader, but the leader's entries do not commit.
    #[error(
        "writes cannot commit: entry {index} of the leader has not reached a quorum in time; check the disks of the \
         voters and the network between them"
    )]
    CommitStalled {
        /// The first uncommitted entry.
        index: u64,
    },
    /// The cluster commits, and this node applies the entries too late.
    #[error("this node is too far behind the leader ({entries} entries): {bottleneck}")]
    Lagging {
        /// Committed entries that this node has not applied.
        entries: u64,
        /// The step that is slow.
        bottleneck: Bottleneck,
    },
    /// A script or another long command is running, and all later requests wait for it.
    #[error("{command} is still running, and other requests wait for it")]
    LongCommand {
        /// The command's name, such as `EVAL`.
        command: String,
    },
    /// The node is at its memory limit, and applies no entries until memory has been freed.
    #[error(
        "apply is paused at the memory limit, until a snapshot or an RDB file is written or memory is compacted; \
         check the disks of data-dir and rdb-file, and lower maxmemory or give the node more memory"
    )]
    ApplyPaused,
    /// The writes of this node's own clients do not get into the log.
    #[error(
        "writes from this node do not reach the log in time; check its link to the leader, and the voters' disks"
    )]
    WritesStalled,
    /// The node lost its disk and has rejoined under a new id, which does not vote yet.
    #[error(
        "this node has rejoined after losing its data and has not yet taken over the vote of node {former}; keep the \
         other nodes running until it has"
    )]
    AwaitingVote {
        /// The id under which it voted before.
        former: u64,
    },
    /// A node of another cluster is ready at one of this cluster's addresses, so clients could reach both.
    #[error(
        "node {number} serves another cluster, and clients must not reach both; stop the nodes of the cluster \
         that you do not want, save its data with quorate recover, and move their data directories away"
    )]
    OtherCluster {
        /// That node's number.
        number: u32,
    },
}

impl NotReady {
    /// Corrects a cause if peers have applied `entries` more than this node while its own disk is slow. A node that
    /// waits for the fsync of a vote does not follow the new leader, which looks like the loss of the quorum.
    pub(crate) fn given_disk_lag(self, entries: u64) -> NotReady {
        match self {
            NotReady::Lagging { bottleneck: Bottleneck::Apply | Bottleneck::Disk, .. } => self,
            _ if entries == 0 => self,
            _ => NotReady::Lagging { entries, bottleneck: Bottleneck::Disk },
        }
    }
}

/// The step that makes a node lag.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Bottleneck {
    /// Received entries wait for their fsync.
    #[error("its disk is too slow for the log; check the disk's throughput and fsync latency")]
    Disk,
    /// Committed entries wait for the state machine.
    #[error("it applies entries too slowly; check its CPU and look for slow commands")]
    Apply,
    /// Entries, or a snapshot, arrive too slowly.
    #[error(
        "the log or a snapshot arrives too slowly; check its network connection to the leader, and its disk"
    )]
    Replication,
}

/// How long a step may be overdue before the node is not ready.
pub(crate) fn timeout(staleness_max: Duration, hold: Duration, election: Duration) -> Duration {
    staleness_max.min(hold).max(failover_max(election))
}

/// How long an ordinary failover may take.
pub(crate) fn failover_max(election: Duration) -> Duration {
    TIMEOUT_MIN.max(election.saturating_mul(ELECTIONS_MIN))
}

/// Where this node stands at the moment of a check.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Position {
    pub(crate) term: u64,
    /// The leader, if it is this node or replies to pings.
    pub(crate) leader: Option<u64>,
    /// The last entry in the local log, the last fsynced one, the last one there that is known to be committed, and
    /// the last applied one.
    pub(crate) received: u64,
    pub(crate) durable: u64,
    pub(crate) committed: u64,
    pub(crate) applied: u64,
    /// When this node's oldest unapplied batch was sealed.
    pub(crate) oldest_batch: Option<Instant>,
    /// Whether this node has a connection over which it can send batches.
    pub(crate) can_forward: bool,
}

/// Recent observations of one node.
#[derive(Debug)]
pub(crate) struct Health {
    timeout: Duration,
    /// When the last read index arrived.
    confirmed: Option<Instant>,
    /// The cluster's commit index.
    commits: History,
    /// The end of the leader's log, since the first read index of `term`. A later leader may have a shorter log, but only its
    /// read index proves that entries commit again.
    appends: History,
    term: u64,
    /// [`Position::received`] and [`Position::committed`].
    received: History,
    committed: History,
    disconnected_since: Option<Instant>,
    /// A lagging node is ready again at half the timeout, so that a lag near the limit does not make readiness flap.
    is_lagging: bool,
}

impl Health {
    pub(crate) fn new(timeout: Duration) -> Health {
        Health {
            timeout,
            confirmed: None,
            commits: History::default(),
            appends: History::default(),
            term: 0,
            received: History::default(),
            committed: History::default(),
            disconnected_since: None,
            is_lagging: false,
        }
    }

    /// Records a read index from the leader of `term`.
    pub(crate) fn confirm(&mut self, now: Instant, term: u64, index: u64) {
        if std::mem::replace(&mut self.term, term) != term {
            self.appends = History::default();
        }
        self.confirmed = Some(now);
        self.commits.record(now, index, self.timeout);
    }

    /// Records the local position, and the end of the current leader's log with the time of that report.
    pub(crate) fn observe(
        &mut self,
        now: Instant,
        position: &Position,
        leader_log_end: Option<(Instant, u64)>,
    ) {
        if let Some((reported, index)) = leader_log_end {
            self.appends.record(reported, index, self.timeout);
        }
        self.received.record(now, position.received, BOTTLENECK_TIMEOUT);
        self.committed.record(now, position.committed, BOTTLENECK_TIMEOUT);
        self.disconnected_since = (!position.can_forward).then(|| self.disconnected_since.unwrap_or(now));
        self.is_lagging = self.lags(now, position, self.timeout);
    }

    /// Whether a read index has arrived within the timeout.
    pub(crate) fn has_quorum(&self, now: Instant) -> bool {
        self.is_confirmed(now, self.timeout)
    }

    fn is_confirmed(&self, now: Instant, timeout: Duration) -> bool {
        self.confirmed.is_some_and(|at| now - at <= timeout)
    }

    /// Finds the first overdue step.
    pub(crate) fn check(&self, now: Instant, position: &Position) -> Result<(), NotReady> {
        self.check_within(now, position, self.timeout)
    }

    /// Whether a step is halfway to being overdue.
    pub(crate) fn is_delayed(&self, now: Instant, position: &Position) -> bool {
        self.check_within(now, position, self.timeout / 2).is_err()
    }

    fn check_within(&self, now: Instant, position: &Position, timeout: Duration) -> Result<(), NotReady> {
        if !self.is_confirmed(now, timeout) {
            return Err(position.leader.map_or(NotReady::NoLeader, |leader| NotReady::NoQuorum { leader }));
        }
        let commit = self.commits.latest().max(position.committed).max(position.applied);
        if self.lags(now, position, timeout) {
            let bottleneck = self.bottleneck(now, position);
            return Err(NotReady::Lagging { entries: commit - position.applied, bottleneck });
        }
        if commit < self.appends.before(now, timeout) {
            return Err(NotReady::CommitStalled { index: commit + 1 });
        }
        let disconnected_since = self.disconnected_since.filter(|_| !position.can_forward);
        let mut waiting = position.oldest_batch.into_iter().chain(disconnected_since);
        if waiting.any(|since| now - since > timeout) {
            return Err(position.leader.map_or(NotReady::NoLeader, |_| NotReady::WritesStalled));
        }
        Ok(())
    }

    fn lags(&self, now: Instant, position: &Position, timeout: Duration) -> bool {
        let allowed = if self.is_lagging { self.timeout / 2 } else { timeout };
        position.applied < self.commits.before(now, allowed)
    }

    fn bottleneck(&self, now: Instant, position: &Position) -> Bottleneck {
        if position.durable < self.received.before(now, BOTTLENECK_TIMEOUT).min(position.received) {
            Bottleneck::Disk
        } else if position.applied < self.committed.before(now, BOTTLENECK_TIMEOUT) {
            Bottleneck::Apply
        } else {
            Bottleneck::Replication
        }
    }
}

/// When a growing log index reached its recent values, oldest first.
#[derive(Debug, Default)]
struct History(VecDeque<(Instant, u64)>);

impl History {
    /// Records a value. Of the values older than `window`, only the newest is kept.
    fn record(&mut self, now: Instant, index: u64, window: Duration) {
        if index > self.latest() {
            self.0.push_back((now, index));
        }
        while self.0.get(1).is_some_and(|(at, _)| now - *at >= window) {
            self.0.pop_front();
        }
    }

    fn latest(&self) -> u64 {
        self.0.back().map_or(0, |(_, index)| *index)
    }

    /// The value that the index had reached `age` ago.
    fn before(&self, now: Instant, age: Duration) -> u64 {
        self.0.iter().rfind(|(at, _)| now - *at >= age).map_or(0, |(_, index)| *index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(5);

    /// Observes one second after another. `step` gives the read index, the end of the leader's log and the position.
    fn run(
        seconds: u64,
        step: impl Fn(u64, Instant) -> (Option<u64>, u64, Position),
    ) -> Vec<Result<(), NotReady>> {
        let (mut health, start) = (Health::new(TIMEOUT), Instant::now());
        let second = |second| {
            let now = start + Duration::from_secs(second);
            let (read_index, log_end, position) = step(second, start);
            read_index.inspect(|index| health.confirm(now, position.term, *index));
            health.observe(now, &position, Some((now, log_end)));
            assert!(health.commits.0.len() <= 6, "the history is bounded");
            health.check(now, &position)
        };
        (0..seconds).map(second).collect()
    }

    fn at(index: u64) -> Position {
        let (received, durable, committed, applied) = (index, index, index, index);
        let (leader, oldest_batch) = (Some(1), None);
        Position { term: 1, leader, received, durable, committed, applied, oldest_batch, can_forward: true }
    }

    fn unready(results: &[Result<(), NotReady>]) -> Vec<usize> {
        (0..results.len()).filter(|second| results[*second].is_err()).collect()
    }

    #[test]
    fn the_timeout_follows_the_settings_but_outlasts_an_election() {
        let of = |staleness, hold, election| {
            let [staleness, hold, election] = [staleness, hold, election].map(Duration::from_millis);
            timeout(staleness, hold, election).as_millis()
        };
        assert_eq!(of(5_000, 10_000, 500), 5_000);
        assert_eq!(of(3_600_000, 10_000, 500), 10_000);
        assert_eq!(of(1, 0, 20), 2_000);
        assert_eq!(of(5_000, 10_000, 3_000), 12_000);
    }

    #[test]
    fn an_election_is_tolerated_and_a_lost_quorum_is_not() {
        let results = run(20, |second, _| ((second == 0 || second == 4).then_some(7), 7, at(7)));
        assert_eq!(unready(&results), Vec::from_iter(10..20));
        assert_eq!(results[10], Err(NotReady::NoQuorum { leader: 1 }));
        let results = run(1, |_, _| (None, 0, Position::default()));
        assert_eq!(results, [Err(NotReady::NoLeader)]);
    }

    #[test]
    fn lag_is_measured_in_time_and_not_in_entries() {
        let index = |second: u64| second * 1_000_000;
        let results = run(60, |now, _| (Some(index(now)), index(now + 2), at(index(now.saturating_sub(4)))));
        assert_eq!(unready(&results), [0; 0]);
    }

    #[test]
    fn a_lagging_node_is_ready_again_at_half_the_timeout() {
        let lag = |second| match second {
            0..10 => 0,
            10..13 => 7,
            13..20 => 4,
            _ => 1,
        };
        let results = run(25, |now, _| (Some(100 + now), 100 + now, at(100 + now - lag(now))));
        assert_eq!(unready(&results), Vec::from_iter(10..20));
    }

    #[test]
    fn a_step_is_delayed_at_half_the_timeout() {
        let (mut health, start) = (Health::new(TIMEOUT), Instant::now());
        let mut second = |second| {
            let now = start + Duration::from_secs(second);
            health.confirm(now, 1, 9);
            (health.is_delayed(now, &at(1)), health.check(now, &at(1)).is_ok())
        };
        assert_eq!(
            [0, 2, 3, 5].map(&mut second),
            [(false, true), (false, true), (true, true), (true, false)]
        );
    }

    #[test]
    fn the_slow_step_of_a_lagging_node_is_named() {
        for (position, bottleneck) in [
            (Position { received: 9, ..at(1) }, Bottleneck::Disk),
            (Position { applied: 1, ..at(9) }, Bottleneck::Apply),
            (at(1), Bottleneck::Replication),
        ] {
            let results = run(6, |_, _| (Some(9), 9, position));
            assert_eq!(results[4..], [Ok(()), Err(NotReady::Lagging { entries: 8, bottleneck })]);
        }
    }

    #[test]
    fn a_node_whose_own_disk_is_slow_does_not_blame_the_quorum() {
        for cause in [NotReady::NoLeader, NotReady::NoQuorum { leader: 1 }, NotReady::WritesStalled] {
            assert_eq!(cause.clone().given_disk_lag(0), cause);
            assert_eq!(
                cause.given_disk_lag(7),
                NotReady::Lagging { entries: 7, bottleneck: Bottleneck::Disk }
            );
        }
    }

    #[test]
    fn entries_that_do_not_commit_count_until_their_leader_is_replaced() {
        let results = run(20, |second, _| match second {
            0..8 => (Some(7), 20, at(7)),
            _ => (Some(8), 8, Position { term: 2, ..at(8) }),
        });
        assert_eq!(unready(&results), [5, 6, 7]);
        assert_eq!(results[5], Err(NotReady::CommitStalled { index: 8 }));
    }

    /// Otherwise a node would look healthy for a while, and a peer with the same problem would send its clients to it.
    #[test]
    fn an_election_that_commits_nothing_does_not_hide_entries_that_do_not_commit() {
        let results = run(7, |second, _| match second {
            0..4 => (Some(7), 8, at(7)),
            _ => (None, 8, Position { term: 2, ..at(7) }),
        });
        assert_eq!(unready(&results), [5, 6]);
        assert_eq!(results[5], Err(NotReady::CommitStalled { index: 8 }));
    }

    #[test]
    fn a_node_whose_own_writes_stall_is_not_ready() {
        let open = run(8, |_, start| (Some(7), 7, Position { oldest_batch: Some(start), ..at(7) }));
        let disconnected = run(8, |_, _| (Some(7), 7, Position { can_forward: false, ..at(7) }));
        for results in [open, disconnected] {
            assert_eq!(results[5..7], [Ok(()), Err(NotReady::WritesStalled)]);
        }
        let results = run(7, |_, _| (Some(7), 7, Position { can_forward: false, leader: None, ..at(7) }));
        assert_eq!(results[6], Err(NotReady::NoLeader));
    }
}
