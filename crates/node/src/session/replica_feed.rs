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
use quorate_commands::rdb::{self, Expiries};
use quorate_keyspace::{DbIndex, Entry, Millis};
use tokio::time::{Instant, timeout};

use crate::clients::replicas::copy::{Copier, Moment, PIECE_BYTES, Parts};
use crate::clients::replicas::followers::Changed;
use crate::clients::replicas::replica::{Progress, Replica};
use crate::clients::replicas::stream::{Stream, unknown_digits};
use crate::session::{Backend, ConnectedClient};

/// Bytes that may wait for a replica before more is made.
const WINDOW_BYTES: usize = 1 << 20;
/// How long to look away while that many wait.
const WINDOW_PAUSE: Duration = Duration::from_millis(2);
/// Between signs of life to a replica that has nothing to be told.
const PING_PAUSE: Duration = Duration::from_secs(5);
/// Fields of one command that says when they expire.
const FIELDS_MAX: usize = 1024;
/// Changes of one round that a replica shows at once.
const TOGETHER_MAX: usize = 1024;

/// The replica is gone.
struct Gone;

/// What a replica has asked for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wish {
    /// It has said `PSYNC`, and is told which place in which history the copy has.
    pub(crate) takes_place: bool,
    /// It knows how to take a copy whose length is not known before.
    pub(crate) takes_mark: bool,
    /// It wants the copy, and not what follows.
    pub(crate) copy_only: bool,
    pub(crate) parts: Parts,
}

/// Sends a replica everything, or what it has missed of a stream that it knows, and then what changes, until it goes.
pub(crate) async fn feed<B: Backend>(
    backend: Arc<B>,
    client: Arc<ConnectedClient>,
    replica: Arc<Replica>,
    wish: Wish,
    known: Option<(Stream, Vec<u8>)>,
) {
    let (stream, beginning) = match known {
        Some((stream, missed)) => (stream, Err(missed)),
        None => backend.with_state(|state| {
            let stream = Stream::new(backend.front().followers.enter(), state.scripts.clone());
            (stream, Ok(Moment::of(state)))
        }),
    };
    let front = backend.front();
    front.followers.places.send(&stream, &client, &replica);
    let (out, in_transaction) = (Vec::new(), false);
    let mut feed =
        Feed { backend: Arc::clone(&backend), client, replica, stream, out, in_transaction, follows: false };
    let begun = match beginning {
        Ok(moment) => feed.begin(moment, wish).await,
        Err(missed) => feed.go_on(missed).await,
    };
    if begun.is_ok() {
        let Gone = feed.follow().await;
    }
    let Feed { client, stream, follows, .. } = feed;
    tracing::info!(replica = %client.origin.addr, "replica disconnected");
    // A replica that is sent nothing any more has to notice.
    client.kill();
    if !follows || backend.is_stopping() {
        front.followers.places.forget(&stream.id);
        return;
    }
    let (id, away_max) = (stream.id.clone(), front.tunables().replica_away_max);
    let left = front.followers.places.leave(stream);
    if let Some(away_max) = away_max {
        tokio::time::sleep(away_max).await;
        front.followers.places.expire(&id, left);
    }
}

fn has_keys(moment: &Moment, db: DbIndex) -> bool {
    moment.keyspace.entries(db).next().is_some()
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
    follows: bool,
}

impl<B: Backend> Feed<B> {
    /// Sends everything, and waits until the replica has it.
    async fn begin(&mut self, moment: Moment, wish: Wish) -> Result<(), Gone> {
        let keys = moment.keyspace.len();
        tracing::info!(replica = %self.client.origin.addr, keys, "starting full resync of a replica");
        self.replica.set_progress(Progress::Copies);
        if let Some(highest) = DbIndex::all().filter(|db| has_keys(&moment, *db)).last() {
            self.stream.databases = self.stream.databases.max(highest.index() + 1);
        }
        self.copy(&moment, wish).await?;
        // A Redis finds the mark only where nothing stands behind it, so nothing does until it says that it has.
        // Who wants no more than the copy leaves with it.
        if wish.takes_mark || wish.copy_only {
            while timeout(PING_PAUSE, self.replica.acknowledgement()).await.is_err() || wish.copy_only {
                if self.is_gone() {
                    return Err(Gone);
                }
            }
        }
        self.replica.set_progress(Progress::Follows);
        self.follows = true;
        if moment.keyspace.has_expiring_fields() && self.expiries() == Expiries::Dropped {
            for db in DbIndex::all() {
                for (key, entry) in moment.keyspace.entries(db) {
                    self.expire_fields(db, key, entry, moment.now).await?;
                }
            }
            self.hand_over().await?;
        }
        Ok(())
    }

    /// Whether a copy says when fields expire.
    fn expiries(&self) -> Expiries {
        if self.replica.port == 0 { Expiries::Kept } else { Expiries::Dropped }
    }

    /// Sends what the replica has missed of its stream.
    async fn go_on(&mut self, missed: Vec<u8>) -> Result<(), Gone> {
        let bytes = missed.len();
        tracing::info!(replica = %self.client.origin.addr, bytes, "partial resync accepted");
        self.replica.set_progress(Progress::Follows);
        self.replica.set_made(self.stream.made_bytes());
        self.follows = true;
        // These bytes are in the stream already.
        let mut made = format!("+CONTINUE {}\r\n", self.stream.id).into_bytes();
        made.extend(missed);
        self.send(Bytes::from(made)).await
    }

    /// Tells the replica what changes, until it is gone.
    async fn follow(&mut self) -> Gone {
        let mut told = Instant::now();
        loop {
            // Entries that change nothing are no sign of life.
            tokio::select! {
                _arrived = timeout(PING_PAUSE, self.stream.following.arrived()) => {}
                // A replica that comes for the stream does not wait for the next change.
                () = self.client.killed() => return Gone,
            }
            if told.elapsed() >= PING_PAUSE {
                told = Instant::now();
                self.command(&[b"PING"]);
                if let Err(gone) = self.hand_over().await {
                    return gone;
                }
            }
            // With the state locked, so that the notes and the capture are of one position.
            let stream = &self.stream;
            let (messages, mut changes, moment) = self.backend.with_state(|state| {
                // A message is noted after what was changed before it was sent.
                let messages = stream.following.take_messages();
                let changes = stream.following.take();
                let is_same = changes.is_empty() && state.scripts.has_same_libraries(&stream.scripts);
                let moment = (!is_same).then(|| Moment::of(state));
                (messages, changes, moment)
            });
            if let Some(moment) = moment {
                // A replica that lacks a database rejects its `SELECT`, and applies what follows to another one. Only
                // loading an RDB file makes it check.
                let databases = self.stream.databases;
                changes.retain(|db, _| db.index() < databases || has_keys(&moment, *db));
                if let Some(db) = changes.keys().map(|db| db.index()).find(|db| *db >= databases) {
                    let replica = &self.client.origin.addr;
                    tracing::warn!(%replica, db, "a higher database is now in use; forcing a full resync of a replica");
                    self.follows = false;
                    return Gone;
                }
                if !moment.scripts.has_same_libraries(&self.stream.scripts) {
                    self.command(&[b"FUNCTION", b"RESTORE", &moment.scripts.dump_libraries(), b"FLUSH"]);
                    self.stream.scripts = moment.scripts.clone();
                }
                if let Err(gone) = self.round(&changes, &moment).await {
                    self.break_off(changes);
                    return gone;
                }
            }
            if let Err(gone) = self.tell_messages(messages).await {
                return gone;
            }
            if self.is_gone() {
                return Gone;
            }
        }
    }

    /// Ends what a round has begun, so that the next one tells all of it.
    fn break_off(&mut self, changes: BTreeMap<DbIndex, Changed>) {
        if self.in_transaction {
            self.in_transaction = false;
            self.command(&[b"DISCARD"]);
            self.take_made();
            // The transaction may have been to select a database, and the replica has not.
            self.stream.db = None;
        }
        self.stream.following.put_back(changes);
    }

    /// Sends everything as an RDB file.
    async fn copy(&mut self, moment: &Moment, wish: Wish) -> Result<(), Gone> {
        if wish.takes_place {
            self.out.extend(format!("+FULLRESYNC {} 0\r\n", self.stream.id).as_bytes());
        }
        let expiries = if wish.copy_only { Expiries::Kept } else { self.expiries() };
        let mark = if wish.takes_mark { unknown_digits() } else { String::new() };
        if wish.takes_mark {
            self.out.extend(format!("$EOF:{mark}\r\n").as_bytes());
        } else {
            // Made twice: once to know how long it is.
            let (mut copier, mut bytes) = (Copier::new(moment, wish.parts, expiries), 0);
            while let Some(piece) = copier.next_piece() {
                bytes += piece.len();
                tokio::task::yield_now().await;
                if self.is_gone() {
                    return Err(Gone);
                }
            }
            self.out.extend(format!("${bytes}\r\n").as_bytes());
        }
        self.hand_over().await?;
        let mut copier = Copier::new(moment, wish.parts, expiries);
        while let Some(piece) = copier.next_piece() {
            self.out = piece;
            self.hand_over().await?;
        }
        self.out.extend_from_slice(mark.as_bytes());
        self.hand_over().await
    }

    /// Sends what has changed, as it is at a moment.
    async fn round(&mut self, changes: &BTreeMap<DbIndex, Changed>, moment: &Moment) -> Result<(), Gone> {
        let count: usize = changes.values().map(|changed| changed.keys.len()).sum();
        let together = count > 1 && count <= TOGETHER_MAX && !changes.values().any(|changed| changed.all);
        if together {
            self.command(&[b"MULTI"]);
            self.in_transaction = true;
        }
        for (&db, changed) in changes {
            self.select(db);
            if changed.all {
                self.command(&[b"FLUSHDB"]);
                for (key, entry) in moment.keyspace.entries(db) {
                    self.tell(key, Some(entry), moment.now, true).await?;
                    self.expire_fields(db, key, entry, moment.now).await?;
                }
            }
            for key in &changed.keys {
                self.tell(key, moment.keyspace.get(db, key), moment.now, false).await?;
            }
        }
        if together {
            self.command(&[b"EXEC"]);
            self.in_transaction = false;
        }
        for (&db, changed) in changes {
            for key in &changed.keys {
                if let Some(entry) = moment.keyspace.get(db, key) {
                    self.expire_fields(db, key, entry, moment.now).await?;
                }
            }
        }
        self.hand_over().await
    }

    /// Sends messages, which the replica's own subscribers are to hear.
    async fn tell_messages(&mut self, messages: VecDeque<Message>) -> Result<(), Gone> {
        for Message { shard, channel, payload } in messages {
            let name: &[u8] = if shard { b"SPUBLISH" } else { b"PUBLISH" };
            self.command(&[name, &channel, &payload]);
            if self.out.len() >= PIECE_BYTES {
                self.hand_over().await?;
            }
        }
        self.hand_over().await
    }

    async fn tell(
        &mut self,
        key: &[u8],
        entry: Option<&Entry>,
        now: Millis,
        is_new: bool,
    ) -> Result<(), Gone> {
        match entry.filter(|entry| !entry.is_expired(now)) {
            Some(entry) => {
                let expires = entry.expires().map_or(0, |at| at.0.max(1)).to_string();
                let payload = rdb::dump_with(entry.value(), Expiries::Dropped);
                self.command(&[b"RESTORE", key, expires.as_bytes(), &payload, b"REPLACE", b"ABSTTL"]);
            }
            None if is_new => {}
            None => self.command(&[b"DEL", key]),
        }
        if self.out.len() >= PIECE_BYTES { self.hand_over().await } else { Ok(()) }
    }

    /// Says when the fields of a hash expire, if any do.
    async fn expire_fields(
        &mut self,
        db: DbIndex,
        key: &[u8],
        entry: &Entry,
        now: Millis,
    ) -> Result<(), Gone> {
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
            if self.out.len() >= PIECE_BYTES {
                self.hand_over().await?;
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
    async fn hand_over(&mut self) -> Result<(), Gone> {
        let made = self.take_made();
        self.send(made).await
    }

    /// Takes what was made; of the stream, it is kept as well.
    fn take_made(&mut self) -> Bytes {
        let made = Bytes::from(std::mem::take(&mut self.out));
        if self.follows && !made.is_empty() {
            self.stream.push(&made, self.backend.front().tunables().replica_backlog_bytes);
            self.replica.set_made(self.stream.made_bytes());
        }
        made
    }

    async fn send(&mut self, mut made: Bytes) -> Result<(), Gone> {
        while !made.is_empty() {
            while self.client.unread_bytes() >= WINDOW_BYTES && !self.is_gone() {
                tokio::time::sleep(WINDOW_PAUSE).await;
            }
            let piece = made.split_to(made.len().min(WINDOW_BYTES));
            let limits = self.backend.front().tunables().output_limits;
            if self.is_gone() || !self.client.send(piece, &limits) {
                return Err(Gone);
            }
        }
        // A large copy is not to keep others waiting.
        tokio::task::yield_now().await;
        Ok(())
    }

    fn is_gone(&self) -> bool {
        self.client.is_deaf() || self.client.is_killed() || self.backend.is_stopping()
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use quorate_keyspace::Changes;
    use quorate_resp::{Decoder, Limits, Request};

    use super::*;
    use crate::session::{ClientOrigin, Session, Solo};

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
        let solo = Arc::<Solo>::default();
        solo.configure(&[("databases", "64")]);
        let mut session = Session::new(Arc::clone(&solo), ClientOrigin::default());
        let requests = [vec!["SELECT", "20"], vec!["SET", "a", "1"]];
        let _flow = session.execute(&mut requests.map(Request::from_args).into()).await;

        let followers = &solo.front().followers;
        let stream = Stream::new(followers.enter(), solo.with_state(|state| state.scripts.clone()));
        followers
            .note(&[(DbIndex::new(20).expect("there are more"), Changes { all: true, keys: Vec::new() })]);
        let client = solo.front().clients.register(ClientOrigin::default());
        let mut feed = Feed {
            backend: Arc::clone(&solo),
            client: client.handle(),
            replica: Arc::new(Replica::new("a".to_owned(), 1)),
            stream,
            out: Vec::new(),
            in_transaction: false,
            follows: true,
        };
        let Gone = timeout(PING_PAUSE, feed.follow()).await.expect("the stream ends");
        assert_eq!((feed.follows, feed.stream.made_bytes()), (false, 0));
    }

    #[tokio::test]
    async fn what_follows_a_round_that_broke_off_goes_into_its_own_database() {
        let solo = Arc::<Solo>::default();
        let mut session = Session::new(Arc::clone(&solo), ClientOrigin::default());
        let value = "v".repeat(2 * PIECE_BYTES);
        let requests = [vec!["SELECT", "5"], vec!["SET", "a", &value], vec!["SET", "b", &value]];
        let _flow = session.execute(&mut requests.map(Request::from_args).into()).await;

        let followers = &solo.front().followers;
        let keys = vec![(*b"a").into(), (*b"b").into()];
        let stream = Stream::new(followers.enter(), solo.with_state(|state| state.scripts.clone()));
        followers.note(&[(DbIndex::new(5).expect("there are more"), Changes { all: false, keys })]);
        let connect = || solo.front().clients.register(ClientOrigin::default());
        let gone = connect().handle();
        let mut feed = Feed {
            backend: Arc::clone(&solo),
            client: gone,
            replica: Arc::new(Replica::new("a".to_owned(), 1)),
            stream,
            out: Vec::new(),
            in_transaction: false,
            follows: true,
        };
        let Gone = feed.follow().await;
        assert_eq!(restored(&feed.stream.from(1).expect("all is kept")), [], "it broke off");

        let again = connect();
        feed.client = again.handle();
        let told = async {
            while again.unread_bytes() < 2 * value.len() {
                again.mail().await;
                tokio::task::yield_now().await;
            }
            again.kill();
        };
        let (Gone, ()) = tokio::join!(feed.follow(), told);
        let expected = ["a", "b"].map(|key| ("5".to_owned(), key.to_owned()));
        assert_eq!(restored(&feed.stream.from(1).expect("all is kept")), expected);
    }
}
