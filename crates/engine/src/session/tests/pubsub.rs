//! Subscriptions and messages.

use std::sync::Arc;

use super::{TestClient, check};
use crate::session::InMemoryBackend;

/// A push or array of bulk strings and numbers, as it is sent.
pub(super) fn sent(mark: char, parts: &[&str]) -> String {
    let mut text = format!("{mark}{}|", parts.len());
    for part in parts {
        match part.strip_prefix(':') {
            Some(number) => text.push_str(&format!(":{number}|")),
            None if *part == "nil" => text.push_str(if mark == '>' { "_|" } else { "$-1|" }),
            None => text.push_str(&format!("${}|{part}|", part.len())),
        }
    }
    text
}

#[tokio::test]
async fn subscriptions_are_confirmed_and_counted() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let (mut one, mut two) = (TestClient::to(&node), TestClient::to(&node));
    let ack = |word: &str, name: &str, count: &str| sent('*', &[word, name, count]);
    assert_eq!(
        one.run("SUBSCRIBE a b a").await,
        ack("subscribe", "a", ":1") + &ack("subscribe", "b", ":2") + &ack("subscribe", "a", ":2")
    );
    assert_eq!(one.run("PSUBSCRIBE a*").await, ack("psubscribe", "a*", ":3"));
    assert_eq!(one.run("SSUBSCRIBE a").await, ack("ssubscribe", "a", ":1"));
    assert!(two.text("CLIENT LIST TYPE pubsub").await.contains(" sub=2 psub=1 ssub=1 "));
    let cases = [
        ("PUBSUB CHANNELS", "*2|$1|a|$1|b|"),
        ("PUBSUB CHANNELS b*", "*1|$1|b|"),
        ("PUBSUB NUMSUB a c", "*4|$1|a|:1|$1|c|:0|"),
        ("PUBSUB NUMPAT", ":1|"),
        ("PUBSUB SHARDCHANNELS", "*1|$1|a|"),
        ("PUBSUB SHARDNUMSUB a", "*2|$1|a|:1|"),
        ("PUBLISH a x", ":2|"),
        ("PUBLISH c x", ":0|"),
        ("SPUBLISH a y", ":1|"),
    ];
    check(&mut two, &cases).await;
    assert_eq!(
        one.pushes(),
        sent('*', &["message", "a", "x"])
            + &sent('*', &["pmessage", "a*", "a", "x"])
            + &sent('*', &["smessage", "a", "y"])
    );
    assert_eq!(one.run("UNSUBSCRIBE").await, ack("unsubscribe", "a", ":2") + &ack("unsubscribe", "b", ":1"));
    assert_eq!(one.run("PUNSUBSCRIBE none").await, ack("punsubscribe", "none", ":1"));
    assert_eq!(one.run("PUNSUBSCRIBE").await, ack("punsubscribe", "a*", ":0"));
    assert_eq!(one.run("SUNSUBSCRIBE").await, ack("sunsubscribe", "a", ":0"));
    assert_eq!(one.run("UNSUBSCRIBE").await, ack("unsubscribe", "nil", ":0"));
    let cases = [("PUBSUB CHANNELS", "*0|"), ("PUBSUB NUMPAT", ":0|"), ("PUBLISH a x", ":0|")];
    check(&mut two, &cases).await;
    assert_eq!(one.pushes(), "");
}

/// A streaming server that reconnects sends one command for each of its users' channels.
#[tokio::test]
async fn many_subscriptions_of_a_pipeline_are_one_request_to_the_log() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let mut conn = TestClient::to(&node);
    let ack = |word: &str, name: &str, count: &str| sent('*', &[word, name, count]);
    let lines: Vec<String> = (0..500).map(|i| format!("SUBSCRIBE c{i}")).collect();
    let confirmations: String =
        (0..500).map(|i| ack("subscribe", &format!("c{i}"), &format!(":{}", i + 1))).collect();
    assert_eq!(conn.run(&lines.join("\n")).await, confirmations);
    assert_eq!(node.rounds(), (0, 1));
    assert_eq!(TestClient::to(&node).run("PUBLISH c499 x").await, ":1|");
    assert_eq!(conn.pushes(), sent('*', &["message", "c499", "x"]));
    // Other commands and errors keep their positions among the confirmations.
    let long = "x".repeat(70_000);
    let expected = [
        ack("unsubscribe", "c0", ":499"),
        ack("psubscribe", "p", ":500"),
        sent('*', &["pong", ""]),
        ack("subscribe", "c0", ":501"),
        "-ERR The channel name or pattern is too long|".to_owned(),
        ack("subscribe", "c0", ":501"),
        "-ERR wrong number of arguments for 'subscribe' command|".to_owned(),
    ];
    let requests = format!(
        "UNSUBSCRIBE c0\nPSUBSCRIBE p\nPING\nSUBSCRIBE c0\nSUBSCRIBE {long}\nSUBSCRIBE c0\nSUBSCRIBE"
    );
    assert_eq!(conn.run(&requests).await, expected.concat());
    // Changes that are logged together fail together.
    node.fail_next(crate::requests::group::Failure::Refused("CLUSTERDOWN not now".to_owned()));
    assert_eq!((conn.run("SUBSCRIBE new\nUNSUBSCRIBE c1").await.as_str(), conn.closed), ("", true));
    assert_eq!(TestClient::to(&node).run("PUBLISH new x").await, ":0|");
}

#[tokio::test]
async fn a_resp2_subscriber_may_run_only_subscription_commands() {
    let mut conn = TestClient::new();
    conn.run("SUBSCRIBE a").await;
    let refused = |name: &str| {
        format!(
            "-ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context|"
        )
    };
    let (get, client) = (refused("get"), refused("client|id"));
    let cases = [
        ("GET a", get.as_str()),
        ("CLIENT ID", &client),
        ("PING", "*2|$4|pong|$0||"),
        ("PING x", "*2|$4|pong|$1|x|"),
        ("RESET", "+RESET|"),
        ("PING", "+PONG|"),
        ("PUBLISH a x", ":0|"),
    ];
    check(&mut conn, &cases).await;
}

#[tokio::test]
async fn messages_follow_the_replies_as_pushes() {
    let mut conn = TestClient::new();
    conn.run("HELLO 3").await;
    let all = conn.run("SUBSCRIBE a\nPUBLISH a x\nGET k\nPUBLISH a y").await;
    assert_eq!(all, sent('>', &["subscribe", "a", ":1"]) + ":1|_|:1|");
    assert_eq!(conn.pushes(), sent('>', &["message", "a", "x"]) + &sent('>', &["message", "a", "y"]));
    assert_eq!(conn.run("CLIENT REPLY OFF\nUNSUBSCRIBE\nPING").await, sent('>', &["unsubscribe", "a", ":0"]));
}

#[tokio::test]
async fn an_unsubscribed_client_gets_no_later_messages() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let (mut one, mut two) = (TestClient::to(&node), TestClient::to(&node));
    one.run("SUBSCRIBE a").await;
    two.run("PUBLISH a 1\nPUBLISH a 2").await;
    let all = one.run("UNSUBSCRIBE a").await;
    let message = |text| sent('*', &["message", "a", text]);
    assert_eq!(all, message("1") + &message("2") + &sent('*', &["unsubscribe", "a", ":0"]));
    two.run("PUBLISH a 3").await;
    assert_eq!(one.pushes(), "");
}

#[tokio::test]
async fn subscriptions_end_with_their_connection() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let (mut one, mut two) = (TestClient::to(&node), TestClient::to(&node));
    one.run("SUBSCRIBE a b\nPSUBSCRIBE *").await;
    drop(one);
    // The counts go with the next request of the log.
    check(&mut two, &[("PUBLISH a x", ":0|"), ("PUBSUB CHANNELS", "*0|"), ("PUBSUB NUMPAT", ":0|")]).await;
}

#[tokio::test]
async fn keyspace_events_go_to_their_channels() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let (mut one, mut two) = (TestClient::to(&node), TestClient::to(&node));
    one.run("PSUBSCRIBE __key*").await;
    two.run("SET k 1").await;
    assert_eq!(one.pushes(), "");
    two.run("CONFIG SET notify-keyspace-events KEA\nSELECT 3\nSET k 1\nDEL k").await;
    let event = |channel, payload| sent('*', &["pmessage", "__key*", channel, payload]);
    assert_eq!(
        one.pushes(),
        event("__keyspace@3__:k", "set")
            + &event("__keyevent@3__:set", "k")
            + &event("__keyspace@3__:k", "del")
            + &event("__keyevent@3__:del", "k")
    );
    two.run("CONFIG SET notify-keyspace-events El\nSET k 1\nRPUSH l a").await;
    assert_eq!(one.pushes(), event("__keyevent@3__:rpush", "l"));
}

#[tokio::test]
async fn transactions_and_scripts_publish() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let (mut one, mut two) = (TestClient::to(&node), TestClient::to(&node));
    one.run("SUBSCRIBE a").await;
    assert_eq!(two.run("MULTI\nPUBLISH a 1\nSET k v\nEXEC").await, "+OK|+QUEUED|+QUEUED|*2|:1|+OK|");
    assert_eq!(two.run("EVAL return(redis.call('publish','a','2')) 0").await, ":1|");
    assert_eq!(one.pushes(), sent('*', &["message", "a", "1"]) + &sent('*', &["message", "a", "2"]));
    assert_eq!(
        two.run("MULTI\nSUBSCRIBE b\nEXEC").await,
        format!("+OK|+QUEUED|*1|{}", sent('*', &["subscribe", "b", ":1"]))
    );
}

#[tokio::test]
async fn messages_precede_a_change_of_protocol_and_the_end_of_the_connection() {
    for last in ["RESET", "HELLO 2", "QUIT"] {
        let mut client = TestClient::new();
        client.run("HELLO 3\nSUBSCRIBE c").await;
        let output = client.run(&format!("PUBLISH c m\n{last}")).await;
        assert!(output.starts_with(":1|>3|$7|message|$1|c|$1|m|"), "{last}: {output}");
    }
}

#[tokio::test]
async fn messages_of_completed_writes_precede_a_confirmation_without_a_change() {
    let mut client = TestClient::new();
    client.run("HELLO 3\nSUBSCRIBE c").await;
    let output = client.run("PUBLISH c m\nWATCH k\nSUBSCRIBE c").await;
    assert_eq!(output, ":1|+OK|>3|$7|message|$1|c|$1|m|>3|$9|subscribe|$1|c|:1|");
}
