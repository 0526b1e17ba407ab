//! The replicated data of Quorate: numbered databases of keys, values, expiries and versions.
//!
//! Commands, replies and settings are in `commands`, cluster time in `engine`, and the log and its files in `storage`.
//! This crate encodes snapshots as blocks of plain bytes.
//!
//! Invariants:
//! - The crate is deterministic: it uses no clock, randomness or addresses, and no iteration order depends on history.
//!   Time, versions and seeds are arguments. The exception is a [`Drain`], whose order follows concurrent writes.
//! - Taking a [`Snapshot`] takes constant time. A later write copies at most one small node per level, with the small
//!   values in it, and the value that it changes.
//! - A lookup at `now` does not see a key whose expiry is not after `now`, nor a hash whose fields have all expired.
//!
//! Only the apply task changes the contents of a [`Keyspace`]; a [`Compaction`] only moves them. Connection tasks read
//! it, and the snapshot thread owns a [`Snapshot`].

mod access;
mod awaited_keys;
mod blob;
mod changed_keys;
mod compact;
mod copy_gate;
mod cow_map;
mod cow_tree;
mod db;
mod error;
mod fork;
mod format;
mod garbage;
mod hash;
mod ids;
mod item;
mod keyspace;
#[cfg(all(test, clippy))]
mod lints;
mod list;
mod listpack;
mod local_marks;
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
mod value_type;

pub use access::AccessClock;
pub use blob::Blob;
pub use changed_keys::Changes;
pub use compact::Compaction;
pub use copy_gate::CopyGate;
pub use cow_map::{CowMap, CursorFormat, DrainOrder, Iter};
pub use cow_tree::{CowTree, TreeItem, TreeIter};
pub use db::{Db, EntryMut, JournalCharge, Keys, Place, Scope};
pub use error::Error;
pub use format::VERSION as FORMAT_VERSION;
pub use format::{Decoder, Encoder};
pub use hash::{HashEncoding, HashIter, HashLimits, HashRanks, HashValue, LiveHash};
pub use ids::{DATABASES, DATABASES_MAX, DbIndex, Millis, Version};
pub use item::Item;
pub use keyspace::{Expired, ExpiredFields, Garbage, Keyspace};
pub use list::{End, ListBackIter, ListBuilder, ListEncoding, ListIter, ListLimit, ListValue};
pub use rng::Rng;
pub use seed::Seed;
pub use set::{SetEncoding, SetIter, SetLimits, SetProbe, SetValue};
pub use snapshot::{Drain, Snapshot};
pub use sorted_set::{SortedSetBuilder, SortedSetEncoding, SortedSetIter, SortedSetLimits, SortedSetValue};
pub use stream::{
    Consumer, ENTRY_BYTES_MAX, Group, Pending, Producer, ProducerMessage, ProducerRetention, Producers,
    StreamBuilder, StreamEntries, StreamEntry, StreamId, StreamLimits, StreamLookup, StreamRange,
    StreamValue, Trim, TrimTo, Trimmed,
};
pub use string::{StringEncoding, StringValue};
pub use value::{Entry, Value};
pub use value_type::ValueType;
