//! Blocked clients on all nodes: each element goes to one of them, in arrival order, whatever dies meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_resp::Value;
use quorate_testkit::{Client, Cluster, wait_until};

use crate::load::{Reconnecting, Stop};
use crate::{count, other_nodes, start_cluster, wait_until_blocked, wait_until_info};

/// First come, first served across the cluster, whichever node receives the push.
#[test]
fn blocked_clients_on_all_nodes_are_served_in_arrival_order() {
    let cluster = start_cluster(3, &[]);
    let mut waiting: Vec<Client> = (0..9).map(|i| cluster.client(i % 3)).collect();
    for round in 0..3 {
        for (i, client) in waiting.iter_mut().enumerate() {
            client.send(&[&["BLPOP", "none", "queue", "0"]]).expect("an open connection");
            wait_until_blocked(&cluster, i % 3, i / 3 + 1);
        }
        let mut producer = cluster.client(round);
        for i in 0..9 {
            producer.integer(&["RPUSH", "queue", &i.to_string()]);
        }
        for (i, client) in waiting.iter_mut().enumerate() {
            assert_eq!(popped(client.receive()), Some(("queue".into(), i.to_string())), "round {round}");
        }
        assert_eq!(producer.integer(&["EXISTS", "queue"]), 0);
    }
    // Serving one `BLMOVE` unblocks the next.
    let mut waiting: Vec<Client> = (0..3).map(|i| cluster.client(i)).collect();
    for (i, client) in waiting.iter_mut().enumerate() {
        let (from, to) = (format!("hop{i}"), format!("hop{}", i + 1));
        client.send(&[&["BLMOVE", &from, &to, "LEFT", "RIGHT", "0"]]).expect("an open connection");
        wait_until_blocked(&cluster, i, 1);
    }
    cluster.client(1).integer(&["LPUSH", "hop0", "ball"]);
    for client in &mut waiting {
        assert_eq!(client.receive().expect("a reply"), Value::Bulk("ball".into()));
    }
    assert_eq!(cluster.client(2).integer(&["LLEN", "hop3"]), 1);
}

/// Timeouts follow cluster time: a blocking command ends on time on any node, and is then unblocked on all.
#[test]
fn a_blocked_client_times_out_and_takes_nothing_afterwards() {
    let cluster = start_cluster(3, &[]);
    for node in 0..3 {
        let mut client = cluster.client(node);
        for (request, least) in [
            (vec!["BLPOP", "late", "0.05"], 50),
            (vec!["BZPOPMIN", "late", "0.3"], 300),
            (vec!["XREAD", "BLOCK", "100", "STREAMS", "late", "$"], 100),
        ] {
            let started = Instant::now();
            assert_eq!(client.call(&request).expect("a reply"), Value::Null, "{request:?}");
            assert!(started.elapsed() >= Duration::from_millis(least), "{request:?} on {node}");
        }
        assert_eq!(client.integer(&["RPUSH", "late", "x"]), 1);
        assert_eq!(client.integer(&["DEL", "late"]), 1);
    }
}

/// A graceful shutdown disconnects blocked clients instead of waiting for them.
#[test]
fn blocked_clients_do_not_delay_a_graceful_shutdown() {
    let mut cluster = start_cluster(3, &[]);
    let stopped = cluster.follower();
    let mut waiting = Vec::new();
    for request in
        [&["BLPOP", "queue", "0"][..], &["XREAD", "BLOCK", "0", "STREAMS", "s", "$"], &["WAIT", "9", "0"]]
    {
        let mut client = cluster.client(stopped);
        client.send(&[request]).expect("an open connection");
        waiting.push(client);
        wait_until_blocked(&cluster, stopped, waiting.len());
    }
    let started = Instant::now();
    cluster.stop(stopped);
    assert!(started.elapsed() < Duration::from_secs(5), "{:?}", started.elapsed());
    assert!(!cluster.has_logged(stopped, "disconnecting clients with unfinished requests"));
    assert!(waiting.iter_mut().all(|client| client.receive().is_err()), "they are closed without a reply");
    let mut producer = cluster.client((stopped + 1) % 3);
    assert_eq!(producer.integer(&["RPUSH", "queue", "x"]), 1);
    assert_eq!(producer.integer(&["LLEN", "queue"]), 1, "no client is blocked");
}

#[test]
fn disconnected_and_unblocked_clients_take_nothing() {
    let mut cluster = start_cluster(3, &[]);
    let mut producer = cluster.client(0);
    for node in 0..3 {
        let mut gone = cluster.client(node);
        gone.send(&[&["BLPOP", "left", "0"]]).expect("an open connection");
        wait_until_blocked(&cluster, node, 1);
        drop(gone);
        wait_until_blocked(&cluster, node, 0);
        wait_until_waiters(&mut producer, 0);

        let mut ended = cluster.client(node);
        let id = ended.integer(&["CLIENT", "ID"]).to_string();
        for (how, reply) in [
            (vec!["CLIENT", "UNBLOCK", &id], Value::Null),
            (
                vec!["CLIENT", "UNBLOCK", &id, "ERROR"],
                Value::Error("UNBLOCKED client unblocked via CLIENT UNBLOCK".into()),
            ),
        ] {
            for request in [&["BRPOP", "left", "0"][..], &["XREAD", "BLOCK", "0", "STREAMS", "left", "$"]] {
                ended.send(&[request]).expect("an open connection");
                wait_until_blocked(&cluster, node, 1);
                let mut other = cluster.client(node);
                assert_eq!(other.integer(&how), 1, "{how:?} of {request:?}");
                assert_eq!(other.integer(&how), 0);
                assert_eq!(ended.receive().expect("a reply"), reply);
            }
        }
        assert_eq!(producer.integer(&["RPUSH", "left", "x"]), 1);
        assert_eq!(producer.integer(&["DEL", "left"]), 1);
    }

    // A dead node's blocked clients are removed as soon as the leader notices, or the node restarts.
    let victim = cluster.follower();
    let survivor = (0..3).find(|node| *node != victim).expect("three nodes");
    for comes_back in [false, true] {
        let mut waiting = cluster.client(victim);
        waiting.send(&[&["BLPOP", "left", "0"]]).expect("an open connection");
        wait_until_blocked(&cluster, victim, 1);
        cluster.kill(victim);
        if comes_back {
            cluster.start_node(victim);
        }
        let mut producer = cluster.client(survivor);
        wait_until_waiters(&mut producer, 0);
        if !comes_back {
            cluster.start_node(victim);
        }
    }
}

/// A node that was only slow registers its blocked clients again.
#[test]
fn a_node_that_timed_out_and_returns_still_serves_its_blocked_clients() {
    let cluster = start_cluster(3, &[]);
    let (leader, paused) = (cluster.leader(), cluster.follower());
    let mut waiting = cluster.client(paused);
    waiting.send(&[&["BLPOP", "patient", "0"]]).expect("an open connection");
    wait_until_blocked(&cluster, paused, 1);
    cluster.pause(paused, true);
    let mut producer = cluster.client(leader);
    wait_until_waiters(&mut producer, 0);
    cluster.pause(paused, false);
    wait_until_waiters(&mut producer, 1);
    producer.integer(&["RPUSH", "patient", "x"]);
    assert_eq!(popped(waiting.receive()), Some(("patient".into(), "x".into())));
}

/// An element that is pushed during `CLIENT UNBLOCK` goes to the blocked client or stays, and the reply says which.
#[test]
fn client_unblock_racing_with_a_push_has_one_outcome() {
    let cluster = start_cluster(3, &[]);
    let races: [(&[&str], &[&str], &[&str]); 4] = [
        (&["BLPOP", "race", "0"], &["RPUSH", "race", "x"], &["LLEN", "race"]),
        (&["BLMOVE", "race", "goal", "LEFT", "RIGHT", "0"], &["RPUSH", "race", "x"], &["LLEN", "race"]),
        (&["BZPOPMIN", "race", "0"], &["ZADD", "race", "1", "x"], &["ZCARD", "race"]),
        (&["BLMPOP", "0", "1", "race", "LEFT"], &["RPUSH", "race", "x"], &["LLEN", "race"]),
    ];
    let mut outcomes = [0; 2];
    for round in 0..count(36, 3_000) as usize {
        let (waits, pushes, remains) = races[round % races.len()];
        let (node, how) = (round % 3, ["TIMEOUT", "ERROR"][round / 2 % 2]);
        let mut waiting = cluster.client(node);
        let id = waiting.integer(&["CLIENT", "ID"]).to_string();
        waiting.send(&[waits]).expect("an open connection");
        wait_until_blocked(&cluster, node, 1);
        // Alternate between the same node and different nodes, and between both orders.
        let mut pusher = cluster.client(if round % 2 == 0 { node } else { (node + 1) % 3 });
        let mut ender = cluster.client(node);
        let ends = ["CLIENT", "UNBLOCK", &id, how];
        if round / 4 % 2 == 0 {
            pusher.send(&[pushes]).expect("an open connection");
            ender.send(&[&ends]).expect("an open connection");
        } else {
            ender.send(&[&ends]).expect("an open connection");
            pusher.send(&[pushes]).expect("an open connection");
        }
        assert_eq!(pusher.receive().expect("a reply"), Value::Integer(1), "{pushes:?}, round {round}");
        let Ok(Value::Integer(ended)) = ender.receive() else { panic!("no reply to {ends:?}") };
        let got = waiting.receive().expect("a reply");
        let is_ended = match how {
            "TIMEOUT" => got == Value::Null,
            _ => matches!(&got, Value::Error(text) if text.starts_with(b"UNBLOCKED ")),
        };
        assert!(
            is_ended || !matches!(got, Value::Null | Value::Error(_)),
            "{waits:?}, round {round}: {got:?}"
        );
        assert_eq!(ended == 1, is_ended, "{waits:?}, {how}, round {round}: {got:?}");
        assert_eq!(pusher.integer(remains), ended, "{waits:?}, {how}, round {round}: {got:?}");
        let moved = i64::from(waits[0] == "BLMOVE" && !is_ended);
        assert_eq!(pusher.integer(&["LLEN", "goal"]), moved, "round {round}");
        pusher.integer(&["DEL", "race", "goal"]);
        wait_until_blocked(&cluster, node, 0);
        outcomes[usize::from(is_ended)] += 1;
    }
    println!("served, ended: {outcomes:?}");
}

/// No element is lost or delivered twice while leaders die.
#[test]
fn a_queue_between_all_nodes_gives_each_element_once_while_leaders_are_killed() {
    let mut cluster = start_cluster(3, &[]);
    let (kills, share) = (count(2, 20), count(200, 2_000));
    let (mut sent, mut got) = (Sent::new(), Vec::new());
    for round in 0..kills {
        let leader = cluster.leader();
        let others = other_nodes(leader);
        let stop = Stop::default();
        let consumers: Vec<_> = (0..30).map(|i| consume(&cluster, others[i % 2], &stop)).collect();
        let pushed = Arc::new(AtomicU64::new(0));
        let producers: Vec<_> = (0..6)
            .map(|i| produce(&cluster, others[i % 2], format!("{round}.{i}"), share, &stop, &pushed))
            .collect();
        wait_until("a third is pushed", || pushed.load(Ordering::Relaxed) > 2 * share);
        cluster.kill(leader);
        for producer in producers {
            let (name, outcome) = producer.join().expect("no error on a living node");
            assert!(
                outcome.unknown.is_empty() && outcome.rejected == 0,
                "{name} on a living node: {outcome:?}"
            );
            sent.insert(name, outcome);
        }
        take_all(&mut cluster.client(others[0]));
        stop.set();
        for consumer in consumers {
            let taken = consumer.join().expect("no error on a living node");
            assert_eq!(taken.broken + taken.rejected, 0, "on a living node");
            got.push(taken.elements);
        }
        cluster.start_node(leader);
    }
    let missing = check_delivery(&sent, &got);
    assert_eq!(missing, 0, "every client's node lived");
    println!("{} elements over {kills} kills", got.iter().map(Vec::len).sum::<usize>());
}

/// Jobs on their way to the dying node's clients are put back. One that was delivered at the last moment may be
/// repeated.
#[test]
fn a_queue_with_clients_on_the_nodes_that_die_loses_nothing() {
    let mut cluster = start_cluster(3, &[]);
    let kills = count(2, 60);
    let (stop_pushing, stop) = (Stop::default(), Stop::default());
    let pushed = Arc::new(AtomicU64::new(0));
    let consumers: Vec<_> = (0..18).map(|i| (i % 3, consume(&cluster, i % 3, &stop))).collect();
    let producers: Vec<_> = (0..6)
        .map(|i| (i % 3, produce(&cluster, i % 3, i.to_string(), u64::MAX, &stop_pushing, &pushed)))
        .collect();
    let mut deaths = [0; 3];
    for _ in 0..kills {
        let begun = Instant::now();
        let more = |than: u64| {
            wait_until("producers continue", || pushed.load(Ordering::Relaxed) >= than);
        };
        more(pushed.load(Ordering::Relaxed) + 100);
        let leader = cluster.leader();
        cluster.kill(leader);
        deaths[leader] += 1;
        more(pushed.load(Ordering::Relaxed) + 100);
        cluster.start_node(leader);
        if count(0, 1) == 1 {
            std::thread::sleep(Duration::from_secs(5).saturating_sub(begun.elapsed()));
        }
    }
    stop_pushing.set();
    let mut sent = Sent::new();
    for (node, producer) in producers {
        let (name, outcome) = producer.join().expect("no error reply");
        // Two per death: a dying process may also accept a new connection.
        let unknown_max = 2 * deaths[node];
        assert!(
            outcome.unknown.len() <= unknown_max,
            "{name} on node {node}: {outcome:?}, {deaths:?} deaths"
        );
        sent.insert(name, outcome);
    }
    take_all(&mut cluster.client(0));
    stop.set();
    let (mut got, mut last) = (Vec::new(), Vec::new());
    for (node, consumer) in consumers {
        let taken = consumer.join().expect("no error reply");
        assert!(taken.broken <= 2 * deaths[node], "a living node {node} closed a connection: {taken:?}");
        got.push(taken.elements);
        last.extend(taken.last);
    }
    let all: BTreeSet<_> = got.iter().flatten().collect();
    let missing = sent.iter().flat_map(|(name, outcome)| {
        (0..outcome.count)
            .filter(|number| !outcome.unknown.contains(number))
            .map(|number| (name.clone(), number))
    });
    let missing: Vec<_> = missing.filter(|element| !all.contains(element)).collect();
    assert!(missing.is_empty(), "{missing:?} are lost over {deaths:?} deaths");
    let (total, twice) =
        (got.iter().map(Vec::len).sum::<usize>(), got.iter().map(Vec::len).sum::<usize>() - all.len());
    let mut seen = BTreeMap::new();
    got.iter().flatten().for_each(|element| *seen.entry(element).or_insert(0) += 1);
    for (element, times) in seen {
        assert!(
            times == 1 || last.contains(element),
            "{element:?} came {times} times, and no node had died with it"
        );
    }
    println!(
        "{total} elements over {deaths:?} deaths, {twice} of them twice, {} connections broken",
        last.len()
    );
}

/// The producers' outcomes, by name.
type Sent = BTreeMap<String, Outcome>;

/// The outcome of a producer's pushes, which are numbered from 0.
#[derive(Debug, Default)]
struct Outcome {
    count: u64,
    /// Pushes without a reply, which may or may not have taken effect.
    unknown: BTreeSet<u64>,
    /// Rejected pushes, which had no effect and were repeated.
    rejected: usize,
}

/// The elements that a consumer received.
#[derive(Debug, Default)]
struct Taken {
    /// Producer and number, in order of arrival.
    elements: Vec<(String, u64)>,
    /// Calls that ended with a broken connection.
    broken: usize,
    /// The last element before each broken call. Its node may have died before it acknowledged the delivery.
    last: Vec<(String, u64)>,
    /// Error replies.
    rejected: usize,
}

/// Asserts that no element is duplicated, out of order or invented. Returns the number of missing elements.
fn check_delivery(sent: &Sent, got: &[Vec<(String, u64)>]) -> usize {
    let mut all = BTreeMap::<&str, BTreeSet<u64>>::new();
    for elements in got {
        let mut last = BTreeMap::<&str, u64>::new();
        for (name, number) in elements {
            if let Some(before) = last.insert(name, *number) {
                assert!(before < *number, "{name}: {number} came to the same consumer after {before}");
            }
            assert!(all.entry(name).or_default().insert(*number), "{name}:{number} came twice");
        }
    }
    assert!(all.keys().all(|name| sent.contains_key(*name)), "nothing came that was not pushed");
    let none = BTreeSet::new();
    let missing = sent.iter().map(|(name, outcome)| {
        let came = all.get(name.as_str()).unwrap_or(&none);
        assert!(came.iter().all(|number| *number < outcome.count), "{name}: more came than was pushed");
        let missing = (0..outcome.count).filter(|number| !came.contains(number));
        missing.filter(|number| !outcome.unknown.contains(number)).count()
    });
    missing.sum()
}

fn take_all(client: &mut Client) {
    wait_until("all is taken", || client.integer(&["LLEN", "jobs"]) == 0);
}

/// Pops elements on a thread until `stop`.
fn consume(cluster: &Cluster, node: usize, stop: &Stop) -> JoinHandle<Taken> {
    let (mut line, stop) = (Reconnecting::new(cluster, node), stop.flag());
    std::thread::spawn(move || {
        let mut taken = Taken::default();
        while !stop.load(Ordering::Relaxed) {
            match line.call(&["BLPOP", "jobs", "0.5"]) {
                Ok(Value::Null) => {}
                reply if is_rejected(&reply) => taken.rejected += usize::from(reply.is_ok()),
                Err(_) => {
                    taken.broken += 1;
                    taken.last.extend(taken.elements.last().cloned());
                }
                reply => {
                    let element = popped(reply).expect("an element").1;
                    let (name, number) = element.split_once(':').expect("a producer and a number");
                    taken.elements.push((name.to_owned(), number.parse().expect("a number")));
                }
            }
        }
        taken
    })
}

/// Pushes up to `most` numbers on a thread, one at a time, until `stop`. Returns the name and the outcome.
fn produce(
    cluster: &Cluster,
    node: usize,
    name: String,
    most: u64,
    stop: &Stop,
    pushed: &Arc<AtomicU64>,
) -> JoinHandle<(String, Outcome)> {
    let (mut line, stop, pushed) = (Reconnecting::new(cluster, node), stop.flag(), Arc::clone(pushed));
    std::thread::spawn(move || {
        let mut outcome = Outcome::default();
        while outcome.count < most && !stop.load(Ordering::Relaxed) {
            match line.call(&["RPUSH", "jobs", &format!("{name}:{}", outcome.count)]) {
                Ok(Value::Integer(_)) => {
                    pushed.fetch_add(1, Ordering::Relaxed);
                }
                reply if is_rejected(&reply) => {
                    outcome.rejected += usize::from(reply.is_ok());
                    continue;
                }
                Err(_) => {
                    outcome.unknown.insert(outcome.count);
                }
                reply => panic!("{reply:?}"),
            }
            outcome.count += 1;
        }
        (name, outcome)
    })
}

/// Returns whether the request certainly had no effect, because the node was down, starting or partitioned. If it did
/// have one, an element would arrive twice. Backs off briefly in that case.
fn is_rejected(reply: &std::io::Result<Value>) -> bool {
    let rejected = match reply {
        Err(error) => error.kind() == std::io::ErrorKind::ConnectionRefused,
        Ok(Value::Error(text)) => text.starts_with(b"LOADING ") || text.starts_with(b"CLUSTERDOWN "),
        Ok(_) => false,
    };
    if rejected {
        std::thread::park_timeout(Duration::from_millis(10));
    }
    rejected
}

/// Returns the key and the element of a reply to `BLPOP`.
fn popped(reply: std::io::Result<Value>) -> Option<(String, String)> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    match reply {
        Ok(Value::Array(items)) if items.len() == 2 => Some((text(&items[0])?, text(&items[1])?)),
        Ok(Value::Null) => None,
        other => panic!("no reply to BLPOP: {other:?}"),
    }
}

/// Waits until the whole cluster has `wanted` blocked clients.
fn wait_until_waiters(client: &mut Client, wanted: usize) {
    wait_until_info(client, &format!("quorate_waiters:{wanted}"));
}
