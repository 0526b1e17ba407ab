//! A connection that is made anew when it breaks.
//!
//! For: questions that can be asked again. Leaves to others: what is asked.
//! Invariant: no answer of an old connection is taken for one of the new.

use std::time::{Duration, Instant};

use super::workers::may_pass;
use crate::{Address, Connection, Error};

/// How long a server may be away, and how long to wait between two tries.
const AWAY_MAX: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A connection to the first of some addresses that answers.
pub(super) struct Reconnecting {
    addresses: Vec<Address>,
    pub(super) connection: Connection,
    /// How often it was made anew.
    pub(super) breaks: u64,
}

impl Reconnecting {
    pub(super) fn open(addresses: Vec<Address>) -> Result<Reconnecting, Error> {
        let connection = Connection::open_any(&addresses)?;
        Ok(Reconnecting { addresses, connection, breaks: 0 })
    }

    /// Asks, over a new connection if the old one breaks; the question begins with the choice of a database if it needs one.
    pub(super) fn call<T>(
        &mut self,
        mut ask: impl FnMut(&mut Connection) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let deadline = Instant::now() + AWAY_MAX;
        let mut result = ask(&mut self.connection);
        while let Err(error) = &result
            && may_pass(error)
            && Instant::now() < deadline
        {
            std::thread::sleep(RETRY_PAUSE);
            result = Connection::open_any(&self.addresses).and_then(|connection| {
                self.connection = connection;
                self.breaks += 1;
                ask(&mut self.connection)
            });
        }
        result
    }
}
