//! The `DEBUG` subcommands that Redis' test suite uses against an external server, if `enable-debug-command` allows.
//!
//! None changes data or delays other clients. Only `PANIC` stops the node, to test that it is restarted.

use std::time::Duration;

use quorate_commands::{Args, Error, State};
use quorate_keyspace::{Entry, Millis, Seed, StreamId, Value};

use super::Session;
use super::backend::Backend;
use super::unavailable::Failed;

const NOT_ALLOWED: &str = "ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", \
                           you can run it from a local connection, otherwise you need to set this option in the \
                           configuration file, and then restart the server.";
const WRONG_TYPE_NAME: &str = "ERR Wrong protocol type name. Please use one of the following: \
                               string|integer|double|bignum|null|array|set|map|attrib|push|verbatim|true|false";

/// Longest `DEBUG SLEEP`.
const SLEEP_SECONDS_MAX: f64 = 60.0;

impl<B: Backend> Session<B> {
    pub(super) async fn debug(&mut self, args: Args<'_>) -> Result<(), Failed> {
        if !self.backend.context().debug_allowed(self.client.origin.local) {
            return Err(Error::text(NOT_ALLOWED).into());
        }
        let sub = args[1].to_ascii_lowercase();
        match (sub.as_slice(), args.len()) {
            (b"log", 3) => {
                tracing::info!(message = %String::from_utf8_lossy(&args[2]), "DEBUG LOG");
                self.output.reply.ok();
            }
            (b"error", 3) => return Err(Error::text(String::from_utf8_lossy(&args[2]).into_owned()).into()),
            (b"object", 3) => self.debug_object(args).await?,
            (b"digest-value", _) => self.debug_digest_value(args).await?,
            (b"protocol", 3) => self.debug_protocol(args)?,
            // Keys expire through the log regardless of this switch, and are invisible from the moment they are due.
            (b"set-active-expire", 3) => {
                args.integer(2)?;
                self.output.reply.ok();
            }
            (
                b"jmap" | b"change-repl-id" | b"quicklist-packed-threshold" | b"pause-cron" | b"replybuffer",
                _,
            ) => self.output.reply.ok(),
            (b"panic", 2 | 3) => {
                let task = args.get(2).map_or("leader".into(), String::from_utf8_lossy);
                if !self.backend.end_task(&task) {
                    return Err(
                        Error::text(format!("ERR No task named {task:?} is running on this node")).into()
                    );
                }
                self.output.reply.ok();
            }
            (b"help", 2) => self.debug_help(),
            (b"sleep", 3) => {
                let seconds = quorate_resp::parse_f64(&args[2]).filter(|seconds| !seconds.is_nan());
                let seconds = seconds.unwrap_or(0.0).clamp(0.0, SLEEP_SECONDS_MAX);
                tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
                self.output.reply.ok();
            }
            _ => {
                let name = String::from_utf8_lossy(&args[1]).into_owned();
                return Err(Error::text(format!(
                    "ERR DEBUG subcommand '{name}' is not supported by Quorate. Try DEBUG HELP.",
                ))
                .into());
            }
        }
        Ok(())
    }

    /// Runs a function on the state and the cluster time, with the consistency of a read.
    async fn read_state<R>(&self, f: impl FnOnce(&State, Millis) -> R) -> Result<R, Failed> {
        let now = self.backend.confirm_read(self.read_mode, self.caller()).await?;
        Ok(self.backend.with_state(|state| f(state, now.max(state.clock))))
    }

    async fn debug_object(&mut self, args: Args<'_>) -> Result<(), Failed> {
        let db = self.db;
        let found = self.read_state(|state, now| {
            let entry = state.keyspace.db(db).get(&args[2], now)?;
            Some((entry.value().encoding_name(), entry.value().heap_bytes()))
        });
        let (encoding, bytes) = found.await?.ok_or(Error::NoSuchKey)?;
        // Values move, so there is no address to show.
        let text = format!(
            "Value at:0x0 refcount:1 encoding:{encoding} serializedlength:{bytes} lru:0 lru_seconds_idle:0"
        );
        self.output.reply.simple(&text);
        Ok(())
    }

    async fn debug_digest_value(&mut self, args: Args<'_>) -> Result<(), Failed> {
        let db = self.db;
        let digests = self.read_state(|state, now| -> Vec<String> {
            let entry = |key: &&[u8]| state.keyspace.db(db).get(key, now);
            args.from(2)
                .iter()
                .map(|key| entry(key).map_or_else(|| hex([0; DIGEST_WORDS]), |entry| digest(entry, now)))
                .collect()
        });
        let digests = digests.await?;
        self.output.reply.array(digests.len());
        digests.iter().for_each(|digest| self.output.reply.simple(digest));
        Ok(())
    }

    fn debug_protocol(&mut self, args: Args<'_>) -> Result<(), Error> {
        let reply = &mut self.output.reply;
        match args[2].to_ascii_lowercase().as_slice() {
            b"string" => reply.bulk(b"Hello World"),
            b"integer" => reply.integer(12345),
            b"double" => reply.double(3141.0 / 1000.0),
            b"bignum" => reply.big_number("1234567999999999999999999999999999999"),
            b"null" => reply.null(),
            b"array" => {
                reply.array(3);
                (0..3).for_each(|i| reply.integer(i));
            }
            b"set" => {
                reply.set(3);
                (0..3).for_each(|i| reply.integer(i));
            }
            b"map" => {
                reply.map(3);
                for i in 0..3 {
                    reply.integer(i);
                    reply.boolean(i == 1);
                }
            }
            b"attrib" => {
                if reply.attribute(1) {
                    reply.bulk(b"key-popularity");
                    reply.array(2);
                    reply.bulk(b"key:123");
                    reply.integer(90);
                }
                reply.bulk(b"Some real reply following the attribute");
            }
            b"push" => {
                if reply.protocol() == quorate_resp::Protocol::Resp2 {
                    return Err(Error::text("ERR RESP2 is not supported by this command"));
                }
                reply.push(2);
                reply.bulk(b"server-cpu-usage");
                reply.integer(42);
                reply.bulk(b"Some real reply following the push reply");
            }
            b"verbatim" => reply.verbatim("txt", b"This is a verbatim\nstring"),
            b"true" => reply.boolean(true),
            b"false" => reply.boolean(false),
            _ => return Err(Error::text(WRONG_TYPE_NAME)),
        }
        Ok(())
    }

    fn debug_help(&mut self) {
        let lines = [
            "DEBUG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
            "DIGEST-VALUE <key> [<key> ...]",
            "    Return a digest of each key's value. Equal values have equal digests.",
            "ERROR <text>",
            "    Return an error with this text.",
            "LOG <message>",
            "    Write the message to the server log.",
            "OBJECT <key>",
            "    Show the encoding and size of a value.",
            "PANIC [<task>]",
            "    Crash a critical task, which stops the node.",
            "PROTOCOL <type>",
            "    Reply with a test value of that type.",
            "SET-ACTIVE-EXPIRE <0|1>",
            "    Accepted without effect: keys expire through the Raft log.",
            "SLEEP <seconds>",
            "    Reply after <seconds>, at most 60. Other clients are not blocked.",
            "HELP",
            "    Print this help.",
        ];
        self.output.reply.array(lines.len());
        lines.iter().for_each(|line| self.output.reply.simple(line));
    }
}

/// A digest has 20 bytes, as in Redis: two and a half words.
const DIGEST_WORDS: usize = 3;
const DIGEST_DIGITS: usize = 40;

/// A digest of what clients see of a value: its type, its content, and whether it expires.
/// It depends on neither encoding nor hash seed, so it is the same on every node and in every cluster.
fn digest(entry: &Entry, now: Millis) -> String {
    let value = entry.value();
    let mut sum = hash_parts(&[value.type_name().as_bytes()]);
    let mut add = |parts: &[&[u8]]| {
        let more = hash_parts(parts);
        (0..DIGEST_WORDS).for_each(|i| sum[i] = sum[i].wrapping_add(more[i]));
    };
    match value {
        Value::String(string) => add(&[&string.bytes()]),
        Value::Hash(hash) => hash.iter_with_expiries().for_each(|(field, value, expires)| match expires {
            None => add(&[field, value]),
            Some(at) if at <= now => {}
            Some(_) => add(&[field, value, b"expires"]),
        }),
        Value::List(list) => list.iter_from(0).enumerate().for_each(|(index, element)| {
            add(&[&index.to_le_bytes(), &element.to_blob()]);
        }),
        Value::Set(set) => set.iter().for_each(|member| add(&[&member.to_blob()])),
        Value::SortedSet(set) => set.iter().for_each(|(member, score)| {
            // Adding 0.0 turns -0.0 into 0.0.
            add(&[member, &(score + 0.0).to_bits().to_le_bytes()]);
        }),
        // Groups are left out, as in Redis.
        Value::Stream(stream) => stream.entries().range(StreamId::MIN, StreamId::MAX).for_each(|entry| {
            let mut parts = [entry.id().ms, entry.id().seq].map(|half| half.to_le_bytes().to_vec()).to_vec();
            entry.for_each(|field, value| parts.extend([field.to_vec(), value.to_vec()]));
            add(&parts.iter().map(Vec::as_slice).collect::<Vec<_>>());
        }),
    }
    if entry.expires().is_some() {
        add(&[b"expires"]);
    }
    hex(sum)
}

/// Hashes length-prefixed parts.
fn hash_parts(parts: &[&[u8]]) -> [u64; DIGEST_WORDS] {
    let mut bytes = Vec::new();
    for part in parts {
        bytes.extend_from_slice(&(part.len() as u64).to_le_bytes());
        bytes.extend_from_slice(part);
    }
    std::array::from_fn(|i| Seed([i as u8; 16]).hash(&bytes))
}

fn hex(words: [u64; DIGEST_WORDS]) -> String {
    let mut text: String = words.iter().map(|word| format!("{word:016x}")).collect();
    text.truncate(DIGEST_DIGITS);
    text
}
