//! No command exhausts the memory of the nodes, or costs an election.

mod clients;
mod extremes;
mod pauses;

use std::assert_matches;
use std::time::Duration;

use quorate_resp::Value;
use quorate_testkit::{Client, Cluster, wait_until};

use crate::{
    call_line, info_number, path_text, prepare_cluster, reported, run_at, run_restore, start_cluster,
    wait_for, wait_until_info,
};

const MIB: u64 = 1 << 20;
/// The memory of a capped node. Its ceiling is 168 MiB, and 152 MiB for large allocations.
const CAP: (&str, u64) = ("256mb", 256 * MIB);
/// What a capped node may allocate after its start. The rest of the cap is for the idle process and its code.
const GROWTH_MAX: u64 = 190 * MIB;

/// A cluster of capped nodes, and the memory that each had allocated at its start.
struct Capped {
    cluster: Cluster,
    idle: Vec<u64>,
    /// The resident code of each node at its start. The kernel may reclaim some of it after a peak.
    code: Vec<u64>,
}

impl std::ops::Deref for Capped {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

fn capped(nodes: u32) -> Capped {
    let cluster = start_cluster(nodes, &["--process-memory-max", CAP.0]);
    let code: Vec<u64> = (0..cluster.nodes.len()).map(|node| cluster.file_memory_bytes(node)).collect();
    let idle = code.iter().enumerate().map(|(node, code)| cluster.peak_memory_bytes(node) - code).collect();
    Capped { cluster, idle, code }
}

/// Leaves out the code, whose size depends on the build profile.
fn assert_within_cap(cluster: &Capped, after: &str) {
    for (node, idle) in cluster.idle.iter().enumerate() {
        let peak = cluster.peak_memory_bytes(node) - cluster.file_memory_bytes(node).max(cluster.code[node]);
        let peak_max = CAP.1.min(idle + GROWTH_MAX);
        assert!(peak <= peak_max, "node {node} grew from {} to {} MiB after {after}", idle / MIB, peak / MIB);
    }
}

fn term(cluster: &Cluster) -> u64 {
    (0..cluster.nodes.len()).map(|node| reported(cluster, node, "term")).max().expect("a node")
}

fn is_oom(reply: &Value) -> bool {
    reply.as_error().is_some_and(|text| text.starts_with(b"OOM "))
}

/// Repeats a request while it is rejected for memory pressure. A node that has measured a short peak of its resident
/// memory reports pressure until its next measurement.
fn after_pressure(mut request: impl FnMut() -> Value) -> Value {
    let is_pressure = |text: &[u8]| String::from_utf8_lossy(text).contains("nearly out of memory");
    wait_for("the end of the memory pressure", || {
        Some(request()).filter(|reply| !reply.as_error().is_some_and(is_pressure))
    })
}

/// Call it on an empty cluster. Once there is data, the code of a debug build may be enough to lower the ceiling.
fn wait_for_full_ceiling(client: &mut Client) {
    wait_until_info(client, &format!("quorate_memory_ceiling:{}", 168 * MIB));
}

/// Returns whether a node accepts a string of this size, which is deleted again.
fn takes_string(client: &mut Client, mebibytes: u64) -> bool {
    let reply = after_pressure(|| call_line(client, &format!("SETRANGE probe {} x", mebibytes * MIB - 1)));
    assert!(is_oom(&reply) || reply.as_integer().is_some(), "{reply:?}");
    client.integer(&["DEL", "probe"]) == 1
}

/// Stores 90 MiB that are resident, of which 70 MiB are the string `large`.
fn fill(client: &mut Client) {
    call_line(client, &format!("SETRANGE zeros {} x", 70 * MIB - 1));
    assert_eq!(client.integer(&["BITOP", "NOT", "large", "zeros"]), 70 << 20);
    call_line(client, "DEL zeros");
    for key in 0..20 {
        after_pressure(|| call_line(client, &format!("SETRANGE filler{key} {} x", MIB - 1)));
    }
}

/// A payload for `RESTORE` of a few megabytes that unpacks to a string of 264 MB.
fn compressed_payload() -> Vec<u8> {
    const REFERENCES: u32 = 1_000_000;
    let packed = [&b"\x00x"[..], &b"\xe0\xff\x00".repeat(REFERENCES as usize)].concat();
    let lengths = [(packed.len() as u32).to_be_bytes(), (1 + 264 * REFERENCES).to_be_bytes()];
    let payload = [&b"\x00\xc3\x80"[..], &lengths[0], b"\x80", &lengths[1], &packed, b"\x0a\x00"].concat();
    [&payload[..], &quorate_commands::rdb::crc64(&payload).to_le_bytes()].concat()
}

#[test]
fn a_command_beyond_the_ceiling_is_rejected_without_effect() {
    let cluster = capped(3);
    let mut client = cluster.client(cluster.follower());
    wait_for_full_ceiling(&mut client);
    fill(&mut client);
    // The log's cache is full, as it is in any node that has served for a while.
    let value = "x".repeat(MIB as usize);
    (0..70).for_each(|_| drop(client.call(&["SET", "medium", &value]).expect("a reply")));
    call_line(&mut client, &format!("SETRANGE medium {} x", MIB - 1));
    call_line(&mut client, "SETRANGE short 9999 x");
    for (key, before) in [("SADD set", ""), ("HSET hash", "f "), ("ZADD zset", "1 ")] {
        call_line(&mut client, &format!("{key} {before}{}", "m".repeat(MIB as usize)));
    }
    call_line(&mut client, &format!("RPUSH names{}", " medium".repeat(400)));
    let keys = client.integer(&["DBSIZE"]);
    for line in [
        "SETBIT new 4000000000 1",
        "SETRANGE new 400000000 x",
        "BITFIELD new SET u8 #400000000 1",
        "BITOP NOT new large",
        "COPY large new",
        "GETDEL large",
        "DUMP large",
        "LCS short short",
        "SORT names BY nosort GET * STORE new",
        "SORT_RO names BY * ALPHA",
        "SRANDMEMBER set -400",
        "HRANDFIELD hash -400 WITHVALUES",
        "ZRANDMEMBER zset -400",
        &format!("MGET{}", " medium".repeat(400)),
    ] {
        let reply = call_line(&mut client, line);
        assert!(is_oom(&reply), "{line:.60}");
        assert_within_cap(&cluster, line);
    }
    let restored = client.call_bytes(&[&b"RESTORE"[..], b"new", b"0", &compressed_payload()]);
    assert!(is_oom(&restored.expect("a reply")));
    let large_request = client.call(&["SET", "new", &"x".repeat(24 * MIB as usize)]);
    assert!(is_oom(&large_request.expect("a reply")));
    assert_within_cap(&cluster, "large requests");
    for node in 0..3 {
        let mut client = cluster.client(node);
        assert_eq!((client.integer(&["DBSIZE"]), client.integer(&["STRLEN", "large"])), (keys, 70 << 20));
    }
    // A small change needs no second copy.
    assert_eq!(after_pressure(|| call_line(&mut client, "SETBIT large 0 0")).as_integer(), Some(1));
    assert_eq!(
        after_pressure(|| call_line(&mut client, "APPEND large x")).as_integer(),
        Some((70 << 20) + 1)
    );
    assert_within_cap(&cluster, "small changes");
}

#[test]
fn script_memory_counts_towards_the_ceiling() {
    let cluster = capped(3);
    let mut client = cluster.client(0);
    fill(&mut client);
    let keys = client.integer(&["DBSIZE"]);
    call_line(&mut client, &format!("SETRANGE medium {} x", MIB - 1));
    let many = "local s, t = string.rep('x', 2^20), {} for i = 1, 300 do t[i] = s end";
    for script in [
        "local t = {} for i = 1, 240 do t[i] = string.rep('x', 2^20) .. i end",
        "return #string.rep('x', 120 * 2^20)",
        "local t = {} for i = 1, 300 do t[i] = redis.call('GET', 'medium') .. i end",
        "for i = 1, 300 do redis.call('PUBLISH', 'channel', string.rep('x', 2^20)) end",
        "return redis.call('SETBIT', 'new', 4000000000, 1)",
        "local t = {} for i = 1, 20 do t[i] = string.rep(i % 10, 2^20) .. i end redis.call('SETRANGE', 'new', 60e6, 'x')",
        &format!("{many} return t"),
        &format!("{many} return #cjson.encode(t)"),
        &format!("{many} return #cmsgpack.pack(t)"),
        &format!("{many} return #table.concat(t)"),
        &format!("{many} redis.call('EXISTS', unpack(t))"),
        &format!("{many} return #string.gsub(s, '.+', string.rep('%0', 300))"),
    ] {
        let reply = client.call(&["EVAL", script, "0"]).expect("a reply");
        assert!(is_oom(&reply), "{script}");
        assert_within_cap(&cluster, script);
    }
    let ordinary =
        "local t = {} for i = 1, 100000 do t[i] = 'key:' .. i end return redis.call('INCRBY', 'n', #t)";
    let reply = after_pressure(|| client.call(&["EVAL", ordinary, "0"]).expect("a reply"));
    assert_eq!(reply.as_integer(), Some(100_000), "{reply:?}");
    for node in 0..3 {
        assert_eq!(cluster.client(node).integer(&["DBSIZE"]), keys + 2);
    }
    assert_within_cap(&cluster, "all scripts");
}

#[test]
fn commands_add_up_in_a_transaction() {
    // On a busy machine, a debug build takes ten seconds for each `BITOP`.
    const EXEC_TIMEOUT: Duration = Duration::from_secs(180);
    let cluster = capped(3);
    // Queued first: at the ceiling, a debug build also reports memory pressure, under which no command is queued.
    let mut reader = cluster.client(0);
    call_line(&mut reader, "MULTI");
    (0..300).for_each(|_| drop(call_line(&mut reader, "GET k0")));
    let mut client = cluster.client(0);
    let mut transaction = |lines: &[String]| {
        let reply = after_pressure(|| {
            call_line(&mut client, "MULTI");
            let queued: Vec<Value> = lines.iter().map(|line| call_line(&mut client, line)).collect();
            client.send(&[&["EXEC"]]).expect("the node reads");
            let reply = client.receive_within(EXEC_TIMEOUT).expect("a connection").expect("the node replies");
            queued.into_iter().find(|reply| reply.as_error().is_some()).unwrap_or(reply)
        });
        let Value::Array(replies) = reply else { panic!("the transaction did not run: {reply:?}") };
        replies.iter().filter(|reply| is_oom(reply)).count()
    };
    let replace = ["BITOP NOT large zeros", "DEL large"].repeat(4).into_iter().map(str::to_owned);
    let zeros = format!("SETRANGE zeros {} x", 70 * MIB - 1);
    let lines: Vec<String> = [zeros].into_iter().chain(replace).chain(["DEL zeros".to_owned()]).collect();
    assert_eq!(transaction(&lines), 0, "what was deleted is free at once");
    let fill: Vec<String> = (0..400).map(|key| format!("SETRANGE k{key} {} x", MIB - 1)).collect();
    let rejected = transaction(&fill);
    assert!((215..245).contains(&rejected), "{rejected} of 400");
    let reply = call_line(&mut reader, "EXEC");
    let Value::Array(replies) = reply else { panic!("the reads did not run: {reply:?}") };
    assert!(replies.iter().filter(|reply| is_oom(reply)).count() > 280);
    assert_within_cap(&cluster, "the transactions");
}

#[test]
fn memory_can_be_freed_at_the_ceiling() {
    let cluster = capped(3);
    let mut client = cluster.client(0);
    wait_for_full_ceiling(&mut client);
    call_line(&mut client, "MULTI");
    (0..400).for_each(|key| drop(call_line(&mut client, &format!("SETRANGE k{key} {} x", MIB - 1))));
    assert_matches!(call_line(&mut client, "EXEC"), Value::Array(_));

    assert!(is_oom(&call_line(&mut client, "SET small value")));
    assert_eq!(call_line(&mut client, "GETDEL k0").as_bytes().map(<[u8]>::len), Some(MIB as usize));
    assert_eq!(client.integer(&["EXPIRE", "k1", "100"]), 1);
    let script = "for i = 2, 99 do redis.call('DEL', 'k' .. i) end return 1";
    assert_eq!(client.integer(&["EVAL", script, "0"]), 1);
    wait_until("memory is free", || !is_oom(&call_line(&mut client, "SET small value")));
}

#[test]
fn the_ceiling_follows_the_smallest_voter_through_restarts_and_a_restore() {
    let mut cluster = prepare_cluster(3, &[]);
    cluster.add_args(2, &["--process-memory-max", "128mb"]);
    cluster.start_all();
    assert!(takes_string(&mut cluster.client(0), 24) && !takes_string(&mut cluster.client(0), 80));

    // The limit of a voter that is down still counts, also for nodes that start from a snapshot.
    cluster.kill(2);
    for node in 0..2 {
        let mut client = cluster.client(node);
        wait_until("a snapshot", || call_line(&mut client, "SAVE").as_error().is_none());
    }
    let file = cluster.dir().join("backup");
    run_at(&cluster, 0, &["backup", path_text(&file)]).success();
    cluster.kill_all();
    (0..2).for_each(|node| cluster.spawn(node));
    wait_until("two ready nodes", || {
        cluster.nodes[..2].iter().all(|node| node.get("/v1/node").is_ok_and(|report| report["ready"] == true))
    });
    assert!(!takes_string(&mut cluster.client(0), 80));

    cluster.add_args(2, &["--process-memory-max", CAP.0]);
    cluster.start_node(2);
    assert!(takes_string(&mut cluster.client(2), 80) && !takes_string(&mut cluster.client(2), 200));

    // The limits in the backup are those of other hosts.
    let mut restored = prepare_cluster(1, &["--process-memory-max", CAP.0]);
    run_restore(&restored, 0, &[path_text(&file)]).success();
    restored.start_node(0);
    assert!(takes_string(&mut restored.client(0), 80) && !takes_string(&mut restored.client(0), 200));
}

#[test]
fn bits_at_high_offsets_cost_no_election() {
    let cluster = start_cluster(3, &[]);
    let mut client = cluster.client(cluster.leader());
    let before = term(&cluster);
    call_line(&mut client, "MULTI");
    for line in [
        "SETBIT bits 4000000000 1",
        "BITFIELD fields SET u8 4000000000 1",
        "DEL bits fields",
        // The change of a copy copies the string.
        "SETBIT bits 1000000000 1",
        "COPY bits copy",
        "SETBIT copy 0 1",
    ] {
        call_line(&mut client, line);
    }
    let replies = call_line(&mut client, "EXEC");
    assert!(
        replies.as_array().is_some_and(|all| all.iter().all(|one| one.as_error().is_none())),
        "{replies:?}"
    );
    for node in 0..3 {
        cluster.client(node).integer(&["INCR", "applied"]);
    }
    assert_eq!(term(&cluster), before);
}

/// Otherwise a reload after `FLUSHALL` would be rejected, and a cache would evict its new keys.
#[test]
fn the_pages_of_deleted_data_do_not_lower_the_ceiling() {
    let cluster = capped(1);
    let mut client = cluster.client(0);
    wait_for_full_ceiling(&mut client);
    call_line(&mut client, &format!("SETRANGE zeros {} x", MIB - 1));
    let mebibytes = |client: &mut Client, name: &str| info_number(client, name) >> 20;
    // Enough to set the ceiling, but too little for memory pressure.
    let mut keys = 0;
    while cluster.peak_memory_bytes(0) < 195 * MIB && keys < 120 {
        after_pressure(|| call_line(&mut client, &format!("BITOP NOT key{keys} zeros")));
        keys += 1;
    }
    let data = mebibytes(&mut client, "used_memory");
    let half_released = (cluster.peak_memory_bytes(0) / MIB) as i64 - keys / 2;
    wait_until("a recent measurement", || mebibytes(&mut client, "used_memory_rss") > half_released);
    call_line(&mut client, "FLUSHALL");
    wait_until("the release of the pages", || {
        let ceiling = mebibytes(&mut client, "quorate_memory_ceiling");
        assert!(ceiling >= data, "a ceiling of {ceiling} MiB, after {data} MiB of data");
        mebibytes(&mut client, "used_memory_rss") < half_released
    });
}
