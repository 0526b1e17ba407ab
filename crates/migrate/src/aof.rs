//! Reader for append-only files: a single file with or without an RDB preamble, or a directory of parts with a
//! manifest.
//!
//! ```text
//! file     := [ rdb ] ( "#" note CRLF | "*" count CRLF ( "$" len CRLF bytes CRLF )* )*
//! manifest := ( "file" name "seq" number "type" ( "b" | "h" | "i" ) LF )*      base, history, increments in order
//! ```
//!
//! This module finds the parts and reads their commands; [`crate::rdb`] reads the preamble.
//! Invariant: only the last file may end inside a command or a transaction, as it does after a crash of Redis;
//! everything before that tail is intact. An earlier file was complete when the next one began, so truncation there is
//! corruption.

use std::io::{BufRead, BufReader, Read};
use std::path::{Component, Path, PathBuf};

use crate::connection::{number_at, slices};
use crate::databases::{Mapped, Unmappable};
use crate::error::quoted;
use crate::newest::{Newest, newest};
use crate::sink::Sink;
use crate::{Databases, Error, Event, Observer, Progress};

/// Longest argument, and most arguments of a command.
const ARG_BYTES_MAX: u64 = 1 << 30;
const ARGS_MAX: u64 = 1 << 24;
const LINE_BYTES_MAX: u64 = 64 * 1024;

/// The files that an input path refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Files {
    /// In the order in which they are read.
    pub(crate) parts: Vec<PathBuf>,
    /// Whether a manifest names them.
    pub(crate) in_manifest: bool,
    /// A note for the user that explains the choice.
    pub(crate) note: Option<String>,
}

impl Files {
    fn one(path: PathBuf) -> Files {
        Files { parts: vec![path], in_manifest: false, note: None }
    }

    /// Whether a part is an AOF, judging by its name.
    pub(crate) fn is_aof(&self, part: &Path) -> bool {
        let is_gzip = part.extension().is_some_and(|ending| ending == "gz");
        let name = if is_gzip { part.with_extension("") } else { part.to_owned() };
        match name.extension() {
            Some(ending) if ending == "aof" => true,
            Some(ending) if ending == "rdb" => false,
            _ => self.in_manifest,
        }
    }
}

/// Resolves a path: a file is itself; a directory yields its manifest's parts, else its AOF, else its dump. A dump that
/// is newer than the AOF takes precedence.
///
/// # Errors
/// There are no files, the manifest is corrupt, or it is unclear whether the dump is newer.
pub(crate) fn find(path: &Path) -> Result<Files, Error> {
    let is_manifest = |path: &Path| path.extension().is_some_and(|ending| ending == "manifest");
    if !path.is_dir() {
        return if is_manifest(path) { manifest(path) } else { Ok(Files::one(path.to_owned())) };
    }
    for dir in [path.to_owned(), path.join("appendonlydir")] {
        let Ok(entries) = std::fs::read_dir(&dir) else { continue };
        let mut found: Vec<_> =
            entries.flatten().map(|entry| entry.path()).filter(|p| is_manifest(p)).collect();
        found.sort();
        match found.as_slice() {
            [] => {}
            [one] => return choose(path, if dir == path { one } else { &dir }, manifest(one)?),
            _ => {
                return Err(Error::Usage(format!(
                    "{} contains several AOF manifests; pass the path of the one to \
                                                  import",
                    dir.display()
                )));
            }
        }
    }
    let [log, dump] = ["appendonly.aof", "dump.rdb"].map(|name| path.join(name));
    if log.is_file() {
        choose(path, &log, Files::one(log.clone()))
    } else if dump.is_file() {
        Ok(Files::one(dump))
    } else {
        Err(Error::Usage(format!(
            "no Redis data found in {}: expected an AOF manifest, appendonly.aof or dump.rdb",
            path.display()
        )))
    }
}

/// Chooses between a directory's AOF, which the user knows as `name`, and its dump.
fn choose(dir: &Path, name: &Path, log: Files) -> Result<Files, Error> {
    let dump = dir.join("dump.rdb");
    if !dump.is_file() {
        return Ok(log);
    }
    let (dump_word, log_word) = (quorate_settings::shell_word(&dump), quorate_settings::shell_word(name));
    let (shown, name) = (dump.display(), name.display());
    match newest(&dump, &log.parts) {
        Newest::Log => Ok(log),
        Newest::Dump => {
            let note = format!(
                "importing {shown} because it is newer than {name}; to import the AOF instead, run `quorate import \
                 {log_word}`"
            );
            Ok(Files { note: Some(note), ..Files::one(dump) })
        }
        Newest::Unclear => Err(Error::Usage(format!(
            "cannot tell from the file timestamps whether {shown} or {name} is newer; choose one: `quorate import \
             {dump_word}` or `quorate import {log_word}`"
        ))),
    }
}

fn manifest(path: &Path) -> Result<Files, Error> {
    let text = std::fs::read_to_string(path).map_err(Error::io(path.display().to_string()))?;
    parse_manifest(path, &text)
}

/// Parses the text of a manifest.
pub(crate) fn parse_manifest(path: &Path, text: &str) -> Result<Files, Error> {
    let mut parts = Vec::new();
    let mut offset = 0;
    for line in text.split_inclusive(['\n', '\r']) {
        let corrupt = || Error::Corrupt {
            offset,
            what: format!(
                "invalid line in AOF manifest {}: expected `file NAME seq \
                                                       NUMBER type b|h|i`",
                path.display()
            ),
        };
        let trimmed = line.trim_start_matches('\u{feff}').trim();
        if !trimmed.is_empty() && !trimmed.starts_with('#') {
            let rest = trimmed.strip_prefix("file ").ok_or_else(corrupt)?;
            let (name, rest) = match rest.strip_prefix('"') {
                Some(quoted) => quoted.split_once("\" ").filter(|(name, _)| !name.contains('\\')),
                None => rest.split_once(' '),
            }
            .ok_or_else(corrupt)?;
            let kind = rest.split_whitespace().skip_while(|word| *word != "type").nth(1);
            // Accept only a plain file name, which cannot point outside the directory or at a directory.
            if !matches!(Path::new(name).components().collect::<Vec<_>>()[..], [Component::Normal(part)] if part == name)
            {
                return Err(corrupt());
            }
            match kind {
                Some("b" | "i") => parts.push(path.with_file_name(name)),
                Some("h") => {}
                _ => return Err(corrupt()),
            }
        }
        offset += line.len() as u64;
    }
    if parts.is_empty() {
        let what = format!(
            "the AOF manifest {} lists no files; copy it from the Redis directory again",
            path.display()
        );
        return Err(Error::Corrupt { offset, what });
    }
    Ok(Files { parts, in_manifest: true, note: None })
}

/// Reads the commands of a file.
pub(crate) struct Commands<R> {
    input: BufReader<R>,
    offset: u64,
}

/// The next command, or why there is none.
enum Next {
    Command(Vec<Vec<u8>>),
    End,
    /// The file ends inside a command.
    Truncated,
}

impl<R: Read> Commands<R> {
    /// Creates a reader for `source`, which is positioned at `offset` in the file.
    pub(crate) fn new(source: R, offset: u64) -> Commands<R> {
        Commands { input: BufReader::with_capacity(64 * 1024, source), offset }
    }

    fn corrupt(&self, what: impl Into<String>) -> Error {
        Error::Corrupt { offset: self.offset, what: what.into() }
    }

    /// Reads a line without its terminator. Returns `None` if the line is incomplete.
    fn line(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let mut line = Vec::new();
        let read = self.input.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
        read.map_err(Error::io(format!("reading byte {}", self.offset)))?;
        if line.last() != Some(&b'\n') {
            if line.len() as u64 == LINE_BYTES_MAX {
                return Err(self.corrupt("corrupt AOF: a line is longer than 64 KiB"));
            }
            return Ok(None);
        }
        self.offset += line.len() as u64;
        line.pop();
        if line.last() == Some(&b'\r') {
            line.pop();
        }
        Ok(Some(line))
    }

    fn number(&self, line: &[u8], mark: u8, max: u64) -> Result<u64, Error> {
        let digits = line.strip_prefix(&[mark]).and_then(|digits| std::str::from_utf8(digits).ok());
        let number = digits.and_then(|digits| digits.parse().ok()).filter(|number| *number <= max);
        number.ok_or_else(|| {
            self.corrupt(format!(
                "corrupt AOF: found {}, expected '{}' followed by a length",
                quoted(line),
                char::from(mark)
            ))
        })
    }

    fn next(&mut self) -> Result<Next, Error> {
        let line = loop {
            if self.input.fill_buf().map_err(Error::io("reading"))?.is_empty() {
                return Ok(Next::End);
            }
            match self.line()? {
                None => return Ok(Next::Truncated),
                Some(line) if line.first() == Some(&b'#') => {}
                Some(line) => break line,
            }
        };
        let count = self.number(&line, b'*', ARGS_MAX)?;
        let mut args = Vec::new();
        for _ in 0..count {
            let Some(line) = self.line()? else { return Ok(Next::Truncated) };
            let len = self.number(&line, b'$', ARG_BYTES_MAX)?;
            let mut arg = Vec::new();
            let read = self.input.by_ref().take(len + 2).read_to_end(&mut arg);
            let read = read.map_err(Error::io(format!("reading byte {}", self.offset)))? as u64;
            if read < len + 2 {
                return Ok(Next::Truncated);
            }
            self.offset += read;
            if !arg.ends_with(b"\r\n") {
                return Err(self.corrupt("corrupt AOF: an argument is longer than its declared length"));
            }
            arg.truncate(arg.len() - 2);
            args.push(arg);
        }
        if args.is_empty() {
            Err(self.corrupt("corrupt AOF: empty command"))
        } else {
            Ok(Next::Command(args))
        }
    }
}

/// A command for the target, and its database there.
type Queued = (u32, Vec<Vec<u8>>);

/// Sends a file's commands to `target` in order, and returns their number.
///
/// # Errors
/// The file is corrupt, or truncated without being the last; or the target rejects a command.
pub(crate) fn replay(
    commands: &mut Commands<impl Read>,
    is_last: bool,
    target: &mut dyn Sink,
    databases: &Databases,
    progress: &mut Progress,
    observer: &mut dyn Observer,
) -> Result<u64, Error> {
    let (before, start) = (progress.bytes, commands.offset);
    let mut count = 0;
    let mut db = 0;
    let mut has_scripts = false;
    // A transaction is buffered until its `EXEC`.
    let mut transaction: Option<Vec<Queued>> = None;
    let is_truncated = loop {
        let offset = commands.offset;
        let located = |error| match error {
            Error::Unsupported { what, .. } => Error::Unsupported { offset, what },
            other => other,
        };
        let args = match commands.next()? {
            Next::Command(args) => args,
            Next::End => break transaction.is_some(),
            Next::Truncated => break true,
        };
        progress.bytes = before + commands.offset - start;
        let is = |name: &str| args[0].eq_ignore_ascii_case(name.as_bytes());
        if (is("EVAL") || is("EVALSHA")) && !std::mem::replace(&mut has_scripts, true) {
            let what = "the AOF contains scripts, as Redis before 5.0 writes them; a script that reads or sets TTLs can \
                        give other results than in Redis. Run BGREWRITEAOF on the source, or import its RDB file";
            observer.event(Event::Warning(what.into()));
        }
        if is("SELECT") {
            db = number_at(&args, 1)
                .ok_or_else(|| commands.corrupt("corrupt AOF: SELECT without a valid database number"))?;
        } else if is("MULTI") {
            transaction = Some(Vec::new());
        } else if is("EXEC") {
            let parts =
                transaction.take().ok_or_else(|| commands.corrupt("corrupt AOF: EXEC without MULTI"))?;
            count += parts.len() as u64;
            target.replay(&parts).map_err(located)?;
        } else {
            let mapped = map_command(args, db, databases);
            let mapped = mapped
                .map_err(|what| Error::Unsupported { offset: commands.offset, what: what.to_string() })?;
            if let Some(parts) = &mut transaction {
                parts.extend(mapped);
            } else {
                count += mapped.len() as u64;
                target.replay(&mapped).map_err(located)?;
            }
        }
        progress.commands = count;
        if count.is_multiple_of(64) {
            observer.progress(progress)?;
        }
    };
    if is_truncated && !is_last {
        let what = "truncated AOF: the file ends inside a command or transaction, but is not the last file in the \
                    manifest";
        return Err(commands.corrupt(what));
    }
    if is_truncated {
        let what = format!(
            "byte {}: the AOF ends inside a command or transaction, as it can after a crash; the incomplete tail is \
             ignored",
            commands.offset
        );
        observer.event(Event::Warning(what));
    }
    target.finish()?;
    Ok(count)
}

/// Applies the database mapping to a command that the source ran in `db`.
fn map_command(args: Vec<Vec<u8>>, db: u32, databases: &Databases) -> Result<Vec<Queued>, Unmappable> {
    let mapped = databases.map_command(db, &slices(&args))?;
    Ok(match mapped {
        Mapped::Same(db) => vec![(db, args)],
        Mapped::Replaced(others) => others,
    })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::fs::File;
    use std::time::{Duration, SystemTime};

    use super::*;
    use crate::OnConflict;
    use crate::fake::Recorder;
    use crate::files::{FileOptions, check_files};
    use crate::sink::Discard;

    fn read(bytes: &[u8]) -> (Result<u64, Error>, usize) {
        let mut events = Recorder(Vec::new());
        let (mut commands, mut progress) = (Commands::new(bytes, 0), Progress::default());
        let count =
            replay(&mut commands, true, &mut Discard, &Databases::default(), &mut progress, &mut events);
        (count, events.0.len())
    }

    #[test]
    fn commands_are_counted_and_truncation_is_reported() {
        let file = b"#TS:1\r\n*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n\
            *1\r\n$5\r\nMULTI\r\n*2\r\n$4\r\nINCR\r\n$1\r\na\r\n*1\r\n$4\r\nEXEC\r\n";
        assert_matches!(read(file), (Ok(2), 0));
        for cut in 1..file.len() {
            let (result, warnings) = read(&file[..cut]);
            assert!(result.is_ok_and(|count| count < 2) && warnings <= 1, "cut at {cut}");
        }
        for corrupt in [&b"*x\r\n"[..], b"*1\r\n$1\r\nabc", b"+OK\r\n", b"*1\r\n$4\r\nEXEC\r\n", b"*0\r\n"] {
            assert!(matches!(read(corrupt).0, Err(Error::Corrupt { .. })), "{corrupt:?}");
        }
    }

    #[test]
    fn only_the_last_file_may_be_truncated() {
        let dir = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).expect("a file");
        write("a.manifest", "file a.1 seq 1 type i\nfile a.2 seq 2 type i\n");
        let (whole, cut) = ("*2\r\n$4\r\nINCR\r\n$1\r\na\r\n", "*2\r\n$4\r\nINCR\r\n$1");
        for (first, second, is_read) in [(whole, cut, true), (cut, whole, false)] {
            write("a.1", first);
            write("a.2", second);
            let mut events = Recorder(Vec::new());
            let read = check_files(dir.path(), None, OnConflict::Error, &FileOptions::default(), &mut events);
            match read {
                Ok(report) => assert!(is_read && report.commands == 1 && events.0.len() == 1),
                Err(error) => assert!(!is_read && error.to_string().contains("a.1"), "{error}"),
            }
        }
    }

    #[test]
    fn parts_of_a_directory_are_found() {
        let dir = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).expect("a file");
        assert!(find(dir.path()).is_err());
        write("dump.rdb", "");
        assert_eq!(find(dir.path()).expect("a dump").parts, [dir.path().join("dump.rdb")]);
        write(
            "a.manifest",
            "file a.1.base.rdb seq 1 type b\nfile a.0.incr.aof seq 1 type h\nfile \"a b.aof\" seq 2 type i\n",
        );
        let parts = ["a.1.base.rdb", "a b.aof"].map(|name| dir.path().join(name));
        assert_eq!(find(dir.path()).expect("a manifest").parts, parts);
        write("a.manifest", "\u{feff}file a.1.base.rdb seq 1 type b\rfile \"a b.aof\" seq 2 type i\r");
        assert_eq!(find(dir.path()).expect("a manifest from an editor").parts, parts);
        write("a.manifest", "");
        assert!(find(dir.path()).is_err_and(|error| error.to_string().contains("lists no files")));
        for name in ["../x", "..", ".", "x/", "\"\""] {
            write("a.manifest", &format!("file {name} seq 1 type b\n"));
            assert!(matches!(find(dir.path()), Err(Error::Corrupt { .. })), "{name}");
        }
    }

    #[test]
    fn stale_aof_does_not_hide_a_newer_dump() {
        let dir = tempfile::tempdir().expect("a directory");
        let write = |name: &str, bytes: &[u8], seconds: u64| {
            let path = dir.path().join(name);
            std::fs::write(&path, bytes).expect("a file");
            let time = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
            File::options().append(true).open(&path).expect("a file").set_modified(time).expect("a time");
            path
        };
        std::fs::create_dir(dir.path().join("appendonlydir")).expect("a directory");
        let saved = b"REDIS0010\xfa\x05ctime\x0a1700000000\xff\0\0\0\0\0\0\0\0";
        let dump = write("dump.rdb", saved, 1_700_000_001);
        // The layouts of Redis 6 and of Redis 7.
        for (file, name) in
            [("appendonly.aof", "appendonly.aof"), ("appendonlydir/a.1.incr.aof", "appendonlydir")]
        {
            let command = b"*2\r\n$4\r\nINCR\r\n$1\r\na\r\n";
            let log = write(file, command, 1_600_000_000);
            if name != file {
                write("appendonlydir/a.manifest", b"file a.1.incr.aof seq 1 type i\n", 1_600_000_000);
            }
            let found = find(dir.path()).expect("the dump");
            assert!(found.parts == [dump.clone()] && found.note.is_some_and(|note| note.contains(name)));
            write(file, command, 1_700_000_002);
            let found = find(dir.path()).expect("the log");
            assert!(found.parts == [log.clone()] && found.note.is_none());
            // Within the same second either may be newer. Both paths that the error suggests must work.
            write(file, command, 1_700_000_000);
            let error = find(dir.path()).expect_err("no choice").to_string();
            for (path, part) in [(dump.clone(), &dump), (dir.path().join(name), &log)] {
                assert!(error.contains(&format!("`quorate import {}`", path.display())), "{error}");
                assert_eq!(find(&path).expect("a file").parts, std::slice::from_ref(part));
            }
        }
    }
}
