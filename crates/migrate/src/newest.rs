//! Decides whether a dump or the append-only files next to it hold the most recent data.
//!
//! The configuration that decides which of them Redis loads is not available, so the timestamps decide:
//!
//! - The AOF was written after the dump began: it was in use then, and also has the later writes.
//! - The dump began after the last write to the AOF: it has everything in the AOF, whether that was still in use or had
//!   been disabled. Redis leaves both in this state when it saves a dump at shutdown.
//!
//! Invariant: copying can make a file appear newer, never older. So a dump's own `ctime` field is trusted, and a newer
//! AOF only if the other files have kept their timestamps.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use crate::rdb::{Item, Reader};

/// The resolution of `ctime`.
const SECOND: Duration = Duration::from_secs(1);
/// A dump is assumed to be written at least this fast, after its first seconds.
const BYTES_PER_SECOND_MIN: u64 = 10_000_000;
const FIRST_SECONDS: u64 = 2;

/// Which of a dump and an AOF is more recent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Newest {
    /// The dump has all that the log has.
    Dump,
    /// The log has all that the dump has.
    Log,
    /// Either may lack writes.
    Unclear,
}

/// Compares a dump with the parts of a log.
pub(crate) fn newest(dump: &Path, log: &[PathBuf]) -> Newest {
    let parts: Vec<_> = log.iter().filter_map(|path| FileTimes::of(path)).collect();
    let written = parts.iter().map(|part| part.ended).max();
    let (Some(dump), Some(written)) = (FileTimes::of(dump), written) else { return Newest::Log };
    let (earliest, latest) = dump.moment();
    if written < earliest {
        return Newest::Dump;
    }
    let is_begun_later = |part: &FileTimes| part.began > dump.began && dump.began.is_some();
    if parts.iter().any(is_begun_later) {
        return Newest::Log;
    }
    let have_kept_times = dump.has_kept_time() && parts.iter().all(FileTimes::has_kept_time);
    // An empty AOF is created when AOF is enabled; the earlier data is then in the dump.
    let has_bytes = parts.iter().any(|part| part.bytes > 0);
    if written > latest && have_kept_times && has_bytes { Newest::Log } else { Newest::Unclear }
}

/// The timestamps of a file.
struct FileTimes {
    /// When its dump began, from the `ctime` field.
    began: Option<SystemTime>,
    /// The file's birth time, if the file system records it.
    created: Option<SystemTime>,
    /// When it was last written.
    ended: SystemTime,
    bytes: u64,
    /// Whether the file is a plain dump, to which nothing is appended.
    is_dump: bool,
}

impl FileTimes {
    fn of(path: &Path) -> Option<FileTimes> {
        let file = File::open(path).ok()?;
        let meta = file.metadata().ok()?;
        Some(FileTimes {
            began: began(file),
            created: meta.created().ok(),
            ended: meta.modified().ok()?,
            bytes: meta.len(),
            is_dump: path.extension().is_some_and(|ending| ending == "rdb"),
        })
    }

    /// Returns the earliest and the latest possible time of the dump's snapshot.
    ///
    /// Redis creates the file within milliseconds of the snapshot, so a plausible birth time serves as both.
    fn moment(&self) -> (SystemTime, SystemTime) {
        let Some(began) = self.began else { return (SystemTime::UNIX_EPOCH, self.ended) };
        let latest = self.ended.min(began + SECOND);
        match self.created {
            Some(created) if (began..=latest).contains(&created) => (created, created),
            _ => (began, latest),
        }
    }

    /// Whether the modification time is plausible for this dump. A copy that did not preserve it is newer.
    fn has_kept_time(&self) -> bool {
        let longest = Duration::from_secs(FIRST_SECONDS + self.bytes / BYTES_PER_SECOND_MIN);
        match self.began {
            Some(began) if self.is_dump => self.ended <= began + longest,
            _ => true,
        }
    }
}

/// Reads `ctime` from the AUX fields before the first key.
fn began(file: File) -> Option<SystemTime> {
    let mut reader = Reader::new(file).ok()?;
    while let Ok(Item::Aux { name, value }) = reader.next_item() {
        if name == b"ctime" {
            let seconds = std::str::from_utf8(&value).ok()?.parse().ok()?;
            return SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A time relative to a base so far in the past that no test file was created then.
    fn at(seconds: f64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000) + Duration::from_secs_f64(seconds)
    }

    /// Writes a dump with the given `ctime` and modification time.
    fn write(path: &Path, began: Option<u64>, ended: f64) {
        let note = began.map(|began| format!("\u{5}ctime\u{a}{}", 1_700_000_000 + began));
        let mut bytes = b"REDIS0010".to_vec();
        if let Some(note) = note {
            bytes.push(0xfa);
            bytes.extend(note.into_bytes());
        }
        bytes.extend([0xff, 0, 0, 0, 0, 0, 0, 0, 0]);
        std::fs::write(path, bytes).expect("a file");
        let file = File::options().append(true).open(path).expect("the file");
        file.set_modified(at(ended)).expect("a time");
    }

    #[test]
    fn newest_file_is_chosen_or_reported_as_unclear() {
        let dir = tempfile::tempdir().expect("a directory");
        let [dump, base, log] = ["dump.rdb", "a.base.rdb", "a.aof"].map(|name| dir.path().join(name));
        // When the dump was begun and ended, the same of the base, and when the log was last written.
        for (dump_began, dump_ended, base_began, base_ended, written, expected) in [
            // The AOF was disabled, or Redis shut down gracefully.
            (Some(900), 900.5, 0, 0.5, 500.0, Newest::Dump),
            // The log continues after the dump, or while a large one is written.
            (Some(900), 900.5, 0, 0.5, 950.0, Newest::Log),
            (Some(900), 901.9, 0, 0.5, 901.5, Newest::Log),
            (Some(900), 900.5, 0, 0.5, 900.6, Newest::Log),
            // Within the second in which the dump was begun.
            (Some(900), 900.5, 0, 0.5, 900.3, Newest::Unclear),
            // Copies that lost their timestamps have those of the copying, in any order.
            (Some(900), 5000.0, 0, 5000.1, 5000.2, Newest::Unclear),
            (Some(900), 5000.2, 0, 5000.1, 5000.0, Newest::Unclear),
            (Some(900), 901.0, 0, 901.1, 901.2, Newest::Unclear),
            (Some(900), 5000.0, 901, 5000.1, 5000.2, Newest::Log),
            // Dumps before Redis 3.2 have no `ctime`.
            (None, 900.5, 0, 0.5, 901.0, Newest::Log),
            (None, 900.5, 0, 0.5, 500.0, Newest::Unclear),
        ] {
            write(&dump, dump_began, dump_ended);
            write(&base, Some(base_began), base_ended);
            write(&log, None, written);
            let parts = [base.clone(), log.clone()];
            assert_eq!(newest(&dump, &parts), expected, "{dump_began:?} {dump_ended} {base_began} {written}");
        }
    }

    #[test]
    fn a_plausible_birth_time_is_the_start_of_a_dump() {
        let saved = |created: f64| FileTimes {
            began: Some(at(9.0)),
            created: Some(at(created)),
            ended: at(9.5),
            bytes: 0,
            is_dump: true,
        };
        assert_eq!(saved(9.2).moment(), (at(9.2), at(9.2)));
        // The file of a copy was made later.
        assert_eq!(saved(9.6).moment(), (at(9.0), at(9.5)));
    }
}
