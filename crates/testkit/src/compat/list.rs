//! The file format of a compatibility list: the lines of all versions, each with the versions that have it.
//!
//! A row is `SINCE`, a tab and the line. `SINCE..UNTIL` marks a line that version `UNTIL` no longer has, such as a
//! requirement that it dropped. Rows are sorted by line.

use std::collections::BTreeSet;
use std::fmt;

/// The version of everything that is not released yet.
const NEXT: &str = "next";

pub(super) struct List(Vec<Row>);

struct Row {
    since: String,
    until: Option<String>,
    line: String,
}

impl List {
    pub(super) fn parse(text: &str) -> List {
        let row = |text: &str| {
            let (versions, line) =
                text.split_once('\t').unwrap_or_else(|| panic!("no version in the row {text:?}"));
            let (since, until) =
                versions.split_once("..").map_or((versions, None), |(since, until)| (since, Some(until)));
            Row { since: since.to_owned(), until: until.map(str::to_owned), line: line.to_owned() }
        };
        List(text.lines().map(row).collect())
    }

    /// Returns the versions that changed the list, oldest first.
    pub(super) fn versions(&self) -> Vec<&str> {
        let named = self.0.iter().flat_map(|row| [Some(row.since.as_str()), row.until.as_deref()]).flatten();
        let mut versions = Vec::from_iter(named.collect::<BTreeSet<_>>());
        versions.sort_by_key(|version| precedence(version));
        versions
    }

    /// Returns the lines of all versions.
    pub(super) fn lines(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|row| row.line.as_str())
    }

    /// Returns the lines of one version.
    pub(super) fn lines_of(&self, version: &str) -> BTreeSet<&str> {
        let version = precedence(version);
        let is_reached = |other: &str| precedence(other) <= version;
        let has = |row: &&Row| is_reached(&row.since) && !row.until.as_deref().is_some_and(is_reached);
        self.0.iter().filter(has).map(|row| row.line.as_str()).collect()
    }

    /// Makes `now` the lines of the newest version. That replaces what was recorded for it, and for `next`.
    pub(super) fn record(&mut self, version: &str, now: &[String]) {
        let is_replaced = |other: &str| other == version || other == NEXT;
        let mut added: BTreeSet<&str> = now.iter().map(String::as_str).collect();
        self.0.retain(|row| !is_replaced(&row.since));
        for row in self.0.iter_mut().filter(|row| row.until.as_deref().is_none_or(is_replaced)) {
            let is_kept = added.remove(row.line.as_str());
            row.until = (!is_kept).then(|| version.to_owned());
        }
        let row = |line: &str| Row { since: version.to_owned(), until: None, line: line.to_owned() };
        self.0.extend(added.into_iter().map(row));
        self.0.sort_by(|one, other| one.line.cmp(&other.line));
    }
}

impl fmt::Display for List {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|Row { since, until, line }| match until {
            Some(until) => writeln!(f, "{since}..{until}\t{line}"),
            None => writeln!(f, "{since}\t{line}"),
        })
    }
}

/// Returns the key by which versions sort: `0.9.0`, `0.10.0-rc1`, `0.10.0`, `next`.
fn precedence(version: &str) -> (Vec<u32>, bool, String) {
    if version == NEXT {
        return (vec![u32::MAX], true, String::new());
    }
    let (numbers, suffix) = version.split_once('-').unwrap_or((version, ""));
    let number = |text: &str| text.parse::<u32>().unwrap_or_else(|_| panic!("invalid version {version:?}"));
    (numbers.split('.').map(number).collect(), suffix.is_empty(), suffix.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "0.9.0\ta\n0.9.0..0.10.0\tb\n0.10.0..next\tc\nnext\td\n";

    #[test]
    fn each_version_has_its_own_lines() {
        let list = List::parse(TEXT);
        assert_eq!(list.versions(), ["0.9.0", "0.10.0", "next"]);
        for (version, lines) in [
            ("0.9.0", ["a", "b"]),
            ("0.10.0-rc1", ["a", "b"]),
            ("0.10.0", ["a", "c"]),
            ("0.11.0", ["a", "c"]),
            ("next", ["a", "d"]),
        ] {
            assert_eq!(list.lines_of(version), BTreeSet::from(lines), "{version}");
        }
    }

    #[test]
    fn recording_changes_no_released_version() {
        for (version, now, expected) in [
            ("next", ["d", "a"], TEXT),
            ("next", ["a", "c"], "0.9.0\ta\n0.9.0..0.10.0\tb\n0.10.0\tc\n"),
            ("0.11.0", ["a", "d"], "0.9.0\ta\n0.9.0..0.10.0\tb\n0.10.0..0.11.0\tc\n0.11.0\td\n"),
            ("0.11.0", ["b", "c"], "0.9.0..0.11.0\ta\n0.9.0..0.10.0\tb\n0.11.0\tb\n0.10.0\tc\n"),
        ] {
            let mut list = List::parse(TEXT);
            // A release may be recorded again after a failure.
            for _ in 0..2 {
                list.record(version, &now.map(str::to_owned));
                assert_eq!(list.to_string(), expected, "{version}: {now:?}");
            }
        }
    }
}
