//! The two receivers of a snapshot that goes to a running Redis: the check, and the writer.
//!
//! | value | written with |
//! |---|---|
//! | up to 1 MiB | `RESTORE`, in the format of Redis 4.0, which every later server reads |
//! | larger, or a hash with field expiries | the commands of its type, in parts; Redis and Valkey encode such hashes differently |
//! | a stream | `RESTORE`, because no command recreates a pending entry whose message is deleted |

use std::collections::BTreeMap;

use quorate_commands::rdb::{self, FieldExpiries};
use quorate_keyspace::{HashValue, Value};

use super::destination::Destination;
use crate::compare::Generation;
use crate::error::quoted;
use crate::rdb::{FOOTER_BYTES, Key, Part, Type, decode, with_footer};
use crate::sink::Sink;
use crate::{Error, Target};

/// The RDB version of Redis 4.0. Version 9 added only streams.
const VERSION_REDIS_4: u16 = 8;

/// Finds the values that a Redis cannot hold.
pub(super) struct Check<'a> {
    destination: &'a Destination,
    /// For each obstacle, the number of keys that it affects and the first of them.
    found: BTreeMap<Obstacle, (u64, String)>,
    /// The value that arrives in parts.
    open: Option<OpenValue>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    Stream,
    FieldExpiries,
    TooLarge,
}

struct OpenValue {
    key: Key,
    kind: Type,
    has_field_expiries: bool,
    /// The length of a string, or of a collection's longest element.
    longest_bytes: usize,
}

impl<'a> Check<'a> {
    pub(super) fn new(destination: &'a Destination) -> Check<'a> {
        Check { destination, found: BTreeMap::new(), open: None }
    }

    /// Describes each obstacle in one line.
    pub(super) fn problems(&self) -> Vec<String> {
        let describe = |(obstacle, (count, first)): (&Obstacle, &(u64, String))| {
            let what = match obstacle {
                Obstacle::Stream => "streams need Redis 5.0 or later".to_owned(),
                Obstacle::FieldExpiries => {
                    "hashes with field TTLs need Redis 7.4 or Valkey 9 or later".to_owned()
                }
                Obstacle::TooLarge => format!(
                    "values exceed its proto-max-bulk-len or client-query-buffer-limit of {} bytes",
                    self.destination.bulk_bytes_max
                ),
            };
            format!("{what}: {count} keys, such as {first}")
        };
        self.found.iter().map(describe).collect()
    }

    fn value(&mut self, key: &Key, is_stream: bool, has_field_expiries: bool, longest_bytes: usize) {
        for (obstacle, applies) in [
            (Obstacle::Stream, is_stream && !self.destination.has_streams),
            (Obstacle::FieldExpiries, has_field_expiries && !self.destination.has_field_expiries),
            (Obstacle::TooLarge, longest_bytes as u64 > self.destination.bulk_bytes_max),
        ] {
            if applies {
                let first = || (0, format!("{} in database {}", quoted(&key.name), key.db));
                self.found.entry(obstacle).or_insert_with(first).0 += 1;
            }
        }
    }
}

impl Sink for Check<'_> {
    fn restore(&mut self, key: &Key, payload: &[u8]) -> Result<(), Error> {
        let value = decode(payload).map_err(|error| key.corrupt(error))?;
        self.value(key, matches!(value, Value::Stream(_)), expiring_hash(&value).is_some(), payload.len());
        Ok(())
    }

    fn begin(&mut self, key: &Key, kind: Type) -> Result<(), Error> {
        self.open = Some(OpenValue { key: key.clone(), kind, has_field_expiries: false, longest_bytes: 0 });
        Ok(())
    }

    fn part(&mut self, part: &Part) -> Result<(), Error> {
        let Some(open) = &mut self.open else { return Ok(()) };
        let longest = match part {
            Part::Elements(pieces) if open.kind == Type::String => {
                Some(open.longest_bytes + pieces.iter().map(Vec::len).sum::<usize>())
            }
            Part::Elements(elements) => elements.iter().map(Vec::len).max(),
            Part::Pairs(pairs) => pairs.iter().map(|(field, value)| field.len().max(value.len())).max(),
            Part::Scores(scores) => scores.iter().map(|(member, _)| member.len()).max(),
            Part::Expiries(_) => {
                open.has_field_expiries = true;
                None
            }
        };
        open.longest_bytes = open.longest_bytes.max(longest.unwrap_or(0));
        Ok(())
    }

    fn complete(&mut self) -> Result<(), Error> {
        if let Some(open) = self.open.take() {
            self.value(&open.key, false, open.has_field_expiries, open.longest_bytes);
        }
        Ok(())
    }

    /// The caller compares the number of libraries with the server's features.
    fn function(&mut self, _: &[u8]) -> Result<(), Error> {
        Ok(())
    }

    fn replay(&mut self, _: &[(u32, Vec<Vec<u8>>)]) -> Result<(), Error> {
        unreachable!("a snapshot holds no commands")
    }

    fn finish(&mut self) -> Result<(), Error> {
        Ok(())
    }
}

/// Writes values in a form that the target reads.
pub(super) struct Writer<'a> {
    pub(super) target: &'a mut Target,
    pub(super) generation: Generation,
}

impl Sink for Writer<'_> {
    fn restore(&mut self, key: &Key, payload: &[u8]) -> Result<(), Error> {
        let value = decode(payload).map_err(|error| key.corrupt(error))?;
        if let Some(hash) = expiring_hash(&value) {
            let pairs = hash.iter_with_expiries().map(|(field, value, _)| (field.to_vec(), value.to_vec()));
            let expiries =
                hash.iter_with_expiries().filter_map(|(field, _, at)| Some((field.to_vec(), at?.0)));
            self.target.begin(key, Type::Hash)?;
            self.target.part(&Part::Pairs(pairs.collect()))?;
            self.target.part(&Part::Expiries(expiries.collect()))?;
            return self.target.complete();
        }
        let payload = match (&value, self.generation) {
            (Value::Stream(_), Generation::Current) => rdb::dump_with(&value, FieldExpiries::Kept),
            (Value::Stream(_), Generation::Before7) => rdb::dump_legacy(&value),
            _ => {
                let legacy = rdb::dump_legacy(&value);
                with_footer(legacy[0], &legacy[1..legacy.len() - FOOTER_BYTES], VERSION_REDIS_4)
            }
        };
        self.target.restore_and_expire(key, &payload)
    }

    fn begin(&mut self, key: &Key, kind: Type) -> Result<(), Error> {
        self.target.begin(key, kind)
    }

    fn part(&mut self, part: &Part) -> Result<(), Error> {
        self.target.part(part)
    }

    fn complete(&mut self) -> Result<(), Error> {
        self.target.complete()
    }

    fn function(&mut self, code: &[u8]) -> Result<(), Error> {
        self.target.function(code)
    }

    fn replay(&mut self, commands: &[(u32, Vec<Vec<u8>>)]) -> Result<(), Error> {
        self.target.replay(commands)
    }

    fn finish(&mut self) -> Result<(), Error> {
        self.target.finish()
    }
}

fn expiring_hash(value: &Value) -> Option<&HashValue> {
    value.as_hash().filter(|hash| hash.first_expiry().is_some())
}
