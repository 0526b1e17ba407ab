//! Scripts that are aborted have no effect on any node, and a long script closes no connection.

use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use quorate_resp::Value;
use quorate_testkit::{Client, Cluster, wait_until};

use crate::{QUORATE, call_line, start_cluster, wait_until_blocked};

fn set_budget(client: &mut Client, steps: u64) {
    wait_until("the feature level of the setting", || {
        call_line(client, &format!("CONFIG SET script-max-steps {steps}")).as_error().is_none()
    });
}

fn is_abort(reply: &Value) -> bool {
    reply.as_error().is_some_and(|text| text.starts_with(b"ERR Script aborted"))
}

#[test]
fn no_client_of_any_node_notices_an_aborted_script() {
    const SCRIPT: &str = "redis.call('SET', 'watched', 'new') redis.call('DEL', 'tracked') redis.call('INCR', 'n')
        redis.call('RPUSH', 'queue', 'rolled back') redis.call('PUBLISH', 'news', 'rolled back') while true do end";
    let cluster = start_cluster(3, &[]);
    let [mut writer, mut watcher, mut tracker, mut listener, mut blocked] =
        [0, 1, 1, 2, 2].map(|i| cluster.client(i));
    set_budget(&mut writer, 100_000);
    call_line(&mut writer, "MSET watched old tracked old");
    call_line(&mut writer, "CONFIG SET notify-keyspace-events KA");
    call_line(&mut watcher, "WATCH watched queue");
    for line in ["HELLO 3", "CLIENT TRACKING ON", "GET tracked"] {
        call_line(&mut tracker, line);
    }
    call_line(&mut listener, "PSUBSCRIBE *");
    blocked.send(&[&["BLPOP", "queue", "0"]]).expect("the request is sent");
    wait_until_blocked(&cluster, 2, 1);

    assert!(is_abort(&writer.call(&["EVAL", SCRIPT, "0"]).expect("a reply")));
    for request in [&["MULTI"][..], &["INCR", "n"], &["EVAL", SCRIPT, "0"], &["INCR", "n"]] {
        writer.call(request).expect("a reply");
    }
    let Value::Array(replies) = call_line(&mut writer, "EXEC") else { panic!("the transaction runs") };
    assert!(is_abort(&replies[1]), "{replies:?}");
    assert_eq!((replies[0].as_integer(), replies[2].as_integer()), (Some(1), Some(2)));

    for node in 0..3 {
        let values = call_line(&mut cluster.client(node), "MGET watched tracked n");
        let values: Vec<_> = values.as_array().expect("an array").iter().map(Value::as_str).collect();
        assert_eq!(values, [Some("old"), Some("old"), Some("2")], "node {node}");
    }
    // An invalidation would come before this reply.
    assert_eq!(call_line(&mut tracker, "GET tracked").as_str(), Some("old"));
    call_line(&mut watcher, "MULTI");
    call_line(&mut watcher, "PUBLISH news last");
    assert!(call_line(&mut watcher, "EXEC").as_array().is_some(), "the watched keys are unchanged");
    for expected in ["incrby", "incrby", "last"] {
        let message = listener.receive().expect("a message");
        assert_eq!(message.as_array().and_then(|parts| parts[3].as_str()), Some(expected));
    }
    call_line(&mut writer, "RPUSH queue job");
    let popped = blocked.receive().expect("a reply");
    assert_eq!(popped.as_array().and_then(|parts| parts[1].as_str()), Some("job"));
}

/// The clients' observations while a script ran.
#[derive(Debug, Default)]
struct Seen {
    acknowledged: i64,
    longest_write: Duration,
    busy: usize,
}

/// Repeats a command until `is_over`, and fails if the connection is closed.
fn repeat(mut client: Client, name: &str, is_over: &AtomicBool, seen: &Mutex<Seen>) {
    while !is_over.load(Relaxed) {
        let sent = Instant::now();
        let reply = client.call(&[name, "n"]).expect("the connection stays open");
        let mut seen = seen.lock().expect("no client has failed");
        if let Some(text) = reply.as_error() {
            // The script may end between a request's timeout and its reply, which is then -CLUSTERDOWN.
            assert!(text.ends_with(b"the command was not executed"), "{}", text.escape_ascii());
            seen.busy += usize::from(text.starts_with(b"BUSY "));
        } else if name == "INCR" {
            seen.acknowledged += 1;
            seen.longest_write = seen.longest_write.max(sent.elapsed());
        }
    }
}

#[test]
fn clients_wait_or_get_busy_while_a_script_runs_longer_than_hold_max() {
    const HOLD: Duration = Duration::from_secs(3);
    let cluster =
        Cluster::start(QUORATE, 3, &["--heartbeat", "100ms", "--election", "800ms", "--hold-max", "3s"]);
    let (mut runner, mut steps, seen) = (cluster.client(0), 5_000_000, Mutex::new(Seen::default()));
    // The budget grows until the script is long enough on this machine.
    loop {
        set_budget(&mut runner, steps);
        let is_over = AtomicBool::new(false);
        let (reply, took) = std::thread::scope(|scope| {
            for (node, name) in
                (1..3).flat_map(|node| ["INCR", "INCR", "INCR", "GET"].map(|name| (node, name)))
            {
                let (client, is_over, seen) = (cluster.client(node), &is_over, &seen);
                scope.spawn(move || repeat(client, name, is_over, seen));
            }
            let began = Instant::now();
            let reply = runner.call(&["EVAL", "redis.call('INCR', 'n') while true do end", "0"]);
            is_over.store(true, Relaxed);
            (reply.expect("the connection stays open"), began.elapsed())
        });
        assert!(is_abort(&reply), "{reply:?}");
        let seen = seen.lock().expect("no client has failed");
        assert_eq!(
            runner.integer(&["INCRBY", "n", "0"]),
            seen.acknowledged,
            "only acknowledged writes take effect"
        );
        if seen.busy > 0 && seen.longest_write > HOLD {
            return;
        }
        assert!(took < HOLD * 4, "{seen:?} in {took:?}");
        steps = (steps as f64 * (HOLD * 3 / 2).div_duration_f64(took).clamp(1.3, 30.0)) as u64;
    }
}
