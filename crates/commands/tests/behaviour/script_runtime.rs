//! The feature level chooses the script runtime, and entries below level 5 replay as they always did.

use quorate_commands::State;
use quorate_resp::Value;

use crate::node::Node;

const OLD: u32 = State::SCRIPT_RUNTIME_V2 - 1;
const NEW: u32 = State::SCRIPT_RUNTIME_V2;

fn request(node: &mut Node, words: &[&str]) -> String {
    let words: Vec<_> = words.iter().map(|word| word.as_bytes()).collect();
    let (mut reply, _) = node.apply(&words);
    match Value::decode(&mut reply).expect("a well-formed reply").expect("a whole reply") {
        Value::Integer(number) => number.to_string(),
        Value::Bulk(text) | Value::Error(text) => String::from_utf8_lossy(&text).into_owned(),
        other => format!("{other:?}"),
    }
}

fn eval(node: &mut Node, script: &str) -> String {
    request(node, &["EVAL", script, "0"])
}

#[test]
fn old_entries_keep_their_results() {
    for (script, old, new) in [
        (
            "local s = '' for k in next, {d = 1, b = 1, a = 1, c = 1} do s = s .. k end return s",
            "abcd",
            "dcab",
        ),
        ("return tostring((pcall(next, {[{}] = 1, [{}] = 1})))", "false", "true"),
        ("return collectgarbage('count') > 0 and 1 or 0", "0", "1"),
        ("return redis.REDIS_VERSION", "7.2.4", "7.4.0"),
        ("return type(rawget(_G, 'server'))", "nil", "table"),
        ("return redis.pcall('LASTSAVE')", "ERR This Redis command is not allowed from script", "1700000000"),
        (
            "return redis.pcall('INFO', 'cluster')",
            "ERR This Redis command is not allowed from script",
            "# Cluster\r\ncluster_enabled:0\r\n",
        ),
    ] {
        assert_eq!(eval(&mut Node::at_level(OLD), script), old, "{script}");
        assert_eq!(eval(&mut Node::at_level(NEW), script), new, "{script}");
    }
}

#[test]
fn entries_of_runtime_v2_keep_their_results() {
    let not_allowed = "ERR This Redis command is not allowed from script";
    for (script, old, new) in [
        (
            "local s = '' for k in pairs({d = 1, b = 1, a = 1, c = 1}) do s = s .. k end return s",
            "dcab",
            "abcd",
        ),
        (
            "return tostring(10 ^ -5 == 1e-5) .. ' ' .. tostring(math.pow(10, -5) == 1e-5)",
            "false false",
            "true true",
        ),
        ("for i = 1, 1e3 do for _ in ipairs(KEYS) do end end return os.clock() * 1e8 + 0.5", "8014", "6008"),
        ("return redis.pcall('CLUSTER', 'keyslot', '{foo}bar')", not_allowed, "12182"),
        (
            "return redis.pcall('CLUSTER', 'KEYSLOT')",
            not_allowed,
            "ERR wrong number of arguments for 'cluster|keyslot' command",
        ),
        ("return redis.pcall('CLUSTER', 'NODES')", not_allowed, not_allowed),
        ("return redis.pcall('READONLY')", not_allowed, not_allowed),
    ] {
        assert_eq!(eval(&mut Node::at_level(NEW), script), old, "{script}");
        assert_eq!(eval(&mut Node::at_level(State::SCRIPT_RUNTIME_V3), script), new, "{script}");
    }
}

/// Runtime V1 charges nothing for the entries that `XPENDING` skips.
#[test]
fn scans_of_pending_entries_fit_the_budget_that_they_had_on_v1() {
    let script = "for i = 1, 100 do redis.call('XPENDING', 's', 'g', 'IDLE', 1e9, '-', '+', 1) end return 1";
    for (level, start) in [(NEW, "ERR Script aborted"), (State::SCRIPT_RUNTIME_V3, "1")] {
        let mut node = Node::at_level(level);
        eval(&mut node, "for i = 1, 5000 do redis.call('XADD', 's', '*', 'f', i) end");
        node.run("XGROUP CREATE s g 0");
        node.run("XREADGROUP GROUP g c STREAMS s >");
        node.run("CONFIG SET script-max-steps 8000");
        let reply = eval(&mut node, script);
        assert!(reply.starts_with(start), "{reply}");
    }
}

#[test]
fn old_entries_abort_where_they_did() {
    let script = "local s = ('x'):rep(1e6) for i = 1, 300 do redis.call('INCR', 'rounds') local t = s .. i end return 1";
    for (level, reply, rounds) in
        [(OLD, "ERR Script ended: it has used up its memory", "267"), (NEW, "1", "300")]
    {
        let mut node = Node::at_level(level);
        assert_eq!(eval(&mut node, script), reply);
        assert_eq!(request(&mut node, &["GET", "rounds"]), rounds);
    }
}

#[test]
fn info_shows_replicated_fields() {
    let mut node = Node::at_level(NEW);
    node.run("SET a 1 EX 100");
    let info = eval(&mut node, "redis.call('SET', 'b', 1) return redis.call('INFO')");
    for line in [
        "redis_version:7.4.0",
        "maxmemory_policy:noeviction",
        "role:master",
        "db0:keys=2,expires=1,avg_ttl=0",
    ] {
        assert!(info.contains(&format!("\n{line}\r\n")), "{line} in {info}");
    }
    let some = eval(&mut node, "return redis.call('INFO', 'KEYSPACE', 'cpu', 'cluster')");
    assert_eq!(
        some,
        "# Cluster\r\ncluster_enabled:0\r\n\r\n# Keyspace\r\ndb0:keys=2,expires=1,avg_ttl=0\r\n"
    );
    assert_eq!(eval(&mut node, "redis.call('INFO') return redis.call('INCR', 'b')"), "2");
}

/// A snapshot stores only the code of a library, and this code registers another function on each runtime.
#[test]
fn a_snapshot_restores_a_library_on_the_runtime_that_loaded_it() {
    let library = |name: &str| {
        format!(
            "#!lua name={name}\nredis.register_function('{name}' .. redis.REDIS_VERSION_NUM, function() return 1 end)"
        )
    };
    let mut node = Node::at_level(OLD);
    assert_eq!(request(&mut node, &["FUNCTION", "LOAD", &library("old")]), "old");
    node.state.feature_level = NEW;
    assert_eq!(request(&mut node, &["FUNCTION", "LOAD", &library("new")]), "new");
    // The first key is `d` on runtime V2.
    let ordered = |name: &str| {
        format!(
            "#!lua name={name}\nredis.register_function(next({{d = 1, b = 1, a = 1, c = 1}}), function() end)"
        )
    };
    assert_eq!(request(&mut node, &["FUNCTION", "LOAD", &ordered("v2")]), "v2");
    node.state.feature_level = State::SCRIPT_RUNTIME_V3;
    assert_eq!(request(&mut node, &["FUNCTION", "LOAD", &ordered("v3")]), "v3");
    let restored = State::decode(node.state.capture().encode()).expect("a valid snapshot");
    assert_eq!(restored.scripts, node.state.scripts);
    let names: Vec<_> = restored.scripts.libraries().map(|library| &*library.functions[0].name).collect();
    assert_eq!(names, ["new459776", "old459268", "d", "a"]);
}

/// Counts to 5 if the loop visits what it appends, and to 2 if not.
const WORKLIST: &str = "local t = {1} for i in pairs(t) do if i < 5 then t[i + 1] = 1 end end";

#[test]
fn entries_of_runtime_v3_skip_appended_items() {
    let script = format!("{WORKLIST} return #t");
    let levels = [State::SCRIPT_RUNTIME_V2, State::SCRIPT_RUNTIME_V3, State::SCRIPT_RUNTIME_V4];
    assert_eq!(levels.map(|level| eval(&mut Node::at_level(level), &script)), ["5", "2", "5"]);
}

#[test]
fn a_library_of_runtime_v3_keeps_its_functions_which_then_run_on_v4() {
    let library = |name: &str| {
        format!(
            "#!lua name={name}\n{WORKLIST}
             for i = 1, #t do redis.register_function('{name}' .. i, function() {WORKLIST} return #t end) end"
        )
    };
    let mut node = Node::at_level(State::SCRIPT_RUNTIME_V3);
    assert_eq!(request(&mut node, &["FUNCTION", "LOAD", &library("old")]), "old");
    assert_eq!(request(&mut node, &["FCALL", "old1", "0"]), "2");
    node.state.feature_level = State::SCRIPT_RUNTIME_V4;
    assert_eq!(request(&mut node, &["FCALL", "old1", "0"]), "5");
    assert_eq!(request(&mut node, &["FUNCTION", "LOAD", &library("new")]), "new");
    let restored = State::decode(node.state.capture().encode()).expect("a valid snapshot");
    assert_eq!(restored.scripts, node.state.scripts);
    let counts: Vec<_> = restored.scripts.libraries().map(|library| library.functions.len()).collect();
    assert_eq!(counts, [5, 2]);
}
