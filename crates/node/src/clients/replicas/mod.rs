//! A stock Redis follows this node as its replica (`REPLICAOF`); `quorate export` and `redis-cli --rdb` take a copy of
//! it.
//!
//! ```text
//!  PSYNC ──► capture at a log position ──► RDB ──┬──► keys changed since, as they are at a later position ──► …
//!            (and notes from there on)           └──────────────── again and again ◄───────────────────────────┘
//! ```
//!
//! What a replica is told is state, not commands: for every key that has changed, its value and expiry as they are now,
//! or that it is gone. So nothing depends on how a command, a script, the agreed time or chance would work out there,
//! and a slow replica is behind in keys, whose number is bounded, rather than in bytes, whose is not.
//!
//! Every replica is sent a stream of its own. One whose connection breaks may go on where it was: what was on its way
//! is kept (`repl-backlog-size`), and what changes meanwhile is noted.
//!
//! For: both ends of `PSYNC` and `SYNC`. Leaves to others: the encodings (`quorate_commands::rdb`), writing to the
//! socket.
//! Invariant: after any round of changes a replica holds exactly what the state held at one position of the log.

pub(crate) mod changes;
pub(crate) mod rdb_encoder;
pub(crate) mod replica;
pub(crate) mod stream;
mod stream_table;

pub(crate) use self::changes::RedisReplicas;
pub(crate) use self::rdb_encoder::{RdbEncoder, RdbParts, RdbSource};
pub(crate) use self::replica::Replica;
