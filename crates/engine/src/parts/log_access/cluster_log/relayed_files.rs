//! The snapshot files that other nodes are reading.
//!
//! A peer reads a file chunk by chunk. The file stays open between its requests, so that a download survives the
//! deletion of the snapshot, as a direct download does.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use crate::membership::admin::Refusal;
use crate::membership::rules::unavailable;
use crate::parts::LogAccess;
use crate::parts::backup::BackupFile;

/// A file is closed if no peer has read it for a whole interval, because a deleted file takes disk space until then.
const IDLE_INTERVAL: Duration = Duration::from_secs(15);
const OPEN_FILES_MAX: usize = 16;

type Files = Mutex<BTreeMap<String, OpenFile>>;

/// The open files, by snapshot id.
#[derive(Default)]
pub(crate) struct RelayedFiles(Arc<Files>);

struct OpenFile {
    file: Arc<BackupFile>,
    is_in_use: bool,
}

impl LogAccess {
    /// Returns one of the node's snapshots, and opens it unless it is open.
    pub(super) fn open_relayed(&self, id: String) -> Result<Arc<BackupFile>, Refusal> {
        let mut files = self.relayed_files.0.lock();
        let is_full = files.len() >= OPEN_FILES_MAX;
        let open = match files.entry(id) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(_) if is_full => {
                return Err(unavailable("too many snapshots are being downloaded; try again later"));
            }
            Entry::Vacant(vacant) => {
                let file = Arc::new(self.open_backup(vacant.key())?);
                self.tasks.spawn_detached(close_when_idle(
                    Arc::downgrade(&self.relayed_files.0),
                    vacant.key().clone(),
                ));
                vacant.insert(OpenFile { file, is_in_use: true })
            }
        };
        open.is_in_use = true;
        Ok(Arc::clone(&open.file))
    }
}

async fn close_when_idle(files: Weak<Files>, id: String) {
    loop {
        tokio::time::sleep(IDLE_INTERVAL).await;
        let Some(files) = files.upgrade() else { return };
        let mut files = files.lock();
        if !files.get_mut(&id).is_some_and(|open| std::mem::take(&mut open.is_in_use)) {
            let closed = files.remove(&id);
            // Closing a large deleted file frees its blocks, which must not stall the consensus thread.
            tokio::task::spawn_blocking(move || drop(closed));
            return;
        }
    }
}
