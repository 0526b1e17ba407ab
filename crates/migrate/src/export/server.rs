//! Exports a cluster's data into a running Redis.
//!
//! One snapshot goes to a temporary file, which is read three times: to check that the target can hold everything, to
//! write it, and to compare it.
//! Invariant: the target is unchanged until the snapshot is complete and has passed the check.

use std::fs::File;
use std::io::Seek;

use super::destination::Destination;
use super::portable::{Check, Writer};
use super::receive;
use crate::compare::{Generation, compare_file};
use crate::live::request_snapshot;
use crate::load::{Loaded, OnUnsupported, load};
use crate::rdb::Reader;
use crate::sink::Sink;
use crate::{Address, Comparison, Databases, Error, Event, Observer, OnConflict, Progress, Stage, Target};

/// The options of an export into a running Redis.
#[derive(Debug, Clone)]
pub struct ServerExportOptions {
    /// Any node of the cluster.
    pub source: Address,
    /// The Redis.
    pub target: Address,
    /// Delete the target's keys and function libraries, instead of requiring that it has none.
    pub flush: bool,
}

/// The result of an export into a running Redis.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ServerExport {
    /// The keys and libraries that were written.
    pub loaded: Loaded,
    /// The size of the snapshot.
    pub bytes: u64,
    /// The final comparison, in which no key differs.
    pub comparison: Comparison,
}

/// Copies one state of a cluster into a running Redis, compares the two, and has the Redis save it.
///
/// # Errors
/// A server is unreachable or rejects a request, the target is unsuitable or cannot hold the data, or a key differs.
pub fn export_to_server(
    options: &ServerExportOptions,
    observer: &mut dyn Observer,
) -> Result<ServerExport, Error> {
    // An unsuitable target shows before a long download.
    let destination = Destination::inspect(&options.target, options.flush)?;
    let shown =
        format!("the snapshot in {} (set TMPDIR to use another directory)", std::env::temp_dir().display());
    // The file has no name, so no copy of the data outlives the process.
    let mut file = tempfile::tempfile().map_err(Error::io(format!("creating {shown}")))?;
    let bytes = receive(request_snapshot(&options.source)?, &mut file, &shown, observer)?;
    let mut snapshot = Snapshot { file, bytes };

    let mut check = Check::new(&destination);
    let loaded = snapshot.load(&mut check, Stage::Check, observer)?;
    let mut problems = check.problems();
    // The target may have changed during the download.
    let mut destination = Destination::inspect(&options.target, options.flush)?;
    problems.extend(destination.capacity_problems(&loaded, bytes)?);
    if !problems.is_empty() {
        let (name, problems) = (options.target.name(), problems.join("\n  "));
        return Err(Error::Incompatible(format!(
            "{name} cannot hold the data; nothing was written:\n  {problems}"
        )));
    }

    let copy = copy(options, &mut destination, &mut snapshot, &loaded, observer);
    let comparison = copy.inspect_err(|_| {
        let what =
            "the export is incomplete, and the target may hold a part of the data; repeat it with --flush";
        observer.event(Event::Warning(what.into()));
    })?;
    Ok(ServerExport { loaded, bytes, comparison })
}

fn copy(
    options: &ServerExportOptions,
    destination: &mut Destination,
    snapshot: &mut Snapshot,
    loaded: &Loaded,
    observer: &mut dyn Observer,
) -> Result<Comparison, Error> {
    destination.make_ready(options.flush, observer)?;
    let generation = destination.generation;
    let mut target = Target::open(std::slice::from_ref(&options.target), OnConflict::Error)?;
    let written = snapshot.load(&mut Writer { target: &mut target, generation }, Stage::Load, observer);
    written.map_err(|error| match error {
        Error::Conflict(key) => Error::Diverged(format!("another client has written {key} to the target")),
        other => other,
    })?;
    let comparison = snapshot.compare(&mut target, generation, observer)?;
    if let Some(first) = comparison.examples.first() {
        return Err(Error::Diverged(format!(
            "verification failed: {} of {} keys differ from the cluster's, such as {first}",
            comparison.different, comparison.keys
        )));
    }
    let connection = target.connection()?;
    for (db, keys) in connection.databases()? {
        let exported = loaded.keys.get(&db).copied().unwrap_or(0);
        if keys > exported {
            return Err(Error::Diverged(format!(
                "verification failed: database {db} of the target has {keys} keys, but {exported} were exported; \
                 stop the target's other clients"
            )));
        }
    }
    super::persistence::save(connection, observer)?;
    Ok(comparison)
}

/// A complete RDB file.
struct Snapshot {
    file: File,
    bytes: u64,
}

impl Snapshot {
    fn start(&mut self, stage: Stage) -> Result<(Reader<&File>, Progress), Error> {
        self.file.rewind().map_err(Error::io("reading the snapshot"))?;
        let progress = Progress { stage, bytes_total: Some(self.bytes), ..Progress::default() };
        Ok((Reader::new(&self.file)?, progress))
    }

    fn load(
        &mut self,
        sink: &mut dyn Sink,
        stage: Stage,
        observer: &mut dyn Observer,
    ) -> Result<Loaded, Error> {
        let (mut reader, mut progress) = self.start(stage)?;
        load(&mut reader, sink, &Databases::default(), OnUnsupported::Stop, &mut progress, observer)
    }

    fn compare(
        &mut self,
        target: &mut Target,
        generation: Generation,
        observer: &mut dyn Observer,
    ) -> Result<Comparison, Error> {
        let (mut reader, mut progress) = self.start(Stage::Compare)?;
        let server = target.connection()?;
        compare_file(&mut reader, server, generation, &Databases::default(), &mut progress, observer)
    }
}
