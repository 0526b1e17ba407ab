//! `OBJECT IDLETIME` counts the reads of all nodes, although they are not in the log.

use quorate_testkit::{Client, Cluster, wait_until};

use crate::{call, call_line, get, reported, run_at, set, start_cluster};

const IDLE_SECONDS: i64 = 6;

fn idle(client: &mut Client, key: &str) -> i64 {
    client.integer(&["OBJECT", "IDLETIME", key])
}

/// Starts a cluster whose keys have not been used for [`IDLE_SECONDS`].
fn cluster_with_idle_keys(keys: &[&str]) -> Cluster {
    let cluster = start_cluster(3, &[]);
    keys.iter().for_each(|key| set(&cluster, 0, key, "value"));
    let mut client = cluster.client(0);
    wait_until("the keys are idle", || keys.iter().all(|key| idle(&mut client, key) >= IDLE_SECONDS));
    cluster
}

/// Reads a key through one node, and asserts that `query` then finds it no more idle than it can be.
#[track_caller]
fn assert_read_counts(cluster: &Cluster, key: &str, query: impl FnOnce() -> i64) {
    let began = std::time::Instant::now();
    get(cluster, 1, key);
    let seconds = query();
    assert!(seconds <= began.elapsed().as_secs() as i64 + 1, "{key} has been idle for {seconds} s");
}

#[test]
fn a_read_counts_on_every_node_and_only_a_script_that_can_write_logs_it() {
    let cluster = cluster_with_idle_keys(&[
        "plain",
        "queued",
        "selected",
        "read-only",
        "undeclared",
        "eval",
        "stored",
        "unused",
    ]);
    let mut job = cluster.client(2);
    let written = reported(&cluster, 0, "last_log");
    assert_read_counts(&cluster, "plain", || idle(&mut job, "plain"));
    assert_read_counts(&cluster, "queued", || {
        ["MULTI", "OBJECT IDLETIME queued"].iter().for_each(|line| drop(call_line(&mut job, line)));
        call_line(&mut job, "EXEC").as_array().unwrap()[0].as_integer().unwrap()
    });
    assert_read_counts(&cluster, "selected", || {
        let lines = ["SELECT 1", "MULTI", "SELECT 0", "OBJECT IDLETIME selected"];
        lines.iter().for_each(|line| drop(call_line(&mut job, line)));
        call_line(&mut job, "EXEC").as_array().unwrap()[1].as_integer().unwrap()
    });
    let script = "return redis.call('OBJECT', 'IDLETIME', KEYS[1])";
    assert_read_counts(&cluster, "read-only", || job.integer(&["EVAL_RO", script, "1", "read-only"]));
    assert!(idle(&mut job, "unused") >= IDLE_SECONDS);
    assert_eq!(reported(&cluster, 0, "last_log"), written);

    let writing = "redis.call('INCR', 'runs') return redis.call('OBJECT', 'IDLETIME', KEYS[1])";
    assert_read_counts(&cluster, "eval", || job.integer(&["EVAL", writing, "1", "eval"]));
    let sha = call(&mut job, &["SCRIPT", "LOAD", writing]).as_str().unwrap().to_owned();
    assert_read_counts(&cluster, "stored", || job.integer(&["EVALSHA", &sha, "1", "stored"]));
    assert!(job.integer(&["EVALSHA", &sha, "1", "unused"]) >= IDLE_SECONDS);
    let undeclared = writing.replace("KEYS[1]", "ARGV[1]");
    assert_read_counts(&cluster, "undeclared", || job.integer(&["EVAL", &undeclared, "0", "undeclared"]));
}

#[test]
fn only_the_functions_that_reach_the_command_make_nodes_log_their_reads() {
    let cluster = cluster_with_idle_keys(&["key"]);
    let library = "#!lua name=app
        local function idle(key) return redis.call('OBJECT', 'IDLETIME', key) end
        redis.register_function('sweep', function(_, args) redis.call('INCR', 'runs') return idle(args[1]) end)
        redis.register_function{function_name='ping', callback=function() return 1 end, flags={'no-writes'}}";
    let mut job = cluster.client(2);
    call(&mut job, &["FUNCTION", "LOAD", library]);
    get(&cluster, 0, "missing");
    let written = reported(&cluster, 0, "last_log");
    assert_read_counts(&cluster, "key", || {
        assert_eq!(job.integer(&["FCALL_RO", "ping", "0"]), 1);
        assert_eq!(reported(&cluster, 0, "last_log"), written);
        job.integer(&["FCALL", "sweep", "0", "key"])
    });
}

#[test]
fn the_reads_of_a_node_that_is_down_or_has_restarted_still_count() {
    let mut cluster = cluster_with_idle_keys(&["key"]);
    let (mut job, began) = (cluster.client(0), std::time::Instant::now());
    get(&cluster, 1, "key");
    cluster.kill(1);
    // The node's last ping may have preceded the read.
    assert!(idle(&mut job, "key") <= began.elapsed().as_secs() as i64 + 3);
    cluster.start_node(1);
    for node in [0, 1] {
        assert!(idle(&mut cluster.client(node), "key") <= began.elapsed().as_secs() as i64 + 1);
    }

    let writing = "redis.call('INCR', 'runs') return redis.call('OBJECT', 'IDLETIME', KEYS[1])";
    assert!(job.integer(&["EVAL", writing, "1", "key"]) <= began.elapsed().as_secs() as i64 + 1);

    // A key that is newer than the restart has its own idle time.
    let payload = call(&mut job, &["DUMP", "key"]).as_bytes().unwrap().to_vec();
    job.call_bytes(&[b"RESTORE".as_slice(), b"copy", b"0", &payload, b"IDLETIME", b"1000"]).unwrap();
    wait_until("all nodes reply", || idle(&mut job, "copy") >= 1000);
}

#[test]
fn the_reads_of_a_removed_node_still_count() {
    let cluster = cluster_with_idle_keys(&["key"]);
    assert_read_counts(&cluster, "key", || {
        run_at(&cluster, 0, &["cluster", "remove", "2", "--force"]).success();
        idle(&mut cluster.client(0), "key")
    });
}
