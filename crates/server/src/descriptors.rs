//! The file descriptor limit, and the connection limit that all client ports share. `maxclients` is enforced elsewhere.
//!
//! Invariant: clients cannot use up the descriptors needed for the log, snapshots, peers and the admin API. A log that
//! cannot open its next file stops the node.

use std::sync::Arc;

use quorate_commands::Settings;
use quorate_commands::settings::SettingId;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::ServeOptions;

/// Descriptors reserved in addition to those of the log. The admin API alone has up to 256 connections.
const RESERVED_DESCRIPTORS: u64 = 384;
/// The limit is never raised above this.
const OPEN_FILES_MAX: u64 = 1 << 20;

/// The limit on client connections across all ports.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionLimit {
    free: Arc<Semaphore>,
    max: usize,
}

/// A permit for one connection, released when dropped.
#[derive(Debug)]
pub(crate) struct ConnectionPermit(#[expect(dead_code, reason = "released on drop")] OwnedSemaphorePermit);

/// Unlimited.
impl Default for ConnectionLimit {
    fn default() -> ConnectionLimit {
        ConnectionLimit::new(Semaphore::MAX_PERMITS)
    }
}

impl ConnectionLimit {
    /// Allows `max` connections.
    pub(crate) fn new(max: usize) -> ConnectionLimit {
        ConnectionLimit { free: Arc::new(Semaphore::new(max)), max }
    }

    /// Derives the connection limit from the process' open file limit, after raising that unless it is an application's.
    pub(crate) fn of_process(options: &ServeOptions, is_embedded: bool) -> ConnectionLimit {
        let open_files_max = if is_embedded {
            getrlimit(Resource::Nofile).current.unwrap_or(OPEN_FILES_MAX)
        } else {
            raise_limit()
        };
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

    pub(crate) fn max(&self) -> usize {
        self.max
    }

    /// Returns a permit unless the limit is reached.
    pub(crate) fn try_acquire(&self) -> Option<ConnectionPermit> {
        Arc::clone(&self.free).try_acquire_owned().ok().map(ConnectionPermit)
    }
}

fn left_to_clients(open_files_max: u64, options: &ServeOptions) -> usize {
    // Log segments stay open, and the log grows while a snapshot is written.
    let kept_bytes = options.log_kept_bytes_max.max(options.log_hold_bytes_max);
    let log_bytes = kept_bytes.saturating_add(options.snapshot_log_bytes.saturating_mul(2));
    let own = RESERVED_DESCRIPTORS.saturating_add(log_bytes / options.segment_bytes.max(1));
    usize::try_from(open_files_max - own.min(open_files_max / 2)).unwrap_or(usize::MAX)
}

/// Raises the soft limit to the hard limit, as Redis does: shells and containers start with a low one. Returns the new
/// limit.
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
        for (open_files_max, clients) in [(64, 32), (1024, 512), (65_536, 64_992)] {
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
