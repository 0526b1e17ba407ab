//! What one replica is sent: a copy, or what it has missed of its stream, then rounds of changes.
//!
//! ```text
//! ( [ +FULLRESYNC id 0 CRLF ] ( "$EOF:" mark CRLF rdb mark | "$" len CRLF rdb ) fields | +CONTINUE id CRLF missed ) round*
//! round := MULTI? ( SELECT db | RESTORE key ttl value REPLACE ABSTTL | DEL key | FLUSHDB | FUNCTION RESTORE … )* EXEC?
//!          fields ( PUBLISH … | SPUBLISH … )*
//! fields := ( SELECT db | HPEXPIREAT key time FIELDS … )*       of hashes of which fields expire
//! ```
//!
//! Hashes have no expiries in what a replica is sent, as a Redis before 7.4 could not read them, and Valkey reads
//! others than Redis. They follow as commands, outside of a transaction, which one that is not known would break. A
//! replica that does not know them says so in its log and keeps such fields until they have expired here: that changes
//! the hash, and it is told. A program that takes only a copy, and says of no port that it serves clients there, has
//! the expiries in the copy.
//!
//! Called by: a task of its own for each replica. Invariants: no more than [`WINDOW_BYTES`] and one value wait for the
//! replica; a capture of the state is held while it is sent, and costs memory only for what changes meanwhile; a stream
//! that breaks off ends with a whole command, and what its last round was about is noted again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_commands::Message;
use quorate_commands::rdb::{self, FieldExpiries};
use quorate_keyspace::{DbIndex, Entry, Millis};
use tokio::time::{Instant, timeout};

use crate::clients::replicas::changes::Changed;
use crate::clients::replicas::rdb_encoder::{CHUNK_BYTES, RdbEncoder, RdbParts, RdbSource};
use crate::clients::replicas::replica::{Replica, ReplicaState};
use crate::clients::replicas::stream::{Stream, random_id};
use crate::session::{Backend, ConnectedClient};

/// Bytes that may wait for a replica before more is made.
const WINDOW_BYTES: usize = 1 << 20;
/// How long to look away while that many wait.
const WINDOW_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Between signs of life to a replica that has nothing to be told.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// Fields of one command that says when they expire.
const FIELDS_MAX: usize = 1024;
/// Changes of one round that a replica shows at once.
const TRANSACTION_KEYS_MAX: usize = 1024;

/// The replica is gone.
struct Disconnected;

/// What a replica has asked for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SyncRequest {
    /// It has said `PSYNC`, and is told which place in which history the copy has.
    pub(crate) is_psync: bool,
    /// It knows how to take a copy whose length is not known before.
    pub(crate) supports_eof_mark: bool,
    /// It wants the copy, and not what follows.
    pub(crate) rdb_only: bool,
    pub(crate) parts: RdbParts,
}

/// Sends a replica everything, or what it has missed of a stream that it knows, and then what changes, until it goes.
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
            let stream = Stream::new(backend.front().replicas.subscribe(), state.scripts.clone());
            (stream, Ok(RdbSource::of(state)))
        }),
    };
    let front = backend.front();
    front.replicas.streams.attach(&stream, &client, &replica);
    let (out, in_transaction) = (Vec::new(), false);
    let mut feed = Feed {
        backend: Arc::clone(&backend),
        client,
        replica,
        stream,
        out,
        in_transaction,
        is_streaming: false,
    };
    let begun = match beginning {
        Ok(source) => feed.full_resync(source, request).await,
        Err(missed) => feed.partial_resync(missed).await,
    };
    if begun.is_ok() {
        let Disconnected = feed.stream_changes().await;
    }
    let Feed { client, stream, is_streaming: follows, .. } = feed;
    tracing::info!(replica = %client.origin.addr, "replica disconnected");
    // A replica that is sent nothing any more has to notice.
    client.kill();
    if !follows || backend.is_stopping() {
        front.replicas.streams.remove(&stream.id);
        return;
    }
    let (id, backlog_ttl) = (stream.id.clone(), front.tunables().replica_backlog_ttl);
    let detached_at = front.replicas.streams.detach(stream);
    if let Some(backlog_ttl) = backlog_ttl {
        tokio::time::sleep(backlog_ttl).await;
        front.replicas.streams.expire(&id, detached_at);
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
    out: Vec<u8>,
    /// A transaction has begun that has not ended.
    in_transaction: bool,
    /// What is made is of the stream, and no longer of the copy.
    is_streaming: bool,
}

impl<B: Backend> Feed<B> {
    /// Sends everything, and waits until the replica has it.
    async fn full_resync(&mut self, source: RdbSource, request: SyncRequest) -> Result<(), Disconnected> {
        let keys = source.keyspace.len();
        tracing::info!(replica = %self.client.origin.addr, keys, "starting full resync of a replica");
        self.replica.set_state(ReplicaState::SendBulk);
        if let Some(highest) = DbIndex::all().filter(|db| has_keys(&source, *db)).last() {
            self.stream.databases = self.stream.databases.max(highest.index() + 1);
        }
        self.send_rdb(&source, request).await?;
        // A Redis finds the mark only where nothing stands behind it, so nothing does until it says that it has.
        // Who wants no more than the copy leaves with it.
        if request.supports_eof_mark || request.rdb_only {
            while timeout(PING_INTERVAL, self.replica.acknowledgement()).await.is_err() || request.rdb_only {
                if self.is_gone() {
                    return Err(Disconnected);
                }
            }
        }
        self.replica.set_state(ReplicaState::Online);
        self.is_streaming = true;
        if source.keyspace.has_expiring_fields() && self.expiries() == FieldExpiries::Dropped {
            for db in DbIndex::all() {
                for (key, entry) in source.keyspace.entries(db) {
                    self.send_field_expiries(db, key, entry, source.now).await?;
                }
            }
            self.flush().await?;
        }
        Ok(())
    }

    /// Whether a copy says when fields expire.
    fn expiries(&self) -> FieldExpiries {
        if self.replica.port == 0 { FieldExpiries::Kept } else { FieldExpiries::Dropped }
    }

    /// Sends what the replica has missed of its stream.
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

    /// Tells the replica what changes, until it is gone.
    async fn stream_changes(&mut self) -> Disconnected {
        let mut last_ping = Instant::now();
        loop {
            // Entries that change nothing are no sign of life.
            tokio::select! {
                _arrived = timeout(PING_INTERVAL, self.stream.changes.arrived()) => {}
                // A replica that comes for the stream does not wait for the next change.
                () = self.client.killed() => return Disconnected,
            }
            if last_ping.elapsed() >= PING_INTERVAL {
                last_ping = Instant::now();
                self.command(&[b"PING"]);
                if let Err(gone) = self.flush().await {
                    return gone;
                }
            }
            // With the state locked, so that the notes and the capture are of one position.
            let stream = &self.stream;
            let (messages, mut changes, source) = self.backend.with_state(|state| {
                // A message is noted after what was changed before it was sent.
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
                if let Err(gone) = self.send_round(&changes, &source).await {
                    self.abort_round(changes);
                    return gone;
                }
            }
            if let Err(gone) = self.send_messages(messages).await {
                return gone;
            }
            if self.is_gone() {
                return Disconnected;
            }
        }
    }

    /// Ends what a round has begun, so that the next one tells all of it.
    fn abort_round(&mut self, changes: BTreeMap<DbIndex, Changed>) {
        if self.in_transaction {
            self.in_transaction = false;
            self.command(&[b"DISCARD"]);
            self.take_output();
            // The transaction may have been to select a database, and the replica has not.
            self.stream.db = None;
        }
        self.stream.changes.put_back(changes);
    }

    /// Sends everything as an RDB file.
    async fn send_rdb(&mut self, source: &RdbSource, request: SyncRequest) -> Result<(), Disconnected> {
        if request.is_psync {
            self.out.extend(format!("+FULLRESYNC {} 0\r\n", self.stream.id).as_bytes());
        }
        let expiries = if request.rdb_only { FieldExpiries::Kept } else { self.expiries() };
        let mark = if request.supports_eof_mark { random_id() } else { String::new() };
        if request.supports_eof_mark {
            self.out.extend(format!("$EOF:{mark}\r\n").as_bytes());
        } else {
            // Made twice: once to know how long it is.
            let (mut copier, mut bytes) = (RdbEncoder::new(source, request.parts, expiries), 0);
            while let Some(piece) = copier.next_chunk() {
                bytes += piece.len();
                tokio::task::yield_now().await;
                if self.is_gone() {
                    return Err(Disconnected);
                }
            }
            self.out.extend(format!("${bytes}\r\n").as_bytes());
        }
        self.flush().await?;
        let mut copier = RdbEncoder::new(source, request.parts, expiries);
        while let Some(piece) = copier.next_chunk() {
            self.out = piece;
            self.flush().await?;
        }
        self.out.extend_from_slice(mark.as_bytes());
        self.flush().await
    }

    /// Sends what has changed, as it is at a moment.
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

    /// Sends messages, which the replica's own subscribers are to hear.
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
                let payload = rdb::dump_with(entry.value(), FieldExpiries::Dropped);
                self.command(&[b"RESTORE", key, expires.as_bytes(), &payload, b"REPLACE", b"ABSTTL"]);
            }
            None if is_new => {}
            None => self.command(&[b"DEL", key]),
        }
        if self.out.len() >= CHUNK_BYTES { self.flush().await } else { Ok(()) }
    }

    /// Says when the fields of a hash expire, if any do.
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
        let expiring = hash.iter_with_expiries().filter_map(|(field, _, at)| Some((at?, field)));
        let mut expiring: Vec<(Millis, &[u8])> = expiring.collect();
        expiring.sort_unstable();
        for together in expiring.chunk_by(|(a, _), (b, _)| a == b).flat_map(|same| same.chunks(FIELDS_MAX)) {
            let (at, count) = (together[0].0.0.to_string(), together.len().to_string());
            let mut args: Vec<&[u8]> = vec![b"HPEXPIREAT", key, at.as_bytes(), b"FIELDS", count.as_bytes()];
            args.extend(together.iter().map(|(_, field)| *field));
            self.command(&args);
            if self.out.len() >= CHUNK_BYTES {
                self.flush().await?;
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
        self.out.extend(format!("*{}\r\n", args.len()).as_bytes());
        for arg in args {
            self.out.extend(format!("${}\r\n", arg.len()).as_bytes());
            self.out.extend_from_slice(arg);
            self.out.extend_from_slice(b"\r\n");
        }
    }

    /// Hands over what was made, once there is room for it.
    async fn flush(&mut self) -> Result<(), Disconnected> {
        let bytes = self.take_output();
        self.send(bytes).await
    }

    /// Takes what was made; of the stream, it is kept as well.
    fn take_output(&mut self) -> Bytes {
        let bytes = Bytes::from(std::mem::take(&mut self.out));
        if self.is_streaming && !bytes.is_empty() {
            self.stream.push(&bytes, self.backend.front().tunables().replica_backlog_bytes);
            self.replica.set_produced_bytes(self.stream.produced_bytes());
        }
        bytes
    }

    async fn send(&mut self, mut bytes: Bytes) -> Result<(), Disconnected> {
        while !bytes.is_empty() {
            while self.client.unread_bytes() >= WINDOW_BYTES && !self.is_gone() {
                tokio::time::sleep(WINDOW_POLL_INTERVAL).await;
            }
            let piece = bytes.split_to(bytes.len().min(WINDOW_BYTES));
            let limits = self.backend.front().tunables().output_limits;
            if self.is_gone() || !self.client.send(piece, &limits) {
                return Err(Disconnected);
            }
        }
        // A large copy is not to keep others waiting.
        tokio::task::yield_now().await;
        Ok(())
    }

    fn is_gone(&self) -> bool {
        self.client.is_push_queue_closed() || self.client.is_killed() || self.backend.is_stopping()
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use quorate_keyspace::Changes;
    use quorate_resp::{Decoder, Limits, Request};

    use super::*;
    use crate::session::{ClientOrigin, InMemoryBackend, Session};

    /// Which keys a replica restores, and into which databases.
    fn restored(stream: &[u8]) -> Vec<(String, String)> {
        let (mut decoder, mut stream) = (Decoder::new(Limits::default()), BytesMut::from(stream));
        let (mut db, mut done, mut transaction) = ("0".to_owned(), Vec::new(), None);
        while let Some(request) = decoder.decode(&mut stream).expect("whole commands") {
            let arg = |i| String::from_utf8_lossy(request.arg(i)).into_owned();
            match &*arg(0) {
                "MULTI" => transaction = Some((db.clone(), done.len())),
                "EXEC" => transaction = None,
                "DISCARD" => {
                    let (before, len) = transaction.take().expect("a transaction");
                    db = before;
                    done.truncate(len);
                }
                "SELECT" => db = arg(1),
                "RESTORE" => done.push((db.clone(), arg(1))),
                other => panic!("{other}"),
            }
        }
        done
    }

    #[tokio::test]
    async fn a_database_that_the_replica_may_lack_ends_its_stream() {
        let solo = Arc::<InMemoryBackend>::default();
        solo.configure(&[("databases", "64")]);
        let mut session = Session::new(Arc::clone(&solo), ClientOrigin::default());
        let requests = [vec!["SELECT", "20"], vec!["SET", "a", "1"]];
        let _flow = session.execute(&mut requests.map(Request::from_args).into()).await;

        let followers = &solo.front().replicas;
        let stream = Stream::new(followers.subscribe(), solo.with_state(|state| state.scripts.clone()));
        followers.record_changes(&[(
            DbIndex::new(20).expect("there are more"),
            Changes { all: true, keys: Vec::new() },
        )]);
        let client = solo.front().clients.register(ClientOrigin::default());
        let mut feed = Feed {
            backend: Arc::clone(&solo),
            client: client.handle(),
            replica: Arc::new(Replica::new("a".to_owned(), 1)),
            stream,
            out: Vec::new(),
            in_transaction: false,
            is_streaming: true,
        };
        let Disconnected = timeout(PING_INTERVAL, feed.stream_changes()).await.expect("the stream ends");
        assert_eq!((feed.is_streaming, feed.stream.produced_bytes()), (false, 0));
    }

    #[tokio::test]
    async fn a_round_after_an_interrupted_one_selects_its_database_again() {
        let solo = Arc::<InMemoryBackend>::default();
        let mut session = Session::new(Arc::clone(&solo), ClientOrigin::default());
        let value = "v".repeat(2 * CHUNK_BYTES);
        let requests = [vec!["SELECT", "5"], vec!["SET", "a", &value], vec!["SET", "b", &value]];
        let _flow = session.execute(&mut requests.map(Request::from_args).into()).await;

        let followers = &solo.front().replicas;
        let keys = vec![(*b"a").into(), (*b"b").into()];
        let stream = Stream::new(followers.subscribe(), solo.with_state(|state| state.scripts.clone()));
        followers.record_changes(&[(DbIndex::new(5).expect("there are more"), Changes { all: false, keys })]);
        let connect = || solo.front().clients.register(ClientOrigin::default());
        let gone = connect().handle();
        let mut feed = Feed {
            backend: Arc::clone(&solo),
            client: gone,
            replica: Arc::new(Replica::new("a".to_owned(), 1)),
            stream,
            out: Vec::new(),
            in_transaction: false,
            is_streaming: true,
        };
        let Disconnected = feed.stream_changes().await;
        assert_eq!(restored(&feed.stream.backlog_from(1).expect("all is kept")), [], "it broke off");

        let again = connect();
        feed.client = again.handle();
        let told = async {
            while again.unread_bytes() < 2 * value.len() {
                again.pushes_ready().await;
                tokio::task::yield_now().await;
            }
            again.kill();
        };
        let (Disconnected, ()) = tokio::join!(feed.stream_changes(), told);
        let expected = ["a", "b"].map(|key| ("5".to_owned(), key.to_owned()));
        assert_eq!(restored(&feed.stream.backlog_from(1).expect("all is kept")), expected);
    }
}
