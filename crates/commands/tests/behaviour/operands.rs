//! Multi-key commands with one key repeated many times: the time must depend on the data, not the request's length.

use quorate_resp::Value;

use crate::node::Node;

const TIMES: usize = 100_000;

/// Runs a request with two keys given in turn, many times.
fn run(node: &mut Node, request: &str, after: &str) -> Value {
    node.run(&format!("{request}{}{after}", " large small".repeat(TIMES / 2)))
}

/// With a step for each member and repeat, any of these would take minutes.
#[test]
fn repeated_keys_are_processed_once() {
    let mut node = Node::new();
    let members: Vec<String> = (0..5_000).map(|n| format!("m:{n}")).collect();
    node.run(&format!("SADD large {}", members.join(" ")));
    node.run(&format!("SADD small {} other", members[..2_000].join(" ")));
    for (request, count) in [
        ("SUNIONSTORE to", 5_001),
        ("SINTERSTORE to", 2_000),
        ("SDIFFSTORE to large", 0),
        ("SDIFFSTORE to", 0),
    ] {
        assert_eq!(run(&mut node, request, ""), Value::Integer(count), "{request}");
    }
    node.run("DEL large small to");
    node.run("SETBIT large 8000000 1");
    node.run("SETBIT small 4000000 1");
    for (operation, bits) in [("AND", 0), ("OR", 2), ("XOR", 0)] {
        assert_eq!(run(&mut node, &format!("BITOP {operation} to"), ""), Value::Integer(1_000_001));
        assert_eq!(node.run("BITCOUNT to"), Value::Integer(bits), "{operation}");
    }
    node.run("DEL large small to");
    node.run(&format!("PFADD large {}", members.join(" ")));
    node.run("PFADD small other");
    let count = node.run("PFCOUNT large small");
    assert_eq!(run(&mut node, "PFCOUNT", ""), count);
    run(&mut node, "PFMERGE to", "");
    assert_eq!(node.run("PFCOUNT to"), count);
}

#[test]
fn sums_over_too_many_repeats_are_rejected() {
    let mut node = Node::new();
    let members: Vec<String> = (0..1_000).map(|n| format!("0.1 m:{n}")).collect();
    node.run(&format!("ZADD large {}", members.join(" ")));
    node.run("ZADD small 1 m:1");
    for request in ["ZUNIONSTORE to", "ZINTERSTORE to", "ZDIFFSTORE to", "ZUNION", "ZINTERCARD"] {
        let refused = "ERR repeated input keys have more than 10000000 members in total; list each key once";
        let reply = run(&mut node, &format!("{request} {TIMES}"), "");
        assert_eq!(reply, Value::Error(refused.into()), "{request}");
    }
    // Scripts can store the text, so older feature levels keep theirs.
    node.state.feature_level = 4;
    let older = "ERR the keys that are given again have more than 10000000 members";
    assert_eq!(run(&mut node, &format!("ZUNION {TIMES}"), ""), Value::Error(older.into()));
    node.run("DEL large");
    assert_eq!(run(&mut node, &format!("ZUNIONSTORE to {TIMES}"), ""), Value::Integer(1));
    assert_eq!(node.run("ZSCORE to m:1"), Value::Double(TIMES as f64 / 2.0));
}

/// Each element gets a copy of its looked-up value, so these requests would need gigabytes.
#[test]
fn sort_lookups_are_bounded() {
    let mut node = Node::new();
    node.run(&format!("RPUSH list{}", " x".repeat(1_000)));
    node.run("SETBIT text:x 8000000 1");
    for request in [
        "SORT list BY nosort GET text:* STORE to",
        "SORT list BY nosort GET text:*",
        "SORT_RO list BY nosort GET text:*",
        "SORT list BY text:* ALPHA",
    ] {
        let refused =
            "ERR the BY and GET patterns of SORT match more than 512 MB of values; sort fewer elements";
        assert_eq!(node.run(request), Value::Error(refused.into()), "{request}");
    }
    node.state.feature_level = 4;
    let older = "ERR SORT finds more than 512 MB by its patterns";
    assert_eq!(node.run("SORT list BY nosort GET text:*"), Value::Error(older.into()));
    assert_eq!(node.run("SORT list BY nosort LIMIT 0 9 GET text:* STORE to"), Value::Integer(9));
}
