//! The steps of startup that form a cluster from a restored state.
//!
//! ```text
//! founder:  staged state ─► all peers blank and in agreement ─► lineage, identity ─► FORM to all ─► first snapshot ─► Raft
//! others:   FORM ─► lineage, identity ─► Raft with an empty log ─► the founder's snapshot
//! ```
//!
//! The state is staged by `quorate restore`, or by the [`RestoreSource`] once formation has found all peers blank.
//!
//! Invariants:
//! - Only the founder installs a state, so members cannot start from different ones.
//! - The first snapshot takes the place of the first membership entry: every peer has made FORM durable before it exists.
//! - A node with a lineage never writes a first membership entry, so no crash turns a restore into an empty cluster.
//!
//! See `docs/decisions/0042-restore-is-part-of-formation.md` for the outcome of a crash at each step.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_storage::{DataDir, DirLock, Disk, Staged, Staging};
use tokio::sync::oneshot;

use crate::cluster::formation::{self, Membership};
use crate::membership::lineage::{Lineage, RestoreStatus};
use crate::membership::rules;
use crate::node::{Error, Inner, Node, Phase};
use quorate_recovery::{FirstSnapshot, RestoreReport, RestoreSource, Stage};

/// The pause after the first failure to read the source. It doubles with each failure.
const SOURCE_BACKOFF: Duration = Duration::from_millis(500);
const SOURCE_MAX_BACKOFF: Duration = Duration::from_secs(30);
const FORM_BACKOFF: Duration = Duration::from_millis(200);
/// Replaying a script needs as much stack as running it.
const STACK_BYTES: usize = 8 << 20;

impl Node {
    /// Returns the origin of this node's cluster, if a restore has created it. It is final once [`Node::id`] is known.
    pub fn lineage(&self) -> Option<Lineage> {
        self.inner.peers.restore_status().lineage
    }
}

fn storage(error: quorate_storage::Error) -> Error {
    Error::Storage(Arc::new(error))
}

fn system(what: &'static str, source: std::io::Error) -> Error {
    Error::System { what, source: Arc::new(source) }
}

fn set_lineage(inner: &Inner, lineage: Option<Lineage>) {
    *inner.peers.restore.lock() = RestoreStatus { lineage, at_start: inner.extensions.restore.is_some() };
}

/// Reads the lineage of a node that has an identity.
pub(crate) fn load_lineage(inner: &Inner, disk: &dyn Disk) -> Result<(), Error> {
    set_lineage(inner, quorate_storage::Lineage::load(disk).map_err(storage)?.map(Lineage::from));
    Ok(())
}

/// Stores the lineage that formation has settled on. It must precede the identity.
pub(crate) fn store_lineage(inner: &Inner, disk: &dyn Disk, lineage: Option<Lineage>) -> Result<(), Error> {
    set_lineage(inner, lineage);
    quorate_storage::Lineage::store(disk, lineage.map(Into::into)).map_err(storage)
}

/// The restore of a node that has no identity yet.
pub(crate) struct PendingRestore {
    inner: Arc<Inner>,
    /// The source, until it has been read.
    source: Option<(RestoreSource, Stage)>,
    backoff: Duration,
    /// The state that an operator has staged.
    pub(crate) requested: Option<Lineage>,
}

impl PendingRestore {
    /// Reads the staging area. A state that the source has staged in an earlier run does not count: it may be stale.
    pub(crate) fn load(
        inner: &Arc<Inner>,
        disk: &Arc<dyn Disk>,
        lock: Option<&DirLock>,
    ) -> Result<Self, Error> {
        let mut pending =
            Self { inner: inner.clone(), source: None, backoff: SOURCE_BACKOFF, requested: None };
        if let Some((staging, lock)) = Staging::of(disk).zip(lock) {
            if staging.is_requested().map_err(storage)? {
                let staged = staging.staged().map_err(storage)?.ok_or_else(|| unfinished(inner))?;
                pending.requested = Some(staged.lineage.into());
            } else if let Some(source) = &inner.extensions.restore {
                pending.source = Some((source.clone(), Stage::new(staging, lock.clone())));
            }
        }
        set_lineage(inner, pending.requested);
        Ok(pending)
    }
}

impl formation::Restorer for PendingRestore {
    fn has_unread_source(&self) -> bool {
        self.source.is_some()
    }

    async fn read_source(&mut self) {
        let Some((source, stage)) = self.source.clone() else { return };
        let (inner, reporting) = (&self.inner, Arc::downgrade(&self.inner));
        let report: RestoreReport = Arc::new(move |text| {
            if let Some(inner) = reporting.upgrade() {
                inner.report_startup(text);
            }
        });
        let read = on_thread(move || source(&stage, report)).await.unwrap_or_else(|error| Err(error.into()));
        inner.context.release_memory();
        match read {
            Ok(lineage) => {
                if lineage.is_none() {
                    tracing::info!("restore-from: the archive is empty; forming a new cluster");
                }
                set_lineage(inner, lineage);
                self.source = None;
            }
            Err(error) => {
                let why = format!("cannot restore from restore-from; retrying: {error}");
                tracing::error!("{why}");
                inner.set_phase(Phase::Starting(why));
                tokio::time::sleep(self.backoff).await;
                self.backoff = (self.backoff * 2).min(SOURCE_MAX_BACKOFF);
            }
        }
    }
}

fn unfinished(inner: &Inner) -> Error {
    let remedy = format!(
        "run quorate restore again, or delete {} to start without its data",
        inner.options.data_dir.join("restore").display()
    );
    system("the data directory holds an unfinished restore", std::io::Error::other(remedy))
}

/// Installs the staged state if this node is the founder of a cluster that has not formed yet. Then deletes the staging
/// area. Runs after the identity is durable, and before Raft starts.
pub(crate) async fn finish(
    inner: &Arc<Inner>,
    disk: &Arc<dyn Disk>,
    directory: &DataDir,
) -> Result<(), Error> {
    let Some(staging) = Staging::of(disk) else { return Ok(()) };
    let is_empty = directory.log.state().last.is_none() && directory.snapshots.list().is_empty();
    if let Membership::Static { number, peers } = &inner.options.membership
        && is_empty
        && formation::is_founder(*number, peers)
        && directory.identity.node_id == rules::first_id(*number)
        && let Some(staged) = staging.staged().map_err(storage)?
        && inner.peers.restore_status().lineage == Some(staged.lineage.into())
    {
        install(inner, &staging, staged, directory, (*number, peers)).await?;
    }
    staging.discard().map_err(storage)
}

async fn install(
    inner: &Arc<Inner>,
    staging: &Staging,
    staged: Staged,
    directory: &DataDir,
    (number, all): (u32, &BTreeMap<u32, String>),
) -> Result<(), Error> {
    let failed = |error| system("cannot install the restored state", error);
    inner.report_startup("installing the restored state".into());
    // The slow part comes first, so that the peers' replies to FORM are fresh when the snapshot appears.
    let (file, snapshots, numbers) = (staging.state_file(), directory.snapshots.clone(), all.clone());
    let written = on_thread(move || FirstSnapshot::write(&file, staged, &numbers, &snapshots)).await;
    let snapshot = written.map_err(failed)?.map_err(|error| failed(std::io::Error::other(error)))?;
    inner.context.release_memory();
    let (peers, addresses) = (&inner.peers, &inner.options.announce);
    let cluster = peers.transport().identity().cluster;
    let members = loop {
        if let Some(members) = formation::first_members(number, all, peers, cluster, addresses).await {
            break members;
        }
        // Then this directory is an old image, or its node has joined. The leader sends the state.
        if formation::has_formed(number, all, peers).await {
            return Ok(());
        }
        inner.report_startup("waiting for all peers to accept the restored cluster".into());
        tokio::time::sleep(FORM_BACKOFF).await;
    };
    // Not on a thread: it could outlive a shutdown, and publish the snapshot in a directory that is no longer locked.
    snapshot.finish(members).map_err(storage)?;
    tracing::info!("formed a new cluster from the state restored to {}", Lineage::from(staged.lineage));
    Ok(())
}

/// Runs long, blocking work on a thread that no shutdown waits for.
async fn on_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> std::io::Result<T> {
    let (done, result) = oneshot::channel();
    let thread = std::thread::Builder::new().name("quorate-restore".into()).stack_size(STACK_BYTES);
    thread.spawn(move || {
        let _node_stopped = done.send(work());
    })?;
    result.await.map_err(|_| std::io::Error::other("the restore thread panicked"))
}

#[cfg(test)]
mod tests;
