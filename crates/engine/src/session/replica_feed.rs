//! The task that feeds one Redis replica: a full or partial resync, then rounds of changes.
//!
//! ```text
//! ( [ +FULLRESYNC id 0 CRLF ] ( "$EOF:" mark CRLF rdb mark | "$" len CRLF rdb ) fields | +CONTINUE id CRLF missed ) round*
//! round := MULTI? ( SELECT db | RESTORE key ttl value REPLACE ABSTTL | DEL key | FLUSHDB | FUNCTION RESTORE … )* EXEC?
//!          fields ( PUBLISH … | SPUBLISH … )*
//! fields := ( SELECT db | HPEXPIREAT key time FIELDS … )*       for hashes with expiring fields
//! ```
//!
//! Payloads omit the expiry times of hash fields, because Redis before 7.4 cannot read them and Valkey encodes them
//! differently. They follow as commands, outside the transaction, which an unknown command would abort. A replica that
//! lacks `HPEXPIREAT` logs an error and keeps the fields until they expire here and the hash is sent again. A tool that
//! wants only the RDB file, or announces no port, gets the expiry times in the file.
//!
//! At most [`WINDOW_BYTES`] plus one collection are queued for the replica. The state is captured copy-on-write while it is
//! sent. An interrupted stream ends with a whole command, and the keys of its last round are marked dirty again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_commands::Message;
use quorate_commands::rdb::{self, FieldExpiries};
use quorate_keyspace::{DbIndex, DrainOrder, Entry, Millis, Value};
use quorate_resp::encode_request;
use tokio::time::{Instant, timeout};

use crate::clients::memory::Counted;
use crate::clients::replicas::changes::Changed;
use crate::clients::replicas::rdb_encoder::{CHUNK_BYTES, RdbEncoder, RdbParts, RdbSource};
use crate::clients::replicas::replica::{Replica, ReplicaState};
use crate::clients::replicas::stream::{Stream, random_id};
use crate::session::{Backend, ConnectedClient};

/// The feed pauses while this many bytes are queued for the replica.
const WINDOW_BYTES: usize = 1 << 20;
const WINDOW_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How often the replica is sent a `PING`.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// The most fields in one `HPEXPIREAT`.
const FIELDS_MAX: usize = 1024;
/// The most fields that are grouped by their expiry at a time.
const SORTED_FIELDS_MAX: usize = 16_384;
/// A round with at most this many keys is sent as a transaction.
const TRANSACTION_KEYS_MAX: usize = 1024;

struct Disconnected;

/// Whether a feed has a capture of the keyspace.
enum Capture {
    None,
    /// For a round that has not had to wait for the replica.
    Brief,
    /// For as long as the replica takes, so it counts among the node's captures.
    Lasting {
        _counted: Counted<()>,
    },
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct SyncRequest {
    /// It sent `PSYNC`, and expects a replication id and an offset.
    pub(crate) is_psync: bool,
    pub(crate) supports_eof_mark: bool,
    pub(crate) rdb_only: bool,
    pub(crate) parts: RdbParts,
}

/// Feeds a replica until it disconnects. `resumed` holds the stream and the missed bytes of a partial resync.
pub(crate) async fn feed<B: Backend>(
    backend: Arc<B>,
    client: Arc<ConnectedClient>,
    replica: Arc<Replica>,
    request: SyncRequest,
    resumed: Option<(Stream, Vec<u8>)>,
) {
    let (stream, beginning) = match resumed {
        Some((stream, missed)) => (stream, Err(missed)),
        None => backend.with_state(|state| {
            let stream = Stream::new(backend.context().replicas.subscribe(), state.scripts.clone());
            (stream, Ok(RdbSource::of(state)))
        }),
    };
    let context = backend.context();
    context.replicas.streams.attach(&stream, &client, &replica);
    let (out, in_transaction) = (BytesMut::new(), false);
    let mut feed = Feed {
        backend: Arc::clone(&backend),
        client,
        replica,
        stream,
        out,
        in_transaction,
        is_streaming: false,
        capture: Capture::None,
    };
    let begun = match beginning {
        Ok(source) => feed.full_resync(source, request).await,
        Err(missed) => feed.partial_resync(missed).await,
    };
    feed.release_capture();
    if begun.is_ok() {
        let Disconnected = feed.stream_changes().await;
    }
    feed.release_capture();
    let Feed { client, stream, is_streaming: follows, .. } = feed;
    tracing::info!(replica = %client.origin.addr, "replica disconnected");
    // Close the connection, so that the replica notices that its stream has ended.
    client.kill();
    if !follows || backend.is_stopping() {
        context.replicas.streams.remove(&stream.id);
        return;
    }
    let (id, backlog_ttl) = (stream.id.clone(), context.tunables().replica_backlog_ttl);
    let detached_at = context.replicas.streams.detach(stream);
    if let Some(backlog_ttl) = backlog_ttl {
        tokio::time::sleep(backlog_ttl).await;
        context.replicas.streams.expire(&id, detached_at);
    }
}

fn has_keys(source: &RdbSource, db: DbIndex) -> bool {
    source.keyspace.entries(db).next().is_some()
}

struct Feed<B> {
    backend: Arc<B>,
    client: Arc<ConnectedClient>,
    replica: Arc<Replica>,
    stream: Stream,
    out: BytesMut,
    /// A `MULTI` has been sent without its `EXEC`.
    in_transaction: bool,
    /// The resync is complete, so output belongs to the replication stream.
    is_streaming: bool,
    capture: Capture,
}

impl<B: Backend> Feed<B> {
    /// Sends the RDB file, and waits until the replica has loaded it.
    async fn full_resync(&mut self, source: RdbSource, request: SyncRequest) -> Result<(), Disconnected> {
        self.count_capture();
        let keys = source.keyspace.len();
        tracing::info!(replica = %self.client.origin.addr, keys, "starting full resync of a replica");
        self.replica.set_state(ReplicaState::SendBulk);
        if let Some(highest) = DbIndex::all().filter(|db| has_keys(&source, *db)).last() {
            self.stream.databases = self.stream.databases.max(highest.index() + 1);
        }
        // Field expiries that follow the file need the capture a second time. Otherwise the file consumes it.
        let has_dropped = source.keyspace.has_expiring_fields() && self.expiries() == FieldExpiries::Dropped;
        let for_expiries = has_dropped.then(|| source.clone());
        self.send_rdb(source, request).await?;
        if for_expiries.is_none() {
            self.release_capture();
        }
        // Redis finds the EOF mark only if nothing follows it, so send nothing until the replica acknowledges. An
        // `rdb-only` client disconnects instead.
        if request.supports_eof_mark || request.rdb_only {
            loop {
                let acknowledged = tokio::select! {
                    acknowledged = timeout(PING_INTERVAL, self.replica.acknowledgement()) => acknowledged.is_ok(),
                    () = self.client.killed() => false,
                };
                if acknowledged && !request.rdb_only {
                    break;
                }
                if self.is_gone() {
                    return Err(Disconnected);
                }
            }
        }
        self.replica.set_state(ReplicaState::Online);
        self.is_streaming = true;
        if let Some(source) = for_expiries {
            let mut entries = source.keyspace.drain(DrainOrder::Interleaved);
            while let Some((db, key, entry)) = entries.peek() {
                self.send_field_expiries(db, key, entry, source.now).await?;
                entries.advance();
            }
            self.flush().await?;
        }
        Ok(())
    }

    fn count_capture(&mut self) {
        self.capture = Capture::Lasting { _counted: self.backend.context().memory.captures.count(1, ()) };
        self.replica.holds_capture.store(true, Relaxed);
    }

    fn release_capture(&mut self) {
        self.capture = Capture::None;
        self.replica.holds_capture.store(false, Relaxed);
    }

    /// Returns whether the RDB file includes the expiry times of hash fields.
    fn expiries(&self) -> FieldExpiries {
        if self.replica.port == 0 { FieldExpiries::Kept } else { FieldExpiries::Dropped }
    }

    async fn partial_resync(&mut self, missed: Vec<u8>) -> Result<(), Disconnected> {
        let bytes = missed.len();
        tracing::info!(replica = %self.client.origin.addr, bytes, "partial resync accepted");
        self.replica.set_state(ReplicaState::Online);
        self.replica.set_produced_bytes(self.stream.produced_bytes());
        self.is_streaming = true;
        // These bytes are in the stream already.
        let mut bytes_out = format!("+CONTINUE {}\r\n", self.stream.id).into_bytes();
        bytes_out.extend(missed);
        self.send(Bytes::from(bytes_out)).await
    }

    /// Sends rounds of changes until the replica disconnects.
    async fn stream_changes(&mut self) -> Disconnected {
        let mut last_ping = Instant::now();
        loop {
            // An entry that changes nothing sends nothing, so pings are timed separately.
            tokio::select! {
                _ = timeout(PING_INTERVAL, self.stream.changes.arrived()) => {}
                // Exit at once, because a new connection of the replica may be waiting for the stream.
                () = self.client.killed() => return Disconnected,
            }
            if last_ping.elapsed() >= PING_INTERVAL {
                last_ping = Instant::now();
                self.command(&[b"PING"]);
                if let Err(gone) = self.flush().await {
                    return gone;
                }
            }
            // Under the state lock, so that the dirty keys and the capture belong to the same log position.
            let stream = &self.stream;
            let (messages, mut changes, source) = self.backend.with_state(|state| {
                // Take the messages first: each is recorded after the changes that preceded it.
                let messages = stream.changes.take_messages();
                let changes = stream.changes.take();
                let is_same = changes.is_empty() && state.scripts.has_same_libraries(&stream.scripts);
                let source = (!is_same).then(|| RdbSource::of(state));
                (messages, changes, source)
            });
            if let Some(source) = source {
                // A replica that lacks a database rejects its `SELECT`, and applies what follows to another one. Only
                // loading an RDB file makes it check.
                let databases = self.stream.databases;
                changes.retain(|db, _| db.index() < databases || has_keys(&source, *db));
                if let Some(db) = changes.keys().map(|db| db.index()).find(|db| *db >= databases) {
                    let replica = &self.client.origin.addr;
                    tracing::warn!(%replica, db, "a higher database is now in use; forcing a full resync of a replica");
                    self.is_streaming = false;
                    return Disconnected;
                }
                if !source.scripts.has_same_libraries(&self.stream.scripts) {
                    self.command(&[b"FUNCTION", b"RESTORE", &source.scripts.dump_libraries(), b"FLUSH"]);
                    self.stream.scripts = source.scripts.clone();
                }
                self.capture = Capture::Brief;
                if let Err(gone) = self.send_round(&changes, &source).await {
                    self.abort_round(changes);
                    return gone;
                }
            }
            self.release_capture();
            if let Err(gone) = self.send_messages(messages).await {
                return gone;
            }
            if self.is_gone() {
                return Disconnected;
            }
        }
    }

    /// Discards an interrupted round and marks its keys dirty again, so that the next round repeats it.
    fn abort_round(&mut self, changes: BTreeMap<DbIndex, Changed>) {
        if self.in_transaction {
            self.in_transaction = false;
            self.command(&[b"DISCARD"]);
            self.take_output();
            // The discarded transaction may have included a `SELECT`.
            self.stream.db = None;
        }
        self.stream.changes.put_back(changes);
    }

    /// Sends the state as an RDB file.
    async fn send_rdb(&mut self, source: RdbSource, request: SyncRequest) -> Result<(), Disconnected> {
        if request.is_psync {
            self.out.extend_from_slice(format!("+FULLRESYNC {} 0\r\n", self.stream.id).as_bytes());
        }
        let expiries = if request.rdb_only { FieldExpiries::Kept } else { self.expiries() };
        let mark = if request.supports_eof_mark { random_id() } else { String::new() };
        // Each change of database adds bytes, so a length that is announced in advance forbids interleaving.
        let order = if request.supports_eof_mark { DrainOrder::Interleaved } else { DrainOrder::Sequential };
        if request.supports_eof_mark {
            self.out.extend_from_slice(format!("$EOF:{mark}\r\n").as_bytes());
        } else {
            // Encode the file twice, the first time only to learn its length.
            let (mut copier, mut bytes) =
                (RdbEncoder::new(source.clone(), request.parts, expiries, order), 0);
            while let Some(piece) = copier.next_chunk() {
                bytes += piece.len();
                tokio::task::yield_now().await;
                if self.is_gone() {
                    return Err(Disconnected);
                }
            }
            self.out.extend_from_slice(format!("${bytes}\r\n").as_bytes());
        }
        self.flush().await?;
        let mut copier = RdbEncoder::new(source, request.parts, expiries, order);
        while let Some(piece) = copier.next_chunk() {
            self.send(piece).await?;
        }
        self.out.extend_from_slice(mark.as_bytes());
        self.flush().await
    }

    /// Sends the current values of the dirty keys.
    async fn send_round(
        &mut self,
        changes: &BTreeMap<DbIndex, Changed>,
        source: &RdbSource,
    ) -> Result<(), Disconnected> {
        let count: usize = changes.values().map(|changed| changed.keys.len()).sum();
        let is_atomic =
            count > 1 && count <= TRANSACTION_KEYS_MAX && !changes.values().any(|changed| changed.all);
        if is_atomic {
            self.command(&[b"MULTI"]);
            self.in_transaction = true;
        }
        for (&db, changed) in changes {
            self.select(db);
            if changed.all {
                self.command(&[b"FLUSHDB"]);
                for (key, entry) in source.keyspace.entries(db) {
                    self.send_key(key, Some(entry), source.now, true).await?;
                    self.send_field_expiries(db, key, entry, source.now).await?;
                }
            }
            for key in &changed.keys {
                self.send_key(key, source.keyspace.get(db, key), source.now, false).await?;
            }
        }
        if is_atomic {
            self.command(&[b"EXEC"]);
            self.in_transaction = false;
        }
        for (&db, changed) in changes {
            for key in &changed.keys {
                if let Some(entry) = source.keyspace.get(db, key) {
                    self.send_field_expiries(db, key, entry, source.now).await?;
                }
            }
        }
        self.flush().await
    }

    /// Sends Pub/Sub messages for the replica's own subscribers.
    async fn send_messages(&mut self, messages: VecDeque<Message>) -> Result<(), Disconnected> {
        for Message { shard, channel, payload } in messages {
            let name: &[u8] = if shard { b"SPUBLISH" } else { b"PUBLISH" };
            self.command(&[name, &channel, &payload]);
            if self.out.len() >= CHUNK_BYTES {
                self.flush().await?;
            }
        }
        self.flush().await
    }

    async fn send_key(
        &mut self,
        key: &[u8],
        entry: Option<&Entry>,
        now: Millis,
        is_new: bool,
    ) -> Result<(), Disconnected> {
        match entry.filter(|entry| !entry.is_expired(now)) {
            Some(entry) => {
                let expires = entry.expires().map_or(0, |at| at.0.max(1)).to_string();
                if entry.value().heap_bytes() > CHUNK_BYTES {
                    return self.send_large_value(key, &expires, entry.value()).await;
                }
                let payload = rdb::dump_with(entry.value(), FieldExpiries::Dropped);
                self.command(&[b"RESTORE", key, expires.as_bytes(), &payload, b"REPLACE", b"ABSTTL"]);
            }
            None if is_new => {}
            None => self.command(&[b"DEL", key]),
        }
        if self.out.len() >= CHUNK_BYTES { self.flush().await } else { Ok(()) }
    }

    /// Sends a `RESTORE` chunk by chunk. All of it enters the backlog before any of it is sent, so the value is encoded
    /// twice.
    async fn send_large_value(
        &mut self,
        key: &[u8],
        expires: &str,
        value: &Value,
    ) -> Result<(), Disconnected> {
        let payload_bytes = rdb::dump_len(value);
        self.out.extend_from_slice(format!("*6\r\n$7\r\nRESTORE\r\n${}\r\n", key.len()).as_bytes());
        self.out.extend_from_slice(key);
        let middle = format!("\r\n${}\r\n{expires}\r\n${payload_bytes}\r\n", expires.len());
        self.out.extend_from_slice(middle.as_bytes());
        let before = self.take_output();
        if self.is_streaming {
            rdb::dump_in_chunks(value, CHUNK_BYTES).for_each(|chunk| self.record(&chunk));
        }
        self.out.extend_from_slice(b"\r\n$7\r\nREPLACE\r\n$6\r\nABSTTL\r\n");
        let after = self.take_output();
        self.send(before).await?;
        for chunk in rdb::dump_in_chunks(value, CHUNK_BYTES) {
            self.send(chunk.into()).await?;
        }
        self.send(after).await
    }

    /// Sends the expiry times of a hash's fields, if any.
    async fn send_field_expiries(
        &mut self,
        db: DbIndex,
        key: &[u8],
        entry: &Entry,
        now: Millis,
    ) -> Result<(), Disconnected> {
        let timed = entry.has_expiring_fields() && !entry.is_expired(now);
        let Some(hash) = entry.value().as_hash().filter(|_| timed) else { return Ok(()) };
        self.select(db);
        let mut all: Box<dyn Iterator<Item = (Millis, &[u8])> + Send> =
            Box::new(hash.iter_with_expiries().filter_map(|(field, _, at)| Some((at?, field))));
        while let Some(first) = all.next() {
            let mut expiring = vec![first];
            expiring.extend(all.by_ref().take(SORTED_FIELDS_MAX));
            expiring.sort_unstable();
            for together in
                expiring.chunk_by(|(a, _), (b, _)| a == b).flat_map(|same| same.chunks(FIELDS_MAX))
            {
                let (at, count) = (together[0].0.0.to_string(), together.len().to_string());
                let mut args: Vec<&[u8]> =
                    vec![b"HPEXPIREAT", key, at.as_bytes(), b"FIELDS", count.as_bytes()];
                args.extend(together.iter().map(|(_, field)| *field));
                self.command(&args);
                if self.out.len() >= CHUNK_BYTES {
                    self.flush().await?;
                }
            }
        }
        Ok(())
    }

    fn select(&mut self, db: DbIndex) {
        if self.stream.db != Some(db) {
            self.stream.db = Some(db);
            self.command(&[b"SELECT", db.as_u8().to_string().as_bytes()]);
        }
    }

    fn command(&mut self, args: &[&[u8]]) {
        encode_request(args, &mut self.out);
    }

    /// Queues the buffered output for the replica, once the window allows.
    async fn flush(&mut self) -> Result<(), Disconnected> {
        let bytes = self.take_output();
        self.send(bytes).await
    }

    /// Takes the buffered output, and records it.
    fn take_output(&mut self) -> Bytes {
        let bytes = std::mem::take(&mut self.out).freeze();
        self.record(&bytes);
        bytes
    }

    /// Appends output to the backlog if it is part of the stream.
    fn record(&mut self, bytes: &[u8]) {
        if self.is_streaming && !bytes.is_empty() {
            self.stream.push(bytes, self.backend.context().tunables().replica_backlog_bytes);
            self.replica.set_produced_bytes(self.stream.produced_bytes());
        }
    }

    async fn send(&mut self, mut bytes: Bytes) -> Result<(), Disconnected> {
        // A large value stays in memory until its last piece is queued.
        let memory = &self.backend.context().clients.memory;
        let _guard = (bytes.len() > WINDOW_BYTES).then(|| memory.charge_common(bytes.len()));
        while !bytes.is_empty() {
            while self.client.unread_bytes() >= WINDOW_BYTES && !self.is_gone() {
                if matches!(self.capture, Capture::Brief) {
                    self.count_capture();
                }
                tokio::time::sleep(WINDOW_POLL_INTERVAL).await;
            }
            let piece = bytes.split_to(bytes.len().min(WINDOW_BYTES));
            let limits = self.backend.context().tunables().output_limits;
            if self.is_gone() || !self.client.send(piece, &limits) {
                return Err(Disconnected);
            }
        }
        // Yield, so that a large resync does not starve other tasks.
        tokio::task::yield_now().await;
        Ok(())
    }

    fn is_gone(&self) -> bool {
        self.client.is_push_queue_closed() || self.client.is_killed() || self.backend.is_stopping()
    }
}

#[cfg(test)]
mod tests;
