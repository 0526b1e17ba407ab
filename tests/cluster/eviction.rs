//! Eviction in a cluster: all nodes evict the same keys, and a read through any node counts as an access.

use quorate_resp::Value;
use quorate_testkit::{Cluster, wait_until};

use crate::{call_ok, error_text, info_number, start_cluster, wait_for};

/// The memory usage of an empty state.
const BASE_BYTES: i64 = 1 << 20;
const LIMIT_BYTES: i64 = BASE_BYTES + 100_000;

fn info(cluster: &Cluster, node: usize, name: &str) -> i64 {
    info_number(&mut cluster.client(node), name)
}

#[test]
fn keys_that_are_read_through_a_follower_stay_at_the_memory_limit() {
    let cluster = start_cluster(3, &[]);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut writer = cluster.client(leader);
    let mut reader = cluster.client(follower);
    let limit = LIMIT_BYTES.to_string();
    let settings = ["CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", &limit];
    call_ok(&mut writer, &settings);
    call_ok(&mut writer, &["CONFIG", "SET", "maxmemory-samples", "10"]);
    let value = "x".repeat(4000);
    call_ok(&mut writer, &["SET", "hot", &value]);
    // Two dozen values fit. Without the reads, "hot" would be among the first to be evicted.
    let mut n = 0;
    for _round in 0..12 {
        for _ in 0..4 {
            call_ok(&mut writer, &["SET", &format!("cold:{n}"), &value]);
            n += 1;
        }
        assert_eq!(reader.text(&["GET", "hot"]).as_deref(), Some(&*value), "after {n} keys");
        // Access times have a resolution of one second.
        let newest = format!("cold:{}", n - 1);
        let mut idle = || writer.call(&["OBJECT", "IDLETIME", &newest]).ok();
        wait_for("a second has passed", || {
            idle().filter(|idle| matches!(idle, Value::Integer(1..))).map(drop)
        });
    }
    for node in 0..3 {
        let used = info(&cluster, node, "used_memory");
        assert!(used <= LIMIT_BYTES, "node {node} uses {used} B");
        assert_eq!(used, info(&cluster, leader, "used_memory"));
    }
    let keys = |node: usize| match cluster.client(node).call(&["KEYS", "*"]) {
        Ok(Value::Array(keys)) => keys,
        other => panic!("{other:?}"),
    };
    assert_eq!(keys(follower), keys(leader));
    assert!(info(&cluster, follower, "evicted_keys") as usize + keys(leader).len() > n);
}

/// Returns the idle time that eviction uses. A script that writes sees only the reads that are logged.
fn logged_idle_seconds(cluster: &Cluster, key: &str) -> i64 {
    let script = "redis.call('INCR', 'count') return redis.call(unpack(ARGV))";
    cluster.client(0).integer(&["EVAL", script, "0", "OBJECT", "IDLETIME", key])
}

/// Creates a set that has been idle for this long.
fn restore_set(cluster: &Cluster, keys: impl Iterator<Item = String>, idle_seconds: u32) {
    let script = "redis.call('SADD', 'model', 'member') local payload = redis.call('DUMP', 'model')
        for i = 2, #ARGV do redis.call('RESTORE', ARGV[i], 0, payload, 'IDLETIME', ARGV[1]) end
        return redis.call('DEL', 'model')";
    let args: Vec<String> =
        ["EVAL", script, "0", &idle_seconds.to_string()].map(str::to_owned).into_iter().chain(keys).collect();
    assert_eq!(cluster.client(0).call_bytes(&args).ok(), Some(Value::Integer(1)));
}

#[test]
fn every_lookup_is_an_access_unless_it_only_inspects_the_key() {
    let cluster = start_cluster(3, &[]);
    let mut client = cluster.client(cluster.follower());
    call_ok(&mut client, &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    let (inspected, used) = (["typed", "untouched"], ["read", "no-op", "source", "script", "queued"]);
    restore_set(&cluster, inspected.iter().chain(&used).map(|key| (*key).to_owned()), 1000);
    let script = "redis.call('INCR', 'count') return redis.call('SCARD', 'script')";
    for request in [
        &["TYPE", "typed"][..],
        &["CLIENT", "NO-TOUCH", "ON"],
        &["SCARD", "untouched"],
        &["CLIENT", "NO-TOUCH", "OFF"],
        &["SISMEMBER", "read", "member"],
        &["SADD", "no-op", "member"],
        &["SUNIONSTORE", "result", "source"],
        &["EVAL", script, "0"],
        &["MULTI"],
        &["INCR", "count"],
        &["SCARD", "queued"],
        &["EXEC"],
    ] {
        assert!(client.call(request).is_ok_and(|reply| reply.as_error().is_none()), "{request:?}");
    }
    for key in used {
        wait_until(key, || logged_idle_seconds(&cluster, key) < 1000);
    }
    assert!(inspected.iter().all(|key| logged_idle_seconds(&cluster, key) >= 1000));
}

#[test]
fn a_policy_that_is_set_later_knows_the_earlier_reads() {
    let cluster = start_cluster(3, &[]);
    let hot = || (0..50).map(|n| format!("hot:{n}"));
    restore_set(&cluster, hot(), 2000);
    restore_set(&cluster, (0..2000).map(|n| format!("cold:{n}")), 1000);
    let mut client = cluster.client(cluster.leader());
    let used = info(&cluster, cluster.leader(), "used_memory");
    let logged = crate::reported(&cluster, cluster.leader(), "last_log");
    for key in hot() {
        assert_eq!(client.call(&["SCARD", &key]).ok(), Some(Value::Integer(1)));
    }
    assert_eq!(
        crate::reported(&cluster, cluster.leader(), "last_log"),
        logged,
        "reads are not logged without a policy"
    );
    let limit = BASE_BYTES + (used - BASE_BYTES) / 2;
    call_ok(
        &mut client,
        &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", &limit.to_string()],
    );
    wait_until("eviction", || info(&cluster, 0, "used_memory") <= limit);
    let exists: Vec<String> = ["EXISTS".to_owned()].into_iter().chain(hot()).collect();
    assert_eq!(client.call_bytes(&exists).ok(), Some(Value::Integer(50)));
}

#[test]
fn writes_are_rejected_on_every_node_without_an_eviction_policy() {
    let cluster = start_cluster(3, &[]);
    let mut writer = cluster.client(cluster.follower());
    let limit = (BASE_BYTES + 20_000).to_string();
    call_ok(&mut writer, &["CONFIG", "SET", "maxmemory", &limit]);
    let value = "x".repeat(1000);
    let mut n = 0;
    let rejection = wait_for("the limit is reached", || {
        n += 1;
        error_text(&writer.call(&["SET", &format!("key:{n}"), &value]).ok()?)
    });
    assert_eq!(rejection, "OOM command not allowed when used memory > 'maxmemory'.");
    assert!((15..25).contains(&n), "{n} values of 1000 B came to 20000 B");
    for node in 0..3 {
        wait_for("every node rejects writes", || {
            error_text(&cluster.client(node).call(&["SADD", "set", "member"]).ok()?)
                .filter(|text| text.starts_with("OOM "))
        });
        assert_eq!(cluster.client(node).text(&["GET", "key:1"]).as_deref(), Some(&*value), "reads continue");
    }
    // With an eviction policy, writes succeed again.
    call_ok(&mut writer, &["CONFIG", "SET", "maxmemory-policy", "allkeys-random"]);
    let taken = || writer.text(&["SET", "one more", &value]).filter(|reply| reply == "OK");
    wait_for("a write succeeds", taken);
}
