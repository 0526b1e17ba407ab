//! Replication to stock Redis replicas (`PSYNC`, `SYNC`), also used by `quorate export` and `redis-cli --rdb`.
//!
//! ```text
//!  PSYNC ──► capture at a log position ──► RDB ──┬──► keys changed since, as they are at a later position ──► …
//!            (dirty keys are tracked from here)  └────────────────── next round ◄──────────────────────────────┘
//! ```
//!
//! A replica receives state, not commands: the current value and expiry of each dirty key, or its deletion. So nothing
//! depends on how the replica would evaluate a command, a script, the time or randomness. A slow replica lags by keys,
//! whose number is bounded, and not by bytes. After each round, it holds exactly the state at one log position.
//!
//! Each replica has its own stream. For a partial resync, the stream keeps a backlog (`repl-backlog-size`) and
//! continues to track dirty keys while the replica is disconnected.

pub(crate) mod changes;
pub(crate) mod rdb_encoder;
pub(crate) mod replica;
pub(crate) mod stream;
mod stream_table;

pub(crate) use self::changes::RedisReplicas;
pub(crate) use self::rdb_encoder::{RdbEncoder, RdbParts, RdbSource};
pub(crate) use self::replica::Replica;
