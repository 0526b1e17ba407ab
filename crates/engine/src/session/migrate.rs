//! `MIGRATE`: moves keys to another server.
//!
//! ```text
//!   the state ── value, version ──► RESTORE ──► confirmed ──► in the log: DEL if the version is unchanged
//!       ▲                                                              │ it has changed
//!       └────────────────────── again, with REPLACE ◄──────────────────┘
//! ```
//!
//! Invariants:
//! - A key is deleted only after the target has confirmed it, by a transaction that watches the version that was sent.
//!   After any failure in between, the key is still here, and may also be on the target.
//! - On each node, one client at a time migrates a key. So a client that retries after a timeout does not overwrite
//!   what the target's clients have written since.
//! - Memory use is bounded by [`ROUND_BYTES_MAX`] plus one value.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_commands::rdb::{self, FieldExpiries};
use quorate_commands::{Args, Error, ReplyTime};
use quorate_keyspace::{Millis, Value, Version};
use quorate_resp::{Protocol, Request, encode_request, parse_u64};

use super::backend::{Backend, ReadMode};
use super::call_stats::error_text;
use super::unavailable::Failed;
use super::{Flow, Lost, Session, Target, replies};
use crate::clients::blocked::Blocked;
use crate::requests::group::{Failure, Queued, RequestGroup, Slot, Style, Transaction, Watched};

/// The most keys that are sent, and then deleted, in one round.
const ROUND_KEYS_MAX: usize = 256;
/// A round is closed once its payloads reach this size.
const ROUND_BYTES_MAX: usize = 8 * 1024 * 1024;
/// How often a key is sent if it keeps changing before its deletion.
const TRIES_MAX: u32 = 16;
/// Redis' timeout if the argument is not positive.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1);

const NO_CONNECTIONS: &str =
    "ERR MIGRATE is not supported: the application that embeds this node does not allow outgoing connections";
const NOT_EMPTY: &str =
    "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string";
const KEY_KEPT_CHANGING: &str = "ERR A key was modified during every transfer attempt and was not removed. The target instance holds \
     an older value; retry MIGRATE with REPLACE";
const KEY_DELETED: &str =
    "ERR A key was deleted during the transfer. The target instance holds its previous value";
/// Encodings of a stream, from the most complete to the one that the oldest servers read.
const STREAM_FORMS: [fn(&Value) -> Vec<u8>; 3] =
    [rdb::dump, |value| rdb::dump_with(value, FieldExpiries::Kept), rdb::dump_legacy];
/// The start of a server's error for an unknown payload version.
const TOO_NEW: &str = "ERR DUMP payload version";

/// The arguments and progress of one `MIGRATE`.
struct Migration {
    target: Target,
    copy: bool,
    replace: bool,
    /// The index into [`STREAM_FORMS`] for this target.
    stream_form: usize,
    keys: VecDeque<QueuedKey>,
    found: bool,
    /// The first error.
    error: Option<Error>,
}

struct QueuedKey {
    key: Bytes,
    /// How often it was sent without being deleted.
    tries: u32,
    /// Its expiry time when it was last sent.
    expires: Option<Millis>,
}

struct SentKey {
    wanted: QueuedKey,
    version: Version,
    /// For a stream, the next older encoding to fall back to.
    next_form: Option<usize>,
}

impl Migration {
    fn parse(args: Args<'_>) -> Result<Migration, Error> {
        let (mut copy, mut replace, mut credentials, mut keys) = (false, false, Vec::new(), 3..4);
        let mut at = 6;
        while at < args.len() {
            let values = args.len() - at - 1;
            if args.is(at, "COPY") {
                copy = true;
            } else if args.is(at, "REPLACE") {
                replace = true;
            } else if args.is(at, "AUTH") && values >= 1 {
                credentials = vec![args.at(at + 1)];
            } else if args.is(at, "AUTH2") && values >= 2 {
                credentials = vec![args.at(at + 1), args.at(at + 2)];
            } else if args.is(at, "KEYS") {
                if !args.at(3).is_empty() {
                    return Err(Error::text(NOT_EMPTY));
                }
                keys = at + 1..args.len();
                break;
            } else {
                return Err(Error::Syntax);
            }
            at += match () {
                () if args.is(at, "AUTH") => 2,
                () if args.is(at, "AUTH2") => 3,
                () => 1,
            };
        }
        let millis = u64::try_from(args.integer(5)?).ok().filter(|millis| *millis > 0);
        let target = Target {
            host: String::from_utf8_lossy(args.at(1)).into_owned(),
            // Like Redis, treat an invalid port as 0, where the connection fails.
            port: parse_u64(args.at(2)).and_then(|port| u16::try_from(port).ok()).unwrap_or(0),
            credentials: credentials.into_iter().map(Bytes::copy_from_slice).collect(),
            db: args.integer(4)?,
            timeout: millis.map_or(DEFAULT_TIMEOUT, Duration::from_millis),
        };
        let mut known = BTreeSet::new();
        let keys = keys.map(|at| args.at(at)).filter(|key| known.insert(*key));
        let keys = keys.map(|key| QueuedKey { key: Bytes::copy_from_slice(key), tries: 0, expires: None });
        let keys = keys.collect();
        Ok(Migration { target, copy, replace, stream_form: 0, keys, found: false, error: None })
    }

    fn record_error(&mut self, error: Error) {
        self.error.get_or_insert(error);
    }

    /// Encodes the `RESTORE` request for a key.
    fn encode_restore(&self, wanted: &QueuedKey, value: &Value, ttl: i64, out: &mut BytesMut) {
        // Every server reads the older encoding. Only streams lose information in it.
        let payload = match value {
            Value::Stream(_) => STREAM_FORMS[self.stream_form](value),
            _ => rdb::dump_legacy(value),
        };
        let ttl = ttl.to_string();
        let args = [b"RESTORE", &wanted.key[..], ttl.as_bytes(), &payload, b"REPLACE"];
        // A key that is sent again replaces what was sent before.
        let replaces = self.replace || wanted.tries > 0;
        encode_request(&args[..if replaces { 5 } else { 4 }], out);
    }

    /// Processes the target's replies, and returns the confirmed keys.
    fn handle_replies(&mut self, sent: Vec<SentKey>, replies: Vec<Result<(), String>>) -> Vec<SentKey> {
        let mut confirmed = Vec::with_capacity(sent.len());
        for (sent, reply) in sent.into_iter().zip(replies) {
            match reply {
                Ok(()) => confirmed.push(sent),
                Err(text) => match sent.next_form.filter(|_| text.starts_with(TOO_NEW)) {
                    Some(next) => {
                        self.stream_form = self.stream_form.max(next);
                        self.keys.push_back(sent.wanted);
                    }
                    None => {
                        self.record_error(Error::text(format!(
                            "ERR Target instance replied with error: {text}"
                        )));
                    }
                },
            }
        }
        confirmed
    }
}

impl<B: Backend> Session<B> {
    /// `MIGRATE host port key|"" db timeout [COPY] [REPLACE] [AUTH password | AUTH2 user password] [KEYS key …]`
    pub(super) async fn migrate(&mut self, args: Args<'_>) -> Result<Flow, Failed> {
        let mut migration = Migration::parse(args)?;
        let backend = Arc::clone(&self.backend);
        let context = backend.context();
        let mut guard = None;
        if !migration.copy {
            let keys = migration.keys.iter().map(|wanted| (self.db, wanted.key.clone())).collect();
            // Mark the client as blocked, so that a disconnect cancels the wait.
            self.client.begin_blocking(Blocked::BehindReplies);
            guard = Some(context.hooks.migrate_locks.lock(keys).await);
            self.client.end_blocking();
        }
        loop {
            let now = self.confirm_command(ReadMode::Index, args).await?;
            let (sent, requests) = self.next_round(&mut migration, now);
            if sent.is_empty() {
                break;
            }
            migration.found = true;
            let targets = context.targets().ok_or(Error::text(NO_CONNECTIONS))?;
            let _guard = context.clients.memory.charge_common(requests.len());
            let result = targets.send(&migration.target, requests, sent.len()).await;
            let confirmed = migration.handle_replies(sent, result.replies);
            if !migration.copy && !confirmed.is_empty() {
                self.delete_confirmed(&mut migration, confirmed).await?;
            }
            if let Some(lost) = result.lost {
                migration.record_error(Error::text(match lost {
                    Lost::Connecting => "IOERR error or timeout connecting to the client",
                    Lost::Writing => "IOERR error or timeout writing to target instance",
                    Lost::Reading => "IOERR error or timeout reading to target instance",
                }));
                break;
            }
        }
        drop(guard);
        match (migration.error, migration.found) {
            (Some(error), _) => return Err(error.into()),
            (None, true) => self.output.reply.ok(),
            (None, false) => self.output.reply.simple("NOKEY"),
        }
        Ok(Flow::Continue)
    }

    /// Takes the next round of existing keys, and encodes their requests.
    fn next_round(&self, migration: &mut Migration, now: Millis) -> (Vec<SentKey>, Bytes) {
        let (mut sent, mut requests) = (Vec::new(), BytesMut::new());
        while sent.len() < ROUND_KEYS_MAX && requests.len() < ROUND_BYTES_MAX {
            let Some(mut wanted) = migration.keys.pop_front() else { break };
            // Large values are shared, so cloning is cheap. Serialise them outside the state lock.
            let found = self.backend.with_state(|state| {
                let (now, db) = (now.max(state.clock), state.keyspace.db(self.db));
                let entry = db.get(&wanted.key, now);
                let found = entry
                    .map(|entry| (entry.value().clone(), entry.expires(), db.key_version(&wanted.key, now)));
                (found, now)
            });
            let (Some((value, expires, version)), now) = found else {
                let has_expired = wanted.expires.is_some_and(|at| at <= found.1);
                if wanted.tries > 0 && !has_expired {
                    migration.record_error(Error::text(KEY_DELETED));
                }
                continue;
            };
            if value.heap_bytes() > self.backend.context().memory.request_bytes_max() {
                migration.record_error(Error::MemoryCeiling);
                continue;
            }
            let ttl = expires.map_or(0, |at| ReplyTime::new(self.backend.time(), now).remaining(at));
            migration.encode_restore(&wanted, &value, ttl, &mut requests);
            wanted.expires = expires;
            let next_form = match (&value, migration.stream_form) {
                (Value::Stream(stream), 0) if stream.producers().is_some() => Some(1),
                (Value::Stream(_), 0 | 1) => Some(2),
                _ => None,
            };
            sent.push(SentKey { wanted, version, next_form });
        }
        (sent, requests.freeze())
    }

    /// Deletes the confirmed keys. Queues those again that have changed since they were sent.
    async fn delete_confirmed(&self, migration: &mut Migration, sent: Vec<SentKey>) -> Result<(), Failure> {
        let row = |name: &[u8]| quorate_commands::lookup(name).expect("the command is in the command table");
        let (exec, del, db) = (row(b"EXEC"), row(b"DEL"), self.db);
        let (protocol, silent) = (Protocol::Resp2, false);
        let slots = sent.iter().map(|SentKey { wanted: QueuedKey { key, .. }, version, .. }| {
            let request = Request::from_args([b"DEL", &key[..]]);
            Slot::Transaction(Box::new(Transaction {
                command: exec,
                watched: vec![Watched { db, key: key.clone(), version: *version }],
                commands: vec![Queued { db, command: del, request, protocol }],
                elements: 1,
                style: Style { protocol, silent },
            }))
        });
        // The group has no client, so the statistics count only the `MIGRATE`.
        let group = RequestGroup::from(slots.collect::<Vec<_>>());
        let output = self.backend.write(group).await?;
        let mut rest = &output[..];
        for SentKey { mut wanted, .. } in sent {
            let (reply, others) = replies::split_first(rest).unwrap_or_default();
            rest = others;
            wanted.tries += 1;
            if let Some(text) = error_text(reply) {
                migration.record_error(Error::text(String::from_utf8_lossy(text).into_owned()));
            } else if replies::elements(reply).is_some() {
                // The key was deleted.
            } else if wanted.tries < TRIES_MAX {
                migration.keys.push_back(wanted);
            } else {
                migration.record_error(Error::text(KEY_KEPT_CHANGING));
            }
        }
        Ok(())
    }
}
