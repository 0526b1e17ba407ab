//! The grouping of pipelined requests, the order of their replies, and failures.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use quorate_commands::{Route, commands};
use quorate_resp::Request;

use super::{TestClient, check};
use crate::requests::group::Failure;
use crate::session::{Admission, Backend, ClientOrigin, Flow, InMemoryBackend, Session};

/// Checks a pipeline's replies, and its numbers of read index requests and write groups.
async fn check_rounds(pipeline: &str, rounds: (u64, u64), expected: &str) {
    let mut conn = TestClient::new();
    assert_eq!(conn.run(pipeline).await, expected, "{pipeline}");
    assert_eq!(conn.backend().rounds(), rounds, "{pipeline}");
}

#[tokio::test]
async fn writes_that_change_nothing_share_a_read_index() {
    check_rounds("RPOP q\nSET k v XX", (1, 0), "$-1|$-1|").await;
    check_rounds("RPUSH q a\nRPOP q", (0, 1), ":1|$1|a|").await;
    check_rounds("RPOP q\nSET k v NX", (0, 1), "$-1|+OK|").await;

    let mut conn = TestClient::new();
    check(&mut conn, &[("CLIENT READMODE local", "+OK|"), ("RPOP q", "$-1|")]).await;
    assert_eq!(conn.backend().rounds(), (1, 0), "it is linearizable in every read mode");
    assert!(conn.text("INFO commandstats").await.contains("cmdstat_rpop:calls=1,"));
    conn.backend().fail_next(Failure::Refused("CLUSTERDOWN no leader".into()));
    check(&mut conn, &[("RPOP q", "-CLUSTERDOWN no leader|")]).await;
}

#[tokio::test]
async fn pipelined_requests_are_grouped() {
    check_rounds("GET a\nGET b\nPING\nGET c", (1, 0), "$-1|$-1|+PONG|$-1|").await;
    check_rounds("SET a 1\nGET a\nPING\nINCR a\nGET a", (0, 1), "+OK|$1|1|+PONG|:2|$1|2|").await;
    check_rounds("GET a\nSET a 1\nGET a\nSET a 2\nGET a", (0, 1), "$-1|+OK|$1|1|+OK|$1|2|").await;
    check_rounds("KEYS *\nSET a 1", (1, 1), "*0|+OK|").await;
    check_rounds("PING\nECHO hi", (0, 0), "+PONG|$2|hi|").await;
    check_rounds("SET a 1\nRESET\nGET a", (1, 1), "+OK|+RESET|$1|1|").await;
    check_rounds("COMMAND COUNT", (0, 0), &TestClient::new().run("COMMAND COUNT").await).await;
}

#[tokio::test]
async fn a_connection_chooses_its_read_mode() {
    check_rounds("GET a\nCLIENT READMODE LOCAL\nGET a\nGET b", (1, 0), "$-1|+OK|$-1|$-1|").await;
    check_rounds("CLIENT READMODE local\nGET a\nCLIENT READMODE DEFAULT\nGET a", (1, 0), "+OK|$-1|+OK|$-1|")
        .await;
    check_rounds("CLIENT READMODE LOCAL\nRESET\nGET a", (1, 0), "+OK|+RESET|$-1|").await;
}

#[tokio::test]
async fn a_database_belongs_to_its_place_in_the_pipeline() {
    check_rounds(
        "SET k zero\nSELECT 1\nSET k one\nGET k\nSELECT 0\nGET k",
        (0, 1),
        "+OK|+OK|+OK|$3|one|+OK|$4|zero|",
    )
    .await;
}

#[tokio::test]
async fn error_replies_keep_their_position_in_a_pipeline() {
    let mut conn = TestClient::new();
    let replies = conn.run("SET a x\nINCR a\nNOSUCH 1 2\nGET\nGET a").await;
    let expected = "+OK|-ERR value is not an integer or out of range|\
                    -ERR unknown command 'NOSUCH', with args beginning with: '1' '2' |\
                    -ERR wrong number of arguments for 'get' command|$1|x|";
    assert_eq!(replies, expected);
}

#[tokio::test]
async fn long_pipelines_are_cut_into_groups() {
    let mut conn = TestClient::new();
    let pipeline = "INCR n\n".repeat(2500);
    let expected: String = (1..=2500).map(|n| format!(":{n}|")).collect();
    assert_eq!(conn.run(&pipeline).await, expected);
    assert_eq!(conn.backend().rounds(), (0, 3));
}

#[tokio::test]
async fn large_output_is_taken_before_more_is_produced() {
    let mut conn = TestClient::new();
    let value = "x".repeat(400_000);
    conn.run(&format!("SET big {value}")).await;
    let mut requests: VecDeque<_> = (0..5000).map(|_| Request::from_args(["GET", "big"])).collect();
    let mut rounds = 0;
    let mut bytes = 0;
    loop {
        let flow = conn.session.execute(&mut requests).await;
        let waiting: usize = conn.session.take_output().iter().map(bytes::Bytes::len).sum();
        assert!(waiting <= 2 * 1024 * 1024, "{waiting}");
        bytes += waiting;
        rounds += 1;
        if flow == Flow::Continue {
            break;
        }
        assert_eq!(flow, Flow::More);
    }
    assert!(rounds > 100, "{rounds}");
    assert_eq!(bytes, 5000 * 400_011);
    // About a thousand reads share one read index, however often execution pauses.
    assert!(conn.backend().rounds().0 <= 10, "{:?}", conn.backend().rounds());
}

#[tokio::test]
async fn commands_after_large_output_stay_in_order() {
    let mut conn = TestClient::new();
    let value = "x".repeat(700_000);
    conn.run(&format!("SET big {value}")).await;
    let reply = format!("$700000|{value}|");
    for (behind, expected) in [
        ("SET a 1\nGET a", "+OK|$1|1|"),
        ("SELECT 1\nGET big", "+OK|$-1|"),
        ("RESET", "+RESET|"),
        ("CLIENT REPLY SKIP\nINCR n\nPING", "+PONG|"),
        ("QUIT", "+OK|"),
    ] {
        let replies = conn.run(&format!("GET big\nGET big\nGET big\n{behind}")).await;
        assert_eq!(replies, format!("{reply}{reply}{reply}{expected}"), "{behind}");
        conn.run("SELECT 0").await;
    }
    assert!(conn.closed);
}

#[tokio::test]
async fn a_rejected_group_gets_error_replies() {
    let mut conn = TestClient::new();
    conn.backend().fail_next(Failure::Refused("CLUSTERDOWN The cluster is down".to_owned()));
    let replies = conn.run("SET a 1\nPING\nGET a").await;
    assert_eq!(replies, "-CLUSTERDOWN The cluster is down|+PONG|-CLUSTERDOWN The cluster is down|");
    assert!(!conn.closed);
    assert_eq!(conn.run("GET a").await, "$-1|");
    conn.backend().fail_next(Failure::Refused("CLUSTERDOWN no quorum".to_owned()));
    assert_eq!(conn.run("GET a\nPING\nGET b").await, "-CLUSTERDOWN no quorum|+PONG|-CLUSTERDOWN no quorum|");
}

#[tokio::test]
async fn an_unknown_outcome_closes_the_connection_without_a_reply() {
    let mut conn = TestClient::new();
    conn.backend().fail_next(Failure::Unknown);
    assert_eq!(conn.run("PING\nSET a 1\nPING").await, "+PONG|");
    assert!(conn.closed);
}

#[tokio::test]
async fn replies_can_be_switched_off() {
    let mut conn = TestClient::new();
    let cases = [
        ("CLIENT REPLY SKIP\nSET a 1\nGET a", "$1|1|"),
        ("CLIENT REPLY OFF\nSET a 2\nPING\nGET a\nNOSUCH", ""),
        ("GET a", ""),
        ("CLIENT REPLY SKIP", ""),
        ("CLIENT REPLY MAYBE", ""),
        ("CLIENT REPLY ON\nGET a", "+OK|$1|2|"),
        ("CLIENT REPLY MAYBE", "-ERR syntax error|"),
        ("CLIENT REPLY OFF\nRESET", "+RESET|"),
        ("PING", "+PONG|"),
        ("SET a 1\nCLIENT REPLY SKIP\nPING\nINCR a", "+OK|:2|"),
    ];
    check(&mut conn, &cases).await;
}

#[tokio::test]
async fn a_node_that_cannot_take_a_request_says_so() {
    let mut conn = TestClient::new();
    conn.backend().set_admission(Admission::Loading);
    let loading = "-LOADING Redis is loading the dataset in memory|";
    let cases = [("GET a", loading), ("SET a 1", loading), ("ECHO hi", "$2|hi|"), ("SELECT 1", "+OK|")];
    check(&mut conn, &cases).await;
    conn.backend().set_admission(Admission::Removed);
    let removed = "-CLUSTERDOWN This node has been removed from its cluster; connect to another one|";
    check(&mut conn, &[("GET a", removed), ("SET a 1", removed), ("ECHO hi", "$2|hi|")]).await;
    conn.backend().set_admission(Admission::OutOfMemory);
    let oom = "-OOM command not allowed when used memory > 'maxmemory'.|";
    check(&mut conn, &[("SET a 1", oom), ("GET a", "$-1|"), ("DEL a", ":0|")]).await;
    conn.backend().set_admission(Admission::Draining);
    check(&mut conn, &[("SET a 1", "+OK|")]).await;
}

#[tokio::test]
async fn unsupported_commands_are_named_and_counted() {
    let mut conn = TestClient::new();
    let row = commands().find(|command| matches!(command.route, Route::Unsupported));
    let command = row.expect("some are left to do");
    let words = vec!["0"; command.arity.unsigned_abs() as usize - 1].join(" ");
    let reply = conn.run(&format!("{} {words}", command.name)).await;
    assert_eq!(reply, format!("-ERR command '{}' is not supported by Quorate yet|", command.name));
    let info = conn.text("INFO commandstats").await;
    let counted =
        format!("cmdstat_{}:calls=0,usec=0,usec_per_call=0.00,rejected_calls=1,failed_calls=0", command.name);
    assert!(info.contains(&counted), "{info}");
}

#[tokio::test]
async fn an_http_request_closes_the_connection() {
    let mut conn = TestClient::new();
    assert_eq!(conn.run("POST / HTTP/1.1\nSET a 1").await, "");
    assert!(conn.closed);
}

#[tokio::test(start_paused = true)]
async fn a_pause_holds_requests_in_order() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let mut other = TestClient::to(&node);
    assert_eq!(other.run("CLIENT PAUSE 5000 WRITE").await, "+OK|");
    let mut conn = TestClient::to(&node);
    let start = tokio::time::Instant::now();
    assert_eq!(conn.run("GET a").await, "$-1|");
    // A script that declares `no-writes` is not paused, even in a transaction.
    let script = Request::from_args(["EVAL", "#!lua flags=no-writes\nreturn 1", "0"]);
    assert_eq!(conn.send([script].into()).await, ":1|");
    let script = Request::from_args(["EVAL", "#!lua flags=no-writes\nreturn 1", "0"]);
    let transaction = [Request::from_args(["MULTI"]), script, Request::from_args(["EXEC"])];
    assert_eq!(conn.send(transaction.into()).await, "+OK|+QUEUED|*1|:1|");
    // Nor are replicated commands that change no data.
    let load = Request::from_args(["SCRIPT", "LOAD", "return 2"]);
    assert!(conn.send([load].into()).await.starts_with("$40|"));
    assert_eq!(conn.run("CONFIG SET timeout 0").await, "+OK|");
    assert_eq!(start.elapsed(), Duration::ZERO);
    assert_eq!(conn.run("GET a\nSET a 1\nGET a").await, "$-1|+OK|$1|1|");
    assert!(start.elapsed() >= Duration::from_secs(5));

    assert_eq!(other.run("CLIENT PAUSE 60000 WRITE").await, "+OK|");
    let (written, ended) = tokio::join!(conn.run("SET a 2"), async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let list = other.text("CLIENT LIST").await;
        assert!(list.contains("flags=b"), "{list}");
        other.run("CLIENT UNPAUSE").await
    });
    assert_eq!((written.as_str(), ended.as_str()), ("+OK|", "+OK|"));
    assert!(start.elapsed() < Duration::from_secs(10));
    let refused = [
        ("CLIENT PAUSE x", "-ERR timeout is not an integer or out of range|"),
        ("CLIENT PAUSE -1", "-ERR timeout is negative|"),
        ("CLIENT PAUSE 1 SOME", "-ERR CLIENT PAUSE mode must be WRITE or ALL|"),
    ];
    check(&mut other, &refused).await;
}

#[tokio::test]
async fn large_replies_are_passed_on_in_order() {
    let mut conn = TestClient::new();
    let value = "v".repeat(100_000);
    let replies = conn.run(&format!("PING\nSET a {value}\nGET a\nPING")).await;
    assert_eq!(replies, format!("+PONG|+OK|$100000|{value}|+PONG|"));
}

#[tokio::test]
async fn a_dropped_session_leaves_no_trace() {
    let node: Arc<InMemoryBackend> = Arc::default();
    node.hold();
    let mut session = Session::new(Arc::clone(&node), ClientOrigin::default());
    let mut requests = VecDeque::from([Request::from_args(["SET", "a", "1"])]);
    let timeout = tokio::time::timeout(Duration::from_millis(20), session.execute(&mut requests)).await;
    assert!(timeout.is_err());
    drop(session);
    assert_eq!(node.context().clients.len(), 0);
}

#[tokio::test]
async fn permissions_end_a_group_only_at_a_denial() {
    let subscribed = |channel: &str, count: u32| format!("*3|$9|subscribe|$2|{channel}|:{count}|");
    let denied = "-NOPERM No permissions to access a channel|";
    for (pipeline, groups, expected) in [
        ("MULTI\nSET a 1\nEXEC\n".repeat(3), 1, "+OK|+QUEUED|*1|+OK|".repeat(3)),
        ("SUBSCRIBE a1\nSUBSCRIBE a2".into(), 1, subscribed("a1", 1) + &subscribed("a2", 2)),
        (
            "SUBSCRIBE a1\nSUBSCRIBE b\nSUBSCRIBE a2".into(),
            2,
            subscribed("a1", 1) + denied + &subscribed("a2", 2),
        ),
    ] {
        let mut conn = TestClient::new();
        assert_eq!(conn.run("ACL SETUSER app on >p ~a* &a* +@all -@dangerous\nAUTH app p").await, "+OK|+OK|");
        let before = conn.backend().rounds().1;
        assert_eq!(conn.run(&pipeline).await, expected);
        assert_eq!(conn.backend().rounds().1 - before, groups, "{pipeline}");
    }
}
