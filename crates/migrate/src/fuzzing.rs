//! Fuzz targets, for this crate's tests and for `fuzz/`. Each returns whether it accepted the input, and panics if
//! accepted input breaks an invariant.

use std::{io::Read, path::Path};

use quorate_commands::rdb::crc64;

use crate::{
    Address, Databases, Error, Event, Observer, Progress, aof,
    deferral::Deferral,
    rdb::{Item, Reader, decode},
    sink::Discard,
};

/// Yields at most the given number of bytes per read, so that every item is split somewhere.
pub(crate) struct ShortReads<'a>(pub(crate) &'a [u8], pub(crate) usize);

impl Read for ShortReads<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let (given, rest) = self.0.split_at(self.0.len().min(buffer.len()).min(self.1));
        buffer[..given.len()].copy_from_slice(given);
        self.0 = rest;
        Ok(given.len())
    }
}

/// Appends the items of a file, up to its end or an error.
pub(crate) fn read_items(file: impl Read, items: &mut Vec<Item>) -> Result<(), Error> {
    let mut reader = Reader::new(file)?;
    while !matches!(items.last(), Some(Item::End { .. })) {
        items.push(reader.next_item()?);
    }
    Ok(())
}

fn items(file: impl Read) -> (Vec<Item>, Option<String>) {
    let mut items = Vec::new();
    let error = read_items(file, &mut items).err();
    (items, error.map(|error| error.to_string()))
}

/// Parses an RDB file after fixing its checksum. The items must not depend on how the reads are split.
pub fn rdb(file: &[u8]) -> bool {
    let Some((rest, _)) = file.split_last_chunk::<8>() else { return false };
    let file = [rest, &crc64(rest).to_le_bytes()].concat();
    let whole = items(&file[..]);
    assert_eq!(format!("{whole:?}"), format!("{:?}", items(ShortReads(&file, 7))));
    for item in &whole.0 {
        if let Item::Whole(_, payload) = item {
            let deferred = Deferral::default().defer_payload(payload);
            let is_valid = decode(payload).is_ok();
            assert!(deferred.is_none_or(|deferred| is_valid && decode(&deferred).is_ok()));
        }
    }
    whole.1.is_none()
}

/// An observer that ignores everything.
struct NullObserver;

impl Observer for NullObserver {
    fn progress(&mut self, _: &Progress) -> Result<(), Error> {
        Ok(())
    }

    fn event(&mut self, _: Event) {}
}

/// Parses an append-only file, both as the last part and as an earlier one.
pub fn log(file: &[u8]) -> bool {
    let databases = Databases::default();
    let replay = |is_last| {
        let (mut commands, mut progress) = (aof::Commands::new(ShortReads(file, 7), 0), Progress::default());
        aof::replay(&mut commands, is_last, &mut Discard, &databases, &mut progress, &mut NullObserver)
    };
    let (last, followed) = (replay(true), replay(false));
    assert!(followed.is_err() || followed.ok() == last.ok(), "a valid part is also valid as the last one");
    replay(false).is_ok()
}

/// Parses an AOF manifest, which may name only files in its own directory.
pub fn manifest(text: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(text) else { return false };
    let Ok(files) = aof::parse_manifest(Path::new("dir/a.manifest"), text) else { return false };
    for part in &files.parts {
        assert_eq!(part.parent(), Some(Path::new("dir")), "{}", part.display());
    }
    true
}

/// Parses a server address, whose `name` must parse to the same host and port.
pub fn address(text: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(text) else { return false };
    let Ok(address) = Address::parse(text) else { return false };
    let again = Address::parse(&address.name()).expect("a name is an address");
    assert_eq!((again.host, again.port), (address.host, address.port));
    true
}

/// Parses a `redis.conf` or an ACL file, which must not open a protected cluster.
pub fn redis_conf(text: &[u8]) -> bool {
    crate::config::file::fuzz(text)
}

#[cfg(test)]
mod tests {
    use quorate_fuzzing::{Allocator, Parser};

    use super::*;

    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator;

    fn owned(all: &[&[u8]]) -> Vec<Vec<u8>> {
        all.iter().map(|bytes| bytes.to_vec()).collect()
    }

    #[test]
    fn small_values_take_little_memory() {
        // Lists of one empty element, under a key of one byte.
        let file = [&b"REDIS0009"[..], &b"\x01\x01k\x01\x00".repeat(1000), b"\xff", &[0; 8]].concat();
        Parser::new("migrate-rdb", rdb, vec![file]).allocates(8 << 20, 1000).fuzz(0);
    }

    #[test]
    fn any_rdb_file() {
        let valid = crate::rdb::tests::samples();
        let words: [&[u8]; 5] =
            [b"\x80\xff\xff\xff\xff", b"\x81\xff\xff\xff\xff\xff\xff\xff\xff", b"\xc3", b"\xfe\x01", b"\xf7"];
        // A reader has a buffer of its own.
        Parser::new("migrate-rdb", rdb, valid)
            .words(words)
            .allocates(8 << 20, 1000)
            .rejects_truncated()
            .fuzz(2000);
    }

    #[test]
    fn any_append_only_file() {
        let valid = owned(&[
            b"#TS:1\r\n*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n",
            b"*1\r\n$5\r\nMULTI\r\n*2\r\n$4\r\nINCR\r\n$1\r\na\r\n*1\r\n$4\r\nEXEC\r\n",
            b"*4\r\n$4\r\nMOVE\r\n$1\r\na\r\n$1\r\n3\r\n$1\r\nx\r\n*3\r\n$6\r\nSWAPDB\r\n$1\r\n0\r\n$1\r\n1\r\n",
        ]);
        Parser::new("migrate-log", log, valid)
            .words(["\r\n", "*", "$", "#", "MULTI", "EXEC", "SELECT"])
            .fuzz(3000);
    }

    #[test]
    fn any_manifest() {
        let text = b"# parts\nfile a.1.base.rdb seq 1 type b\nfile a.0.incr.aof seq 1 type h\nfile \"a b.aof\" seq 2 type i\n";
        Parser::new("migrate-manifest", manifest, owned(&[text]))
            .words(["/", "..", "\"", "\\", " type ", "file ", "\0"])
            .fuzz(2000);
    }

    #[test]
    fn any_redis_conf() {
        let valid = owned(&[
            b"# comment\nmaxmemory 2gb\nrequirepass \"a \\x62\"\nclient-output-buffer-limit normal 1 2 3\ndir /a\n",
            b"user app on >a ~app:* &c +@all -cluster|reset (~other:* +get)\nuser default on >b ~* +@read\n",
            b"databases 300\nnotify-keyspace-events 'Ex'\nrename-command FLUSHALL \"\"\ninclude none-*\n",
        ]);
        Parser::new("migrate-redis-conf", redis_conf, valid)
            .words([
                "include ", "aclfile ", "user ", "default ", "nopass", "alldbs", "(", ")", "*", "\"", "\n",
                "\0",
            ])
            .allocates(64 << 20, 20_000)
            .fuzz(1000);
    }

    #[test]
    fn any_address() {
        let valid = owned(&[
            b"localhost:6379",
            b"redis://user:p%40ss@[::1]:1/",
            b"rediss://:secret@10.0.0.1",
            b"::1",
            b"host",
        ]);
        Parser::new("migrate-address", address, valid)
            .words(["redis://", "%", "%2", "@", ":", "[", "]", "/", " ", "\u{e9}"])
            .fuzz(4000);
    }
}
