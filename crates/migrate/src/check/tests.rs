use std::assert_matches;
use std::io::Write as _;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use flate2::Compression;
use flate2::write::GzEncoder;
use quorate_keyspace::{StreamId, StreamLimits, StreamValue, Value};

use super::*;
use crate::fake::{Fake, Recorder, bulk, bulks, scan_page};
use crate::files::{FileOptions, Report, check_files, import_files};
use crate::rdb::repair_stream;

/// An RDB file without a checksum, whose first key is valid.
fn rdb_file(items: &[u8]) -> Vec<u8> {
    [b"REDIS0010\x00\x05first\x01v", items, b"\xff\0\0\0\0\0\0\0\0"].concat()
}

/// An AOF whose first command is valid.
fn aof(lines: &[&str]) -> Vec<u8> {
    let command = |line: &&str| bulks(&line.split(' ').collect::<Vec<_>>());
    ["SET first v"].iter().chain(lines).map(command).collect::<String>().into_bytes()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).expect("in memory");
    encoder.finish().expect("in memory")
}

fn dry_run(bytes: &[u8]) -> (Result<Report, Error>, Vec<String>) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, bytes).expect("a file");
    let mut events = Recorder(Vec::new());
    (check_files(file.path(), None, OnConflict::Error, &FileOptions::default(), &mut events), events.0)
}

/// Imports into a server; returns the result and the writes that the server received.
fn import(bytes: &[u8], reply: fn(&str) -> Option<String>) -> (Result<Report, Error>, Vec<String>) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, bytes).expect("a file");
    let server = Fake::start(move |request| match request {
        "SELECT 16" => "-ERR DB index is out of range\r\n".into(),
        _ => reply(request).unwrap_or_else(|| "+OK\r\n".into()),
    });
    let target = server.target(OnConflict::Error);
    let result = import_files(file.path(), target, &FileOptions::default(), &mut Recorder(Vec::new()));
    let reads = ["SELECT", "EXISTS", "SMEMBERS", "FUNCTION LIST"];
    let mut writes = server.changes();
    writes.retain(|request| !reads.iter().any(|read| request.starts_with(read)));
    (result, writes)
}

#[test]
fn the_dry_run_and_the_import_fail_alike_before_anything_is_written() {
    let mut large_set = b"\x02\x01s\x80\0\x02\0\x01".to_vec();
    (0..=1 << 17).for_each(|i| large_set.extend(format!("\t{:09}", i % (1 << 17)).bytes()));
    let mut cut_gzip = gzip(&rdb_file(b""));
    cut_gzip.pop();
    let tar = [&[b'a'; 257][..], b"ustar\0"].concat();
    for (bytes, cause) in [
        (rdb_file(b"\x02\x01s\x02\x01a\x01a"), "corrupt value of key 's'"),
        (rdb_file(b"\x10\x01h\x03abc"), "corrupt value of key 'h'"),
        (rdb_file(b"\x00\x01z\xc3\x02\x09\x20\x00"), "corrupt value of key 'z'"),
        (rdb_file(&large_set), "'000000000' occurs twice"),
        (rdb_file(b"\x00\x05first\x01w"), "key 'first' would be written to database 0 twice"),
        (rdb_file(b"\xfe\x10\x00\x01k\x01v"), "cannot import into database 16"),
        (rdb_file(b"\xf5\x0f#!lua name=l\n(("), "cannot load the function library '#!lua name=l'"),
        ([rdb_file(b""), aof(&["JSON.SET k . 1"])].concat(), "the command JSON.SET 'k'"),
        (aof(&["MULTI", "SET k v SOON", "EXEC"]), "syntax error"),
        (aof(&["HSET k f"]), "byte 31: the command HSET 'k'"),
        (aof(&["RESTORE k 0 garbage"]), "DUMP payload"),
        (aof(&["SELECT 16", "SET k v"]), "database 16"),
        (aof(&["MOVE first 16"]), "database 16"),
        (aof(&["FUNCTION DELETE missing"]), "Library not found"),
        ([&aof(&[])[..], b"garbage\r\n"].concat(), "corrupt AOF"),
        (cut_gzip, "truncated gzip data"),
        (gzip(&tar), "tar archive"),
        (b"\x28\xb5\x2f\xfd....".to_vec(), "compressed with zstd"),
    ] {
        let (imported, writes) = import(&bytes, |_| None);
        for result in [dry_run(&bytes).0, imported] {
            let error = result.expect_err(cause).to_string();
            assert!(error.contains(cause), "{cause}: {error}");
        }
        assert_eq!(writes, [""; 0], "{cause}");
    }
}

#[test]
fn conflicts_and_limits_of_the_target_are_found_before_anything_is_written() {
    let reply = |request: &str| match request {
        "INFO keyspace" => Some(bulk("db0:keys=1,expires=0\r\n")),
        "EXISTS mine" => Some(":1\r\n".into()),
        "CONFIG GET proto-max-bulk-len" => Some(bulks(&["name", "1048576"])),
        _ => None,
    };
    let large = [&b"\x00\x01k\x80\x00\x20\0\0"[..], &vec![b'v'; 2 << 20]].concat();
    for (bytes, cause) in [
        (rdb_file(b"\x00\x04mine\x01v"), "key 'mine' in database 0 already exists"),
        (rdb_file(&large), "proto-max-bulk-len allows 1048576"),
        ([rdb_file(b""), aof(&[])].concat(), "the target is not empty"),
    ] {
        let (result, writes) = import(&bytes, reply);
        let error = result.expect_err(cause).to_string();
        assert!(error.contains(cause) && writes.is_empty(), "{error}: {writes:?}");
    }
}

#[test]
fn a_running_source_needs_its_databases_in_the_target() {
    let source = Fake::start(|_| bulk("db0:keys=1,expires=0\r\ndb20:keys=1,expires=0\r\n"));
    let target = Fake::start(|request| match request {
        "SELECT 20" => "-ERR DB index is out of range\r\n".into(),
        _ => "+OK\r\n".into(),
    });
    let [mut source, mut target] = [source, target].map(|server| server.connect());
    let error = require_databases(&mut source, &mut target, &Databases::default()).expect_err("database 20");
    assert!(error.to_string().contains("CONFIG SET databases 21"), "{error}");
    require_databases(&mut source, &mut target, &Databases::new(vec![(20, 17)])).expect("it is mapped");
}

#[test]
fn files_that_redis_loads_are_imported() {
    let padded = [rdb_file(b""), vec![0; 40]].concat();
    let (report, warnings) = dry_run(&padded);
    assert!(
        report.is_ok_and(|report| report.loaded.keys_total() == 1) && warnings.len() == 1,
        "{warnings:?}"
    );

    let commands = aof(&[
        "RENAME gone k",
        "XGROUP CREATE gone g 0",
        "LPUSH first v",
        "SELECT 1",
        "MOVE k 0",
        "SET last v",
    ]);
    for bytes in [commands.clone(), gzip(&commands)] {
        assert_eq!(dry_run(&bytes).0.expect("a valid AOF").commands, 6);
        let wrong_type =
            |request: &str| request.starts_with("LPUSH").then(|| "-WRONGTYPE Operation\r\n".into());
        let (result, writes) = import(&bytes, wrong_type);
        assert!(result.is_ok() && writes.last().is_some_and(|last| last == "SET last v"), "{result:?}");
    }
    let out_of_memory =
        |request: &str| request.starts_with("LPUSH").then(|| "-OOM command not allowed\r\n".into());
    assert_matches!(import(&commands, out_of_memory).0, Err(Error::Rejected { .. }));
}

#[test]
fn verbatim_scripts_get_one_warning() {
    let (result, events) = dry_run(&aof(&["EVAL return(1) 0", "EVAL return(2) 0"]));
    assert!(result.is_ok(), "{result:?}");
    assert_eq!(events.iter().filter(|event| event.contains("contains scripts")).count(), 1, "{events:?}");
}

#[test]
fn a_failed_replay_restores_the_expiries_that_it_deferred() {
    static HAS_KEYS: AtomicBool = AtomicBool::new(false);
    let reply = |request: &str| match request {
        "INFO keyspace" if HAS_KEYS.load(Relaxed) => Some(bulk("db0:keys=1,expires=1\r\n")),
        "SET full v" => {
            HAS_KEYS.store(true, Relaxed);
            Some("-OOM command not allowed\r\n".into())
        }
        "SCAN 0 COUNT 1000" => Some(scan_page(&["first"])),
        "PEXPIRETIME first" => Some(":7000000000000000005\r\n".into()),
        _ => None,
    };
    let (result, writes) = import(&aof(&["PEXPIREAT first 5", "SET full v"]), reply);
    assert_matches!(result, Err(Error::Rejected { .. }));
    let expiries: Vec<_> = writes.iter().filter(|write| write.starts_with("PEXPIREAT")).collect();
    assert_eq!(expiries, ["PEXPIREAT first 7000000000000000005", "PEXPIREAT first 5 XX"]);
    assert_eq!(writes.last().expect("writes"), "DEL quorate:import:progress:deferred");
}

#[test]
fn a_stream_with_a_wrong_length_is_repaired() {
    let mut stream = StreamValue::default();
    for ms in 41..=43 {
        stream.entries_mut().append(
            StreamId::new(ms, 7),
            &[b"f", b"v"],
            StreamLimits { entries_max: 100, node_bytes_max: 4096 },
        );
    }
    let valid = rdb::dump(&Value::stream(stream));
    assert_eq!(repair_stream(&valid), None);
    let at = valid.windows(4).position(|bytes| bytes == [0xff, 3, 43, 7]).expect("the length") + 1;
    for length in [0, 2, 4] {
        let mut wrong = valid[..valid.len() - 8].to_vec();
        wrong[at] = length;
        let file = rdb_file(&[&wrong[..1], b"\x01s", &wrong[1..wrong.len() - 2]].concat());
        assert_eq!(dry_run(&file).0.expect("it is repaired").loaded.keys_total(), 2);
        wrong.extend(rdb::crc64(&wrong).to_le_bytes());
        assert_eq!(repair_stream(&wrong).as_ref(), Some(&valid));
    }
}
