//! A connection's transaction until `EXEC`: its queued commands and its watched keys.
//!
//! Invariants:
//! - `EXEC`, `DISCARD`, `RESET` and a disconnect clear the queue and the watched keys.
//! - The queue is bounded by `client-query-buffer-limit`, as in Redis, and by [`TRANSACTION_BYTES_MAX`].

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_commands::{Command, Error};
use quorate_keyspace::{DbIndex, Version};
use quorate_resp::{Reply, Request};

use super::{ConnectedClient, GROUP_BYTES_MAX, ServerContext, signed};
use crate::requests::batcher::MESSAGE_BYTES_MAX;
use crate::requests::group::Watched;

/// The most bytes of commands and watched keys in one transaction, regardless of `client-query-buffer-limit`. A
/// transaction is one log entry, and a much larger one would occupy nodes, links and disks long enough to cause an
/// election.
pub const TRANSACTION_BYTES_MAX: usize = 256 * 1024 * 1024;
const _: () = assert!(TRANSACTION_BYTES_MAX + 2 * GROUP_BYTES_MAX <= MESSAGE_BYTES_MAX);

/// The overhead per queued command or watched key.
const ENTRY_BYTES: usize = 64;

const NESTED: &str = "ERR MULTI calls can not be nested";
const EXEC_WITHOUT: &str = "ERR EXEC without MULTI";
const DISCARD_WITHOUT: &str = "ERR DISCARD without MULTI";
const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";

/// The queued commands, in order.
pub(super) type Queue = Vec<(&'static Command, Request)>;

/// A connection's transaction state.
#[derive(Debug, Default)]
pub(super) struct Multi {
    open: bool,
    /// A command could not be queued, so `EXEC` aborts.
    is_aborted: bool,
    queue: Queue,
    watched: BTreeMap<(DbIndex, Bytes), Version>,
    bytes: usize,
    /// The session is running the transaction's session commands.
    running: bool,
}

impl Multi {
    /// Whether commands are queued now.
    #[inline]
    pub(super) fn is_open(&self) -> bool {
        self.open
    }

    /// Returns whether `EXEC` is running, so that commands must not block.
    pub(super) fn is_running(&self) -> bool {
        self.running
    }

    pub(super) fn queued(&self) -> impl Iterator<Item = (&'static Command, &Request)> {
        self.queue.iter().map(|(command, request)| (*command, request))
    }

    /// Returns whether any queued command matches.
    pub(super) fn has(&self, predicate: impl Fn(&Command) -> bool) -> bool {
        self.queue.iter().any(|(command, _)| predicate(command))
    }

    /// Makes `EXEC` abort, because a command could not be queued.
    pub(super) fn abort(&mut self) {
        if self.open {
            self.is_aborted = true;
            self.queue = Vec::new();
        }
    }

    /// `MULTI`
    pub(super) fn begin(&mut self, client: &ConnectedClient, reply: &mut Reply) -> Result<(), Error> {
        if self.open {
            return Err(Error::text(NESTED));
        }
        self.open = true;
        self.publish_size(client);
        reply.ok();
        Ok(())
    }

    /// `DISCARD`
    pub(super) fn discard(&mut self, client: &ConnectedClient, reply: &mut Reply) -> Result<(), Error> {
        if !self.open {
            return Err(Error::text(DISCARD_WITHOUT));
        }
        self.clear(client);
        reply.ok();
        Ok(())
    }

    /// Clears the queue and the watched keys.
    pub(super) fn clear(&mut self, client: &ConnectedClient) {
        *self = Multi::default();
        self.publish_size(client);
    }

    /// Opens a transaction that can only abort.
    pub(super) fn begin_aborted(&mut self, client: &ConnectedClient) {
        (self.open, self.is_aborted) = (true, true);
        self.publish_size(client);
    }

    /// Watches a key at a given version.
    pub(super) fn watch_version(&mut self, client: &ConnectedClient, Watched { db, key, version }: Watched) {
        self.watched.insert((db, key), version);
        self.publish_size(client);
    }

    /// `UNWATCH`
    pub(super) fn unwatch(&mut self, client: &ConnectedClient, reply: &mut Reply) {
        // Within `EXEC`, the watched keys have already been checked.
        if !self.running {
            self.watched.clear();
            self.bytes = 0;
            self.publish_size(client);
        }
        reply.ok();
    }

    /// Watches keys at their current versions. A key that is watched already keeps its older version.
    pub(super) fn watch(
        &mut self,
        client: &ConnectedClient,
        db: DbIndex,
        keys: &[&[u8]],
        limit: usize,
        version_of: impl Fn(&[u8]) -> Version,
    ) -> Result<(), Error> {
        let result = keys.iter().try_for_each(|key| {
            let db_key = (db, Bytes::copy_from_slice(key));
            if !self.watched.contains_key(&db_key) {
                self.grow(key.len(), limit)?;
                self.watched.insert(db_key, version_of(key));
            }
            Ok(())
        });
        self.publish_size(client);
        result
    }

    /// Queues a command, unless the transaction is aborted.
    pub(super) fn push(
        &mut self,
        client: &ConnectedClient,
        context: &ServerContext,
        command: &'static Command,
        request: &Request,
        limit: usize,
    ) -> Result<(), Error> {
        if self.is_aborted {
            return Ok(());
        }
        let bytes = request.args().map(|arg| arg.len() + size_of::<u32>()).sum();
        if !context.memory.fits_log(self.bytes + bytes) {
            return Err(Error::MemoryCeiling);
        }
        self.grow(bytes, limit)?;
        // Copy the request, so that the queue does not pin the input buffer.
        self.queue.push((command, Request::from_args(request.args())));
        self.publish_size(client);
        Ok(())
    }

    /// Returns the error reply if `EXEC` cannot run now.
    pub(super) fn exec_error(&self) -> Option<&'static str> {
        match (self.open, self.is_aborted) {
            (false, _) => Some(EXEC_WITHOUT),
            (true, true) => Some(ABORTED),
            (true, false) => None,
        }
    }

    /// Ends the transaction, and returns its commands and watched keys for `EXEC`.
    pub(super) fn take(&mut self, client: &ConnectedClient) -> (Queue, Vec<Watched>) {
        let Multi { queue, watched, .. } = std::mem::take(self);
        self.publish_size(client);
        (queue, watched.into_iter().map(|((db, key), version)| Watched { db, key, version }).collect())
    }

    pub(super) fn set_running(&mut self, running: bool) {
        self.running = running;
    }

    /// Publishes the size of the transaction for `CLIENT LIST`.
    fn publish_size(&self, client: &ConnectedClient) {
        client.queued.store(if self.open { signed(self.queue.len()) } else { -1 }, Relaxed);
        client.watched_keys.store(self.watched.len(), Relaxed);
        client.queued_bytes.store(self.bytes, Relaxed);
    }

    /// Accounts for a command or a watched key, unless that exceeds `limit` or [`TRANSACTION_BYTES_MAX`].
    fn grow(&mut self, bytes: usize, limit: usize) -> Result<(), Error> {
        let bytes = self.bytes.saturating_add(bytes + ENTRY_BYTES);
        let bytes_max = limit.min(TRANSACTION_BYTES_MAX);
        if bytes > bytes_max {
            // `quorate import` of every released version matches the words "too large together": keep them.
            let why =
                if limit == bytes_max { "client-query-buffer-limit" } else { "the log entry size limit" };
            return Err(Error::text(format!(
                "ERR The transaction's commands and watched keys are too large together: {why} allows {bytes_max} bytes"
            )));
        }
        self.bytes = bytes;
        Ok(())
    }
}
