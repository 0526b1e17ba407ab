//! The replicated data of Quorate: numbered databases of keys, values, expiries and versions.
//!
//! It leaves commands, replies and settings to `commands`, the agreed clock and the log to `node`,
//! and files to `storage`; snapshots leave here as blocks of plain bytes.
//!
//! Invariants:
//! - Everything is a pure function of the calls made: no clock, no randomness, no address, and no
//!   iteration order that depends on history. Time, versions and seeds are arguments.
//! - Taking a [`Snapshot`] costs the same however large the data is, and no single write after it
//!   copies more than one small node per level, with what is small in it, and the value that it changes.
//! - A key whose expiry is not after `now` does not exist for any look-up that names `now`, and neither does a hash of
//!   which all fields have expired by then.
//!
//! The apply task alone calls what changes a [`Keyspace`]; connection tasks call what reads it; the
//! snapshot thread owns a [`Snapshot`].

mod access;
mod awaited_keys;
mod blob;
mod changed_keys;
mod cow_map;
mod cow_tree;
mod db;
mod error;
mod format;
mod garbage;
mod hash;
mod ids;
mod item;
mod keyspace;
mod list;
mod listpack;
mod packed;
pub mod redis_listpack;
mod removals;
mod rng;
mod seed;
mod set;
mod size_class;
mod small;
mod snapshot;
mod sorted_set;
mod stream;
mod string;
mod value;

pub use access::AccessClock;
pub use blob::Blob;
pub use changed_keys::Changes;
pub use cow_map::{CowMap, CursorFormat, Iter};
pub use cow_tree::{CowTree, TreeItem, TreeIter};
pub use db::{Db, EntryMut, Keys, Scope};
pub use error::Error;
pub use format::VERSION as FORMAT_VERSION;
pub use format::{Decoder, Encoder};
pub use hash::{HashEncoding, HashIter, HashLimits, HashRanks, HashValue, LiveHash};
pub use ids::{DATABASES, DATABASES_MAX, DbIndex, Millis, Version};
pub use item::Item;
pub use keyspace::{Expired, ExpiredFields, Garbage, Keyspace};
pub use list::{End, ListBackIter, ListEncoding, ListIter, ListLimit, ListValue};
pub use rng::Rng;
pub use seed::Seed;
pub use set::{SetEncoding, SetIter, SetLimits, SetValue};
pub use snapshot::Snapshot;
pub use sorted_set::{SortedSetEncoding, SortedSetIter, SortedSetLimits, SortedSetValue};
pub use stream::{
    Consumer, ENTRY_BYTES_MAX, Group, Pending, Producer, ProducerMessage, ProducerRetention, Producers,
    StreamBuilder, StreamEntries, StreamEntry, StreamId, StreamLimits, StreamRange, StreamValue, Trim,
    TrimTo, Trimmed,
};
pub use string::{StringEncoding, StringValue};
pub use value::{Entry, Value};
