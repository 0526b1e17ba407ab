//! Writes to the target of an import by `SCAN`, in guarded transactions.
//!
//! ```text
//! WATCH quorate:import:scan        MULTI · SELECT db · commands · SELECT 0 · EXEC · WATCH quorate:import:scan
//! ```
//!
//! A write whose connection broke must not take effect later and overwrite a newer one. So every connection watches a
//! guard key, and a new connection first rewrites that key, which aborts all transactions still in flight.

use quorate_resp::Value;

use super::pieces::Command;
use crate::connection::{request_name, slices, try_each};
use crate::{Address, Connection, Error};

/// The key that every connection watches. While it exists, the target's keys belong to an import.
pub(super) const GUARD_KEY: &[u8] = b"quorate:import:scan";
/// Attempts per transaction. Each reconnect of another worker can abort one.
const TRIES_MAX: usize = 100;

/// A connection to the target.
pub(super) struct Writer {
    pub(super) connection: Connection,
    watched: &'static [u8],
}

impl Writer {
    /// Connects to the first reachable address, and aborts the in-flight transactions of earlier connections.
    pub(super) fn open(addresses: &[Address], guard: &[u8]) -> Result<Writer, Error> {
        try_each(addresses, |address| {
            let mut connection = Connection::open(address)?;
            connection.call(&[b"SET", GUARD_KEY, guard])?;
            Writer::watching(connection, GUARD_KEY)
        })
    }

    /// Uses an existing connection, guarded by a key that the caller rewrites to abort its transactions.
    pub(super) fn watching(mut connection: Connection, watched: &'static [u8]) -> Result<Writer, Error> {
        connection.call(&[b"WATCH", watched])?;
        Ok(Writer { connection, watched })
    }

    /// Runs commands in a transaction and returns their replies, which may be errors.
    pub(super) fn run(&mut self, db: u32, commands: &[Command]) -> Result<Vec<Value>, Error> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        for _ in 0..TRIES_MAX {
            if let Some(replies) = self.send(db, commands)? {
                return Ok(replies);
            }
        }
        Err(Error::Diverged(
            "another client keeps changing the key quorate:import:scan; check that only one import is running against \
             this target".into(),
        ))
    }

    /// Like [`Self::run`], but an error reply fails.
    pub(super) fn run_all(&mut self, db: u32, commands: &[Command]) -> Result<(), Error> {
        for (command, reply) in commands.iter().zip(self.run(db, commands)?) {
            self.connection.checked(reply, || name(command))?;
        }
        Ok(())
    }

    fn send(&mut self, db: u32, commands: &[Command]) -> Result<Option<Vec<Value>>, Error> {
        let connection = &mut self.connection;
        connection.queue(&[b"MULTI"])?;
        connection.queue(&[b"SELECT", db.to_string().as_bytes()])?;
        for command in commands {
            connection.queue(&slices(command))?;
        }
        connection.queue(&[b"SELECT", b"0"])?;
        connection.queue(&[b"EXEC"])?;
        connection.queue(&[b"SELECT", b"0"])?;
        connection.queue(&[b"WATCH", self.watched])?;
        connection.flush()?;
        let mut rejected = None;
        for i in 0..commands.len() + 3 {
            let reply = connection.receive()?;
            if reply.as_error().is_some() && rejected.is_none() {
                rejected = Some((i.checked_sub(2).and_then(|i| commands.get(i)), reply));
            }
        }
        let replies = connection.receive()?;
        for request in ["SELECT", "WATCH"] {
            connection.receive_checked(|| request.into())?;
        }
        if let Some((command, reply)) = rejected {
            connection.checked(reply, || command.map_or("a transaction".into(), name))?;
        }
        match connection.checked(replies, || "EXEC".into())? {
            Value::Array(mut replies) if replies.len() == commands.len() + 2 => {
                replies.pop();
                replies.remove(0);
                Ok(Some(replies))
            }
            _ => Ok(None),
        }
    }
}

/// Formats the command and its key for a message.
pub(super) fn name(command: &Command) -> String {
    request_name(&slices(command))
}
