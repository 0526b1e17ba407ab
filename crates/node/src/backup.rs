//! Backup, restore and recovery.
//!
//! ```text
//! backup:   read index ─► snapshot of this node ─► the caller reads its file by offset
//! restore:  file ─► verify checksums and values ─► drop the old cluster's connections ─► a new data directory
//! ```
//!
//! A backup is an immutable snapshot file with a checksum per block. It includes every write that was acknowledged
//! before it was requested. If the volume cannot hold that file, [`Node::stream_backup`](crate::Node::stream_backup) encodes it from memory.
//!
//! A restore creates the first snapshot of a new cluster: the same state and index, with term 0 and the new members.
//! Restore every node from the same file. The cluster id includes a fingerprint of the backup and the restore options,
//! so nodes that were restored differently cannot join each other.
//!
//! A restore writes only to an empty directory, and assigns it to the cluster only after the state is durable.
//!
//! ```no_run
//! # async fn run(node: quorate::Node) -> Result<(), Box<dyn std::error::Error>> {
//! use std::io::Write;
//!
//! let source = node.open_backup(&node.backup().await?.id)?;
//! let mut file = std::fs::File::create("quorate.backup")?;
//! for offset in (0..source.bytes()).step_by(1 << 20) {
//!     file.write_all(&source.read_at(offset, 1 << 20)?)?;
//! }
//! file.sync_all()?;
//! println!("{:?}", quorate::backup::verify("quorate.backup".as_ref(), false)?);
//! # Ok(()) }
//! ```

#[doc(inline)]
pub use {
    quorate_engine::backup::{BackupFile, BackupStream},
    quorate_recovery::backup::{BackupError, Contents, Counts, verify},
    quorate_recovery::{RecoverError, Recovered, Recovery, Restore, Restored},
};
