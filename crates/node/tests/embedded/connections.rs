//! In-memory RESP connections, alone and under redis-rs.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use quorate::{Client, NodeBuilder, NodeOptions, Value};
use redis::AsyncTypedCommands;
use redis::aio::PubSub;
use tokio::io::AsyncWriteExt;

use crate::site::{Site, completes, connect, crash, exchange, read_to_end, run, until, until_subscribers};

async fn until_blocked(client: &Client, count: usize) {
    let line = format!("\nblocked_clients:{count}\r");
    until(async || run(client, "INFO clients").await.as_str().unwrap().contains(&line)).await;
}

#[tokio::test]
async fn redis_rs_runs_typed_commands_pipelines_and_transactions() {
    let site = Site::single().await;
    let mut redis = connect(&site.nodes[0]).await;
    assert_eq!(redis.hset("user", "name", "Ada").await.unwrap(), 1);
    assert_eq!(redis.hgetall("user").await.unwrap(), HashMap::from([("name".into(), "Ada".into())]));
    assert_eq!(redis.incr("user", 1).await.unwrap_err().code(), Some("WRONGTYPE"));

    // The requests and the replies each exceed the stream's buffer.
    let (value, mut pipeline) = ("x".repeat(4096), redis::pipe());
    for _ in 0..100 {
        pipeline.set("large", &value).ignore().incr("count", 1).get("large");
    }
    let replies: Vec<(i64, String)> = pipeline.query_async(&mut redis).await.unwrap();
    assert!(replies.into_iter().eq((1..=100).map(|count| (count, value.clone()))));

    let replies: (i64, i64) =
        redis::pipe().atomic().incr("count", 1).del("large").query_async(&mut redis).await.unwrap();
    assert_eq!(replies, (101, 1));
    assert_eq!(site.client().get("count").await, Ok(Some("101".into())));
    site.stop().await;
}

#[tokio::test]
async fn redis_rs_receives_the_messages_of_another_node_until_its_own_stops() {
    let site = Site::start(2, NodeBuilder::from).await;
    let mut pubsub = PubSub::new(&Default::default(), site.nodes[0].connect()).await.unwrap();
    completes(pubsub.subscribe("news")).await.unwrap();
    let (mut messages, mut publisher) = (pubsub.into_on_message(), connect(&site.nodes[1]).await);
    for number in 0..10 {
        assert_eq!(publisher.publish("news", number).await.unwrap(), 1);
        assert_eq!(completes(messages.next()).await.unwrap().get_payload::<i32>().unwrap(), number);
    }
    site.stop().await;
    assert!(completes(messages.next()).await.is_none());
}

#[tokio::test]
async fn a_connection_is_trusted_and_listed() {
    let site = Site::single().await;
    let client = site.client();
    run(&client, "CONFIG SET requirepass secret maxclients 1").await;
    run(&client, "ACL SETUSER reader on >pw ~* +get").await;
    let mut stream = site.nodes[0].connect();
    for line in ["SET key value", "CLIENT SETNAME inside", "AUTH reader pw"] {
        assert_eq!(exchange(&mut stream, line).await, "+OK", "{line}");
    }
    assert!(exchange(&mut stream, "DEL key").await.starts_with("-NOPERM"));
    run(&client, "ACL SETUSER reader +del").await;
    assert_eq!(exchange(&mut stream, "DEL key").await, ":1");

    let list = run(&client, "CLIENT LIST").await;
    assert!(list.as_str().unwrap().contains(" addr= laddr= fd=-1 name=inside "), "{list:?}");
    assert_eq!(run(&client, "CLIENT KILL USER reader").await, Value::Integer(1));
    assert_eq!(read_to_end(stream).await, "");
    site.stop().await;
}

#[tokio::test]
async fn a_dropped_connection_is_a_disconnect() {
    let site = Site::single().await;
    let client = site.client();
    let [mut subscriber, mut worker, mut writer] = [(); 3].map(|()| site.nodes[0].connect());
    exchange(&mut subscriber, "SUBSCRIBE news").await;
    worker.write_all(b"BLPOP jobs 0\r\n").await.unwrap();
    until_blocked(&client, 1).await;
    drop((subscriber, worker));
    writer.write_all(b"RPUSH jobs first\r\n").await.unwrap();
    drop(writer);

    until_subscribers(&client, "news", 0).await;
    until_blocked(&client, 0).await;
    until(async || run(&client, "LLEN jobs").await == Value::Integer(1)).await;
    site.stop().await;
}

/// The first replies cannot be written while the later requests execute.
#[tokio::test]
async fn a_long_pipeline_runs_to_its_end_after_its_connection_is_dropped() {
    let site = Site::single().await;
    let (client, mut writer) = (site.client(), site.nodes[0].connect());
    writer.write_all("INCR n\r\n".repeat(5000).as_bytes()).await.unwrap();
    drop(writer);
    until(async || client.get("n").await == Ok(Some("5000".into()))).await;
    site.stop().await;
}

#[tokio::test]
async fn connections_close_when_their_node_stops_or_fails() {
    for fails in [false, true] {
        let site = Site::start(1, NodeBuilder::from).await;
        let node = &site.nodes[0];
        let (idle, mut blocked) = (node.connect(), node.connect());
        blocked.write_all(b"INCR count\r\nBLPOP jobs 0\r\n").await.unwrap();
        until_blocked(&site.client(), 1).await;
        if fails {
            crash(node).await;
        } else {
            node.stop().await;
        }
        assert_eq!(read_to_end(idle).await, "");
        assert_eq!(read_to_end(blocked).await, ":1\r\n");
        assert_eq!(read_to_end(node.connect()).await, "");
        site.stop().await;
    }
}

/// Stops a node during a pipeline whose writes each take a commit.
pub(crate) async fn assert_stop_finishes_pipeline(node: &quorate::Node) {
    let mut stream = node.connect();
    stream.write_all("WATCH other\r\nINCR count\r\n".repeat(30).as_bytes()).await.unwrap();
    until(async || node.client().get("count").await.unwrap().is_some()).await;
    let (replies, ()) = tokio::join!(read_to_end(stream), node.stop());
    assert!(replies.ends_with(":30\r\n"), "{replies}");
}

#[tokio::test]
async fn a_stop_finishes_the_received_requests() {
    let site = Site::single().await;
    assert_stop_finishes_pipeline(&site.nodes[0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_answers_every_write_of_clients_that_stay_busy() {
    let options = crate::single_node("busy");
    let start = || crate::serving(NodeOptions { drain_max: Duration::from_millis(200), ..options.clone() });
    let node = start().await;
    let (reader, mut writer) = tokio::io::split(node.connect());
    tokio::spawn(async move {
        let requests = "INCR streamed\r\n".repeat(100);
        while writer.write_all(requests.as_bytes()).await.is_ok() {}
    });
    let replies = tokio::spawn(read_to_end(reader));
    let callers = [(); 20].map(|()| {
        let client = node.client();
        tokio::spawn(async move {
            let mut answered = 0;
            loop {
                match client.incr("called", 1).await {
                    Ok(_) => answered += 1,
                    Err(error) if error.kind() == quorate::CallErrorKind::Stopped => return answered,
                    Err(error) => panic!("{error}"),
                }
            }
        })
    });
    until(async || run(&node.client(), "EXISTS streamed called").await == Value::Integer(2)).await;
    node.stop().await;
    let streamed = replies.await.unwrap().lines().count() as i64;
    let called: i64 = join_all(callers).await.into_iter().map(Result::unwrap).sum();

    let node = start().await;
    assert_eq!(node.client().incr("streamed", 0).await.unwrap(), streamed);
    assert_eq!(node.client().incr("called", 0).await.unwrap(), called);
    node.stop().await;
}
