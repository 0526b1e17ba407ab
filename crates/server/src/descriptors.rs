//! File descriptors: how many the process may have open, and how many of them its clients may take.
//!
//! For: one count for all ports that take clients. Leaves to others: how many the settings allow (`maxclients`).
//! Invariant: whatever clients do, there are descriptors left for the log, snapshots, other nodes and administrators. A
//! log that cannot open its next file stops the node.
//!
//! Called by: `serve`, once; then by each port for each client.

use std::sync::Arc;

use quorate_commands::Settings;
use quorate_commands::settings::SettingId;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::ServeOptions;

/// Descriptors that the node keeps for itself beside those of the log: the admin API has up to 256 connections.
const RESERVED_DESCRIPTORS: u64 = 384;
/// More descriptors than this are not asked for.
const OPEN_FILES_MAX: u64 = 1 << 20;

/// The connections that clients may have, on all ports together.
#[derive(Debug, Clone)]
pub struct ConnectionLimit {
    free: Arc<Semaphore>,
    max: usize,
}

/// One of them; free again when dropped.
#[derive(Debug)]
pub(crate) struct ConnectionPermit(#[expect(dead_code, reason = "held for its end")] OwnedSemaphorePermit);

/// As many as anybody wants.
impl Default for ConnectionLimit {
    fn default() -> ConnectionLimit {
        ConnectionLimit::new(Semaphore::MAX_PERMITS)
    }
}

impl ConnectionLimit {
    /// So many.
    pub fn new(max: usize) -> ConnectionLimit {
        ConnectionLimit { free: Arc::new(Semaphore::new(max)), max }
    }

    /// As many as this process has descriptors for, once it has as many of those as it may have.
    pub(crate) fn of_process(options: &ServeOptions) -> ConnectionLimit {
        let open_files_max = raise_limit();
        let limit = ConnectionLimit::new(left_to_clients(open_files_max, options));
        let wanted = Settings::default().number(SettingId::of("maxclients"));
        if usize::try_from(wanted).is_ok_and(|wanted| limit.max < wanted) {
            tracing::warn!(
                open_files_max,
                maxclients = limit.max,
                "the open file limit is too low for maxclients; raise it (ulimit -n, LimitNOFILE)"
            );
        }
        limit
    }

    /// How many there are.
    pub(crate) fn max(&self) -> usize {
        self.max
    }

    /// A place for one more connection, if there is any.
    pub(crate) fn try_acquire(&self) -> Option<ConnectionPermit> {
        Arc::clone(&self.free).try_acquire_owned().ok().map(ConnectionPermit)
    }
}

fn left_to_clients(open_files_max: u64, options: &ServeOptions) -> usize {
    // Its segments stay open, and it grows while a snapshot is written.
    let log_bytes = options.log_kept_bytes_max.saturating_add(options.snapshot_log_bytes.saturating_mul(2));
    let own = RESERVED_DESCRIPTORS.saturating_add(log_bytes / options.segment_bytes.max(1));
    usize::try_from(open_files_max - own.min(open_files_max / 2)).unwrap_or(usize::MAX)
}

/// Shells and containers begin with few descriptors and let a process take more, as Redis does. Gives how many it has.
fn raise_limit() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.unwrap_or(OPEN_FILES_MAX).min(OPEN_FILES_MAX);
    let current = current.unwrap_or(OPEN_FILES_MAX);
    if current >= wanted {
        return current;
    }
    match setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum }) {
        Ok(()) => wanted,
        Err(error) => {
            tracing::warn!(%error, wanted, "cannot raise the open file limit");
            current
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_keeps_descriptors_for_itself() {
        let options = ServeOptions::default();
        for (open_files_max, clients) in [(64, 32), (1024, 544), (65_536, 65_056)] {
            assert_eq!(left_to_clients(open_files_max, &options), clients);
        }
    }

    #[test]
    fn the_soft_limit_is_raised_to_the_hard_limit() {
        raise_limit();
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        assert!(current.unwrap_or(u64::MAX) >= maximum.unwrap_or(OPEN_FILES_MAX).min(OPEN_FILES_MAX));
    }
}
