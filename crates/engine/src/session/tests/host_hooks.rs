//! The host application's hooks: `MIGRATE` and `CONFIG SET loglevel`.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_resp::{Decoder, Limits, Request};
use tokio::sync::Notify;

use super::{TestClient, check};
use crate::session::{Answers, Backend, InMemoryBackend, Log, Lost, Target, Targets};

const TOO_NEW: &str = "ERR DUMP payload version or checksum are wrong";

/// A scripted target server.
#[derive(Default)]
struct FakeTarget {
    /// Each request without its payload, and the payload's version.
    got: Mutex<Vec<String>>,
    /// The error for each of the next requests; empty for success.
    errors: Mutex<VecDeque<&'static str>>,
    lost: Mutex<Option<Lost>>,
    /// A command that another client runs while the requests are in flight.
    meanwhile: Mutex<Option<(Arc<InMemoryBackend>, &'static str)>>,
    held: Mutex<Option<Arc<Notify>>>,
}

impl std::fmt::Debug for FakeTarget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Other").finish_non_exhaustive()
    }
}

impl Targets for FakeTarget {
    fn send<'a>(&'a self, _: &'a Target, requests: Bytes, count: usize) -> BoxFuture<'a, Answers> {
        Box::pin(async move {
            let held = self.held.lock().clone();
            if let Some(held) = held {
                held.notified().await;
            }
            let (mut bytes, mut decoder) = (BytesMut::from(requests), Decoder::new(Limits::default()));
            let mut replies = Vec::new();
            while let Some(request) = decoder.decode(&mut bytes).expect("requests") {
                self.got.lock().push(shown(&request));
                replies.push(match self.errors.lock().pop_front().unwrap_or_default() {
                    "" => Ok(()),
                    text => Err(text.to_owned()),
                });
            }
            assert_eq!(replies.len(), count);
            let meanwhile = self.meanwhile.lock().clone();
            if let Some((node, request)) = meanwhile {
                // Use another session, since the migrating one is busy.
                let mut other = Box::pin(async move { TestClient::to(&node).run(request).await });
                assert!(!other.as_mut().await.starts_with('-'));
            }
            let lost = *self.lost.lock();
            if lost.is_some() {
                replies.pop();
            }
            Answers { replies, lost }
        })
    }

    fn idle(&self) -> usize {
        7
    }
}

fn shown(request: &Request) -> String {
    let payload = request.arg(3);
    let version = payload[payload.len() - 10];
    let text = |at| String::from_utf8_lossy(request.arg(at)).into_owned();
    let options: String = (4..request.len()).map(|at| format!(" {}", text(at))).collect();
    format!("{} {} {} v{version}{options}", text(0), text(1), text(2))
}

fn client_with_target(other: &Arc<FakeTarget>) -> TestClient {
    let conn = TestClient::new();
    conn.backend().context().set_migrate_targets(Arc::clone(other) as Arc<dyn Targets>);
    conn
}

#[tokio::test]
async fn a_key_is_deleted_once_the_target_has_it() {
    let other = Arc::new(FakeTarget::default());
    let mut conn = client_with_target(&other);
    check(
        &mut conn,
        &[
            ("MIGRATE h 1 a 0 100", "+NOKEY|"),
            ("SET a 1", "+OK|"),
            ("SET b 1", "+OK|"),
            ("HSET c f 1", ":1|"),
            ("MIGRATE h 1 a 0 100 COPY", "+OK|"),
            ("EXISTS a b c", ":3|"),
            ("MIGRATE h 1 a 0 100", "+OK|"),
            ("EXISTS a b c", ":2|"),
        ],
    )
    .await;
    let keys = ["MIGRATE", "h", "1", "", "0", "100", "REPLACE", "KEYS", "a", "b", "c", "b"];
    assert_eq!(conn.send(VecDeque::from([Request::from_args(keys)])).await, "+OK|");
    check(&mut conn, &[("EXISTS a b c", ":0|")]).await;
    let expected = ["RESTORE a 0 v9", "RESTORE a 0 v9", "RESTORE b 0 v9 REPLACE", "RESTORE c 0 v9 REPLACE"];
    assert_eq!(*other.got.lock(), expected);
    assert!(conn.text("INFO stats").await.contains("migrate_cached_sockets:7"));
}

#[tokio::test]
async fn keys_that_the_target_does_not_confirm_stay() {
    let other = Arc::new(FakeTarget::default());
    let mut conn = client_with_target(&other);
    conn.run("MSET a 1 b 1 c 1").await;
    let all =
        || VecDeque::from([Request::from_args(["MIGRATE", "h", "1", "", "0", "9", "KEYS", "a", "b", "c"])]);
    other.errors.lock().extend(["", "BUSYKEY Target key name already exists.", "ERR later"]);
    let busy = "-ERR Target instance replied with error: BUSYKEY Target key name already exists.|";
    assert_eq!(conn.send(all()).await, busy);
    check(&mut conn, &[("EXISTS a", ":0|"), ("EXISTS b c", ":2|")]).await;
    for (lost, text) in [
        (Lost::Reading, "-IOERR error or timeout reading to target instance|"),
        (Lost::Writing, "-IOERR error or timeout writing to target instance|"),
        (Lost::Connecting, "-IOERR error or timeout connecting to the client|"),
    ] {
        conn.run("MSET b 1 c 1").await;
        *other.lost.lock() = Some(lost);
        assert_eq!(conn.send(all()).await, text);
        check(&mut conn, &[("EXISTS b", ":0|"), ("EXISTS c", ":1|")]).await;
    }
}

#[tokio::test]
async fn a_key_that_changes_on_its_way_is_sent_again() {
    let other = Arc::new(FakeTarget::default());
    let mut conn = client_with_target(&other);
    conn.run("SET a 1").await;
    *other.meanwhile.lock() = Some((conn.backend(), "INCR a"));
    let reply = conn.run("MIGRATE h 1 a 0 100").await;
    assert!(
        reply.starts_with("-ERR A key was modified during every transfer attempt and was not removed."),
        "{reply}"
    );
    check(&mut conn, &[("GET a", "$2|17|")]).await;
    let got = std::mem::take(&mut *other.got.lock());
    assert_eq!((got.len(), &got[0][..], &got[1][..]), (16, "RESTORE a 0 v9", "RESTORE a 0 v9 REPLACE"));
    // A change of another key does not matter.
    *other.meanwhile.lock() = Some((conn.backend(), "INCR b"));
    check(&mut conn, &[("MIGRATE h 1 a 0 100", "+OK|"), ("EXISTS a b", ":1|")]).await;
    // It may be gone, too.
    conn.run("SET a 1").await;
    *other.meanwhile.lock() = Some((conn.backend(), "DEL a"));
    let removed = "-ERR A key was deleted during the transfer. The target instance holds its previous value|";
    check(&mut conn, &[("MIGRATE h 1 a 0 100", removed)]).await;
}

#[tokio::test]
async fn an_older_target_is_sent_streams_as_it_reads_them() {
    let other = Arc::new(FakeTarget::default());
    let mut conn = client_with_target(&other);
    conn.run("XADD a 1-1 f 1\nXADD b 1-1 f 1\nXGROUP CREATE b g 0").await;
    other.errors.lock().extend([TOO_NEW]);
    let both = ["MIGRATE", "h", "1", "", "0", "9", "KEYS", "a", "b"];
    assert_eq!(conn.send(VecDeque::from([Request::from_args(both)])).await, "+OK|");
    assert_eq!(*other.got.lock(), ["RESTORE a 0 v10", "RESTORE b 0 v10", "RESTORE a 0 v9"]);
    // A stream with idempotent producers has one more encoding.
    conn.run("XADD c IDMP p 1 * f 1").await;
    other.got.lock().clear();
    other.errors.lock().extend([TOO_NEW, TOO_NEW]);
    check(&mut conn, &[("MIGRATE h 1 c 0 100", "+OK|")]).await;
    assert_eq!(*other.got.lock(), ["RESTORE c 0 v13", "RESTORE c 0 v10", "RESTORE c 0 v9"]);
    // If the target accepts no encoding, the key stays and the client gets the error.
    conn.run("XADD a 1-1 f 1").await;
    other.errors.lock().extend([TOO_NEW, TOO_NEW]);
    let refused = format!("-ERR Target instance replied with error: {TOO_NEW}|");
    check(&mut conn, &[("MIGRATE h 1 a 0 100", &refused), ("EXISTS a", ":1|")]).await;
}

#[tokio::test]
async fn a_second_migrate_of_a_key_waits_and_finds_it_gone() {
    let other = Arc::new(FakeTarget::default());
    let mut first = client_with_target(&other);
    let node = first.backend();
    first.run("SET a 1").await;
    let held = Arc::new(Notify::new());
    *other.held.lock() = Some(Arc::clone(&held));
    let first = tokio::spawn(async move { first.run("MIGRATE h 1 a 0 100 REPLACE").await });
    let second = tokio::spawn(async move { TestClient::to(&node).run("MIGRATE h 1 a 0 100 REPLACE").await });
    // `Notify` stores one permit, so only the first send proceeds.
    held.notify_one();
    assert_eq!(first.await.expect("it ends"), "+OK|");
    assert_eq!(second.await.expect("it ends"), "+NOKEY|");
}

#[tokio::test]
async fn invalid_migrate_requests_are_rejected() {
    let mut conn = TestClient::new();
    let syntax = "-ERR syntax error|";
    let integer = "-ERR value is not an integer or out of range|";
    check(&mut conn, &[
        ("MIGRATE h 1 a 0 100 NOW", syntax),
        ("MIGRATE h 1 a 0 100 AUTH", syntax),
        ("MIGRATE h 1 a 0 100 AUTH2 user", syntax),
        ("MIGRATE h 1 a 0 soon", integer),
        ("MIGRATE h 1 a first 100", integer),
        (
            "MIGRATE h 1 a 0 100 KEYS b",
            "-ERR When using MIGRATE KEYS option, the key argument must be set to the empty string|",
        ),
        ("SET a 1", "+OK|"),
        (
            "MIGRATE h 1 a 0 100",
            "-ERR MIGRATE is not supported: the application that embeds this node does not allow outgoing connections|",
        ),
        ("MULTI\nMIGRATE h 1 a 0 100\nDISCARD", "+OK|-ERR Command not allowed inside a transaction|+OK|"),
    ])
    .await;
}

#[derive(Debug)]
struct Level(Mutex<&'static str>);

impl Log for Level {
    fn level(&self) -> &'static str {
        *self.0.lock()
    }

    fn set_level(&self, level: &'static str) -> Result<(), String> {
        *self.0.lock() = level;
        Ok(())
    }
}

#[tokio::test]
async fn the_log_level_is_the_nodes_own() {
    let mut conn = TestClient::new();
    let refused = |why| format!("-ERR CONFIG SET failed (possibly related to argument 'loglevel') - {why}|");
    let own_log = refused("logging is controlled by the application that embeds this node");
    check(&mut conn, &[("CONFIG SET loglevel debug", &own_log)]).await;
    conn.backend().context().set_log(Arc::new(Level(Mutex::new("warning"))));
    let alone = refused("loglevel is a per-node setting; set it in a separate CONFIG SET");
    let words = refused("argument(s) must be one of the following: debug, verbose, notice, warning, nothing");
    check(
        &mut conn,
        &[
            ("CONFIG GET LogLevel", "*2|$8|LogLevel|$7|warning|"),
            ("SET a 1\nconfig set LogLevel Debug\nGET a", "+OK|+OK|$1|1|"),
            ("CONFIG GET loglevel", "*2|$8|loglevel|$5|debug|"),
            ("CONFIG SET timeout 7 loglevel notice", &alone),
            ("CONFIG GET timeout", "*2|$7|timeout|$1|0|"),
            ("CONFIG SET loglevel loud", &words),
            (
                "MULTI\nCONFIG SET loglevel notice\nDISCARD",
                "+OK|-ERR Command not allowed inside a transaction|+OK|",
            ),
        ],
    )
    .await;
    assert!(conn.text("INFO commandstats").await.contains("cmdstat_config|set:calls=4"), "they are counted");
}
