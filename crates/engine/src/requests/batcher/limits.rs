//! The limits of a node's write queues, and their defaults.

use std::time::Duration;

use quorate_settings as settings;

/// The limits of a node's write queues.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Batches sent and not yet applied here.
    pub batches_in_flight_max: usize,
    /// A batch of this many bytes is sealed without waiting for those in flight.
    pub batch_bytes_eager: usize,
    /// The largest batch, unless it is a single larger group.
    pub batch_bytes_max: usize,
    /// No batch holds more groups than this.
    pub batch_groups_max: usize,
    /// The most bytes of queued requests. Beyond it, a connection waits before it can queue its group.
    pub waiting_bytes_max: usize,
    /// A larger group is rejected, because it would not fit into a message between nodes.
    pub group_bytes_max: usize,
    /// How long a request waits for a leader before it is rejected, and how long a request in flight waits for its
    /// outcome before its connection is closed.
    pub hold: Duration,
}

/// The default limit of a group, which is the largest value that `batch-bytes-max` allows.
pub(crate) const MESSAGE_BYTES_MAX: usize = settings::BATCH_BYTES_MAX.allowed.max as usize;

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            batches_in_flight_max: settings::BATCHES_IN_FLIGHT_MAX.default_len(),
            batch_bytes_eager: 16 << 10,
            batch_bytes_max: settings::BATCH_BYTES_MAX.default_len(),
            batch_groups_max: settings::BATCH_REQUESTS_MAX.default_len(),
            waiting_bytes_max: settings::HOLD_BYTES_MAX.default_len(),
            group_bytes_max: MESSAGE_BYTES_MAX,
            hold: settings::HOLD_MAX.default_duration(),
        }
    }
}
