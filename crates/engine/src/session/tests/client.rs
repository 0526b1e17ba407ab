//! `CLIENT` and its subcommands.

use std::sync::Arc;

use super::{TestClient, check};
use crate::session::InMemoryBackend;

#[tokio::test]
async fn names() {
    let bad = "-ERR Client names cannot contain spaces, newlines or special characters.|";
    let mut conn = TestClient::new();
    let cases = [
        ("CLIENT GETNAME", "$-1|"),
        ("CLIENT SETNAME me", "+OK|"),
        ("CLIENT GETNAME", "$2|me|"),
        ("CLIENT SETNAME ü", bad),
        ("HELLO 2 SETNAME ü", bad),
        ("CLIENT GETNAME", "$2|me|"),
        ("CLIENT ID", ":1|"),
        ("CLIENT SETINFO LIB-NAME lib", "+OK|"),
        ("CLIENT SETINFO lib-ver 1.2", "+OK|"),
        ("CLIENT SETINFO lib-ver ü", "-ERR lib-ver cannot contain spaces, newlines or special characters.|"),
        ("CLIENT SETINFO what x", "-ERR Unrecognized option 'what'|"),
        ("CLIENT NOSUCH", "-ERR unknown subcommand 'NOSUCH'. Try CLIENT HELP.|"),
    ];
    check(&mut conn, &cases).await;
    let info = conn.text("CLIENT INFO").await;
    assert!(info.contains("id=1 addr=127.0.0.1:5000 laddr=127.0.0.1:6379 fd=9 name=me "), "{info}");
    assert!(
        info.contains(" cmd=client|info user=default redir=-1 resp=2 lib-name=lib lib-ver=1.2\n"),
        "{info}"
    );
}

#[tokio::test]
async fn list() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let (mut one, _two, _three) = (TestClient::to(&node), TestClient::to(&node), TestClient::to(&node));
    let ids = |list: String| -> Vec<u64> {
        let id = |line: &str| line.strip_prefix("id=")?.split(' ').next()?.parse().ok();
        list.lines().filter_map(id).collect()
    };
    assert_eq!(ids(one.text("CLIENT LIST").await), [1, 2, 3]);
    assert_eq!(ids(one.text("CLIENT LIST TYPE normal").await), [1, 2, 3]);
    assert_eq!(ids(one.text("CLIENT LIST TYPE pubsub").await), [0; 0]);
    assert_eq!(ids(one.text("CLIENT LIST ID 3 99 1").await), [3, 1]);
    let cases = [
        ("CLIENT LIST ID x", "-ERR Invalid client ID|"),
        ("CLIENT LIST TYPE what", "-ERR Unknown client type 'what'|"),
        ("CLIENT LIST WHAT", "-ERR syntax error|"),
        ("CLIENT LIST ID", "-ERR syntax error|"),
    ];
    check(&mut one, &cases).await;
}

#[tokio::test]
async fn list_shows_rejected_requests() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let (mut one, mut two) = (TestClient::to(&node), TestClient::to(&node));
    let cases = [
        ("PING", "ping"),
        ("NOSUCH", "NULL"),
        ("GET", "get"),
        ("CONFIG NOSUCH", "NULL"),
        ("CONFIG GET", "config|get"),
        ("COMMAND NOSUCH", "NULL"),
        ("PING", "ping"),
    ];
    for (request, shown) in cases {
        one.text(request).await;
        let line = two.text("CLIENT LIST ID 1").await;
        assert!(line.contains(&format!(" cmd={shown} ")), "after {request}: {line}");
    }
}

#[tokio::test]
async fn kill() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let (mut one, two, three) = (TestClient::to(&node), TestClient::to(&node), TestClient::to(&node));
    let cases = [
        ("CLIENT KILL", "-ERR wrong number of arguments for 'client|kill' command|"),
        ("CLIENT KILL 1.2.3.4:5", "-ERR No such client|"),
        ("CLIENT KILL ID 10 wrong", "-ERR syntax error|"),
        ("CLIENT KILL ID x", "-ERR client-id should be greater than 0|"),
        ("CLIENT KILL ID 0", "-ERR client-id should be greater than 0|"),
        ("CLIENT KILL TYPE what", "-ERR Unknown client type 'what'|"),
        ("CLIENT KILL USER what", "-ERR No such user 'what'|"),
        ("CLIENT KILL SKIPME perhaps", "-ERR syntax error|"),
        ("CLIENT KILL MAXAGE x", "-ERR maxage is not an integer or out of range|"),
        ("CLIENT KILL MAXAGE 0", "-ERR maxage should be greater than 0|"),
        ("CLIENT KILL MAXAGE -1", "-ERR maxage should be greater than 0|"),
        ("CLIENT KILL ID 2 MAXAGE 9999", ":0|"),
        ("CLIENT KILL ID 2", ":1|"),
        ("CLIENT KILL TYPE pubsub", ":0|"),
    ];
    check(&mut one, &cases).await;
    assert!(two.session.client().is_killed() && !three.session.client().is_killed());
    assert_eq!(one.run("CLIENT KILL USER default").await, ":2|");
    assert!(three.session.client().is_killed() && !one.closed);
    drop((two, three));
    assert_eq!(one.run("CLIENT KILL SKIPME no\nPING").await, ":1|");
    assert!(one.closed);
    let mut four = TestClient::to(&node);
    drop(one);
    assert_eq!(four.run("CLIENT KILL 127.0.0.1:5000").await, "+OK|");
    assert!(four.closed);
}

#[tokio::test]
async fn connection_flags_and_modes() {
    let mut conn = TestClient::new();
    let cases = [
        ("CLIENT GETREDIR", ":-1|"),
        ("CLIENT TRACKINGINFO", "*6|$5|flags|*1|$3|off|$8|redirect|:-1|$8|prefixes|*0|"),
        ("CLIENT TRACKING OFF", "+OK|"),
        ("CLIENT TRACKING ON", "+OK|"),
        ("CLIENT UNBLOCK 1", ":0|"),
        ("CLIENT UNBLOCK 1 WHY", "-ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR|"),
        ("CLIENT NO-EVICT ON", "+OK|"),
        ("CLIENT NO-TOUCH ON", "+OK|"),
        ("CLIENT NO-TOUCH MAYBE", "-ERR syntax error|"),
        ("CLIENT READMODE index", "+OK|"),
        ("CLIENT READMODE LEASE", "+OK|"),
        ("CLIENT READMODE SOME", "-ERR syntax error|"),
    ];
    check(&mut conn, &cases).await;
    assert!(conn.text("CLIENT INFO").await.contains(" flags=teT "));
}

#[tokio::test]
async fn info_has_the_fields_of_redis_7_4() {
    let mut conn = TestClient::new();
    let node = conn.backend();
    let (mut subscriber, mut greedy) = (TestClient::to(&node), TestClient::to(&node));
    subscriber.run("SUBSCRIBE news").await;
    greedy.session.protocol_error(&quorate_resp::ProtocolError::RequestTooBig);
    drop(greedy);
    conn.run("HSET h f v\nHEXPIRE h 100 FIELDS 1 f\nWATCH a b a").await;
    let info = conn.text("INFO").await;
    for line in [
        "pubsub_clients:1",
        "watching_clients:1",
        "total_watched_keys:2",
        "client_query_buffer_limit_disconnections:1",
        "client_output_buffer_limit_disconnections:0",
        "db0:keys=1,expires=0,avg_ttl=0,subexpiry=1",
    ] {
        assert!(info.lines().any(|found| found == line), "{line}: {info}");
    }
    assert!(conn.text("CLIENT INFO").await.contains(" watch=2 "));
    conn.run("UNWATCH\nCONFIG RESETSTAT").await;
    let info = conn.text("INFO").await;
    assert!(info.contains("watching_clients:0") && info.contains("query_buffer_limit_disconnections:0"));
}
