//! A connection that reconnects and retries, for idempotent requests.
//!
//! Invariant: a reply on an old connection is never mistaken for one on the new connection.

use std::time::{Duration, Instant};

use super::workers::is_retryable;
use crate::connection::RECONNECT_TIMEOUT;
use crate::{Address, Connection, Error};

const RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// A connection to the first reachable address of a list.
pub(super) struct Reconnecting {
    addresses: Vec<Address>,
    pub(super) connection: Connection,
    /// The number of reconnects.
    pub(super) reconnects: u64,
}

impl Reconnecting {
    pub(super) fn open(addresses: Vec<Address>) -> Result<Reconnecting, Error> {
        let connection = Connection::open_any(&addresses)?;
        Ok(Reconnecting { addresses, connection, reconnects: 0 })
    }

    /// Runs `request`, and retries it on a new connection after a transient error. It must select its own database.
    pub(super) fn call<T>(
        &mut self,
        mut request: impl FnMut(&mut Connection) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let deadline = Instant::now() + RECONNECT_TIMEOUT;
        let mut result = request(&mut self.connection);
        while let Err(error) = &result
            && is_retryable(error)
            && Instant::now() < deadline
        {
            std::thread::sleep(RETRY_BACKOFF);
            result = Connection::open_any(&self.addresses).and_then(|connection| {
                self.connection = connection;
                self.reconnects += 1;
                request(&mut self.connection)
            });
        }
        result
    }
}
