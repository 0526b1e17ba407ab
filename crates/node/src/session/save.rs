//! `SAVE`, `BGSAVE`, `LASTSAVE`, `BGREWRITEAOF`: a snapshot of the node's own, and an RDB file for those who copy one.
//!
//! For: scripts that ask for a `dump.rdb`, wait until `LASTSAVE` has changed, and copy the file. Leaves to others: the
//! snapshot (`Backend::snapshot`), the bytes of the file (`crate::clients::replicas`).
//! Invariants: a file of that name is whole, and holds everything that was acknowledged on any node before it was asked
//! for; `LASTSAVE` changes only once it is there.

use std::ffi::OsStr;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use quorate_commands::rdb::FieldExpiries;
use quorate_commands::{Args, Error};
use quorate_storage::{Disk, RealDisk};

use super::Session;
use super::backend::{Backend, NodeFacts, ReadMode};
use crate::clients::audit;
use crate::clients::replicas::{RdbEncoder, RdbParts, RdbSource};
use crate::clients::saves::SaveStatus;
use crate::host::clock::unix_time;

/// What stands behind the file's name until it is whole.
const PARTIAL: &str = ".partial";

/// A save that is under way, until it is dropped.
struct SaveGuard<B: Backend>(Arc<B>);

impl<B: Backend> Drop for SaveGuard<B> {
    fn drop(&mut self) {
        self.0.front().saves.is_running.store(false, Release);
    }
}

impl SaveStatus {
    /// Whether one is under way; without a file of its own, the node's own snapshots count as well.
    pub(super) fn is_running(&self, facts: &NodeFacts) -> bool {
        self.is_running.load(Acquire) || self.file.is_none() && facts.snapshot_running
    }

    /// Whether the last one failed.
    pub(super) fn has_failed(&self, facts: &NodeFacts) -> bool {
        if self.file.is_some() { self.has_failed.load(Relaxed) } else { facts.snapshot_failed }
    }

    /// When the last one was complete, or the node started, in seconds since the Unix epoch.
    pub(super) fn last_unix_seconds(&self, facts: &NodeFacts) -> u64 {
        let started = unix_time().saturating_sub(facts.uptime).as_secs();
        let last = match self.file {
            Some(_) => self.ended_unix_seconds.load(Relaxed),
            None => facts.snapshot_unix_seconds,
        };
        last.max(started)
    }
}

impl<B: Backend> Session<B> {
    /// `SAVE`
    pub(super) async fn save(&mut self) -> Result<(), Error> {
        let running = self.begin_save("ERR Background save already in progress")?;
        audit::accepted(&self.client, "SAVE");
        write_file(&running.0).await?;
        running.0.snapshot().await.map_err(|reason| Error::text(format!("ERR {reason}")))?;
        self.reply.ok();
        Ok(())
    }

    /// `BGSAVE [SCHEDULE]`
    pub(super) fn save_in_background(&mut self, args: Args<'_>) -> Result<(), Error> {
        if args.len() > 2 || args.len() == 2 && !args.is(1, "SCHEDULE") {
            return Err(Error::Syntax);
        }
        let running = self.begin_save("ERR Background save already in progress")?;
        audit::accepted(&self.client, "BGSAVE");
        let has_file = running.0.front().saves.file.is_some();
        tokio::spawn(async move {
            if let Err(error) = write_file(&running.0).await {
                tracing::warn!(%error, "BGSAVE: cannot write the RDB file");
            }
            let backend = Arc::clone(&running.0);
            // Who copies the file need not wait for the node's own snapshot.
            let _running = (!has_file).then_some(running);
            snapshot(&*backend).await;
        });
        // Scripts look for the first words.
        self.reply.simple(match has_file {
            true => "Background saving started",
            false => "Background saving started (snapshot only; set rdb-file to also write a dump.rdb)",
        });
        Ok(())
    }

    /// `BGREWRITEAOF`
    pub(super) fn rewrite_log(&mut self) -> Result<(), Error> {
        let running = self.begin_save("ERR Background append only file rewriting already in progress")?;
        tokio::spawn(async move { snapshot(&*running.0).await });
        self.reply.simple("Background append only file rewriting started");
        Ok(())
    }

    fn begin_save(&self, busy_error: &'static str) -> Result<SaveGuard<B>, Error> {
        let backend = Arc::clone(&self.backend);
        if backend.front().saves.is_running.swap(true, Acquire) {
            return Err(Error::text(busy_error));
        }
        Ok(SaveGuard(backend))
    }
}

async fn snapshot(backend: &impl Backend) {
    if let Err(reason) = backend.snapshot().await {
        tracing::warn!(%reason, "the snapshot requested by a client failed");
    }
}

/// Writes the RDB file, if the node is told where.
async fn write_file(backend: &Arc<impl Backend>) -> Result<(), Error> {
    let saves = &backend.front().saves;
    let Some(file) = saves.file.clone() else { return Ok(()) };
    let written = async {
        let read_index = backend.barrier(ReadMode::Index).await;
        read_index.map_err(|failure| io::Error::other(failure.to_string()))?;
        let source = backend.with_state(RdbSource::of);
        let written = tokio::task::spawn_blocking(move || write(&source, &file)).await;
        written.map_err(io::Error::other)?
    }
    .await;
    saves.has_failed.store(written.is_err(), Relaxed);
    written.map_err(|error| Error::text(format!("ERR cannot write the RDB file: {error}")))?;
    // A client that waits for a change sees one, however quick it was.
    let facts = backend.facts();
    let ended = unix_time().as_secs().max(saves.last_unix_seconds(&facts) + 1);
    saves.ended_unix_seconds.store(ended, Relaxed);
    Ok(())
}

/// Writes a file beside the one of this name, which it replaces once it is whole and on disk.
fn write(source: &RdbSource, path: &Path) -> io::Result<()> {
    let name = path.file_name().and_then(OsStr::to_str);
    let name = name.ok_or_else(|| io::Error::other("rdb-file must be the path of a file"))?;
    let dir = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let disk = RealDisk::new(dir)?;
    let partial = format!("{name}{PARTIAL}");
    let written = (|| {
        let file = disk.create(&partial)?;
        let (mut copier, mut offset) = (RdbEncoder::new(source, RdbParts::ALL, FieldExpiries::Kept), 0);
        while let Some(piece) = copier.next_chunk() {
            file.write_at(offset, &[IoSlice::new(&piece)])?;
            offset += piece.len() as u64;
        }
        file.sync_data()?;
        disk.rename(&partial, name)?;
        disk.sync_dir("")
    })();
    if written.is_err() {
        // What is left of it is of no use to anybody.
        let _removed = disk.remove(&partial);
    }
    written
}
