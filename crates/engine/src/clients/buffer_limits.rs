//! Counts of the clients that were disconnected for exceeding a buffer limit, for `INFO`.
//!
//! The code that detects the excess marks the client. The registry counts each marked client once, when it leaves.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use super::incidents::IncidentLog;
use super::registry::ConnectedClient;
use crate::metrics::IncidentKind;

/// Disconnections since the start or `CONFIG RESETSTAT`.
#[derive(Debug, Default)]
pub(crate) struct LimitDisconnections {
    /// For `client-query-buffer-limit`.
    pub(crate) input: AtomicU64,
    /// For `client-output-buffer-limit`.
    pub(crate) output: AtomicU64,
    /// For `maxmemory-clients` or the clients' share of the node's memory. Counted at the eviction.
    pub(crate) evicted: AtomicU64,
}

impl LimitDisconnections {
    pub(super) fn count(&self, client: &ConnectedClient, incidents: &IncidentLog) {
        for (is_over, count, limit) in [
            (&client.over_input_limit, &self.input, "client-query-buffer-limit"),
            (&client.over_output_limit, &self.output, "client-output-buffer-limit"),
        ] {
            if is_over.load(Relaxed) {
                count.fetch_add(1, Relaxed);
                incidents.record(IncidentKind::ClientDisconnected, limit, &client.source());
            }
        }
    }

    pub(crate) fn reset(&self) {
        self.input.store(0, Relaxed);
        self.output.store(0, Relaxed);
        self.evicted.store(0, Relaxed);
    }
}

impl ConnectedClient {
    /// Records that the client is disconnected for exceeding the limit on its input.
    pub fn note_input_limit_exceeded(&self) {
        self.over_input_limit.store(true, Relaxed);
    }

    /// Records that the client is disconnected for exceeding a limit on its output.
    pub fn note_output_limit_exceeded(&self) {
        self.over_output_limit.store(true, Relaxed);
    }
}
