//! A script pays for the work that a command does, not for the size of the key.

use std::collections::BTreeSet;

use quorate_commands::{Args, Flag, Route, State, Work, all_commands, resolve};

use crate::node::Node;

/// A few times what a script with one small command takes.
const BUDGET: &str = "2500";

/// Calls on large keys that do little. `tiny` is a set and `ztiny` a sorted set of one member.
const CHEAP: &str = "
    BITCOUNT string 0 9 | BITPOS string 0 | BITPOS string 1 0 9 | BITOP NOT string short | SETBIT string 1 1
    BITFIELD string SET u8 0 1 | APPEND string x | SETRANGE string 5 x | GETRANGE string 0 9 | SUBSTR string 0 9
    DELEX string IFEQ x | DIGEST short | LCS short short | DUMP short | STRLEN string
    LINDEX list 50000 | LSET list 50000 x | LINSERT list BEFORE e1 x | LPOS list e1 | LPOS list e99999 RANK -1
    LPOS list none MAXLEN 50 | LREM list 1 e1 | LREM list -1 e99998 | LREM list 2 twice | LTRIM list 1 -2 | LTRIM list 1 0
    LRANGE list 50000 50003 | LPOP list 2 | RPOP list 2 | LMPOP 1 list LEFT | BLMPOP 0 1 list LEFT | LMOVE list list LEFT RIGHT
    SORT list BY nosort LIMIT 0 3 | SORT_RO list BY nosort LIMIT 0 3 | SORT tiny ALPHA STORE list
    HSCAN hash 0 COUNT 2 | HRANDFIELD hash 2 | HGET hash e1 | HDEL hash e1
    SSCAN set 0 COUNT 2 | SPOP set 2 | SRANDMEMBER set 2 | SINTER set tiny | SINTERSTORE set set tiny | SDIFF tiny set
    SINTERCARD 2 set set LIMIT 3 | SDIFFSTORE set tiny set | SUNIONSTORE set tiny | SUNION tiny
    ZSCAN zset 0 COUNT 2 | ZPOPMIN zset 2 | ZPOPMAX zset 2 | ZMPOP 1 zset MIN | BZMPOP 0 1 zset MIN | ZRANDMEMBER zset 2
    ZRANGE zset 0 2 | ZREVRANGE zset 0 2 | ZRANGEBYSCORE zset -inf +inf LIMIT 9000 2 | ZRANGEBYLEX zset - + LIMIT 9000 2
    ZREVRANGEBYSCORE zset +inf -inf LIMIT 9000 2 | ZREVRANGEBYLEX zset + - LIMIT 9000 2 | ZCOUNT zset -inf +inf
    ZRANGESTORE zset zset 0 2 | ZREMRANGEBYRANK zset 0 2 | ZREMRANGEBYRANK zset 0 -1 | ZREMRANGEBYSCORE zset 1 2
    ZREMRANGEBYLEX zset [e1 [e10 | ZINTER 2 zset ztiny | ZINTERSTORE zset 2 zset ztiny | ZINTERCARD 2 zset zset LIMIT 3
    ZDIFF 2 ztiny zset | ZDIFFSTORE zset 2 ztiny zset | ZUNIONSTORE zset 1 ztiny | ZUNION 1 ztiny
    GEOSEARCH zset FROMLONLAT 9 9 BYRADIUS 1 km | GEOSEARCHSTORE zset zset FROMLONLAT 9 9 BYRADIUS 1 km
    GEORADIUS zset 9 9 1 km | GEORADIUS_RO zset 9 9 1 km | GEORADIUSBYMEMBER zset e1 1 km COUNT 1 ANY
    GEORADIUSBYMEMBER_RO zset e1 1 km COUNT 1 ANY
    XADD stream MAXLEN 4999 * f v | XTRIM stream MAXLEN 4990 | XRANGE stream - + COUNT 1 | XREVRANGE stream + - COUNT 1
    XREAD COUNT 1 STREAMS stream 0 | XREADGROUP GROUP g c COUNT 1 STREAMS stream 0 | XREADGROUP GROUP g c STREAMS stream >
    XPENDING stream g - + 1 | XAUTOCLAIM stream g other 0 0 COUNT 1 | XGROUP DELCONSUMER stream g none
    XINFO STREAM stream | XINFO GROUPS stream | XINFO CONSUMERS stream g
    DEL string list hash set zset stream | UNLINK string list hash set zset stream | RENAME list hash | COPY short list REPLACE
    SCAN 0 COUNT 2 | PFCOUNT none | PFMERGE none | RESTORE list 0 invalid REPLACE | RESTORE-ASKING list 0 invalid REPLACE";

/// Calls that pass over much, most of them with a short reply.
const EXPENSIVE: &str = "
    BITCOUNT string | BITPOS string 1 | BITOP NOT string string | SETBIT short 99999999 1 | BITFIELD short SET u8 99999999 1
    SETRANGE short 9999999 x | GETRANGE string 0 -1 | SUBSTR string 0 -1 | DELEX string IFDEQ 0123456789abcdef
    SET string x IFDEQ 0123456789abcdef | DIGEST string | LCS string string LEN | DUMP list | COPY string string:template REPLACE
    LINSERT list BEFORE none x | LPOS list none | LPOS list e99999 | LREM list 0 e1 | LREM list 1 none | LREM list 3 twice
    LREM list -1 e1 | LTRIM list 0 0 | LRANGE list 0 -1 | LPOP list 999 | RPOP list 999 | LMPOP 1 list LEFT COUNT 999
    BLMPOP 0 1 list LEFT COUNT 999 | SORT set ALPHA LIMIT 0 1 | SORT_RO set ALPHA LIMIT 0 1
    HSCAN hash 0 COUNT 9999 MATCH none | HRANDFIELD hash 999 | HGETALL hash | HKEYS hash | HVALS hash
    SSCAN set 0 COUNT 9999 MATCH none | SPOP set 999 | SRANDMEMBER set 999 | SMEMBERS set | SINTER set set
    SINTERSTORE set set set | SINTERCARD 2 set set | SDIFF set set:template | SDIFFSTORE set set set:template
    SUNION set tiny | SUNIONSTORE set set
    ZSCAN zset 0 COUNT 9999 MATCH none | ZPOPMIN zset 999 | ZPOPMAX zset 999 | ZMPOP 1 zset MIN COUNT 999
    BZMPOP 0 1 zset MIN COUNT 999 | ZRANDMEMBER zset 999 | ZRANGE zset 0 -1 | ZREVRANGE zset 0 -1
    ZRANGEBYSCORE zset -inf +inf | ZREVRANGEBYSCORE zset +inf -inf | ZRANGEBYLEX zset - + | ZREVRANGEBYLEX zset + -
    ZRANGESTORE zset zset 0 -1 | ZREMRANGEBYRANK zset 1 -1 | ZREMRANGEBYSCORE zset 0 0 | ZREMRANGEBYLEX zset (e1 +
    ZINTER 2 zset zset | ZINTERSTORE zset 2 zset zset | ZINTERCARD 2 zset zset | ZDIFF 2 zset zset
    ZDIFFSTORE zset 2 zset zset | ZUNION 1 zset | ZUNIONSTORE zset 1 zset
    GEOSEARCH zset FROMMEMBER e1 BYRADIUS 1 km COUNT 1 | GEOSEARCHSTORE zset zset FROMMEMBER e1 BYRADIUS 1 km COUNT 1
    GEORADIUS zset -179.99 -85.05 9 km COUNT 1 | GEORADIUS_RO zset -179.99 -85.05 9 km COUNT 1
    GEORADIUSBYMEMBER zset e1 1 km COUNT 1 | GEORADIUSBYMEMBER_RO zset e1 1 km COUNT 1
    XADD stream DELREF MAXLEN 1 * f v | XTRIM stream MAXLEN 0 ACKED | XRANGE stream - + | XREVRANGE stream + -
    XREAD STREAMS stream 0 | XREADGROUP GROUP g c CLAIM 99999 STREAMS stream > | XPENDING stream g IDLE 99999 - + 1
    XAUTOCLAIM stream g other 99999 0 COUNT 999 | XGROUP DELCONSUMER stream g c | XINFO STREAM stream FULL COUNT 0
    KEYS none | SCAN 0 COUNT 9999 MATCH none | PFSELFTEST | PFDEBUG ENCODING none";

fn lines(table: &'static str) -> impl Iterator<Item = &'static str> {
    table.split(['|', '\n']).map(str::trim).filter(|line| !line.is_empty())
}

fn with_large_keys() -> Node {
    let mut node = Node::new();
    let mut fill = |command: &str, count: usize, element: fn(usize) -> String| {
        let elements: Vec<String> = (0..count).map(element).collect();
        assert!(node.run(&format!("{command} {}", elements.join(" "))).as_error().is_none(), "{command}");
    };
    fill("RPUSH list:template twice twice", 100_000, |i| format!("e{i}"));
    fill("HSET hash:template", 10_000, |i| format!("e{i} v"));
    fill("SADD set:template", 10_000, |i| format!("e{i}"));
    fill("ZADD zset:template 1 last", 10_000, |i| format!("0 e{i}"));
    fill("MSET", 5000, |i| format!("key:{i} v"));
    node.run_all((1..=5000).map(|id| format!("XADD stream:template {id} f v")));
    for line in [
        "XGROUP CREATE stream:template g 0",
        "XREADGROUP GROUP g c STREAMS stream:template >",
        "SETBIT string:template 16000000 1",
        "SET short:template x",
        "SADD tiny e1",
        "ZADD ztiny 1 e1",
        &format!("CONFIG SET script-max-steps {BUDGET}"),
    ] {
        assert!(node.run(line).as_error().is_none(), "{line}");
    }
    node
}

/// Calls a command from a script, on fresh copies of the large keys; its error, if any.
fn call(node: &mut Node, line: &str) -> Option<String> {
    for key in ["string", "short", "list", "hash", "set", "zset", "stream"] {
        node.run(&format!("COPY {key}:template {key} REPLACE"));
    }
    let reply = node.run(&format!("EVAL redis.call(unpack(ARGV)) 0 {line}"));
    reply.as_error().map(|text| String::from_utf8_lossy(text).into_owned())
}

#[test]
fn cheap_calls_on_large_keys_fit_a_small_budget_and_expensive_ones_do_not() {
    let mut node = with_large_keys();
    let mut wrong = Vec::new();
    // Runtime V2 has no reserve, so the budget alone limits the charges.
    for level in [State::SCRIPT_RUNTIME_V3, State::SCRIPT_ROLLBACK] {
        node.state.feature_level = level;
        for line in lines(CHEAP) {
            let error = call(&mut node, line).filter(|error| !error.contains("DUMP payload"));
            wrong.extend(error.map(|error| format!("{line}, at level {level}: {error}")));
        }
    }
    for line in lines(EXPENSIVE) {
        let error = call(&mut node, line);
        if !error.as_ref().is_some_and(|error| error.contains("exceeded its budget")) {
            wrong.push(format!("{line} is within the budget: {error:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn every_command_whose_work_depends_on_the_data_has_a_case() {
    let name = |line: &str| {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        resolve(Args::new(&words)).expect("a command").full_name()
    };
    let covered: BTreeSet<String> = lines(CHEAP).chain(lines(EXPENSIVE)).map(name).collect();
    let all = all_commands();
    let missing: Vec<String> = all
        .filter(|command| matches!(command.route, Route::Read(_) | Route::Write(_)))
        .filter(|command| !command.flags.has(Flag::NoScript))
        .filter(|command| {
            command.cost.work != Work::Accounted || !command.is_bounded() && !command.keys.is_empty()
        })
        .map(|command| command.full_name())
        .filter(|name| !covered.contains(name))
        .collect();
    assert!(missing.is_empty(), "report their work with `Args::charge`, and add cases: {missing:?}");
}
