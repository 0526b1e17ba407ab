//! Requests that would take many times their own size on every node are checked against the memory ceiling.

use quorate_commands::{MemoryCeiling, State};

use crate::blocking::Harness;
use crate::node::Node;

const MIB: usize = 1 << 20;

/// Leaves 8 MiB for large allocations and for a buffer, and an overdraft of 9 MiB.
fn small_ceiling() -> MemoryCeiling {
    MemoryCeiling::new(&[32 * MIB as u64], 0)
}

fn node_at(level: u32) -> Node {
    let mut node = Node::at_level(level);
    node.state.memory = small_ceiling();
    node
}

fn is_rejected(node: &mut Node, request: &[&[u8]]) -> bool {
    let (digest, (reply, _)) = (node.state.digest(), node.apply(request));
    assert!(reply.starts_with(b"-OOM ") || !reply.starts_with(b"-"), "{}", reply.escape_ascii());
    assert!(!reply.starts_with(b"-") || node.state.digest() == digest, "a rejected request changes nothing");
    reply.starts_with(b"-")
}

/// Returns a short library whose functions have `mib` MiB of descriptions.
fn library(name: usize, mib: usize) -> Vec<u8> {
    let code = format!(
        "#!lua name=l{name}
        local text = 'd' for i = 1, 20 do text = text .. text end
        for i = 1, {mib} do
            redis.register_function{{function_name = 'f{name}_' .. i, callback = function() end, description = text}}
        end"
    );
    code.into_bytes()
}

#[test]
fn the_descriptions_of_functions_count_from_their_level_on() {
    let mut unlimited = Node::new();
    (0..3).for_each(|name| assert!(!is_rejected(&mut unlimited, &[b"FUNCTION", b"LOAD", &library(name, 3)])));
    let payload = unlimited.state.scripts.dump_libraries();
    for level in [State::FUNCTIONS_GROWTH - 1, State::FUNCTIONS_GROWTH] {
        let (mut node, is_checked) = (node_at(level), level == State::FUNCTIONS_GROWTH);
        assert_eq!(is_rejected(&mut node, &[b"FUNCTION", b"RESTORE", &payload]), is_checked);
        node.run("FUNCTION FLUSH");
        let loads = [0, 1, 2].map(|name| is_rejected(&mut node, &[b"FUNCTION", b"LOAD", &library(name, 3)]));
        assert_eq!(loads, [false, false, is_checked]);
        node.run("FUNCTION DELETE l0");
        assert!(!is_rejected(&mut node, &[b"FUNCTION", b"LOAD", &library(3, 3)]), "a deletion makes room");
    }
}

#[test]
fn a_library_that_fits_can_be_replaced_and_restored() {
    let (mut node, code) = (node_at(State::FUNCTIONS_GROWTH), library(0, 6));
    for _ in 0..2 {
        assert!(!is_rejected(&mut node, &[b"FUNCTION", b"LOAD", b"REPLACE", &code]));
    }
    let payload = node.state.scripts.dump_libraries();
    for policy in ["FLUSH", "REPLACE"] {
        assert!(!is_rejected(&mut node, &[b"FUNCTION", b"RESTORE", &payload, policy.as_bytes()]), "{policy}");
    }
    node.run("FUNCTION FLUSH");
    assert!(!is_rejected(&mut node, &[b"FUNCTION", b"RESTORE", &payload]));
}

#[test]
fn the_selectors_of_a_user_count_from_their_level_on() {
    for (level, selectors, expected) in [
        (State::SELECTORS_BUFFER, 30_000, true),
        (State::SELECTORS_BUFFER, 4096, false),
        (State::SELECTORS_BUFFER - 1, 30_000, false),
    ] {
        let mut request: Vec<&[u8]> = vec![b"ACL", b"SETUSER", b"user"];
        request.extend(std::iter::repeat_n(&b"()"[..], selectors).chain([&b"clearselectors"[..]]));
        assert_eq!(is_rejected(&mut node_at(level), &request), expected, "{selectors} at level {level}");
    }
}

fn numbers(count: usize) -> String {
    Vec::from_iter((0..count).map(|n| n.to_string())).join(" ")
}

#[test]
fn the_keys_of_a_blocked_request_count_from_their_level_on() {
    let (many, level) = (numbers(60_000), State::BLOCKED_KEYS_GROWTH);
    let run = |level: u32, setup: &[&str], line: &str| {
        let mut harness = Harness::with("setup", setup);
        (harness.state.feature_level, harness.state.memory) = (level, small_ceiling());
        let reply = harness.run("client", line);
        assert_eq!(harness.state.waiters.len(), usize::from(reply.is_empty()));
        reply
    };
    for line in [
        format!("BLPOP {many} 0"),
        format!("BLMPOP 0 60000 {many} LEFT"),
        format!("BZPOPMIN {many} 0"),
        format!("BZMPOP 0 60000 {many} MIN"),
    ] {
        assert!(run(level, &[], &line).contains("OOM "), "{}", &line[..8]);
        assert_eq!(run(level - 1, &[], &line), "");
    }
    let line = format!("XREADGROUP GROUP g c BLOCK 0 STREAMS{}{}", " s".repeat(60_000), " >".repeat(60_000));
    assert!(run(level, &["XGROUP CREATE s g 0 MKSTREAM"], &line).contains("OOM "));
    assert!(run(level, &["RPUSH 7 job"], &format!("BLPOP {many} 0")).contains("job"), "it does not block");
    let history = run(level, &["XGROUP CREATE s g 0 MKSTREAM"], &line.replace('>', "0"));
    assert!(!history.contains("OOM "), "a read of pending entries does not block");
    let long_keys = format!("BLPOP{} 0", format!(" {}", "k".repeat(100)).repeat(20_000));
    assert!(run(level, &[], &long_keys).contains("OOM "), "their length counts too");
    assert_eq!(run(level, &[], &format!("BLPOP {} 0", numbers(20_000))), "");
    let beyond_overdraft = format!("SETRANGE large {} x", 16 * MIB);
    assert_eq!(run(level, &[&beyond_overdraft], &format!("BLPOP {} 0", numbers(4500))), "");
}

#[test]
fn a_repeated_key_counts_for_each_claim_of_a_blocked_request_from_its_level_on() {
    let level = State::REPEATED_CLAIMS_BUFFER;
    for (level, repeats, expected) in [(level, 12, true), (level, 2, false), (level - 1, 12, false)] {
        let mut harness = Harness::with("setup", &["XGROUP CREATE s g 0 MKSTREAM"]);
        // The estimate for new entries is the average, so small ones hide the large one.
        (0..100).for_each(|_| _ = harness.run("setup", "XADD s * f v"));
        harness.run("setup", "XGROUP SETID s g $");
        (harness.state.feature_level, harness.state.memory) = (level, small_ceiling());
        let streams = " s".repeat(repeats) + &" >".repeat(repeats);
        assert_eq!(
            harness.run("client", &format!("XREADGROUP GROUP g c BLOCK 0 CLAIM 0 STREAMS{streams}")),
            ""
        );
        harness.run("producer", &format!("XADD s * f {}", "v".repeat(MIB)));
        let replies = harness.take_replies();
        assert!(replies.starts_with("client "), "the client is no longer blocked");
        assert_eq!(replies.contains("OOM "), expected, "{repeats} at level {level}");
    }
}

#[test]
fn a_repeated_key_counts_only_what_a_blocked_request_can_claim() {
    let large = format!("XADD s * f {}", "v".repeat(MIB));
    let mut harness = Harness::with("setup", &[large.as_str(); 6]);
    harness.run("setup", "XGROUP CREATE s g 0");
    harness.run("setup", "XREADGROUP GROUP g first STREAMS s >");
    harness.state.memory = small_ceiling();
    for (count, last_id) in [(1, "100-0"), (0, "101-0")] {
        let line = format!("XREADGROUP GROUP g c COUNT {count} BLOCK 0 CLAIM 1000 STREAMS s s > >");
        assert_eq!(harness.run("client", &line), "");
        harness.run("producer", &format!("XADD s {last_id} f small"));
        assert!(harness.take_replies().contains("small"), "COUNT {count}");
        harness.run("setup", "XGROUP DELCONSUMER s g first");
    }
}
