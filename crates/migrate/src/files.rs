//! An import from files: RDB, AOF, or both, and the comparison afterwards.
//!
//! For: the order of things. Leaves to others: reading, writing and comparing.

use std::fs::File;
use std::io::{Cursor, Read, Seek};
use std::path::Path;

use crate::aof::Head;
use crate::load::{Loaded, load};
use crate::rdb::Reader;
use crate::{
    Comparison, Databases, Error, Event, Observer, OnConflict, Progress, Stage, Target, Unsupported, aof,
    compare_file, unsupported,
};

/// What is to be done.
#[derive(Debug, Clone, Default)]
pub struct FileOptions {
    /// Which databases are moved.
    pub databases: Databases,
    /// Compare every key in the end.
    pub verify: bool,
    /// Leave out what has no counterpart here.
    pub skip_unsupported: bool,
}

/// What came of it.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// What the RDB parts held.
    pub loaded: Loaded,
    /// Commands of the AOF parts.
    pub commands: u64,
    /// Keys that were left as they were.
    pub skipped: u64,
    /// What the comparison found, if there was one.
    pub comparison: Option<Comparison>,
}

/// Reads the files of a path, writes what is in them to a target if there is one, and compares then if that is wanted.
/// Before anything is written, dumps are read once without their values.
///
/// # Errors
/// A file is damaged or has what has no counterpart here, the target refuses something, or holds something else in the end.
pub fn import_files(
    path: &Path,
    mut target: Option<Target>,
    options: &FileOptions,
    observer: &mut dyn Observer,
) -> Result<Report, Error> {
    let files = aof::find(path)?;
    if let Some(note) = &files.note {
        observer.event(Event::Note(note.clone()));
    }
    let parts = files.parts.iter().map(|path| Part::open(path)).collect::<Result<Vec<_>, _>>()?;
    let FileOptions { databases, verify, skip_unsupported } = options;
    if target.is_some() || !skip_unsupported {
        look(&parts, options, observer)?;
    }
    let mut report = Report::default();
    let mut progress = Progress { bytes_total: Some(total_bytes(parts.iter())?), ..Progress::default() };
    let was_empty = match &mut target {
        Some(target) => target.connection()?.databases()?.is_empty(),
        None => true,
    };
    for (i, part) in parts.iter().enumerate() {
        let (path, is_last) = (part.path, i + 1 == parts.len());
        if files.is_log(path) && part.head.is_empty() {
            continue;
        }
        let mut read = || -> Result<(), Error> {
            let file = part.rewound()?;
            let before = progress.bytes;
            if part.head.is_rdb() {
                let mut reader = Reader::new(file)?;
                let loaded = load(
                    &mut reader,
                    target.as_mut(),
                    databases,
                    *skip_unsupported,
                    &mut progress,
                    observer,
                )?;
                add(&mut report.loaded, loaded);
                if reader.is_at_end()? {
                    return Ok(());
                }
                let offset = reader.offset();
                let (file, ahead) = reader.into_parts();
                may_replay(target.as_ref(), was_empty)?;
                let mut commands = aof::Commands::new(Cursor::new(ahead).chain(file), offset);
                report.commands +=
                    aof::replay(&mut commands, is_last, target.as_mut(), databases, &mut progress, observer)?;
            } else {
                part.head.check_is_command(path)?;
                may_replay(target.as_ref(), was_empty)?;
                let mut commands = aof::Commands::new(file, 0);
                report.commands +=
                    aof::replay(&mut commands, is_last, target.as_mut(), databases, &mut progress, observer)?;
            }
            progress.bytes = progress.bytes.max(before);
            Ok(())
        };
        read().map_err(|error| named(error, path))?;
    }
    if let Some(target) = &mut target {
        target.finish()?;
        report.skipped = target.skipped();
        if *verify {
            report.comparison = compare(&parts, target, databases, &report, observer)?;
        }
    }
    Ok(report)
}

/// Looks whether dumps are whole, and have nothing that cannot be imported.
fn look(parts: &[Part<'_>], options: &FileOptions, observer: &mut dyn Observer) -> Result<(), Error> {
    let mut progress =
        Progress { stage: Stage::Look, bytes_total: Some(total_bytes(parts.iter())?), ..Progress::default() };
    let mut found = Unsupported::default();
    for part in parts.iter().filter(|part| part.head.is_rdb()) {
        let mut read =
            || unsupported::look(Reader::new(part.rewound()?)?, &options.databases, &mut progress, observer);
        found.extend(read().map_err(|error| named(error, part.path))?);
    }
    if options.skip_unsupported { Ok(()) } else { found.refuse() }
}

/// A log of commands means what it says only on top of what it was written on.
fn may_replay(target: Option<&Target>, was_empty: bool) -> Result<(), Error> {
    match target.map(Target::on_conflict) {
        Some(OnConflict::Error) if !was_empty => Err(Error::NotEmpty(
            "the target has keys already, and an append-only file is a log of commands, not of keys; --on-conflict \
             replace lets them run on top of what is there"
                .into(),
        )),
        Some(OnConflict::Skip) => Err(Error::Usage(
            "an append-only file is a log of commands: there is no key of it that could be skipped".into(),
        )),
        _ => Ok(()),
    }
}

fn compare(
    parts: &[Part<'_>],
    target: &mut Target,
    databases: &Databases,
    report: &Report,
    observer: &mut dyn Observer,
) -> Result<Option<Comparison>, Error> {
    if report.commands > 0 {
        let what =
            "every command was acknowledged; what they have made of the keys is in no file to compare with";
        observer.event(Event::Note(what.into()));
        return Ok(None);
    }
    // A log without a command has changed nothing of what the dump before it holds.
    let dumps = parts.iter().filter(|part| part.head.is_rdb());
    let mut progress = Progress {
        stage: Stage::Compare,
        bytes_total: Some(total_bytes(dumps.clone())?),
        ..Progress::default()
    };
    let mut all = Comparison::default();
    for part in dumps {
        let mut compare = || {
            let mut reader = Reader::new(part.rewound()?)?;
            compare_file(&mut reader, target.connection()?, databases, &mut progress, observer)
        };
        let found = compare().map_err(|error| named(error, part.path))?;
        all.add(found);
    }
    if all.different > report.skipped {
        let first = all.named.first().map(|named| format!(", such as {named}")).unwrap_or_default();
        let what = format!("{} of {} keys differ from the file{first}", all.different, all.keys);
        return Err(Error::Differs(what));
    }
    Ok(Some(all))
}

fn add(sum: &mut Loaded, more: Loaded) {
    for (db, keys) in more.keys {
        *sum.keys.entry(db).or_default() += keys;
    }
    sum.expiring += more.expiring;
    sum.in_parts += more.in_parts;
    sum.left_out += more.left_out;
    sum.unsupported.extend(more.unsupported);
    sum.functions += more.functions;
    sum.checked |= more.checked;
}

/// A file that is read up to three times. It stays open: a Redis that runs may replace or remove it.
struct Part<'a> {
    path: &'a Path,
    head: Head,
    file: File,
}

impl<'a> Part<'a> {
    fn open(path: &'a Path) -> Result<Self, Error> {
        let (head, file) = Head::open(path)?;
        Ok(Self { path, head, file })
    }

    fn rewound(&self) -> Result<File, Error> {
        let file = self.file.try_clone().and_then(|mut file| file.rewind().map(|()| file));
        file.map_err(Error::io("reading it from its start"))
    }
}

fn total_bytes<'a>(mut parts: impl Iterator<Item = &'a Part<'a>>) -> Result<u64, Error> {
    parts.try_fold(0, |sum, part| {
        let meta = part.file.metadata().map_err(Error::io(part.path.display().to_string()))?;
        Ok(sum + meta.len())
    })
}

/// An error of reading says in which file it was.
fn named(error: Error, path: &Path) -> Error {
    let path = path.display();
    match error {
        Error::Damaged { offset, what } => Error::Damaged { offset, what: format!("{what}, in {path}") },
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
    use crate::TargetOptions;
    use crate::fake::{Fake, Told, bulk};

    /// A dump without a key.
    const DUMP: &[u8] = b"REDIS0010\xff\0\0\0\0\0\0\0\0";

    /// Imports a path into a server with a key, and compares both.
    fn import(path: &Path, on_conflict: OnConflict) -> (Result<Report, Error>, Vec<String>) {
        let server = Fake::start(|request| match request {
            "INFO keyspace" => bulk("db0:keys=1,expires=0\r\n"),
            _ => "+OK\r\n".into(),
        });
        let target = Target::open(&[server.address], TargetOptions { on_conflict }).expect("a target");
        let mut told = Told(Vec::new());
        let options = FileOptions { verify: true, ..FileOptions::default() };
        (import_files(path, Some(target), &options, &mut told), told.0)
    }

    #[test]
    fn a_dump_that_is_replaced_meanwhile_is_read_as_it_was() {
        let dir = tempfile::tempdir().expect("a folder");
        let (path, next) = (dir.path().join("dump.rdb"), dir.path().join("temp.rdb"));
        std::fs::write(&path, DUMP).expect("a file");
        std::fs::write(&next, b"REDIS0010\x00\x01s\x01v\xff\0\0\0\0\0\0\0\0").expect("a file");
        let replaced = path.clone();
        let server = Fake::start(move |request| match request {
            "INFO keyspace" => {
                let _done_before = std::fs::rename(&next, &replaced);
                bulk("")
            }
            _ => "+OK\r\n".into(),
        });
        let target = Target::open(&[server.address], TargetOptions::default()).expect("a target");
        let options = FileOptions { verify: true, ..FileOptions::default() };
        let report =
            import_files(&path, Some(target), &options, &mut Told(Vec::new())).expect("it is imported");
        assert_ne!(std::fs::read(&path).expect("a file"), DUMP);
        assert_eq!(
            (report.loaded.keys.values().sum::<u64>(), report.comparison.expect("it is compared").keys),
            (0, 0)
        );
    }

    #[test]
    fn parts_that_a_rewrite_removes_meanwhile_are_read_as_they_were() {
        let dir = tempfile::tempdir().expect("a folder");
        let folder = dir.path().join("appendonlydir");
        std::fs::create_dir(&folder).expect("a folder");
        let write = |name: &str, bytes: &[u8]| std::fs::write(folder.join(name), bytes).expect("a file");
        write("a.manifest", b"file a.rdb seq 1 type b\nfile 1.aof seq 1 type i\nfile 2.aof seq 2 type i\n");
        write("a.rdb", DUMP);
        write("1.aof", b"");
        write("2.aof", b"*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n");
        let removed = folder.clone();
        let server = Fake::start(move |request| match request {
            "INFO keyspace" => {
                let _done_before = std::fs::remove_dir_all(&removed);
                bulk("")
            }
            _ => "+OK\r\n".into(),
        });
        let target = Target::open(std::slice::from_ref(&server.address), TargetOptions::default());
        let options = FileOptions { verify: true, ..FileOptions::default() };
        let report = import_files(&folder, Some(target.expect("a target")), &options, &mut Told(Vec::new()));
        assert!(!folder.exists());
        assert_eq!(report.expect("it is imported").commands, 1);
        assert!(server.changes().contains(&"INCR n".to_owned()), "{:?}", server.changes());
    }

    #[test]
    fn what_has_no_counterpart_is_told_before_anything_is_written() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("dump.rdb");
        // A string, then an array of Redis 8.8.
        let dump = b"REDIS0014\x00\x01s\x01v\x1c\x01a\x01\x00\x00\x03\x02hi\xff\0\0\0\0\0\0\0\0";
        std::fs::write(&path, dump).expect("a file");
        let server = Fake::start(|request| match request {
            "INFO keyspace" => bulk(""),
            _ => "+OK\r\n".into(),
        });
        let import = |skip_unsupported| {
            let target = Target::open(std::slice::from_ref(&server.address), TargetOptions::default());
            let options = FileOptions { skip_unsupported, ..FileOptions::default() };
            let mut told = Told(Vec::new());
            (import_files(&path, Some(target.expect("a target")), &options, &mut told), told.0)
        };
        let (refused, _) = import(false);
        let error = refused.expect_err("an array has no counterpart").to_string();
        assert!(error.starts_with("key 'a' in database 0: an array. "), "{error}");
        assert_eq!(server.changes(), Vec::<String>::new());
        let (report, told) = import(true);
        let loaded = report.expect("the rest is imported").loaded;
        assert_eq!((loaded.keys_total(), loaded.unsupported.total()), (1, 1));
        assert_eq!(told, ["key 'a' in database 0 is left out: an array"]);
        assert!(server.changes().iter().any(|request| request.starts_with("RESTORE s")));
    }

    #[test]
    fn a_log_without_commands_is_whole() {
        let dir = tempfile::tempdir().expect("a folder");
        let write = |name: &str, bytes: &[u8]| std::fs::write(dir.path().join(name), bytes).expect("a file");
        write(
            "a.manifest",
            b"file a.1.base.rdb seq 1 type b\nfile a.1 seq 1 type i\nfile a.2.incr.aof seq 2 type i\n",
        );
        write("a.1.base.rdb", DUMP);
        write("a.1", b"");
        write("a.2.incr.aof", b"");
        // There is no command that could meet the keys of the target.
        for on_conflict in [OnConflict::Error, OnConflict::Skip] {
            let (result, told) = import(dir.path(), on_conflict);
            assert!(result.is_ok_and(|report| report.comparison.is_some()) && told.is_empty(), "{told:?}");
        }
        // A tail is told of, and what stands before it is compared.
        write("a.2.incr.aof", b"*2\r\n$4\r\nINCR\r\n$1");
        let (result, told) = import(dir.path(), OnConflict::Replace);
        assert!(result.is_ok_and(|report| report.comparison.is_some()) && told.len() == 1, "{told:?}");
        // A dump is never empty.
        write("a.1.base.rdb", b"");
        write("other.rdb", b"");
        write("copy", b"");
        for path in [dir.path().to_owned(), dir.path().join("other.rdb"), dir.path().join("copy")] {
            let (result, _) = import(&path, OnConflict::Replace);
            let error = result.expect_err("a file is cut").to_string();
            assert!(error.starts_with("byte 0: the file ends in the middle"), "{error}");
        }
    }
}
