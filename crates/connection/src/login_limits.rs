//! The limits on the time and the unread output of an unauthenticated client.
//!
//! Both count from the start of the connection, or from its latest logout with `RESET`. Only requests of an
//! authenticated client restart them.

use std::time::Duration;

use quorate_engine::session::OUTPUT_BYTES_UNCOUNTED;
use tokio::time::Instant;

/// How long a client may take to authenticate.
pub const AUTH_TIMEOUT: Duration = Duration::from_secs(60);

const UNREAD_BYTES_MAX: usize = OUTPUT_BYTES_UNCOUNTED + 1024;

pub(crate) struct LoginLimits {
    deadline: Instant,
    output_bytes_max: usize,
    /// Whether the client was authenticated when its current requests were decoded.
    was_authenticated: bool,
}

impl LoginLimits {
    pub(crate) fn new() -> LoginLimits {
        LoginLimits {
            deadline: Instant::now() + AUTH_TIMEOUT,
            output_bytes_max: UNREAD_BYTES_MAX,
            was_authenticated: false,
        }
    }

    /// Call this before decoding the next requests.
    pub(crate) fn start_requests(&mut self, is_authenticated: bool) {
        self.was_authenticated = is_authenticated;
    }

    /// Returns whether an unauthenticated client may have this much unread output. If its current requests have logged
    /// it out, the limits restart instead.
    pub(crate) fn admit_output(&mut self, bytes: usize) -> bool {
        if self.was_authenticated {
            self.deadline = Instant::now() + AUTH_TIMEOUT;
            self.output_bytes_max = bytes + UNREAD_BYTES_MAX;
        }
        bytes <= self.output_bytes_max
    }

    pub(crate) fn has_timed_out(&self) -> bool {
        Instant::now() >= self.deadline
    }
}
