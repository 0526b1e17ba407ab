//! Blocking commands on a node without a cluster.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_resp::Request;

use super::TestClient;
use crate::session::{Backend, Flow, InMemoryBackend};

/// Runs a pipeline on a new connection, in the background.
fn spawn_client(node: &Arc<InMemoryBackend>, pipeline: &'static str) -> tokio::task::JoinHandle<String> {
    let mut conn = TestClient::to(node);
    tokio::spawn(async move { conn.run(pipeline).await })
}

/// Yields until exactly this many clients are blocked.
pub(super) async fn until_blocked(node: &Arc<InMemoryBackend>, wanted: usize) {
    let blocked = || node.context().clients.all().iter().filter(|client| client.is_blocked()).count();
    while blocked() != wanted {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn blocked_clients_are_served_in_order() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let first = spawn_client(&node, "BLPOP none queue 0\nLLEN queue");
    until_blocked(&node, 1).await;
    let second = spawn_client(&node, "BLMOVE queue other LEFT RIGHT 0");
    until_blocked(&node, 2).await;
    let third = spawn_client(&node, "BZPOPMIN scores 0");
    until_blocked(&node, 3).await;
    let mut conn = TestClient::to(&node);
    assert!(conn.text("INFO clients").await.contains("blocked_clients:3\n"));
    // `none`, `queue` and `scores`.
    assert!(conn.text("INFO clients").await.contains("total_blocking_keys:3\n"));
    assert_eq!(conn.run("RPUSH queue a b c\nZADD scores 1 m").await, ":3|:1|");
    assert_eq!(first.await.expect("it ends"), "*2|$5|queue|$1|a|:1|");
    assert_eq!(second.await.expect("it ends"), "$1|b|");
    assert_eq!(third.await.expect("it ends"), "*3|$6|scores|$1|m|$1|1|");
    assert_eq!(conn.run("LRANGE queue 0 -1\nLRANGE other 0 -1").await, "*1|$1|c|*1|$1|b|");
}

#[tokio::test]
async fn a_stopping_node_puts_a_popped_element_back_unless_it_delivers_at_most_once() {
    for (delivery, blocks, flow, reply, left) in [
        ("at-least-once", true, Flow::Close, "", ":1|"),
        ("at-least-once", false, Flow::Close, "", ":1|"),
        ("at-most-once", true, Flow::Continue, "*2\r\n$4\r\njobs\r\n$1\r\na\r\n", ":0|"),
    ] {
        let node: Arc<InMemoryBackend> = Arc::default();
        let (mut worker, mut other) = (TestClient::to(&node), TestClient::to(&node));
        assert_eq!(other.run(&format!("CONFIG SET blocking-pop-delivery {delivery}")).await, "+OK|");
        let mut requests = [Request::from_args(["BRPOP", "jobs", "0"])].into();
        let mut pop = Box::pin(worker.session.execute(&mut requests));
        if blocks {
            tokio::select! {
                flow = &mut pop => panic!("it has ended with {flow:?}"),
                () = until_blocked(&node, 1) => {}
            }
        }
        other.run("RPUSH jobs a").await;
        node.dismiss();
        assert_eq!(pop.await, flow, "{delivery}");
        assert_eq!(worker.session.take_output().concat(), reply.as_bytes());
        assert_eq!(other.run("LLEN jobs").await, left, "{delivery}");
    }
}

#[tokio::test]
async fn a_stopping_node_delivers_the_entries_that_a_consumer_group_has_assigned() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let (mut worker, mut other) = (TestClient::to(&node), TestClient::to(&node));
    other.run("XGROUP CREATE s g $ MKSTREAM").await;
    let mut read = Box::pin(worker.run("XREADGROUP GROUP g a BLOCK 0 NOACK STREAMS s >"));
    tokio::select! {
        reply = &mut read => panic!("it has ended with {reply}"),
        () = until_blocked(&node, 1) => {}
    }
    // After a later delivery, the group could not take the first entry back.
    other.run("XADD s 1-1 f v\nXADD s 2-1 f v\nXREADGROUP GROUP g b NOACK STREAMS s >").await;
    node.dismiss();
    assert!(read.await.contains("1-1"));
}

#[tokio::test]
async fn blocking_ends_by_timeout_unblock_or_disconnect() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let mut conn = TestClient::to(&node);
    let late = spawn_client(&node, "BLPOP queue 0.01");
    while !late.is_finished() {
        // As the leader of a cluster does by itself.
        node.tick();
        tokio::task::yield_now().await;
    }
    assert_eq!(late.await.expect("it ends"), "*-1|");

    let ended = spawn_client(&node, "BLPOP queue 0");
    until_blocked(&node, 1).await;
    let clients = node.context().clients.all();
    let id = clients.iter().find(|client| client.is_blocked()).expect("one that waits").id;
    assert_eq!(conn.run(&format!("CLIENT UNBLOCK {id} ERROR\nCLIENT UNBLOCK {id}")).await, ":1|:0|");
    assert_eq!(ended.await.expect("it ends"), "-UNBLOCKED client unblocked via CLIENT UNBLOCK|");

    let gone = spawn_client(&node, "BLPOP queue 0");
    until_blocked(&node, 1).await;
    gone.abort();
    assert!(gone.await.expect_err("it was ended").is_cancelled());
    assert_eq!(conn.run("RPUSH queue a\nLLEN queue").await, ":1|:1|");
}

#[tokio::test]
async fn losing_access_to_a_key_unblocks_the_client() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let mut conn = TestClient::to(&node);
    let rules = "ACL SETUSER ann on nopass ~a* +@all\nACL SETUSER bob on nopass ~* +@all";
    assert_eq!(conn.run(rules).await, "+OK|+OK|");
    let waiting: Vec<_> = [
        "AUTH ann x\nBLPOP a:1 0\nPING",
        "AUTH ann x\nXREAD BLOCK 0 STREAMS a:2 $\nPING",
        "AUTH ann x\nBLPOP a:kept 0",
        "AUTH bob x\nBLPOP a:1 0",
    ]
    .map(|pipeline| spawn_client(&node, pipeline))
    .into();
    until_blocked(&node, 4).await;
    // An added permission unblocks no client.
    assert_eq!(conn.run("ACL SETUSER ann ~b*").await, "+OK|");
    tokio::task::yield_now().await;
    assert_eq!(conn.run("ACL SETUSER ann resetkeys ~a:k*").await, "+OK|");
    until_blocked(&node, 2).await;
    assert_eq!(conn.run("RPUSH a:1 x\nRPUSH a:kept y").await, ":1|:1|");
    let mut said = Vec::new();
    for wait in waiting {
        said.push(wait.await.expect("it ends"));
    }
    let no_key = "+OK|-NOPERM No permissions to access a key|+PONG|";
    assert_eq!(said[0], no_key);
    assert_eq!(said[1], no_key);
    assert_eq!(said[2], "+OK|*2|$6|a:kept|$1|y|");
    assert_eq!(said[3], "+OK|*2|$3|a:1|$1|x|", "the next in the queue is served");
}

#[tokio::test]
async fn a_reader_of_a_stream_waits_for_entries_and_keeps_track_of_it() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let mut conn = TestClient::to(&node);
    let mut reader = TestClient::to(&node);
    reader.run("HELLO 3\nCLIENT TRACKING ON").await;
    let reading = tokio::spawn(async move {
        let reply = reader.run("XREAD BLOCK 0 STREAMS s $").await;
        (reply, reader)
    });
    until_blocked(&node, 1).await;
    assert_eq!(conn.run("XADD s 1-1 f v").await, "$3|1-1|");
    let (reply, mut reader) = reading.await.expect("it ends");
    // The invalidation of the first, empty read precedes the reply with the new entry.
    assert_eq!(reply, ">2|$10|invalidate|*1|$1|s|%1|$1|s|*1|*2|$3|1-1|*2|$1|f|$1|v|");
    assert_eq!(reader.pushes(), "", "that change is not sent again, but a later one is");
    conn.run("XADD s 2-1 f v").await;
    assert_eq!(reader.pushes(), ">2|$10|invalidate|*1|$1|s|");
    assert_eq!(node.context().stats.lookups.hits.load(Relaxed), 1, "what was not there yet is no hit");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn client_unblock_reports_whether_it_won_the_race_with_a_write() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let mut outcomes = [0; 2];
    for round in 0..400 {
        let mut reader = TestClient::to(&node);
        let id = reader.session.client.id;
        let reading = tokio::spawn(async move { reader.run("XREAD BLOCK 0 STREAMS s $").await });
        until_blocked(&node, 1).await;
        let (mut writer, mut ender) = (TestClient::to(&node), TestClient::to(&node));
        let adding = tokio::spawn(async move { writer.run("XADD s * f v").await });
        let ended = ender.run(&format!("CLIENT UNBLOCK {id}")).await;
        adding.await.expect("it is added");
        let reply = reading.await.expect("it ends");
        let is_ended = reply == "*-1|";
        assert_eq!(ended == ":1|", is_ended, "round {round}: {ended} {reply}");
        outcomes[usize::from(is_ended)] += 1;
        until_blocked(&node, 0).await;
    }
    println!("read, ended: {outcomes:?}");
}

#[tokio::test]
async fn a_reply_that_may_have_been_written_is_requeued_only_with_at_least_once() {
    for (mode, has_left_the_session, len) in
        [("at-least-once", true, ":1|"), ("at-most-once", true, ":0|"), ("at-most-once", false, ":1|")]
    {
        let mut admin = TestClient::new();
        admin.run(&format!("CONFIG SET blocking-pop-delivery {mode}\nRPUSH k token")).await;
        let mut worker = TestClient::to(&admin.backend());
        let mut requests = [quorate_resp::Request::from_args(["BLPOP", "k", "0"])].into();
        assert_eq!(worker.session.execute(&mut requests).await, super::Flow::Continue);
        if has_left_the_session {
            worker.session.take_output();
        }
        drop(worker);
        assert_eq!(admin.run("LLEN k").await, len, "{mode}, {has_left_the_session}");
    }
}
