//! Direct reads show nothing that the general path does not. A node in the read mode `index` has only that path.

use std::assert_matches;
use std::time::{Duration, Instant};

use quorate_resp::Value;
use quorate_testkit::{Client, Cluster};

use crate::{call, call_line, call_ok, sample, start_cluster, wait_for};

/// Each line is a pipeline.
const SCRIPT: &[&str] = &[
    "SET s text, HSET h f 1, RPUSH l a b, SADD t m, ZADD z 1.5 m, XADD x 1-1 f v, SET e v EX 1000",
    "GET s, GET missing, get s, HGETALL h, LRANGE l 0 -1, SMEMBERS t, ZSCORE z m, XLEN x, EXISTS s e missing",
    "PING, PING a, ECHO b, PING a b, GET s",
    "GET h, GET, LINDEX l x, NOSUCH s, GET s",
    "GET s, SET s new, GET s, PING",
    "MGET s s s s s s s s s s s s s s s s s s s s, STRLEN s",
    "SELECT 1, GET s",
    "GET s",
    "SELECT 0, HELLO 3",
    "HGETALL h, GET missing, ZSCORE z m",
    "MULTI",
    "GET s, PING",
    "EXEC",
    "SETRANGE big 100000 x",
    "GET big, GET big, GET s",
    "ACL SETUSER app on nopass ~s +get +auth, AUTH app any",
    "GET s, GET e, GET s",
    "HGET h f",
    "PING",
    "AUTH default any",
    "GET s",
];

fn with_lease(mode: &str) -> (Cluster, Client) {
    let cluster = start_cluster(1, &["--read-mode", mode]);
    let mut client = cluster.client(0);
    wait_for("a read needs no read index", || {
        call(&mut client, &["GET", "missing"]);
        (mode != "lease" || sample(&cluster, 0, "quorate_lease_reads_local_total")? > 0.0).then_some(())
    });
    (cluster, client)
}

/// Returns the replies to the script, the statistics without their times, and the slow log.
fn observe(mode: &str, slowlog_micros: &str) -> (Vec<Value>, Vec<String>, Vec<Value>) {
    let (_cluster, mut client) = with_lease(mode);
    call_ok(&mut client, &["CONFIG", "SET", "slowlog-log-slower-than", slowlog_micros]);
    call_ok(&mut client, &["CONFIG", "RESETSTAT"]);
    call_ok(&mut client, &["SLOWLOG", "RESET"]);
    let mut replies = Vec::new();
    for line in SCRIPT {
        let pipeline = Vec::from_iter(line.split(", ").map(|request| Vec::from_iter(request.split(' '))));
        client.send(&Vec::from_iter(pipeline.iter().map(Vec::as_slice))).unwrap();
        for request in pipeline {
            let reply = client.receive().unwrap();
            replies.extend((request[0] != "HELLO").then_some(reply));
        }
    }
    let info = call(&mut client, &["INFO", "stats", "commandstats", "errorstats"]);
    let counted = ["cmdstat_", "errorstat_", "keyspace_", "total_commands", "total_error", "total_net_input"];
    let lines =
        info.as_str().unwrap().lines().filter(|line| counted.iter().any(|start| line.starts_with(start)));
    let stats = lines.map(|line| line.split(',').filter(|field| !field.starts_with("usec")).collect());
    let Value::Array(slow) = call(&mut client, &["SLOWLOG", "GET", "-1"]) else { panic!("no slow log") };
    let arguments =
        |entry: &Value| if let Value::Array(fields) = entry { fields[3].clone() } else { Value::Null };
    let mut slow = Vec::from_iter(slow.iter().map(arguments));
    // The general path logs a pipeline's `PING` before its reads.
    slow.sort_by_key(|arguments| format!("{arguments:?}"));
    (replies, stats.collect(), slow)
}

#[test]
fn replies_statistics_and_the_slow_log_are_the_same_in_every_read_mode() {
    for slowlog_micros in ["0", "-1"] {
        let general = observe("index", slowlog_micros);
        assert!(general.1.len() > 20 && (general.2.len() > 30) == (slowlog_micros == "0"), "{general:?}");
        for mode in ["lease", "local"] {
            assert_eq!(observe(mode, slowlog_micros), general, "{mode}");
        }
    }
}

#[test]
fn features_that_begin_on_another_connection_apply_to_the_next_read() {
    let (cluster, mut reader) = with_lease("lease");
    let mut other = cluster.client(0);
    call_ok(&mut other, &["MONITOR"]);
    call(&mut reader, &["GET", "watched"]);
    assert!(other.receive().unwrap().as_str().unwrap().ends_with(r#""GET" "watched""#));

    let mut other = cluster.client(0);
    call_ok(&mut other, &["ACL", "SETUSER", "default", "-get"]);
    assert!(call(&mut reader, &["GET", "k"]).as_error().unwrap().starts_with(b"NOPERM"));
}

#[test]
fn a_read_waits_for_a_pause_and_is_tracked() {
    let (cluster, mut reader) = with_lease("lease");
    let mut other = cluster.client(0);
    let paused = Instant::now();
    call_ok(&mut other, &["CLIENT", "PAUSE", "300", "ALL"]);
    call(&mut reader, &["GET", "k"]);
    assert!(paused.elapsed() >= Duration::from_millis(300));

    call_line(&mut reader, "HELLO 3");
    call_ok(&mut reader, &["CLIENT", "TRACKING", "on"]);
    call(&mut reader, &["GET", "k"]);
    call_ok(&mut other, &["SET", "k", "v"]);
    assert_matches!(reader.receive().unwrap(), Value::Push(parts) if parts[0].as_str() == Some("invalidate"));
}

#[test]
fn a_key_is_gone_as_soon_as_its_ttl_has_passed() {
    let (_cluster, mut client) = with_lease("lease");
    for ttl in 5..25 {
        call_ok(&mut client, &["SET", "k", "v", "PX", &ttl.to_string()]);
        let due = Instant::now() + Duration::from_millis(ttl + 2);
        while Instant::now() < due {
            call(&mut client, &["GET", "other"]);
        }
        assert_eq!(client.text(&["GET", "k"]), None, "{ttl} ms");
    }
}

#[test]
fn a_client_that_reads_late_gets_every_reply_in_order() {
    let (_cluster, mut client) = with_lease("lease");
    let value = "v".repeat(10_000);
    call_ok(&mut client, &["SET", "k", &value]);
    // One request at a time, so that the socket fills up in the middle of a small reply.
    for number in 0..1500 {
        client.send(&[&["GET", "k"], &["ECHO", &number.to_string()]]).unwrap();
    }
    for number in 0..1500 {
        assert_eq!(client.receive().unwrap().as_str(), Some(&*value));
        assert_eq!(client.receive().unwrap().as_str(), Some(&*number.to_string()));
    }
}
