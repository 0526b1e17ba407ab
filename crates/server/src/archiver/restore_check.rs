//! The leader's check that `restore-from` would work if the cluster lost all disks now.
//!
//! It lists the source, and selects a cluster as a restore would. It reads no snapshot or segment.

use std::convert::Infallible;
use std::time::Duration;

use quorate_archive::{Archive, Branches, Error, Location};
use quorate_settings::ClusterId;
use tokio::time::sleep;

use super::{Archiver, POLL_INTERVAL};

/// Listing all clusters takes many requests, so a problem is checked again with a backoff up to this interval.
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);

impl Archiver {
    /// Keeps the status current. The cluster must be registered in the archive.
    pub(super) async fn check_restore(&self, cluster: ClusterId) -> Infallible {
        let mut backoff = POLL_INTERVAL;
        loop {
            let problem = self.restore_problem(cluster).await.unwrap_or_else(|error| Some(error.to_string()));
            let pause = if problem.is_some() { backoff } else { CHECK_INTERVAL };
            backoff = if problem.is_some() { (2 * backoff).min(CHECK_INTERVAL) } else { POLL_INTERVAL };
            let before = std::mem::replace(&mut self.state.lock().status.restore_problem, problem.clone());
            if let (None, Some(problem)) = (before, problem) {
                tracing::warn!(%problem, "restore-from would not restore this cluster");
            }
            sleep(pause).await;
        }
    }

    async fn restore_problem(&self, cluster: ClusterId) -> Result<Option<String>, Error> {
        let options = &self.options;
        let Some(from) = &options.restore_from else { return Ok(None) };
        let (location, selected) = (from.parse::<Location>()?, options.restore_cluster);
        if location != *self.archive.location() {
            // The operator has chosen other data, so only a failure counts.
            let path = location.directory().map(ToOwned::to_owned);
            if !self
                .node
                .blocking(move |_| Ok(path.is_some_and(|path| path.is_file())))
                .await
                .unwrap_or(false)
            {
                select(&Archive::open(&location, &options.archive_options())?, selected).await?;
            }
            return Ok(None);
        }
        if let Some(moment) = options.restore_to.as_ref().filter(|to| !to.eq_ignore_ascii_case("latest")) {
            return Ok(Some(format!(
                "restore-to is still set to {moment:?}, so later writes would be left out"
            )));
        }
        let own = cluster.branch(self.state.lock().branch.unwrap_or(0));
        let other = select(&self.archive, selected).await?.filter(|cluster| *cluster != own);
        Ok(other.map(|other| {
            format!("a restore would select the cluster {other}, but this is the cluster {own}")
        }))
    }
}

/// Returns the cluster that a restore selects, or `None` if the archive is empty.
async fn select(archive: &Archive, cluster: Option<ClusterId>) -> Result<Option<ClusterId>, Error> {
    let catalog = archive.catalog().await?;
    if catalog.is_empty() {
        return archive.confirm_empty().await.map(|()| None);
    }
    Ok(catalog.lineage(cluster)?.first().map(|timeline| timeline.cluster()))
}
