//! Transactions are atomic on all nodes and run exactly once, even while leaders are killed.

mod scripts;

use quorate_resp::Value;
use quorate_testkit::{Client, Cluster};

use crate::load::{Load, Reconnecting, Step, Worker};
use crate::{call, count, other_nodes, start_cluster};

#[test]
fn a_watch_on_one_node_sees_a_change_on_another() {
    let cluster = start_cluster(3, &[]);
    let mut clients: Vec<Client> = (0..3).map(|node| cluster.client(node)).collect();
    for watcher in 0..3 {
        for writer in 0..3 {
            let value = format!("{watcher}.{writer}");
            let changes: [(&[&str], bool); 8] = [
                (&["SET", "k", &value], true),
                (&["DEL", "k"], true),
                (&["DEL", "k"], false),
                (&["INCR", "other"], false),
                (&["PEXPIRE", "k", "100000"], false),
                (&["SET", "k", &value, "PX", "100000"], true),
                (&["FLUSHALL"], true),
                (&["FLUSHALL"], false),
            ];
            for (change, aborts) in changes {
                call(&mut clients[watcher], &["WATCH", "k"]);
                call(&mut clients[writer], change);
                call(&mut clients[watcher], &["MULTI"]);
                call(&mut clients[watcher], &["GET", "k"]);
                call(&mut clients[watcher], &["INCR", "ran"]);
                let reply = call(&mut clients[watcher], &["EXEC"]);
                assert_eq!(
                    reply == Value::Null,
                    aborts,
                    "{watcher} watches, {writer} does {change:?}: {reply:?}"
                );
            }
        }
    }
}

/// Optimistic locking loses no update: a counter without INCR, and accounts whose sum never changes.
#[test]
fn counting_by_watch_and_exec_on_all_nodes_is_exact_while_leaders_are_killed() {
    let mut cluster = start_cluster(3, &[]);
    let (steps, kills) = (count(600, 20_000), count(2, 10));
    let share = steps / kills;
    let mut counted = 0;
    for round in 0..kills {
        let leader = cluster.leader();
        let others = other_nodes(leader);
        let counters = Load::start((0..4).map(|worker| counter(&cluster, others[worker % 2])));
        let accounts = Load::start((0..4).map(|worker| transfer(&cluster, others[worker % 2], worker)));
        let audits = Load::start(others.iter().map(|node| audit(&cluster, *node)));
        counters.wait(share / 3);
        accounts.wait(10);
        cluster.kill(leader);
        counters.wait(2 * share / 3);
        cluster.start_node(leader);
        counters.wait(share);
        audits.wait_more(10);
        let (counters, accounts, audits) = (counters.stop(), accounts.stop(), audits.stop());
        for tally in [&counters, &accounts, &audits] {
            tally.assert_no_errors();
        }
        counted += counters.acknowledged;
        for node in 0..3 {
            let value = cluster.client(node).text(&["GET", "counter"]);
            assert_eq!(value, Some(counted.to_string()), "node {node} after {} kills", round + 1);
        }
    }
    println!("{counted} increments by WATCH and EXEC over {kills} kills");
}

/// A large transaction is one log entry, which every node must accept, store, and replay at its next start.
#[test]
fn a_large_transaction_is_accepted_on_any_node_and_is_durable() {
    const PAGES: usize = 50;
    let mut cluster = start_cluster(3, &[]);
    let page = "x".repeat(1_000_000);
    for node in 0..3 {
        let mut client = cluster.client(node);
        call(&mut client, &["MULTI"]);
        for number in 0..PAGES {
            let reply = call(&mut client, &["SET", &format!("{node}:{number}"), &page]);
            assert_eq!(reply, Value::Simple("QUEUED".into()));
        }
        let Value::Array(replies) = call(&mut client, &["EXEC"]) else { panic!("it runs") };
        assert_eq!(replies.len(), PAGES);
    }
    let follower = (cluster.leader() + 1) % 3;
    cluster.kill(follower);
    cluster.start_node(follower);
    let mut client = cluster.client(follower);
    assert_eq!(call(&mut client, &["DBSIZE"]), Value::Integer(3 * PAGES as i64));
    assert_eq!(call(&mut client, &["STRLEN", "2:49"]), Value::Integer(page.len() as i64));
}

/// Sends requests one after another. Returns the last reply, or the first failure as a step.
fn in_turn(line: &mut Reconnecting, requests: &[&[&str]]) -> Result<Value, Step> {
    let mut last = Value::Null;
    for request in requests {
        last = match line.call(request) {
            Ok(Value::Error(text)) => {
                return Err(Step::Rejected(String::from_utf8_lossy(&text).into_owned()));
            }
            Ok(reply) => reply,
            Err(error) => return Err(Step::Unknown(error.to_string())),
        };
    }
    Ok(last)
}

/// Returns a worker that increments a shared counter with `WATCH`, retrying on conflicts.
fn counter(cluster: &Cluster, node: usize) -> Worker {
    let mut line = Reconnecting::new(cluster, node);
    let mut step = move || loop {
        let value = match in_turn(&mut line, &[&["WATCH", "counter"], &["GET", "counter"]])? {
            Value::Bulk(bytes) => String::from_utf8_lossy(&bytes).parse::<u64>().expect("a counter"),
            _ => 0,
        };
        let next = (value + 1).to_string();
        if in_turn(&mut line, &[&["MULTI"], &["SET", "counter", &next], &["EXEC"]])? != Value::Null {
            return Ok(Step::Acknowledged);
        }
    };
    Box::new(move || step().unwrap_or_else(|step: Step| step))
}

/// Returns a worker that transfers between two accounts.
fn transfer(cluster: &Cluster, node: usize, worker: usize) -> Worker {
    let mut line = Reconnecting::new(cluster, node);
    let amount = (worker + 1).to_string();
    Box::new(move || {
        let requests: [&[&str]; 4] =
            [&["MULTI"], &["DECRBY", "account:a", &amount], &["INCRBY", "account:b", &amount], &["EXEC"]];
        in_turn(&mut line, &requests).map_or_else(|step| step, |_| Step::Acknowledged)
    })
}

/// Returns a worker that checks the accounts' sum, alternately in a read-only and a writing transaction.
fn audit(cluster: &Cluster, node: usize) -> Worker {
    let mut line = Reconnecting::new(cluster, node);
    let mut writes = false;
    Box::new(move || {
        writes = !writes;
        let mut requests: Vec<&[&str]> = vec![&["MULTI"], &["GET", "account:a"], &["GET", "account:b"]];
        if writes {
            requests.insert(2, &["INCR", "audits"]);
        }
        requests.push(&["EXEC"]);
        match in_turn(&mut line, &requests) {
            Ok(reply) => {
                let seen: i64 = reply.as_array().expect("nothing is watched").iter().map(balance).sum();
                assert_eq!(seen, 0, "both accounts at one point: {reply:?}");
                Step::Acknowledged
            }
            Err(step) => step,
        }
    })
}

/// Returns an account's balance, or 0 for the reply to `INCR audits`.
fn balance(value: &Value) -> i64 {
    match value {
        Value::Bulk(bytes) => String::from_utf8_lossy(bytes).parse().expect("a balance"),
        _ => 0,
    }
}
