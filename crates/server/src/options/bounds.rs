//! Checks the numeric options against the bounds of their settings.

use quorate_settings as settings;

use super::{OptionsError, ServeOptions};

impl ServeOptions {
    pub(super) fn check_bounds(&self) -> Result<(), OptionsError> {
        let numbers = [
            (settings::STALENESS_MAX, self.staleness_ms_max),
            (settings::HEARTBEAT, self.heartbeat_ms),
            (settings::ELECTION, self.election_ms),
            (settings::HOLD_MAX, self.hold_ms_max),
            (settings::SHUTDOWN_DELAY, self.shutdown_delay_ms),
            (settings::DRAIN_MAX, self.drain_ms_max),
            (settings::LEADER_PRIORITY, self.leader_priority),
            (settings::HOLD_BYTES_MAX, self.hold_bytes_max),
            (settings::BATCH_REQUESTS_MAX, self.batch_requests_max),
            (settings::BATCH_BYTES_MAX, self.batch_bytes_max),
            (settings::BATCHES_IN_FLIGHT_MAX, self.batches_in_flight_max),
            (settings::CLUSTER_ANNOUNCE_TLS_PORT, self.cluster_announce_tls_port),
            (settings::THREADS, self.threads),
            (settings::PROCESS_MEMORY_MAX, self.process_memory_max),
            (settings::SEGMENT_BYTES, self.segment_bytes),
            (settings::SNAPSHOT_LOG_BYTES, self.snapshot_log_bytes),
            (settings::LOG_KEPT_BYTES_MAX, self.log_kept_bytes_max),
            (settings::SNAPSHOT_SEND_BYTES_PER_SECOND, self.snapshot_send_bytes_per_second),
            (settings::ARCHIVE_INTERVAL, self.archive_interval_ms),
            (settings::ARCHIVE_SNAPSHOT_INTERVAL, self.archive_snapshot_interval_ms),
        ];
        for (setting, value) in numbers {
            setting.check(value).map_err(|error| OptionsError(error.to_string()))?;
        }
        // Fewer than three heartbeats in an election timeout turn one lost packet into an election.
        if self.election_ms < self.heartbeat_ms.saturating_mul(3) {
            return Err(OptionsError(format!(
                "election: {} ms is less than three heartbeats of {} ms; raise election or lower heartbeat",
                self.election_ms, self.heartbeat_ms
            )));
        }
        Ok(())
    }
}
