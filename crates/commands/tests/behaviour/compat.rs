//! Format compatibility: every type and encoding, in snapshots and RDB, against the fixtures of the released version.

#[path = "../../../../tests/released/kept.rs"]
mod released;

use quorate_commands::{State, rdb};
use quorate_keyspace::DbIndex;
use quorate_resp::Value;

use crate::node::{Node, texts};

/// The writes behind the fixtures, including the settings that choose the encodings.
const WRITES: &[&str] = &[
    "SET int 12",
    "SET raw hello",
    "SET appended hello",
    "APPEND appended -there",
    "SET volatile soon PX 5000",
    "HSET packed:hash b 1 a x",
    "RPUSH packed:list b a 1 -70000",
    "SADD ints 3 1 70000 -5",
    "SADD packed:set b a 1",
    "ZADD packed:zset 1.5 b -inf a 0 c",
    "CONFIG SET hash-max-listpack-entries 2",
    "CONFIG SET list-max-listpack-size 2",
    "CONFIG SET set-max-listpack-entries 2",
    "CONFIG SET zset-max-listpack-entries 2",
    "CONFIG SET stream-node-max-entries 2",
    "HSET table:hash a 1 b 2 c 3",
    "RPUSH blocks:list a b c d e",
    "SADD table:set a b c d",
    "ZADD tree:zset 1 a 2 b 3.25 c 4 d",
    "XADD stream 1-1 f v g w",
    "XADD stream 1-2 f v g w",
    "XADD stream 2-1 other x",
    "XDEL stream 1-2",
    "XGROUP CREATE stream group 0",
    "XREADGROUP GROUP group alice COUNT 1 STREAMS stream >",
    "XGROUP CREATECONSUMER stream group bob",
    "XGROUP CREATE empty:stream group $ MKSTREAM",
    "PFADD sketch a b c",
    "SETBIT bits 100 1",
    "GEOADD places 13.361389 38.115556 Palermo",
    "SET gone 1",
    "DEL gone",
    "COPY raw elsewhere DB 3",
    "SWAPDB 2 3",
];

/// The writes that need version 2 of the keyspace format.
const WRITES_OF_VERSION_2: &[&str] = &[
    "HSET packed a 1 b 2 c 3",
    "HPEXPIREAT packed 4000000000000 FIELDS 2 a c",
    "CONFIG SET hash-max-listpack-entries 2",
    "HSET table a 1 b 2 c 3",
    "HPEXPIREAT table 4000000000000 FIELDS 1 a",
    "HPEXPIREAT table 4000000000001 FIELDS 1 b",
    "HSET plain a 1",
];

fn written_by(lines: &[&str]) -> Node {
    let mut node = Node::new();
    for line in lines {
        let reply = node.run(line);
        assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
    }
    node.state.clock = node.clock;
    node.state.feature_level = State::STORED_FUNCTIONS - 1;
    node
}

/// Compares the node's snapshot with a fixture, and returns the state that the fixture decodes to.
fn check_snapshot(witness: &Node, version: u8) -> State {
    // Each block has its length in front: four bytes, little-endian.
    let framed = |block: Vec<u8>| [&(block.len() as u32).to_le_bytes()[..], &block].concat();
    let blocks = witness.state.capture().encode().map(|block| released::as_keyspace_version(block, version));
    let fresh: Vec<u8> = blocks.flat_map(framed).collect();
    let kept = released::check_file(&format!("fixtures/v{version}/state.snapshot"), &fresh);
    let (mut bytes, mut blocks) = (&kept[..], Vec::new());
    while let Some((length, rest)) = bytes.split_first_chunk::<4>() {
        let (block, rest) = rest.split_at(u32::from_le_bytes(*length) as usize);
        blocks.push(block);
        bytes = rest;
    }
    assert!(bytes.is_empty(), "the fixture ends with a block");
    let state = State::decode(blocks).expect("the released format");
    assert_eq!(state.digest(), witness.state.digest());
    state
}

#[test]
fn the_first_snapshot_of_every_type_stays_readable() {
    let witness = written_by(WRITES);
    let state = check_snapshot(&witness, 1);

    let mut node = Node { state, ..witness };
    for (key, encoding) in [
        ("int", "int"),
        ("raw", "embstr"),
        ("appended", "raw"),
        ("packed:hash", "listpack"),
        ("table:hash", "hashtable"),
        ("packed:list", "listpack"),
        ("blocks:list", "quicklist"),
        ("ints", "intset"),
        ("packed:set", "listpack"),
        ("table:set", "hashtable"),
        ("packed:zset", "listpack"),
        ("tree:zset", "skiplist"),
        ("stream", "stream"),
    ] {
        assert_eq!(node.run(&format!("OBJECT ENCODING {key}")).as_str(), Some(encoding), "{key}");
    }
    assert_eq!(texts(&node.run("LRANGE blocks:list 0 -1")), ["a", "b", "c", "d", "e"]);
    assert_eq!(texts(&node.run("ZRANGE packed:zset 0 -1")), ["a", "c", "b"]);
    let entries = node.run("XRANGE stream - +");
    let second = entries.as_array().and_then(|entries| entries[1].as_array()).expect("two entries");
    assert_eq!(second[0].as_str(), Some("2-1"));
    assert_eq!(node.run("PFCOUNT sketch"), Value::Integer(3));
    assert_eq!(node.run("PTTL volatile"), Value::Integer(5000));
}

/// Covers `DUMP`, exports, and the full resync of a Redis replica.
#[test]
fn an_rdb_file_of_every_type_is_that_of_the_released_version() {
    let mut node = written_by(WRITES);
    let (keyspace, mut file) = (node.state.keyspace.capture(), Vec::new());
    rdb::file::header(&mut file);
    rdb::file::aux("redis-ver", "7.0.0", &mut file);
    rdb::file::function(b"#!lua name=lib\nredis.register_function('f', function() return 1 end)", &mut file);
    let mut dumps = Vec::new();
    for db in DbIndex::all().filter(|db| keyspace.db_len(*db) > 0) {
        rdb::file::database(db, keyspace.db_len(db), &mut file);
        for (key, entry) in keyspace.entries(db) {
            rdb::file::key_with(key, entry.value(), entry.expires(), rdb::FieldExpiries::Dropped, &mut file);
            dumps.push((key.escape_ascii().to_string(), rdb::dump(entry.value())));
        }
    }
    rdb::file::end(0, &mut file);
    // `quorate-migrate` reads it.
    released::check_file("fixtures/v1/export", &file);

    // The tests in `rdb` check that the restored values are equal.
    for ((key, _), payload) in dumps.iter().zip(released::check("fixtures/v1/dumps.txt", &dumps)) {
        let (reply, _) = node.apply(&[b"RESTORE", b"restored", b"0", &payload, b"REPLACE"]);
        assert_eq!(&reply[..], b"+OK\r\n", "{key}");
    }
}

#[test]
fn hashes_with_field_expiries_stay_readable() {
    let witness = written_by(WRITES_OF_VERSION_2);
    let state = check_snapshot(&witness, 2);

    let (keyspace, mut file) = (witness.state.keyspace.capture(), Vec::new());
    assert!(keyspace.has_expiring_fields());
    rdb::file::header_with_expiries(&mut file);
    rdb::file::database(DbIndex::ZERO, keyspace.db_len(DbIndex::ZERO), &mut file);
    let mut dumps = Vec::new();
    for (key, entry) in keyspace.entries(DbIndex::ZERO) {
        rdb::file::key_with(key, entry.value(), None, rdb::FieldExpiries::Kept, &mut file);
        dumps.push((key.escape_ascii().to_string(), rdb::dump(entry.value())));
    }
    rdb::file::end(0, &mut file);
    released::check_file("fixtures/v2/export", &file);

    let mut node = Node { state, ..witness };
    for ((key, _), payload) in dumps.iter().zip(released::check("fixtures/v2/dumps.txt", &dumps)) {
        let times = format!("HPEXPIRETIME {key} FIELDS 3 a b c");
        let before = node.run(&times);
        let (reply, _) = node.apply(&[b"RESTORE", key.as_bytes(), b"0", &payload, b"REPLACE"]);
        assert_eq!((&reply[..], node.run(&times)), (&b"+OK\r\n"[..], before), "{key}");
    }
}
