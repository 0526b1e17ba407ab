//! The routes that serve backups and the log, and the route that restores keys.

use quorate_engine::cluster_log::LogRange;

use super::*;

pub(super) fn backup_part(id: &str, offset: u64) -> Result<BackupPart, Refusal> {
    // The OpenAPI test requests the id 4.
    if id != "00-aa" && id != "4" {
        return Err(Refusal { kind: RefusalKind::NotFound, detail: format!("there is no {id}") });
    }
    let chunks = b"backups"[offset as usize..].chunks(1).map(|byte| Ok(Bytes::from_static(byte)));
    Ok(BackupPart { bytes: 7 - offset, chunks: stream::iter(chunks).boxed() })
}

pub(super) fn log_range() -> LogRange {
    let snapshots = vec![Backup { id: "00-aa".into(), index: 9, time_ms: 8, bytes: 7 }];
    let mut range = LogRange::default();
    (range.first, range.last, range.snapshots) = (5, 12, snapshots);
    range
}

#[tokio::test]
async fn a_backup_is_created_and_read_from_any_offset() {
    let (_, api) = api(Fake::default(), AdminOptions::default());
    let made = send(&api, "POST /v1/backups", &[], "").await;
    assert_eq!((made.status, &made.json()["id"]), (201, &json!("00-aa")));
    for (line, status, body) in [
        ("GET /v1/backups/00-aa", 200, "backups"),
        ("GET /v1/backups/00-aa?offset=3", 200, "kups"),
        ("GET /v1/backups/00-aa?offset=7", 200, ""),
    ] {
        let answer = send(&api, line, &[], "").await;
        assert_eq!((answer.status, answer.text.clone()), (status, body.to_owned()), "{line}");
    }
    assert_eq!(send(&api, "GET /v1/backups/00-bb", &[], "").await.status, 404);
    assert_eq!(send(&api, "GET /v1/backups/00-aa?offset=x", &[], "").await.status, 400);
    assert_eq!(send(&api, "GET /v1/backups/00-aa?offset=9223372036854775808", &[], "").await.status, 400);
}

#[tokio::test]
async fn the_log_is_served_from_an_index() {
    let (_, api) = api(Fake::default(), AdminOptions::default());
    assert_eq!(send(&api, "GET /v1/log", &[], "").await.json()["snapshots"][0]["id"], "00-aa");
    assert_eq!(send(&api, "GET /v1/log/entries?from=7", &[], "").await.text, "from 7");
    for query in ["from=x", "from=-1", "form=7"] {
        assert_eq!(send(&api, &format!("GET /v1/log/entries?{query}"), &[], "").await.problem().status, 400);
    }
}

#[tokio::test]
async fn a_restore_may_exceed_the_body_limit_but_must_be_complete() {
    let (fake, api) = api(Fake::default(), AdminOptions::default());
    let mut body = Vec::new();
    let payload = vec![b'v'; 2 * Limits::default().body_bytes_max].into();
    KeyRestore { db: 0, key: "k".into(), version: Some(2), expires_ms: 0, payload }.encode(&mut body);
    let body = String::from_utf8(body).expect("all bytes are ASCII");
    let binary = ["Content-Type: application/octet-stream"];

    let truncated = send(&api, "POST /v1/undo", &binary, &body[..body.len() - 1]).await.problem();
    assert_eq!((truncated.status, fake.calls.lock().expect("calls").len()), (400, 0), "{}", truncated.detail);
    assert_eq!(send(&api, "POST /v1/undo", &binary, &body).await.status, 200);
    assert_eq!(*fake.calls.lock().expect("calls"), [json!(1)]);
}
