//! The database mapping of `--db`, and its effect on commands from an AOF or a replication stream.
//!
//! The caller tracks which database a connection has selected.
//! Invariant: with a mapping, no command touches an unselected database, even if it affected all of the source's. A
//! command that cannot be expressed under the mapping is an error.

use std::collections::BTreeSet;

use crate::connection::{command, number_at};

/// Maps source databases to target databases.
#[derive(Debug, Clone, Default)]
pub struct Databases(Vec<(u32, u32)>);

/// The commands to send for one command of the source.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Mapped {
    /// The same command, in this database.
    Same(u32),
    /// Zero or more other commands, each with its database.
    Replaced(Vec<(u32, Vec<Vec<u8>>)>),
}

/// A command that the mapping cannot express. The text is the subject of [`crate::Error::Unsupported`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unmappable {
    #[error("{0} between a database that --db selects and one that it excludes")]
    CrossesSelection(&'static str),
    #[error(
        "a script that is replicated verbatim (as by Redis before 5.0) and can write to any database, in combination \
         with --db,"
    )]
    Script,
}

const NOTHING: Mapped = Mapped::Replaced(Vec::new());

impl Databases {
    /// Selects `(source, target)` pairs. Without any, every database maps to itself.
    pub fn new(pairs: Vec<(u32, u32)>) -> Databases {
        Databases(pairs)
    }

    /// Whether every database maps to itself.
    pub fn is_identity(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the `(source, target)` pairs to visit: the selected ones, or else one for each database in `found`.
    pub(crate) fn pairs(&self, found: impl IntoIterator<Item = u32>) -> Vec<(u32, u32)> {
        if !self.is_identity() {
            return self.0.clone();
        }
        BTreeSet::from_iter(found).into_iter().map(|db| (db, db)).collect()
    }

    /// Whether a source database maps to `db`.
    pub(crate) fn is_target(&self, db: u32) -> bool {
        self.is_identity() || self.0.iter().any(|(_, to)| *to == db)
    }

    /// Returns the target database of `db`, or `None` if it is excluded.
    pub fn to(&self, db: u32) -> Option<u32> {
        match self.is_identity() {
            true => Some(db),
            false => self.0.iter().find(|(from, _)| *from == db).map(|(_, to)| *to),
        }
    }

    /// Maps a command that the source ran in `db`.
    ///
    /// # Errors
    /// The command cannot be expressed under this mapping.
    pub(crate) fn map_command(&self, db: u32, args: &[&[u8]]) -> Result<Mapped, Unmappable> {
        if self.is_identity() {
            return Ok(Mapped::Same(db));
        }
        let name = args.first().map(|name| name.to_ascii_uppercase()).unwrap_or_default();
        let number = |at: usize| number_at::<u32>(args, at);
        let here = self.to(db);
        match name.as_slice() {
            b"FLUSHALL" => {
                let flush = |to: u32| (to, vec![b"FLUSHDB".to_vec()]);
                Ok(Mapped::Replaced(self.0.iter().map(|(_, to)| flush(*to)).collect()))
            }
            b"SWAPDB" => match [number(1), number(2)].map(|db| db.and_then(|db| self.to(db))) {
                [Some(one), Some(other)] => Ok(with_databases(one, args, &[(1, one), (2, other)])),
                [None, None] => Ok(NOTHING),
                _ => Err(Unmappable::CrossesSelection("SWAPDB")),
            },
            b"MOVE" => match (here, number(2).and_then(|db| self.to(db))) {
                (Some(here), Some(there)) => Ok(with_databases(here, args, &[(2, there)])),
                (Some(here), None) => {
                    let key = args.get(1).copied().unwrap_or_default();
                    Ok(Mapped::Replaced(vec![(here, vec![b"DEL".to_vec(), key.to_vec()])]))
                }
                (None, None) => Ok(NOTHING),
                (None, Some(_)) => Err(Unmappable::CrossesSelection("MOVE")),
            },
            b"COPY" => {
                let option = args.iter().skip(3).position(|arg| arg.eq_ignore_ascii_case(b"DB"));
                let at = option.map(|option| option + 4);
                match (here, at.map_or(here, |at| number(at).and_then(|db| self.to(db)))) {
                    (Some(here), Some(there)) => {
                        Ok(with_databases(here, args, at.map(|at| (at, there)).as_slice()))
                    }
                    (None, Some(_)) => Err(Unmappable::CrossesSelection("COPY")),
                    (_, None) => Ok(NOTHING),
                }
            }
            b"EVAL" | b"EVALSHA" => Err(Unmappable::Script),
            _ => Ok(here.map_or(NOTHING, Mapped::Same)),
        }
    }
}

/// Replaces the database numbers at the given argument indexes.
fn with_databases(db: u32, args: &[&[u8]], replacements: &[(usize, u32)]) -> Mapped {
    let mut args = command(args);
    for (at, db) in replacements {
        args[*at] = db.to_string().into_bytes();
    }
    Mapped::Replaced(vec![(db, args)])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the commands that are sent for a line, each as `db: line`.
    fn sent(databases: &Databases, db: u32, line: &str) -> Result<Vec<String>, Unmappable> {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        Ok(match databases.map_command(db, &args)? {
            Mapped::Same(to) => vec![format!("{to}: {line}")],
            Mapped::Replaced(others) => {
                let text = |args: Vec<Vec<u8>>| String::from_utf8(args.join(&b' ')).expect("text");
                others.into_iter().map(|(to, args)| format!("{to}: {}", text(args))).collect()
            }
        })
    }

    #[test]
    fn commands_touch_only_the_selected_databases() {
        let databases = Databases::new(vec![(0, 5), (1, 1)]);
        let nothing: &[&str] = &[];
        for (db, line, expected) in [
            (0, "SET a 1", &["5: SET a 1"][..]),
            (2, "SET a 1", nothing),
            (2, "FLUSHALL", &["5: FLUSHDB", "1: FLUSHDB"]),
            (0, "flushall async", &["5: FLUSHDB", "1: FLUSHDB"]),
            (0, "FLUSHDB", &["5: FLUSHDB"]),
            (3, "SWAPDB 0 1", &["5: SWAPDB 5 1"]),
            (0, "SWAPDB 2 3", nothing),
            (0, "MOVE a 1", &["5: MOVE a 1"]),
            (1, "MOVE a 0", &["1: MOVE a 5"]),
            (0, "MOVE a 2", &["5: DEL a"]),
            (2, "MOVE a 3", nothing),
            (0, "COPY a b", &["5: COPY a b"]),
            (1, "COPY a b DB 0 REPLACE", &["1: COPY a b DB 5 REPLACE"]),
            (1, "COPY a b REPLACE DB 2", nothing),
            (2, "COPY a b", nothing),
        ] {
            let sent = sent(&databases, db, line).expect(line);
            assert_eq!(sent, expected, "{line} in {db}");
        }
        for (db, line) in [(0, "SWAPDB 0 2"), (2, "MOVE a 0"), (2, "COPY a b DB 0"), (0, "EVAL x 0")] {
            assert!(sent(&databases, db, line).is_err(), "{line} in {db}");
        }
    }

    #[test]
    fn the_identity_mapping_changes_no_command() {
        for line in ["FLUSHALL", "SWAPDB 0 1", "MOVE a 1", "EVAL x 0"] {
            assert_eq!(sent(&Databases::default(), 3, line), Ok(vec![format!("3: {line}")]));
        }
    }
}
