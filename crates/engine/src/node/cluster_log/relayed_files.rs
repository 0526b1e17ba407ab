//! The snapshot files that other nodes are reading.
//!
//! A peer reads a file chunk by chunk. The file stays open between its requests, so that a download survives the
//! deletion of the snapshot, as a direct download does.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use crate::membership::admin::{Refusal, RefusalKind};
use crate::node::Node;
use crate::node::backup::BackupFile;

/// A file is closed if no peer has read it for a whole interval, because a deleted file takes disk space until then.
const IDLE_INTERVAL: Duration = Duration::from_secs(15);
const OPEN_FILES_MAX: usize = 16;

type Files = Mutex<BTreeMap<String, OpenFile>>;

/// The open files, by snapshot id.
#[derive(Clone, Default)]
pub(crate) struct RelayedFiles(Arc<Files>);

struct OpenFile {
    file: Arc<BackupFile>,
    is_in_use: bool,
}

impl RelayedFiles {
    /// Returns one of the node's snapshots, and opens it unless it is open.
    pub(super) fn open(&self, node: &Node, id: String) -> Result<Arc<BackupFile>, Refusal> {
        let mut files = self.0.lock();
        let is_full = files.len() >= OPEN_FILES_MAX;
        let open = match files.entry(id) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(_) if is_full => {
                let detail = "too many snapshots are being downloaded; try again later".into();
                return Err(Refusal { kind: RefusalKind::Unavailable, detail });
            }
            Entry::Vacant(vacant) => {
                let file = Arc::new(node.open_backup(vacant.key())?);
                node.inner.tasks.handle.spawn(close_when_idle(Arc::downgrade(&self.0), vacant.key().clone()));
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
