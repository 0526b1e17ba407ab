//! Replays a cluster's history in this process, for the setting `restore-from` and the commands `restore`,
//! `undo`, `history` and `verify`.
//!
//! ```text
//! Moment ──locate──► Target (a span and a stop) ──load──► Replay at a snapshot ──advance──► Replay at the stop
//! ```
//!
//! A [`Source`] supplies snapshots and log entries, and [`quorate_recovery::replay`] applies them. Every call blocks.

mod archive;
mod backup_file;
mod checkpoint;
mod driver;
mod failure;
mod flush;
mod moment;
mod progress;
mod restore_from;
mod source;
mod stage;

pub use self::archive::{ArchiveSource, expired_up_to, failure as archive_failure};
pub use self::backup_file::backup_failure;
pub use self::driver::{
    Target, advance, advance_with_checkpoints, for_each_entry, load, load_from, load_oldest, load_snapshot,
    locate, read_failure, spans_since,
};
pub use self::failure::{Code, Failure, in_one_line};
pub use self::flush::{Flush, for_each_flush, no_flush};
pub use self::moment::{InvalidMoment, Moment, Time, format_time};
pub use self::progress::{Progress, ProgressStyle, StatusLine};
pub use self::restore_from::RestoreFrom;
pub use self::source::{Snapshot, Source, Span, Stop};
pub use self::stage::{Restored, stage_archive, summary};
