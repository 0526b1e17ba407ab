//! An import from files: check everything, write it, restore deferred expiries, verify.
//!
//! The check and the import are the same pass (`Input::read`) with a different `Sink`.

use std::io::{Cursor, Read};
use std::path::Path;

use crate::check::Check;
use crate::deferral::{self, ADVICE, Deferral};
use crate::input_file::{Format, InputFile, starts_with_command};
use crate::load::{Loaded, OnUnsupported, load};
use crate::rdb::Reader;
use crate::sink::Sink;
use crate::{
    Comparison, Databases, Error, Event, Generation, Observer, OnConflict, Progress, Stage, Target, aof,
    compare_file,
};

/// Options of a file import.
#[derive(Debug, Clone, Default)]
pub struct FileOptions {
    /// The database mapping.
    pub databases: Databases,
    /// Compare every key in the end.
    pub verify: bool,
    /// Skip keys of unsupported types.
    pub skip_unsupported: bool,
}

/// The result of a file import.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// A summary of the RDB parts.
    pub loaded: Loaded,
    /// Commands of the AOF parts.
    pub commands: u64,
    /// Keys that already existed and were kept.
    pub skipped: u64,
    /// The result of the comparison, if there was one.
    pub comparison: Option<Comparison>,
}

/// Checks the files of a path without writing anything. It fails where [`import_files`] would fail before its first write.
///
/// # Errors
/// A file is corrupt or holds something that the target, or a default cluster, would reject.
pub fn check_files(
    path: &Path,
    mut target: Option<Target>,
    on_conflict: OnConflict,
    options: &FileOptions,
    observer: &mut dyn Observer,
) -> Result<Report, Error> {
    let input = Input::open(path, options, observer)?;
    let is_empty = target.as_mut().map_or(Ok(true), is_empty)?;
    let connection = target.as_mut().map(Target::connection).transpose()?;
    input.read(&mut Check::new(connection, is_empty, on_conflict), Stage::Check, observer)
}

/// Checks the files of a path, writes them to the target, and verifies the result if that is wanted.
///
/// # Errors
/// The check fails, the target rejects something, or the verification finds a difference.
pub fn import_files(
    path: &Path,
    mut target: Target,
    options: &FileOptions,
    observer: &mut dyn Observer,
) -> Result<Report, Error> {
    let input = Input::open(path, options, observer)?;
    let (was_empty, on_conflict) = (is_empty(&mut target)?, target.on_conflict());
    let mut check = Check::new(Some(target.connection()?), was_empty, on_conflict);
    let has_commands = input.read(&mut check, Stage::Check, &mut ProgressOnly(observer))?.commands > 0;
    drop(check);

    if has_commands {
        target.defer_expiries()?;
    } else if !was_empty && Deferral::load(target.connection()?)?.is_active() {
        observer
            .event(Event::Warning(format!("another import into this target is incomplete: its {ADVICE}")));
    }
    if was_empty {
        // The commands find the same data as in Redis, so they fail there too.
        target.tolerate_failures();
    }
    let written = input.read(&mut target, Stage::Load, observer);
    if written.is_err() {
        // Writes that are still in flight must not arrive after the expiries were restored.
        target.drain();
    }
    let restored = restore_expiries(&mut target, &options.databases, observer);
    let mut report = written?;
    restored?;

    let failures = target.take_failures();
    if let Some(first) = failures.first {
        observer.event(Event::Warning(format!(
            "{} commands of the AOF failed and were skipped, as Redis skips them when it loads the file; the first: {first}",
            failures.count
        )));
    }
    report.skipped = target.skipped();
    if options.verify {
        report.comparison = compare(&input.parts, &mut target, &options.databases, &report, observer)?;
    }
    Ok(report)
}

fn is_empty(target: &mut Target) -> Result<bool, Error> {
    Ok(target.connection()?.databases()?.is_empty())
}

/// Runs after a failed or interrupted import too, so that no key is left without its expiry.
fn restore_expiries(
    target: &mut Target,
    databases: &Databases,
    observer: &mut dyn Observer,
) -> Result<(), Error> {
    let deferral = target.take_deferral();
    let mut progress = Progress { stage: Stage::Restore, ..Progress::default() };
    let restored = deferral::restore(target.addresses(), &deferral, databases, &mut |_, keys| {
        progress.keys += keys.len() as u64;
        // An interruption must not stop this pass.
        let _ = observer.progress(&progress);
        Ok(())
    });
    restored.map(drop).inspect_err(|_| {
        observer.event(Event::Warning(format!("the import is incomplete: {ADVICE}")));
    })
}

/// Drops the notes and warnings of the check, which the import repeats.
struct ProgressOnly<'a>(&'a mut dyn Observer);

impl Observer for ProgressOnly<'_> {
    fn progress(&mut self, progress: &Progress) -> Result<(), Error> {
        self.0.progress(progress)
    }

    fn event(&mut self, _: Event) {}
}

/// The open files of a path.
struct Input<'a> {
    files: aof::Files,
    parts: Vec<InputFile>,
    options: &'a FileOptions,
}

impl<'a> Input<'a> {
    fn open(path: &Path, options: &'a FileOptions, observer: &mut dyn Observer) -> Result<Self, Error> {
        let files = aof::find(path)?;
        if let Some(note) = &files.note {
            observer.event(Event::Note(note.clone()));
        }
        let parts = files.parts.iter().map(|path| InputFile::open(path)).collect::<Result<_, _>>()?;
        Ok(Input { files, parts, options })
    }

    /// One pass over all files.
    fn read(&self, sink: &mut dyn Sink, stage: Stage, observer: &mut dyn Observer) -> Result<Report, Error> {
        let FileOptions { databases, skip_unsupported, .. } = self.options;
        let on_unsupported = if *skip_unsupported { OnUnsupported::Skip } else { OnUnsupported::Count };
        let mut report = Report::default();
        let mut progress =
            Progress { stage, bytes_total: total_bytes(self.parts.iter()), ..Progress::default() };
        for (i, part) in self.parts.iter().enumerate() {
            let (is_aof, is_last) = (self.files.is_aof(&part.path), i + 1 == self.parts.len());
            let mut read = || -> Result<(), Error> {
                let (mut rest, mut offset) = (content(part)?, 0);
                // An RDB file is never empty, so its reader reports that.
                if part.format == Format::Rdb || part.format == Format::Empty && !is_aof {
                    let mut reader = Reader::new(rest)?;
                    report.loaded.add(load(
                        &mut reader,
                        sink,
                        databases,
                        on_unsupported,
                        &mut progress,
                        observer,
                    )?);
                    if reader.is_at_end()? {
                        return Ok(());
                    }
                    offset = reader.offset();
                    let (file, ahead) = reader.into_parts();
                    if !is_aof && !starts_with_command(&ahead) {
                        observer.event(Event::Warning(format!(
                            "{}: ignoring the data after the end of the RDB file at byte {offset}, as Redis does",
                            part.path.display()
                        )));
                        return Ok(());
                    }
                    rest = Box::new(Cursor::new(ahead).chain(file));
                }
                let mut commands = aof::Commands::new(rest, offset);
                report.commands +=
                    aof::replay(&mut commands, is_last, sink, databases, &mut progress, observer)?;
                Ok(())
            };
            read().map_err(|error| with_path(error, &part.path))?;
        }
        Ok(report)
    }
}

fn compare(
    parts: &[InputFile],
    target: &mut Target,
    databases: &Databases,
    report: &Report,
    observer: &mut dyn Observer,
) -> Result<Option<Comparison>, Error> {
    if report.commands > 0 {
        let what = "verification skipped: an AOF holds commands, not final values; the reply to every command was checked";
        observer.event(Event::Note(what.into()));
        return Ok(None);
    }
    // An AOF without commands leaves the preceding dump's data unchanged.
    let dumps = parts.iter().filter(|part| part.format == Format::Rdb);
    let mut progress =
        Progress { stage: Stage::Compare, bytes_total: total_bytes(dumps.clone()), ..Progress::default() };
    let mut all = Comparison::default();
    for part in dumps {
        let mut compare = || {
            let mut reader = Reader::new(content(part)?)?;
            let server = target.connection()?;
            compare_file(&mut reader, server, Generation::Current, databases, &mut progress, observer)
        };
        let found = compare().map_err(|error| with_path(error, &part.path))?;
        all.add(found);
    }
    if all.different > report.skipped {
        let first = all.examples.first().map(|named| format!(", such as {named}")).unwrap_or_default();
        let what = format!(
            "verification failed: {} of {} keys differ from the file{first}",
            all.different, all.keys
        );
        return Err(Error::Diverged(what));
    }
    Ok(Some(all))
}

fn content(part: &InputFile) -> Result<Box<dyn Read>, Error> {
    part.content().map_err(Error::io("seeking to the start"))
}

fn total_bytes<'a>(parts: impl Iterator<Item = &'a InputFile>) -> Option<u64> {
    parts.map(InputFile::content_bytes).sum()
}

/// Adds the file's path to a read error.
fn with_path(error: Error, path: &Path) -> Error {
    let path = path.display();
    match error {
        Error::Corrupt { offset, what } => Error::Corrupt { offset, what: format!("{what}, in {path}") },
        Error::Unsupported { offset, what } => {
            Error::Unsupported { offset, what: format!("{what}, in {path},") }
        }
        Error::Io { what, source } => Error::Io { what: format!("{path}: {what}"), source },
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::{Fake, Recorder, bulk};

    /// A dump without a key.
    const DUMP: &[u8] = b"REDIS0010\xff\0\0\0\0\0\0\0\0";

    /// Starts a server that runs `meanwhile` at each `INFO keyspace`, which follows the opening of the files.
    fn empty_server(meanwhile: impl Fn() + Send + Sync + 'static) -> Fake {
        Fake::start(move |request| match request {
            "INFO keyspace" => {
                meanwhile();
                bulk("")
            }
            _ => "+OK\r\n".into(),
        })
    }

    /// Imports and verifies a path. Also returns the notes and warnings.
    fn import_into(target: Target, path: &Path) -> (Result<Report, Error>, Vec<String>) {
        let mut events = Recorder(Vec::new());
        let options = FileOptions { verify: true, ..FileOptions::default() };
        (import_files(path, target, &options, &mut events), events.0)
    }

    #[test]
    fn a_dump_that_is_replaced_during_the_import_is_read_unchanged() {
        let dir = tempfile::tempdir().expect("a directory");
        let (path, next) = (dir.path().join("dump.rdb"), dir.path().join("temp.rdb"));
        std::fs::write(&path, DUMP).expect("a file");
        std::fs::write(&next, b"REDIS0010\x00\x01s\x01v\xff\0\0\0\0\0\0\0\0").expect("a file");
        let replaced = path.clone();
        let server = empty_server(move || drop(std::fs::rename(&next, &replaced)));
        let report = import_into(server.target(OnConflict::Error), &path).0.expect("it is imported");
        assert_ne!(std::fs::read(&path).expect("a file"), DUMP);
        assert_eq!((report.loaded.keys_total(), report.comparison.expect("it is compared").keys), (0, 0));
    }

    #[test]
    fn aof_parts_that_are_deleted_during_the_import_are_still_read() {
        let dir = tempfile::tempdir().expect("a directory");
        let parts = dir.path().join("appendonlydir");
        std::fs::create_dir(&parts).expect("a directory");
        let write = |name: &str, bytes: &[u8]| std::fs::write(parts.join(name), bytes).expect("a file");
        write("a.manifest", b"file a.rdb seq 1 type b\nfile 1.aof seq 1 type i\nfile 2.aof seq 2 type i\n");
        write("a.rdb", DUMP);
        write("1.aof", b"");
        write("2.aof", b"*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n");
        let removed = parts.clone();
        let server = empty_server(move || drop(std::fs::remove_dir_all(&removed)));
        let (report, _) = import_into(server.target(OnConflict::Error), &parts);
        assert!(!parts.exists());
        assert_eq!(report.expect("it is imported").commands, 1);
        assert!(server.changes().contains(&"INCR n".to_owned()), "{:?}", server.changes());
    }

    #[test]
    fn unsupported_types_are_reported_before_any_write() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("dump.rdb");
        // A string, then an array of Redis 8.8.
        let dump = b"REDIS0014\x00\x01s\x01v\x1c\x01a\x01\x00\x00\x03\x02hi\xff\0\0\0\0\0\0\0\0";
        std::fs::write(&path, dump).expect("a file");
        let server = empty_server(|| ());
        let import = |skip_unsupported| {
            let options = FileOptions { skip_unsupported, ..FileOptions::default() };
            let mut events = Recorder(Vec::new());
            (import_files(&path, server.target(OnConflict::Error), &options, &mut events), events.0)
        };
        let (refused, _) = import(false);
        let error = refused.expect_err("an array has no counterpart").to_string();
        assert!(error.starts_with("key 'a' in database 0: an array. "), "{error}");
        assert_eq!(server.changes(), Vec::<String>::new());
        let (report, events) = import(true);
        let loaded = report.expect("the rest is imported").loaded;
        assert_eq!((loaded.keys_total(), loaded.unsupported.total()), (1, 1));
        assert_eq!(events, ["skipped key 'a' in database 0: an array"]);
        assert!(server.changes().iter().any(|request| request.starts_with("RESTORE s")));
    }

    #[test]
    fn empty_aof_is_valid() {
        let server = Fake::start(|request| match request {
            "INFO keyspace" => bulk("db0:keys=1,expires=0\r\n"),
            _ => "+OK\r\n".into(),
        });
        let import = |path: &Path, on_conflict| import_into(server.target(on_conflict), path);
        let dir = tempfile::tempdir().expect("a directory");
        let write = |name: &str, bytes: &[u8]| std::fs::write(dir.path().join(name), bytes).expect("a file");
        write(
            "a.manifest",
            b"file a.1.base.rdb seq 1 type b\nfile a.1 seq 1 type i\nfile a.2.incr.aof seq 2 type i\n",
        );
        write("a.1.base.rdb", DUMP);
        write("a.1", b"");
        write("a.2.incr.aof", b"");
        // Without commands, nothing can conflict with the target's keys.
        for on_conflict in [OnConflict::Error, OnConflict::Skip] {
            let (result, events) = import(dir.path(), on_conflict);
            assert!(
                result.is_ok_and(|report| report.comparison.is_some()) && events.is_empty(),
                "{events:?}"
            );
        }
        // A truncated tail gets a warning, and the data before it is verified.
        write("a.2.incr.aof", b"*2\r\n$4\r\nINCR\r\n$1");
        let (result, events) = import(dir.path(), OnConflict::Replace);
        assert!(result.is_ok_and(|report| report.comparison.is_some()) && events.len() == 1, "{events:?}");
        // A dump is never empty.
        write("a.1.base.rdb", b"");
        write("other.rdb", b"");
        write("copy", b"");
        for path in [dir.path().to_owned(), dir.path().join("other.rdb"), dir.path().join("copy")] {
            let (result, _) = import(&path, OnConflict::Replace);
            let error = result.expect_err("a file is cut").to_string();
            assert!(error.starts_with("byte 0: unexpected end of file"), "{error}");
        }
    }
}
