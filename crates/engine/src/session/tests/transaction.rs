//! Transactions: their grouping, limits, visibility and failures.

use std::sync::Arc;

use super::super::{Admission, Backend, InMemoryBackend};
use super::{TestClient, check};
use crate::requests::group::Failure;

#[tokio::test]
async fn a_pipeline_of_transactions_is_one_group() {
    let mut conn = TestClient::new();
    let node = conn.backend();
    let reply = conn.run("MULTI\nINCR n\nGET n\nEXEC\nGET n\nMULTI\nINCR n\nEXEC\nPING").await;
    let expected = "+OK|+QUEUED|+QUEUED|*2|:1|$1|1|$1|1|+OK|+QUEUED|*1|:2|+PONG|";
    assert_eq!((reply.as_str(), node.rounds()), (expected, (0, 1)));
}

#[tokio::test]
async fn a_transaction_that_only_reads_shares_a_read_index() {
    let mut conn = TestClient::new();
    let node = conn.backend();
    let reply = conn.run("GET a\nMULTI\nGET a\nGET b\nEXEC\nGET c").await;
    assert_eq!((reply.as_str(), node.rounds()), ("$-1|+OK|+QUEUED|+QUEUED|*2|$-1|$-1|$-1|", (1, 0)));
    // A transaction without data commands needs no read index, unless it watches a key.
    check(&mut conn, &[("MULTI\nPING\nEXEC", "+OK|+QUEUED|*1|+PONG|"), ("MULTI\nEXEC", "+OK|*0|")]).await;
    assert_eq!(node.rounds(), (1, 0));
    check(&mut conn, &[("WATCH a", "+OK|"), ("MULTI\nPING\nEXEC", "+OK|+QUEUED|*1|+PONG|")]).await;
    assert_eq!(node.rounds(), (3, 0));
}

#[tokio::test]
async fn reads_before_a_writing_transaction_see_the_earlier_state() {
    let mut conn = TestClient::new();
    let reply = conn.run("GET n\nMULTI\nINCR n\nEXEC\nSELECT 1\nGET n").await;
    assert_eq!(reply, "$-1|+OK|+QUEUED|*1|:1|+OK|$-1|");
}

#[tokio::test]
async fn a_change_by_another_client_makes_exec_do_nothing() {
    let mut one = TestClient::new();
    let mut two = TestClient::to(&one.backend());
    for change in ["SET k 1", "DEL k", "SET k 1 EX 100", "EXPIRE k 50", "APPEND k x", "FLUSHALL"] {
        assert_eq!(one.run("WATCH k").await, "+OK|");
        two.run(change).await;
        check(&mut one, &[("MULTI\nSET k mine\nEXEC", "+OK|+QUEUED|*-1|"), ("GET mine", "$-1|")]).await;
    }
    assert_eq!(one.run("WATCH k").await, "+OK|");
    two.run("GET k\nSET other 1\nDEL nothing").await;
    check(&mut one, &[("MULTI\nSET k mine\nEXEC", "+OK|+QUEUED|*1|+OK|")]).await;
    // The watch has ended with EXEC.
    two.run("SET k 2").await;
    check(&mut one, &[("MULTI\nGET k\nEXEC", "+OK|+QUEUED|*1|$1|2|")]).await;
}

#[tokio::test]
async fn a_disconnect_or_reset_discards_the_transaction() {
    let mut conn = TestClient::new();
    let node = conn.backend();
    conn.run("MULTI\nSET k 1").await;
    drop(conn);
    check(&mut TestClient::to(&node), &[("GET k", "$-1|"), ("EXEC", "-ERR EXEC without MULTI|")]).await;
    check(
        &mut TestClient::to(&node),
        &[("MULTI\nSET k 1\nRESET\nEXEC", "+OK|+QUEUED|+RESET|-ERR EXEC without MULTI|")],
    )
    .await;
}

#[tokio::test]
async fn others_see_how_much_is_queued() {
    let mut conn = TestClient::new();
    let mut other = TestClient::to(&conn.backend());
    for (request, flags, multi) in [
        ("PING", "flags=N", "multi=-1"),
        ("MULTI", "flags=x", "multi=0"),
        ("SET a 1\nSET b 2", "flags=x", "multi=2"),
        ("EXEC", "flags=N", "multi=-1"),
    ] {
        conn.run(request).await;
        let line = other.text("CLIENT LIST ID 1").await;
        assert!(line.contains(flags) && line.contains(multi), "{request}: {line}");
    }
}

#[tokio::test]
async fn the_size_of_a_transaction_is_bounded() {
    let mut conn = TestClient::new();
    conn.backend().configure(&[("client-query-buffer-limit", "1mb")]);
    let large = "x".repeat(1_048_576 / 4);
    let too_large = "-ERR The transaction's commands and watched keys are too large together: \
        client-query-buffer-limit allows 1048576 bytes|";
    let set = format!("SET k {large}");
    assert_eq!(conn.run(&format!("WATCH {large}")).await, "+OK|");
    check(&mut conn, &[("MULTI", "+OK|"), (&set, "+QUEUED|"), (&set, "+QUEUED|"), (&set, too_large)]).await;
    check(
        &mut conn,
        &[
            (&set, "+QUEUED|"),
            ("EXEC", "-EXECABORT Transaction discarded because of previous errors.|"),
            ("EXISTS k", ":0|"),
        ],
    )
    .await;
    for _ in 0..3 {
        conn.run(&format!("SELECT 0\nWATCH {large}")).await;
    }
    // Watching the same key again takes no more memory.
    assert_eq!(conn.run(&format!("WATCH a{large} b{large}")).await, "+OK|");
    assert_eq!(conn.run(&format!("WATCH c{large}")).await, too_large);
    assert_eq!(conn.run("UNWATCH").await, "+OK|");
    assert_eq!(conn.run(&format!("WATCH c{large}")).await, "+OK|");
}

#[tokio::test]
async fn a_rejected_transaction_is_discarded() {
    let mut conn = TestClient::new();
    let node = conn.backend();
    for commands in ["INCR n", "GET n", "INCR n\nPING", "PING\nGET n"] {
        conn.run("MULTI").await;
        conn.run(commands).await;
        node.fail_next(Failure::Refused("CLUSTERDOWN no".to_owned()));
        check(&mut conn, &[("EXEC", "-CLUSTERDOWN no|"), ("EXEC", "-ERR EXEC without MULTI|")]).await;
    }
    check(&mut conn, &[("GET n", "$-1|")]).await;
    for commands in ["INCR n", "PING\nINCR n"] {
        let mut conn = TestClient::to(&node);
        conn.run("MULTI").await;
        conn.run(commands).await;
        node.fail_next(Failure::Unknown);
        assert_eq!((conn.run("EXEC").await.as_str(), conn.closed), ("", true));
    }
}

#[tokio::test]
async fn a_full_memory_lets_a_transaction_end() {
    let mut conn = TestClient::new();
    let node = conn.backend();
    let oom = "OOM command not allowed when used memory > 'maxmemory'.";
    assert_eq!(conn.run("MULTI\nSET k 1").await, "+OK|+QUEUED|");
    node.set_admission(Admission::OutOfMemory);
    let aborted = format!("-EXECABORT Transaction discarded because of: {oom}|");
    check(&mut conn, &[("EXEC", &aborted), ("EXEC", "-ERR EXEC without MULTI|")]).await;
    // As in Redis 7.4, only commands that add data are rejected.
    let refused = format!("+OK|-{oom}|");
    check(&mut conn, &[("MULTI\nSET k 1", &refused), ("DISCARD", "+OK|"), ("GET k", "$-1|")]).await;
    check(&mut conn, &[("MULTI\nGET k\nDEL k\nEXEC", "+OK|+QUEUED|+QUEUED|*2|$-1|:0|")]).await;
    node.set_admission(Admission::Open);
    conn.run("MULTI\nDEL k").await;
    node.set_admission(Admission::OutOfMemory);
    check(&mut conn, &[("EXEC", "*1|:0|")]).await;
    node.set_admission(Admission::Open);
    conn.run("MULTI\nGET k").await;
    node.set_admission(Admission::Loading);
    let loading =
        "-EXECABORT Transaction discarded because of: LOADING Redis is loading the dataset in memory|";
    check(&mut conn, &[("EXEC", loading)]).await;
}

#[tokio::test]
async fn calls_and_errors_inside_are_counted() {
    let mut conn = TestClient::new();
    let node = conn.backend();
    conn.run("SET s x").await;
    conn.run("MULTI\nINCR s\nGET s\nEXEC").await;
    conn.run("MULTI\nINCR s\nPING\nEXEC").await;
    conn.run("MULTI\nGET s\nLLEN s\nEXEC\nMULTI\nNOSUCH\nEXEC").await;
    let stats = &node.context().stats;
    let count = |name: &str| {
        let used = stats.used().find(|used| used.command.name == name).expect("it was used");
        let load = |count: &std::sync::atomic::AtomicU64| count.load(std::sync::atomic::Ordering::Relaxed);
        (load(&used.calls), load(&used.failed))
    };
    for (name, expected) in [
        ("multi", (4, 0)),
        ("exec", (4, 1)),
        ("incr", (2, 2)),
        ("get", (2, 0)),
        ("llen", (1, 1)),
        ("ping", (1, 0)),
    ] {
        assert_eq!(count(name), expected, "{name}");
    }
    let errors = stats.errors();
    assert_eq!((errors["ERR"], errors["WRONGTYPE"], errors["EXECABORT"]), (3, 1, 1), "{errors:?}");
}

#[tokio::test]
async fn client_reply_and_client_pause_apply_to_transactions() {
    let mut conn = TestClient::new();
    let said = conn.run("MULTI\nINCR n\nCLIENT REPLY SKIP\nEXEC\nGET n").await;
    assert_eq!(said, "+OK|+QUEUED|+QUEUED|*2|:1|+OK|", "the skip holds for the request behind EXEC");
    let said = conn
        .run("CLIENT REPLY OFF\nMULTI\nINCR n\nEXEC\nMULTI\nINCR n\nPING\nEXEC\nCLIENT REPLY ON\nGET n")
        .await;
    assert_eq!(said, "+OK|$1|3|");
    conn.run("CLIENT PAUSE 100000 WRITE").await;
    check(&mut conn, &[("MULTI\nGET n\nEXEC", "+OK|+QUEUED|*1|$1|3|")]).await;
    let mut writer = TestClient::to(&conn.backend());
    assert_eq!(writer.run("MULTI").await, "+OK|");
    let node: Arc<InMemoryBackend> = conn.backend();
    let write = tokio::spawn(async move { writer.run("INCR n\nEXEC").await });
    while !node.context().clients.get(2).is_some_and(|client| client.is_blocked()) {
        tokio::task::yield_now().await;
    }
    check(&mut conn, &[("GET n", "$1|3|"), ("CLIENT UNPAUSE", "+OK|")]).await;
    assert_eq!(write.await.expect("it ends"), "+QUEUED|*1|:4|");
}
