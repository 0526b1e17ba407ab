//! The routes that serve backups and the log, and the route that restores keys.

use quorate_recovery::undo::KeyRestore;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_created_and_read_from_any_offset() {
    let node = TestNode::start().await;
    let api = node.api();
    let created = send(&api, "POST /v1/backups", &[], "").await;
    let line = format!("GET {}", created.header("location"));
    let file = send(&api, &line, &[], "").await.bytes;
    assert_eq!((created.status, &created.json()["bytes"]), (201, &json!(file.len())));
    for offset in [3, file.len()] {
        let rest = send(&api, &format!("{line}?offset={offset}"), &[], "").await;
        assert_eq!((rest.status, rest.bytes), (200, file.slice(offset..)));
    }
    assert_eq!(send(&api, "GET /v1/backups/00-bb", &[], "").await.status, 404);
    for offset in ["x", "9223372036854775808"] {
        assert_eq!(send(&api, &format!("{line}?offset={offset}"), &[], "").await.status, 400);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_is_served_from_an_index() {
    let node = TestNode::start().await;
    let (api, backup) = (node.api(), node.node.backup().await.expect("a backup"));
    assert_eq!(send(&api, "GET /v1/log", &[], "").await.json()["snapshots"][0]["id"], backup.id);
    for (from, is_empty) in [(backup.index, false), (1_000_000, true)] {
        let entries = send(&api, &format!("GET /v1/log/entries?from={from}"), &[], "").await;
        assert_eq!((entries.status, entries.bytes.is_empty()), (200, is_empty), "{from}");
    }
    for query in ["from=x", "from=-1", "form=7"] {
        assert_eq!(send(&api, &format!("GET /v1/log/entries?{query}"), &[], "").await.problem().status, 400);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_may_exceed_the_body_limit_but_must_be_complete() {
    let node = TestNode::start().await;
    let mut body = Vec::new();
    // This one has no condition, so it runs unless the whole request is rejected.
    KeyRestore { db: 0, key: "j".into(), version: None, expires_ms: 0, payload: "v".into() }
        .encode(&mut body);
    let payload = vec![b'v'; 2 * Limits::default().body_bytes_max].into();
    KeyRestore { db: 0, key: "k".into(), version: Some(2), expires_ms: 0, payload }.encode(&mut body);
    let body = String::from_utf8(body).expect("all bytes are ASCII");
    let binary = ["Content-Type: application/octet-stream"];

    let before = node.node.applied_writes();
    let truncated = send(&node.api(), "POST /v1/undo", &binary, &body[..body.len() - 1]).await.problem();
    assert_eq!(truncated.status, 400, "{}", truncated.detail);
    assert_eq!(node.node.applied_writes(), before);
    // The key does not have that version.
    assert_eq!(send(&node.api(), "POST /v1/undo", &binary, &body).await.json()["changed"], 1);
    assert!(node.node.applied_writes() > before);
}
