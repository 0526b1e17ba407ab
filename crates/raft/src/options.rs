//! Raft's options, with production defaults.

use std::time::Duration;

use quorate_settings as settings;

use crate::Error;

/// Options of one node. Timeouts should be equal on all members.
#[derive(Clone, Debug)]
pub struct RaftOptions {
    /// The heartbeat interval of a leader that is not idle.
    pub heartbeat: Duration,
    /// The shortest election timeout. It starts when openraft's leader lease expires.
    pub election_min: Duration,
    /// The longest election timeout, and the length of openraft's leader lease. A leader that a majority has not heard
    /// for this long is replaced by a fast election. Otherwise a node campaigns after between `election_min +
    /// election_max` and twice this.
    pub election_max: Duration,
    /// Entries in one replication message.
    pub append_entries_max: u64,
    /// Bytes in one replication message, and in one step of applying, unless a single entry is larger.
    pub append_bytes_max: usize,
    /// Replication messages in flight to one follower.
    pub append_inflight_max: usize,
    /// Bytes in flight to one follower at which sending pauses.
    pub append_inflight_bytes_max: usize,
    /// Bytes of unwritten entries at which proposals wait, and a follower stops receiving entries.
    pub log_backlog_bytes_max: usize,
    /// A snapshot is taken when the log since the last one exceeds this and [`Self::snapshot_log_percent`].
    pub snapshot_log_bytes: u64,
    /// A snapshot is taken only when the log since the last one exceeds this part of the last one's size, in percent.
    pub snapshot_log_percent: u64,
    /// A snapshot is also taken when replaying the log since the last one would take longer than this, and than writing
    /// two snapshots.
    pub snapshot_replay_max: Duration,
    /// Bytes of log that are kept for lagging followers although a snapshot covers them.
    pub keep_log_bytes: u64,
    /// Whether entries are kept until [`crate::Raft::set_unarchived`] releases them.
    pub is_archived: bool,
    /// How often to check whether a snapshot or purge is due.
    pub policy_interval: Duration,
    /// Snapshots kept on disk.
    pub snapshots_kept: usize,
    /// Bytes in one chunk of a snapshot transfer.
    pub snapshot_chunk_bytes: usize,
    /// Rate limit of a snapshot transfer; 0 is unlimited.
    pub snapshot_bytes_per_second: u64,
    /// Timeout of one chunk. It is long so that slow links work; the transport detects a dead peer sooner.
    pub snapshot_chunk_timeout: Duration,
    /// How long a peer may take to verify and install a snapshot that it has received.
    pub snapshot_install_timeout: Duration,
    /// Timeout of a membership change.
    pub operation_timeout: Duration,
    /// Entries by which the target of a leadership transfer may lag.
    pub transfer_lag_max: u64,
    /// Further node settings, as the user gave them.
    pub settings: settings::EngineSettings,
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
            log_backlog_bytes_max: 256 << 20,
            snapshot_log_bytes: settings::SNAPSHOT_LOG_BYTES.default,
            snapshot_log_percent: 100,
            snapshot_replay_max: Duration::from_secs(2),
            keep_log_bytes: settings::LOG_KEPT_BYTES_MAX.default,
            is_archived: false,
            policy_interval: Duration::from_secs(1),
            snapshots_kept: 2,
            snapshot_chunk_bytes: 1 << 20,
            snapshot_bytes_per_second: settings::SNAPSHOT_SEND_BYTES_PER_SECOND.default,
            snapshot_chunk_timeout: Duration::from_secs(60),
            snapshot_install_timeout: Duration::from_secs(600),
            operation_timeout: Duration::from_secs(10),
            transfer_lag_max: 4096,
            settings: settings::EngineSettings::default(),
        }
    }
}

impl RaftOptions {
    /// Sets [`Self::log_backlog_bytes_max`], and lowers the replication window to fit into it.
    #[must_use]
    pub fn with_log_backlog(self, bytes: usize) -> Self {
        Self {
            log_backlog_bytes_max: bytes,
            append_bytes_max: self.append_bytes_max.min(bytes / 8),
            append_inflight_bytes_max: self.append_inflight_bytes_max.min(bytes / 2),
            ..self
        }
    }

    /// Rejects invalid options before anything is started.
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
        if self.log_backlog_bytes_max < 1024 {
            return bad("log_backlog_bytes_max", "must be at least 1 KiB");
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
