//! The Redis that an export writes to: whether it may be written, what it can hold, and how it is made ready.
//!
//! Features are probed with read commands, because Valkey's `redis_version` does not follow its features.

use crate::compare::Generation;
use crate::connection::{field, major_version};
use crate::error::unless_rejected;
use crate::live::fence;
use crate::load::Loaded;
use crate::{Address, Connection, Error, Event, Observer};

/// The first version with the `DUMP` format and the commands that an export uses.
const MAJOR_VERSION_MIN: u32 = 4;
/// Redis' limit on an argument or a string, where it cannot be read.
const BULK_BYTES_DEFAULT: u64 = 512 << 20;
const PROBE_KEY: &[u8] = b"quorate:export:probe";

/// A Redis that may be overwritten.
pub(super) struct Destination {
    connection: Connection,
    pub(super) generation: Generation,
    pub(super) has_streams: bool,
    pub(super) has_field_expiries: bool,
    has_functions: bool,
    /// The limit on an argument or a string.
    pub(super) bulk_bytes_max: u64,
}

impl Destination {
    /// Connects and checks the server, without changing it.
    pub(super) fn inspect(address: &Address, flush: bool) -> Result<Destination, Error> {
        let mut connection = Connection::open(address)?;
        let info = connection.info("default")?;
        let field = |name: &str| field(&info, name);
        let major = major_version(&info, "redis_version").unwrap_or(0);
        let unsuitable = if field("quorate_version").is_some() {
            Some("it is a Quorate node; export a file and import that instead")
        } else if field("redis_mode").or(field("server_mode")).is_some_and(|mode| mode != "standalone") {
            Some("it is a Sentinel or a node of a Redis Cluster; expected a standalone master")
        } else if field("role") != Some("master") {
            Some("it is a replica; export to its master, or run REPLICAOF NO ONE on it")
        } else if major < MAJOR_VERSION_MIN {
            Some("it is older than Redis 4.0")
        } else {
            None
        };
        if let Some(reason) = unsuitable {
            return Err(Error::Incompatible(format!("cannot export to {}: {reason}", address.name())));
        }
        let mut probe = |args: &[&[u8]]| unless_rejected(connection.call(args));
        let has_streams = probe(&[b"XLEN", PROBE_KEY])?.is_some();
        let has_field_expiries = probe(&[b"HPEXPIRETIME", PROBE_KEY, b"FIELDS", b"1", b"field"])?.is_some();
        let libraries = probe(&[b"FUNCTION", b"LIST"])?.map(|list| list.as_array().map_or(0, <[_]>::len));
        let keys: u64 = connection.databases()?.iter().map(|(_, keys)| keys).sum();
        if !flush && (keys > 0 || libraries.is_some_and(|count| count > 0)) {
            return Err(Error::NotEmpty(format!(
                "{} is not empty: it has {keys} keys and {} function libraries. Unless they are copies, save them with \
                 redis-cli --rdb. Add --flush to delete them and replace them with the cluster's data",
                address.name(),
                libraries.unwrap_or(0)
            )));
        }
        let bulk_bytes_max = number(&mut connection, "proto-max-bulk-len")?.unwrap_or(BULK_BYTES_DEFAULT);
        let request_bytes_max = number(&mut connection, "client-query-buffer-limit")?.unwrap_or(u64::MAX);
        Ok(Destination {
            connection,
            generation: if major < 7 { Generation::Before7 } else { Generation::Current },
            has_streams,
            has_field_expiries,
            has_functions: libraries.is_some(),
            bulk_bytes_max: bulk_bytes_max.min(request_bytes_max),
        })
    }

    /// Describes why the databases, the libraries or the size of a snapshot do not fit.
    pub(super) fn capacity_problems(&mut self, loaded: &Loaded, bytes: u64) -> Result<Vec<String>, Error> {
        let mut problems = Vec::new();
        if let Some(&db) = loaded.keys.keys().next_back()
            && unless_rejected(self.connection.select(db))?.is_none()
        {
            let count = u64::from(db) + 1;
            problems.push(format!("it has no database {db}; restart it with `databases {count}`"));
        }
        if loaded.functions > 0 && !self.has_functions {
            problems.push(format!("{} function libraries need Redis 7.0 or later", loaded.functions));
        }
        if let Some(limit) =
            number(&mut self.connection, "maxmemory")?.filter(|limit| (1..bytes).contains(limit))
        {
            problems.push(format!(
                "its maxmemory of {limit} bytes is below the snapshot's {bytes} bytes; raise it"
            ));
        }
        Ok(problems)
    }

    /// Removes the fence of an earlier import, and with `flush` all data.
    pub(super) fn make_ready(&mut self, flush: bool, observer: &mut dyn Observer) -> Result<(), Error> {
        if fence::remove_leftover(&mut self.connection)? {
            let what = "removed the fence of an earlier import: the target accepts writes again";
            observer.event(Event::Note(what.into()));
        }
        if flush {
            self.connection.call(&[b"FLUSHALL"])?;
            if self.has_functions {
                self.connection.call(&[b"FUNCTION", b"FLUSH"])?;
            }
        }
        Ok(())
    }
}

/// Reads a numeric setting, if the server has it and shows it.
fn number(connection: &mut Connection, name: &str) -> Result<Option<u64>, Error> {
    Ok(unless_rejected(connection.setting(name))?.flatten().and_then(|value| value.parse().ok()))
}
