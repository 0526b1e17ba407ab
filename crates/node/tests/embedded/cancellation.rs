//! Calls that the application drops, or stops polling.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join_all};
use quorate::admin::Call;
use quorate::{CallErrorKind, Client, Node, NodeBuilder, Phase, Value};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::site::{Site, completes, exchange, run, until, until_subscribers};

const ROUNDS: i64 = 250;
const SUSPENDED_MAX: usize = 6;
const LOCK_TTL: Duration = Duration::from_secs(3600);

/// Returns a random call, which resolves to the element that it has popped.
fn random_call<'a>(
    rng: &mut StdRng,
    node: &'a Node,
    client: &'a Client,
    round: i64,
) -> LocalBoxFuture<'a, Option<i64>> {
    let (kind, id) = (rng.random_range(0..16), round.to_string());
    Box::pin(async move {
        let count = ["HINCRBY", "runs", &id, "1"];
        match kind {
            0 | 1 => assert_eq!(client.execute(&count).await, Ok(Value::Integer(1))),
            2 | 3 => assert_eq!(client.get("database").await, Ok(Some("1".into()))),
            4 => assert_eq!(client.transaction([count]).await, Ok(vec![Value::Integer(1)])),
            5 => assert_eq!(client.del("missing").await, Ok(false)),
            6 => assert!(client.execute(&["CLIENT", "LIST", "TYPE", "pubsub"]).await.is_ok()),
            7 => {
                let watch = client.watch(&["unchanged"]).await.unwrap();
                assert_eq!(watch.commit([count]).await, Ok(Some(vec![Value::Integer(1)])));
            }
            8 => drop(client.subscribe(&["news"]).await.unwrap()),
            9 => client.lock(&id, LOCK_TTL).await.unwrap().unlock().await.unwrap(),
            10 => assert_eq!(node.status().await.nodes.len(), 3),
            // It changes nothing, but takes the lock of membership changes.
            11 => drop(node.admin(no_change(node)).await),
            12 => assert_eq!(exchange(&mut node.connect(), &count.join(" ")).await, ":1"),
            13 => assert_eq!(exchange(&mut node.connect(), "SUBSCRIBE news").await, "*3"),
            _ => return pop(client).await,
        }
        None
    })
}

fn no_change(node: &Node) -> Call {
    Call::SetAddresses { node: node.id().unwrap().0, addresses: Default::default() }
}

async fn pop(client: &Client) -> Option<i64> {
    let (_, element) = client.blpop(&["jobs"], None).await.unwrap()?;
    Some(std::str::from_utf8(&element).unwrap().parse().unwrap())
}

/// Polls a call when it is woken, at most `polls` times.
pub(crate) async fn poll_up_to<T>(call: &mut LocalBoxFuture<'_, T>, mut polls: u32) -> Poll<T> {
    poll_fn(|context| {
        polls -= 1;
        let poll = call.poll_unpin(context);
        if poll.is_ready() || polls == 0 { Poll::Ready(poll) } else { Poll::Pending }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_are_cancelled_or_suspended_at_random_delay_no_other() {
    let seed = std::env::var("QUORATE_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    println!("replay: QUORATE_SEED={seed} cargo test -p quorate-node --test embedded at_random");
    let mut rng = StdRng::seed_from_u64(seed);
    let site = Site::start(3, NodeBuilder::from).await;
    let clients: Vec<_> = site.nodes.iter().map(Node::client).collect();
    for client in &clients {
        run(client, "SELECT 1").await;
        run(client, "SET database 1").await;
    }
    let (mut suspended, mut popped) = (VecDeque::new(), Vec::new());
    for round in 1..=ROUNDS {
        let index = rng.random_range(0..3);
        let (node, client) = (&site.nodes[index], &clients[index]);
        run(client, &format!("RPUSH jobs {round}")).await;
        let mut call = random_call(&mut rng, node, client, round);
        match completes(poll_up_to(&mut call, rng.random_range(1..=2))).await {
            Poll::Ready(element) => popped.extend(element),
            Poll::Pending if rng.random_bool(0.5) => suspended.push_back(call),
            Poll::Pending => drop(call),
        }

        // Another client progresses, and so does the client of the interrupted call.
        let other = node.client();
        assert_eq!(run(&other, "GET database").await, Value::Null);
        assert_eq!(run(&other, "INCR progress").await, Value::Integer(round));
        assert_eq!(run(client, "INCR progress").await, Value::Integer(round));

        if suspended.len() > SUSPENDED_MAX
            && let Some(call) = suspended.pop_front().filter(|_| rng.random_bool(0.5))
        {
            popped.extend(completes(call).await);
        }
    }
    drop(suspended);

    let client = site.client();
    let remaining = ROUNDS - popped.len() as i64;
    until(async || run(&clients[0], "LLEN jobs").await == Value::Integer(remaining)).await;
    let jobs = run(&clients[0], "LRANGE jobs 0 -1").await;
    popped.extend(jobs.as_array().unwrap().iter().map(|job| job.as_str().unwrap().parse::<i64>().unwrap()));
    popped.sort_unstable();
    assert_eq!(popped, Vec::from_iter(1..=ROUNDS), "each job is popped once, or still queued");
    for client in [&client, &clients[0]] {
        let runs = run(client, "HVALS runs").await;
        assert!(runs.as_array().unwrap().iter().all(|count| count.as_str() == Some("1")), "{runs:?}");
    }
    until_subscribers(&client, "news", 0).await;
    let locks = completes(join_all((1..=ROUNDS).map(|round| client.lock(round.to_string(), LOCK_TTL)))).await;
    assert!(locks.iter().all(Result::is_ok), "every lock is free");
    site.stop().await;
}

#[tokio::test]
async fn a_caller_that_blocks_its_thread_delays_no_other_client() {
    let site = Site::single().await;
    let (reader, writer, other) = (site.client(), site.client(), site.client());
    let (mut read, mut write) = (pin!(reader.get("key")), pin!(writer.set("key", "value")));
    let _ = (read.as_mut().now_or_never(), write.as_mut().now_or_never());
    let (mut stream, mut other_stream) = (site.nodes[0].connect(), site.nodes[0].connect());
    let _ = exchange(&mut stream, "SET key value").now_or_never();
    let thread = std::thread::spawn(move || {
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            run(&other, "SET other value").await;
            assert_eq!(completes(exchange(&mut other_stream, "INCR count")).await, ":1");
            run(&other, "GET key").await
        })
    });
    assert_eq!(thread.join().unwrap().as_str(), Some("value"));
    site.stop().await;
}

#[tokio::test]
async fn a_cancelled_call_keeps_the_state_of_its_connection() {
    let site = Site::single().await;
    let client = site.client();
    for line in
        ["ACL SETUSER worker on >pw ~* +@all -flushall", "AUTH worker pw", "SELECT 2", "CLIENT SETNAME jobs"]
    {
        run(&client, line).await;
    }
    drop(client.watch(&["unused"]).await.unwrap());
    tokio::time::timeout(Duration::from_millis(20), client.blpop(&["empty"], None)).await.unwrap_err();

    let info = run(&client, "CLIENT INFO").await;
    for field in [" db=2 ", " name=jobs ", " user=worker "] {
        assert!(info.as_str().unwrap().contains(field), "{info:?}");
    }
    assert_eq!(client.execute(&["FLUSHALL"]).await.unwrap_err().code(), Some("NOPERM"));
    run(&client, "SET unused changed").await;
    assert_eq!(client.atomic([("GET", "unused")]).await, Ok(("changed".to_owned(),)), "no key is watched");
    site.stop().await;
}

#[tokio::test]
async fn a_watch_commits_nothing_after_a_cancelled_call() {
    let site = Site::single().await;
    let client = site.client();
    let mut watch = client.watch(&["key"]).await.unwrap();
    assert!(watch.execute(&["BLPOP", "empty", "0"]).now_or_never().is_none());
    assert_eq!(watch.commit([["INCR", "key"]]).await.unwrap_err().kind(), CallErrorKind::Rejected);
    assert_eq!(client.incr("key", 1).await, Ok(1));
    assert_eq!(client.transaction([["INCR", "key"]]).await, Ok(vec![Value::Integer(2)]));
    site.stop().await;
}

#[tokio::test]
async fn a_dropped_stop_completes() {
    let site = Site::single().await;
    let _ = site.nodes[0].stop().now_or_never();
    completes(site.nodes[0].phase().wait_for(|phase| matches!(phase, Phase::Stopped))).await.unwrap();
}

#[tokio::test]
async fn a_dropped_open_releases_its_directory() {
    let dir = tempfile::TempDir::new().unwrap();
    for polls in 1..=3 {
        if let Poll::Ready(Ok(node)) = poll_up_to(&mut Node::open(dir.path()).boxed_local(), polls).await {
            node.stop().await;
        }
        completes(Node::open(dir.path())).await.unwrap().stop().await;
    }
}

#[tokio::test]
async fn a_cancelled_call_on_the_nodes_runtime_does_not_delay_its_client() {
    let site = Site::single().await;
    let (client, other) = (site.client(), site.client());
    run(&other, "CLIENT PAUSE 3600000 WRITE").await;
    let is_paused =
        async || run(&other, "INFO clients").await.as_str().unwrap().contains("\nblocked_clients:1\r");
    // It runs where `SAVE` does, and the pause holds it before it reads its arguments.
    tokio::select! {
        reply = client.execute(&["MIGRATE", "", "0", "missing", "0", "0"]) => panic!("not paused: {reply:?}"),
        () = until(is_paused) => {}
    }
    assert_eq!(run(&client, "GET key").await, Value::Null);
    run(&other, "CLIENT UNPAUSE").await;
    site.stop().await;
}

#[tokio::test]
async fn workers_of_a_node_that_stops_lose_no_job() {
    // A worker that always finds a job is served until then.
    let site = Site::start(3, |options| NodeBuilder::from(options).drain_max(Duration::from_secs(1))).await;
    let (received, producer) = (RefCell::new(BTreeSet::new()), site.nodes[1].client());
    let work = async |client: Client| {
        while let Ok(Some((_, job))) = client.blpop(&["jobs"], None).await {
            received.borrow_mut().insert(job);
        }
    };
    let workers = join_all((0..8).map(|_| work(site.client())));
    let has_stopped = Cell::new(false);
    let stop = async {
        until(async || received.borrow().len() >= 20).await;
        site.nodes[0].stop().await;
        has_stopped.set(true);
    };
    let produce = async {
        let mut count = 0;
        while !has_stopped.get() {
            count += 1;
            run(&producer, &format!("RPUSH jobs {count}")).await;
        }
        count
    };
    let (_, (), count) = completes(async { tokio::join!(workers, stop, produce) }).await;
    until(async || {
        let waiting = run(&producer, "LRANGE jobs 0 -1").await;
        let waiting = waiting.as_array().unwrap().iter().map(|job| job.as_bytes().unwrap().to_vec());
        waiting.chain(received.borrow().iter().map(|job| job.to_vec())).collect::<BTreeSet<_>>().len()
            == count
    })
    .await;
    site.stop().await;
}
