//! Settings of consensus on one node, with units and defaults fit for production.

use std::time::Duration;

use quorate_settings as settings;

use crate::Error;

/// Plain values; times of all members of a cluster should be the same.
#[derive(Clone, Debug)]
pub struct RaftOptions {
    /// Between two heartbeats of a leader that is not idle.
    pub heartbeat: Duration,
    /// Shortest wait of a follower before it stands for election, on top of the lease.
    pub election_min: Duration,
    /// Longest such wait, and the length of the lease that followers grant to a leader. One that a majority has not heard
    /// of for so long is replaced; a node that finds no majority to agree stands after between their sum and twice this.
    pub election_max: Duration,
    /// Entries in one replication message.
    pub append_entries_max: u64,
    /// Bytes in one replication message, unless a single entry is larger.
    pub append_bytes_max: usize,
    /// Replication messages under way to one follower.
    pub append_inflight_max: usize,
    /// Bytes under way to one follower, at which no further message is sent.
    pub append_inflight_bytes_max: usize,
    /// A snapshot is taken when the log since the last one exceeds this and [`Self::snapshot_log_percent`].
    pub snapshot_log_bytes: u64,
    /// A snapshot is taken only when the log since the last one exceeds this part of the last one's size, in percent.
    pub snapshot_log_percent: u64,
    /// A snapshot is taken as well when applying the log since the last one has taken longer than this, and than twice
    /// the time of writing that one: a start takes as long.
    pub snapshot_replay_max: Duration,
    /// Entries that a snapshot has made superfluous are kept up to this many bytes, for followers that lag.
    pub keep_log_bytes: u64,
    /// How often the need for a snapshot or a purge is looked at.
    pub policy_interval: Duration,
    /// Snapshots kept on disk.
    pub snapshots_kept: usize,
    /// Bytes in one snapshot chunk on its way to a peer.
    pub snapshot_chunk_bytes: usize,
    /// How fast a snapshot is sent to one peer, in bytes a second; 0 is without limit.
    pub snapshot_bytes_per_second: u64,
    /// How long one chunk may take before the transfer is taken up again. Only a peer that is stuck takes so long: one that
    /// is gone is noticed by its silence, and a slow line must get a chunk through.
    pub snapshot_chunk_timeout: Duration,
    /// How long a peer may take to verify and install a snapshot that it has received.
    pub snapshot_install_timeout: Duration,
    /// How long an operation on the membership may take.
    pub operation_timeout: Duration,
    /// Entries by which the target of a transfer of leadership may lag.
    pub transfer_lag_max: u64,
}

impl Default for RaftOptions {
    fn default() -> Self {
        Self {
            heartbeat: settings::HEARTBEAT.default_duration(),
            election_min: settings::ELECTION.default_duration() / 2,
            election_max: settings::ELECTION.default_duration(),
            append_entries_max: 1024,
            append_bytes_max: 4 << 20,
            append_inflight_max: 64,
            append_inflight_bytes_max: 16 << 20,
            snapshot_log_bytes: settings::SNAPSHOT_LOG_BYTES.default,
            snapshot_log_percent: 100,
            snapshot_replay_max: Duration::from_secs(2),
            keep_log_bytes: settings::LOG_KEPT_BYTES_MAX.default,
            policy_interval: Duration::from_secs(1),
            snapshots_kept: 2,
            snapshot_chunk_bytes: 1 << 20,
            snapshot_bytes_per_second: settings::SNAPSHOT_SEND_BYTES_PER_SECOND.default,
            snapshot_chunk_timeout: Duration::from_secs(60),
            snapshot_install_timeout: Duration::from_secs(600),
            operation_timeout: Duration::from_secs(10),
            transfer_lag_max: 4096,
        }
    }
}

impl RaftOptions {
    /// Refuses what cannot work, before anything is started.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let bad = |name, reason: &str| Err(Error::Option { name, reason: reason.to_owned() });
        if self.heartbeat.as_millis() == 0 {
            return bad("heartbeat", "must be at least 1 ms");
        }
        if self.election_min <= self.heartbeat {
            return bad("election_min", "must be longer than a heartbeat");
        }
        if self.election_max <= self.election_min {
            return bad("election_max", "must be longer than election_min");
        }
        if self.append_entries_max == 0 || self.append_inflight_max == 0 || self.append_bytes_max == 0 {
            return bad("append_entries_max", "replication limits must not be 0");
        }
        if !(1024..=16 << 20).contains(&self.snapshot_chunk_bytes) {
            return bad("snapshot_chunk_bytes", "must be between 1 KiB and 16 MiB");
        }
        if self.snapshots_kept == 0 {
            return bad("snapshots_kept", "must be at least 1");
        }
        Ok(())
    }
}
