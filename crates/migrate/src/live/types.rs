//! Scans a source for keys of unsupported types before the snapshot is requested.
//!
//! Redis has no counts by type, so this runs `TYPE` on every key, but only if the source can have other types: it has
//! modules (as Redis 8 always does), or is newer than the types that Quorate knows. An unsupported key that is created
//! after the scan stops the import when it is reached.

use quorate_keyspace::ValueType;

use crate::connection::major_version;
use crate::cursor::Cursor;
use crate::rdb::{Key, describe_type};
use crate::{Connection, Databases, Error, Event, Observer, Progress, Stage, Unsupported};

const KEYS_PER_PAGE: &[u8] = b"1000";
/// The last major versions of Redis and Valkey without further built-in types.
const PLAIN_REDIS: u32 = 7;
const PLAIN_VALKEY: u32 = 8;

/// Checks that the source has no keys of unsupported types.
///
/// # Errors
/// It has some, or a connection broke.
pub(super) fn check(
    source: &mut Connection,
    databases: &Databases,
    observer: &mut dyn Observer,
) -> Result<(), Error> {
    if !may_have_others(source)? {
        return Ok(());
    }
    match walk(source, databases, observer) {
        Err(Error::Rejected { text, .. }) => {
            let what = format!(
                "cannot check the key types on the source ({text}); a key of an unsupported type will stop the import \
                 when it is reached"
            );
            observer.event(Event::Warning(what));
            Ok(())
        }
        found => found?.ensure_none(),
    }
}

/// Whether a reply of `TYPE` names a type that Quorate does not have. A missing key has none.
pub(super) fn is_unsupported(kind: &[u8]) -> bool {
    kind != b"none" && ValueType::named(kind).is_none()
}

fn may_have_others(source: &mut Connection) -> Result<bool, Error> {
    let server = source.info("server")?;
    let major = |field| major_version(&server, field);
    if major("redis_version").is_some_and(|major| major > PLAIN_REDIS)
        || major("valkey_version").is_some_and(|major| major > PLAIN_VALKEY)
    {
        return Ok(true);
    }
    // The module `lua` only runs scripts.
    let modules = source.info("modules")?;
    Ok(modules.iter().any(|(field, module)| field == "module" && !module.starts_with("name=lua,")))
}

fn walk(
    source: &mut Connection,
    databases: &Databases,
    observer: &mut dyn Observer,
) -> Result<Unsupported, Error> {
    let mut found = Unsupported::default();
    let mut progress = Progress { stage: Stage::Check, ..Progress::default() };
    for (db, _) in source.databases()?.into_iter().filter(|(db, _)| databases.to(*db).is_some()) {
        source.select(db)?;
        let mut cursor = Cursor::new();
        while !cursor.is_done {
            let keys = cursor.scan(source, &[b"COUNT", KEYS_PER_PAGE])?;
            for key in &keys {
                source.queue(&[b"TYPE", key])?;
            }
            source.flush()?;
            for key in &keys {
                let reply = source.receive_checked(|| "TYPE".into())?;
                let kind = reply.as_bytes().unwrap_or_default();
                if is_unsupported(kind) {
                    let key = Key { db, name: key.to_vec(), ..Key::default() };
                    found.add(&key, &describe_type(&String::from_utf8_lossy(kind)));
                }
            }
            progress.keys += keys.len() as u64;
            observer.progress(&progress)?;
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::{Fake, Recorder, bulk};

    /// Checks a source with the given `INFO` and two keys, one of type `kind`.
    fn check_source(
        server: &'static str,
        modules: &'static str,
        scan: &'static str,
        kind: &'static str,
    ) -> (String, usize) {
        let source = Fake::start(move |request| match request {
            "INFO server" => bulk(server),
            "INFO modules" => bulk(modules),
            "INFO keyspace" => bulk("db0:keys=2,expires=0\r\n"),
            "TYPE b" => format!("+{kind}\r\n"),
            "TYPE a" => "+string\r\n".into(),
            request if request.starts_with("SCAN") => scan.into(),
            _ => "+OK\r\n".into(),
        });
        let mut warnings = Recorder(Vec::new());
        let found = check(&mut source.connect(), &Databases::default(), &mut warnings);
        (found.map_or_else(|error| error.to_string(), |()| warnings.0.concat()), source.changes().len())
    }

    #[test]
    fn only_a_source_that_may_have_other_types_is_scanned() {
        const KEYS: &str = "*2\r\n$1\r\n0\r\n*2\r\n$1\r\na\r\n$1\r\nb\r\n";
        const LUA: &str = "module:name=lua,ver=1\r\n";
        const VECTORS: &str = "module:name=vectorset,ver=1\r\n";
        for (server, modules, is_scanned) in [
            ("redis_version:7.2.4\r\n", "", false),
            ("redis_version:7.2.4\r\nvalkey_version:8.1.0\r\n", LUA, false),
            ("redis_version:7.2.4\r\nvalkey_version:9.1.0\r\n", LUA, true),
            ("redis_version:7.2.4\r\n", VECTORS, true),
            ("redis_version:8.2.0\r\n", VECTORS, true),
        ] {
            let (text, requests) = check_source(server, modules, KEYS, "vectorset");
            assert_eq!(
                text.starts_with("key 'b' in database 0: a vector set. "),
                is_scanned,
                "{server}: {text}"
            );
            assert_eq!(requests > 0, is_scanned, "{server}");
        }
        assert_eq!(check_source("redis_version:8.2.0\r\n", VECTORS, KEYS, "hash").0, "");
        // A source that rejects the scan gets a warning.
        let (text, _) = check_source("redis_version:8.2.0\r\n", "", "-NOPERM no\r\n", "hash");
        assert!(text.starts_with("cannot check the key types on the source (NOPERM no)"), "{text}");
    }
}
