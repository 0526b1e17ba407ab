//! Protection against a mount below the archive's directory that is missing, or that appears late.
//!
//! The leader creates the directory of a new archive. Under an empty mount point, that would start a second archive on
//! the local disk. So every node remembers across restarts that the archive has existed.

use quorate_settings::ClusterId;

use super::Archiver;

impl Archiver {
    /// Returns whether this node knows that the cluster has used the archive.
    pub(super) async fn has_archive_existed(&self, cluster: ClusterId) -> bool {
        if self.state.lock().unarchived.is_some() {
            return true;
        }
        let Some((location, marker)) = self.directory().zip(self.node.archive_marker()) else { return false };
        self.node.blocking(move |_| Ok(marker.names(cluster, &location))).await.unwrap_or(false)
    }

    /// Records in the data directory that the archive exists, once that is known. The next call retries a failure.
    pub(super) async fn remember_archive(&self, cluster: ClusterId) {
        let is_due = {
            let state = self.state.lock();
            state.unarchived.is_some() && !state.is_remembered
        };
        let Some(location) = self.directory().filter(|_| is_due) else { return };
        let Some(marker) = self.node.archive_marker() else { return };
        let is_stored = self.node.blocking(move |_| Ok(marker.store(cluster, &location).is_ok())).await;
        self.state.lock().is_remembered = is_stored.unwrap_or(false);
    }

    /// A bucket has no mount.
    fn directory(&self) -> Option<String> {
        self.archive.location().directory().map(|path| path.display().to_string())
    }
}
