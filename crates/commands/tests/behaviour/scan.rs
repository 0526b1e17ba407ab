//! The `SCAN` family returns every element that exists for the whole scan, despite concurrent changes.

use std::collections::BTreeSet;

use quorate_commands::State;
use quorate_resp::Value;

use crate::node::{Node, texts};

/// Scans to the end and returns all elements. `between` runs after each call.
fn full_scan(node: &mut Node, line: &str, mut between: impl FnMut(&mut Node)) -> Vec<String> {
    let mut found = Vec::new();
    let mut cursor = "0".to_owned();
    for _ in 0..100_000 {
        let (next, elements) = step(node, &line.replace("CURSOR", &cursor));
        found.extend(elements);
        if next == "0" {
            return found;
        }
        cursor = next;
        between(node);
    }
    panic!("the walk does not end: {line}");
}

/// One call; the next cursor and the elements.
fn step(node: &mut Node, line: &str) -> (String, Vec<String>) {
    let reply = node.run(line);
    let [cursor, elements] = reply.as_array().expect("an array") else { panic!("two elements: {reply:?}") };
    (cursor.as_str().expect("a cursor").to_owned(), texts(elements))
}

fn populate(node: &mut Node, keys: usize) {
    node.run_all((0..keys).map(|i| format!("SET key:{i} value")));
}

fn sorted(found: Vec<String>) -> BTreeSet<String> {
    found.into_iter().collect()
}

#[test]
fn a_scan_returns_every_key_once() {
    let mut node = Node::new();
    populate(&mut node, 1000);
    for line in ["SCAN CURSOR", "SCAN CURSOR COUNT 5", "SCAN CURSOR COUNT 1", "SCAN CURSOR COUNT 100000"] {
        let found = full_scan(&mut node, line, |_| ());
        assert_eq!((found.len(), sorted(found).len()), (1000, 1000), "{line}");
    }
    assert_eq!(sorted(texts(&node.run("KEYS *"))).len(), 1000);
}

#[test]
fn options_filter_and_count_bounds_the_work() {
    let mut node = Node::new();
    populate(&mut node, 1000);
    node.run("HSET hash f v");
    assert_eq!(sorted(full_scan(&mut node, "SCAN CURSOR MATCH key:1??", |_| ())).len(), 100);
    assert_eq!(full_scan(&mut node, "SCAN CURSOR TYPE list", |_| ()), Vec::<String>::new());
    assert_eq!(full_scan(&mut node, "SCAN CURSOR TYPE hash", |_| ()), ["hash"]);
    assert_eq!(full_scan(&mut node, "SCAN CURSOR TYPE string MATCH key:* COUNT 10", |_| ()).len(), 1000);
    // A call that finds nothing still stops after its share of the keys.
    let mut calls = 0;
    full_scan(&mut node, "SCAN CURSOR MATCH nothing COUNT 100", |_| calls += 1);
    assert!((5..=11).contains(&calls), "{calls}");
}

#[test]
fn surviving_keys_are_returned_despite_inserts_and_deletes() {
    let mut node = Node::new();
    populate(&mut node, 100);
    let mut added = 0;
    let found = full_scan(&mut node, "SCAN CURSOR", |node| {
        for _ in 0..10 {
            node.run(&format!("SET added:{added} foo"));
            node.run(&format!("DEL added:{}", added / 2));
            added += 1;
        }
    });
    let stayed = sorted(found).into_iter().filter(|key| key.starts_with("key:")).count();
    assert_eq!(stayed, 100);
}

#[test]
fn expired_keys_are_not_returned() {
    let mut node = Node::new();
    populate(&mut node, 50);
    node.run_all((0..25).map(|i| format!("PEXPIRE key:{i} 10")));
    node.wait(10);
    assert_eq!(full_scan(&mut node, "SCAN CURSOR", |_| ()).len(), 25);
    assert_eq!(texts(&node.run("KEYS *")).len(), 25);
}

/// Scans a thousand pairs in the key `k` while others are added and removed. `add` adds a name with its number.
fn check_changing_pairs(scan: &str, add: fn(&str, usize) -> String, remove: &str, encoding: &str) {
    let mut node = Node::new();
    node.run_all((0..1000).map(|i| add("key", i)));
    assert_eq!(node.run("OBJECT ENCODING k").as_str(), Some(encoding));
    let mut added = 0;
    let found = full_scan(&mut node, &format!("{scan} k CURSOR"), |node| {
        node.run_all([add("added", added), format!("{remove} k added:{}", added / 2)]);
        added += 1;
    });
    let names: BTreeSet<&String> = found
        .chunks(2)
        .inspect(|pair| assert_eq!(pair[0].rsplit(':').next(), Some(pair[1].as_str())))
        .map(|pair| &pair[0])
        .filter(|name| name.starts_with("key:"))
        .collect();
    assert_eq!(names.len(), 1000);
    assert_eq!(full_scan(&mut node, &format!("{scan} k CURSOR MATCH key:1?? COUNT 7"), |_| ()).len(), 200);
}

#[test]
fn hscan_covers_a_changing_hash_table() {
    check_changing_pairs("HSCAN", |name, i| format!("HSET k {name}:{i} {i}"), "HDEL", "hashtable");
}

#[test]
fn zscan_covers_a_changing_sorted_set() {
    check_changing_pairs("ZSCAN", |name, i| format!("ZADD k {i} {name}:{i}"), "ZREM", "skiplist");
}

#[test]
fn surviving_fields_are_returned_while_a_hash_shrinks() {
    let mut node = Node::new();
    node.run_all((0..600).map(|i| format!("HSET h {i} v")));
    let mut removed = 100;
    let found = full_scan(&mut node, "HSCAN h CURSOR COUNT 10", |node| {
        for _ in 0..50 {
            node.run(&format!("HDEL h {removed}"));
            removed += 1;
        }
    });
    let found = sorted(found.chunks(2).map(|pair| pair[0].clone()).collect());
    for i in 0..100 {
        assert!(found.contains(&i.to_string()), "field {i}");
    }
}

#[test]
fn sscan_covers_a_changing_set() {
    let mut node = Node::new();
    node.run_all((0..1000).map(|i| format!("SADD s key:{i}")));
    assert_eq!(node.run("OBJECT ENCODING s").as_str(), Some("hashtable"));
    let mut added = 0;
    let found = full_scan(&mut node, "SSCAN s CURSOR", |node| {
        node.run(&format!("SADD s added:{added}"));
        node.run(&format!("SREM s added:{}", added / 2));
        added += 1;
    });
    assert_eq!(sorted(found).iter().filter(|member| member.starts_with("key:")).count(), 1000);
    assert_eq!(full_scan(&mut node, "SSCAN s CURSOR MATCH key:1?? COUNT 7", |_| ()).len(), 100);
}

#[test]
fn any_cursor_is_accepted() {
    let mut node = Node::new();
    populate(&mut node, 300);
    node.run_all((0..300).map(|i| format!("HSET h {i} v")));
    for cursor in ["1", "281474976710655", "281474976710656", "18446744073709551615", "-1"] {
        for line in [format!("SCAN {cursor}"), format!("HSCAN h {cursor}")] {
            let reply = node.run(&line);
            assert!(matches!(reply, Value::Array(_)), "{line}: {reply:?}");
        }
    }
}

/// A thousand elements of each kind that is walked.
fn of_all_kinds() -> Node {
    let mut node = Node::new();
    populate(&mut node, 997);
    for i in 0..1000 {
        node.run_all([format!("HSET h f:{i} {i}"), format!("SADD s m:{i}"), format!("ZADD z {i} m:{i}")]);
    }
    node
}

const SCANS: [&str; 4] = ["SCAN CURSOR", "HSCAN h CURSOR", "SSCAN s CURSOR", "ZSCAN z CURSOR"];

/// Applications store cursors in 32 bits, because a Redis cursor is smaller than its table.
#[test]
fn cursors_are_smaller_than_twice_the_elements() {
    let mut node = of_all_kinds();
    for line in SCANS {
        let mut cursor = "0".to_owned();
        loop {
            cursor = step(&mut node, &line.replace("CURSOR", &cursor)).0;
            assert!(cursor.parse::<u64>().expect("a number") < 2048, "{line}: {cursor}");
            if cursor == "0" {
                break;
            }
        }
    }
}

/// Lua shows a number with 14 digits.
#[test]
fn a_script_may_keep_the_cursor_as_a_number() {
    let mut node = of_all_kinds();
    let script = b"local cursor, seen = 0, 0
        repeat
            local page = redis.call('SCAN', tostring(cursor), 'COUNT', 100)
            cursor, seen = tonumber(page[1]), seen + #page[2]
        until cursor == 0
        return seen";
    let (reply, _) = node.apply(&[b"EVAL", script, b"0"]);
    assert_eq!(&reply[..], b":1000\r\n");
}

/// Cursors issued in the older format stay valid after the feature level rises.
#[test]
fn a_scan_continues_when_the_feature_level_rises() {
    let mut node = of_all_kinds();
    for line in SCANS {
        node.state.feature_level = State::SHORT_CURSORS - 1;
        let mut cursors = Vec::new();
        let (first, mut found) = step(&mut node, &line.replace("CURSOR", "0"));
        assert!(first.parse::<u64>().expect("a number") > u64::from(u32::MAX), "{line}: {first}");
        cursors.push(first);
        node.state.feature_level = State::SHORT_CURSORS;
        while cursors.last().is_some_and(|last| last != "0") {
            let (next, some) = step(&mut node, &line.replace("CURSOR", &cursors[cursors.len() - 1]));
            found.extend(some);
            cursors.push(next);
        }
        let names = found.iter().filter(|name| name.parse::<f64>().is_err());
        assert_eq!((names.clone().count(), names.collect::<BTreeSet<_>>().len()), (1000, 1000), "{line}");
    }
}
