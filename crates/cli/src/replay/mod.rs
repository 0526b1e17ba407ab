//! Replays a cluster's history in this process, for `restore`, `undo`, `history` and `verify`.
//!
//! ```text
//! Moment ──locate──► Target (a span and a stop) ──load──► Replay at a snapshot ──advance──► Replay at the stop
//! ```
//!
//! A [`Source`] supplies snapshots and log entries, and [`quorate_recovery::replay`] applies them. Every call blocks.

mod archive;
mod cluster;
mod driver;
mod flush;
mod joined;
mod moment;
mod source;

pub(crate) use self::archive::{
    ArchiveArgs, ArchiveSource, expired_up_to, failure as archive_failure, is_archive,
};
pub(crate) use self::cluster::ClusterSource;
pub(crate) use self::driver::{
    Target, advance, advance_with_checkpoints, for_each_entry, load, load_from, load_oldest, load_snapshot,
    locate, read_failure, spans_since,
};
pub(crate) use self::flush::{Flush, for_each_flush, no_flush};
pub(crate) use self::joined::JoinedSource;
pub(crate) use self::moment::{Moment, format_time};
pub(crate) use self::source::{Snapshot, Source, Span, Stop};
