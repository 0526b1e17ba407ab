//! Keyspace notifications: which, and in which order, as Redis emits them.

use crate::node::Node;

fn check(setup: &[&str], line: &str, expected: &[&str]) {
    let mut node = Node::with(setup);
    assert_eq!(node.events(line), expected, "{line}");
}

#[test]
fn keys() {
    check(&["SET a 1", "SET b 1"], "DEL a missing b a", &["del a", "del b"]);
    check(&["SET a 1"], "UNLINK a", &["del a"]);
    check(&[], "DEL a", &[]);
    check(&["SET a 1"], "EXPIRE a 10", &["expire a"]);
    check(&["SET a 1"], "PEXPIREAT a 1", &["del a"]);
    check(&["SET a 1"], "EXPIRE a 10 XX", &[]);
    check(&[], "EXPIRE a 10", &[]);
    check(&["SET a 1 EX 10"], "PERSIST a", &["persist a"]);
    check(&["SET a 1"], "PERSIST a", &[]);
    check(&["SET a 1"], "RENAME a b", &["new b", "rename_from a", "rename_to b"]);
    check(&["SET a 1", "SET b 1"], "RENAME a b", &["new b", "rename_from a", "rename_to b"]);
    check(&["SET a 1"], "RENAME a a", &[]);
    check(&["SET a 1", "SET b 1"], "RENAMENX a b", &[]);
    check(&["SET a 1"], "COPY a b", &["new b", "copy_to b"]);
    check(&["SET a 1", "SET b 1"], "COPY a b REPLACE", &["new b", "copy_to b"]);
    check(&["SET a 1"], "COPY a a DB 3", &["new a@3", "copy_to a@3"]);
    check(&["SET a 1"], "MOVE a 3", &["new a@3", "move_from a", "move_to a@3"]);
    check(&["SET a 1"], "FLUSHALL", &[]);
    check(&["SET a 1"], "SWAPDB 0 1", &[]);
}

#[test]
fn hashes() {
    check(&[], "HSET h a 1 b 2", &["new h", "hset h"]);
    check(&["HSET h a 1"], "HSET h a 1", &["hset h"]);
    check(&["HSET h a 1"], "HMSET h b 1", &["hset h"]);
    check(&["HSET h a 1"], "HSETNX h b 1", &["hset h"]);
    check(&["HSET h a 1"], "HSETNX h a 1", &[]);
    check(&["HSET h a 1 b 2"], "HDEL h a x", &["hdel h"]);
    check(&["HSET h a 1 b 2"], "HDEL h a b", &["hdel h", "del h"]);
    check(&["HSET h a 1"], "HDEL h x", &[]);
    check(&[], "HINCRBY h a 1", &["new h", "hincrby h"]);
    check(&["HSET h a x"], "HINCRBY h a 1", &[]);
    check(&["HSET h a 1"], "HINCRBYFLOAT h a 1", &["hincrbyfloat h"]);
}

#[test]
fn touching_expired_fields_emits_hexpired() {
    for (line, expected) in [
        ("HSET h a 2", &["hexpired h", "hset h"][..]),
        ("HSETNX h a 2", &["hexpired h", "hset h"]),
        ("HINCRBY h a 2", &["hexpired h", "hincrby h"]),
        ("HDEL h a", &[]),
        ("HDEL h a c", &["hexpired h", "hdel h"]),
        ("HSET h b 2", &["hset h"]),
        ("HSET gone a 2", &["hexpired gone", "del gone", "new gone", "hset gone"]),
        ("SET gone 2", &["hexpired gone", "del gone", "new gone", "set gone"]),
        ("RENAME h gone", &["hexpired gone", "del gone", "new gone", "rename_from h", "rename_to gone"]),
        ("DEL gone", &["hexpired gone", "del gone"]),
        ("SWAPDB 0 1", &["hexpired gone", "del gone", "hexpired h"]),
    ] {
        let mut node = Node::new();
        node.run("HSET h a 1 b 1 c 1");
        node.run("HPEXPIRE h 10 FIELDS 1 a");
        node.run("HSETEX gone PX 9 FIELDS 2 a 1 b 1");
        node.wait(10);
        assert_eq!(node.events(line), expected, "{line}");
    }
}

#[test]
fn touching_an_expired_key_emits_expired() {
    for (line, expected) in [
        ("DEL a", &["expired a"][..]),
        ("SET a 2", &["expired a", "new a", "set a"]),
        ("HSET a f v", &["expired a", "new a", "hset a"]),
        ("RENAME b a", &["expired a", "new a", "rename_from b", "rename_to a"]),
        ("COPY b a", &["expired a", "new a", "copy_to a"]),
    ] {
        let mut node = Node::with(&["SET b 1", "SET a 1 PX 10"]);
        node.wait(10);
        assert_eq!(node.events(line), expected, "{line}");
    }
}
