//! Tests of the feed of a Redis replica.

use quorate_keyspace::Changes;
use quorate_resp::{Decoder, Limits, Request};

use super::*;
use crate::session::{ClientOrigin, InMemoryBackend, Session};

/// Returns the databases and keys that a replica would restore from a stream.
fn restored(stream: &[u8]) -> Vec<(String, String)> {
    let (mut decoder, mut stream) = (Decoder::new(Limits::default()), BytesMut::from(stream));
    let (mut db, mut done, mut transaction) = ("0".to_owned(), Vec::new(), None);
    while let Some(request) = decoder.decode(&mut stream).expect("whole commands") {
        let arg = |i| String::from_utf8_lossy(request.arg(i)).into_owned();
        match &*arg(0) {
            "MULTI" => transaction = Some((db.clone(), done.len())),
            "EXEC" => transaction = None,
            "DISCARD" => {
                let (before, len) = transaction.take().expect("a transaction");
                db = before;
                done.truncate(len);
            }
            "SELECT" => db = arg(1),
            "RESTORE" => done.push((db.clone(), arg(1))),
            other => panic!("{other}"),
        }
    }
    done
}

#[tokio::test]
async fn a_database_that_the_replica_may_lack_ends_its_stream() {
    let node = Arc::<InMemoryBackend>::default();
    node.configure(&[("databases", "64")]);
    let mut session = Session::new(Arc::clone(&node), ClientOrigin::default());
    let requests = [vec!["SELECT", "20"], vec!["SET", "a", "1"]];
    let _ = session.execute(&mut requests.map(Request::from_args).into()).await;

    let replicas = &node.context().replicas;
    let stream = Stream::new(replicas.subscribe(), node.with_state(|state| state.scripts.clone()));
    replicas.record_changes(&[(
        DbIndex::new(20).expect("there are more"),
        Changes { all: true, keys: Vec::new() },
    )]);
    let client = node.context().clients.register(ClientOrigin::default());
    let mut feed = Feed {
        backend: Arc::clone(&node),
        client: client.handle(),
        replica: Arc::new(Replica::new("a".to_owned(), 1)),
        stream,
        out: BytesMut::new(),
        in_transaction: false,
        is_streaming: true,
        capture: Capture::None,
    };
    let Disconnected = timeout(PING_INTERVAL, feed.stream_changes()).await.expect("the stream ends");
    assert_eq!((feed.is_streaming, feed.stream.produced_bytes()), (false, 0));
}

#[tokio::test]
async fn a_stalled_full_sync_can_be_aborted() {
    let node = Arc::<InMemoryBackend>::default();
    let mut session = Session::new(Arc::clone(&node), ClientOrigin::default());
    // Incompressible, and larger than the window.
    let value: String = (0..WINDOW_BYTES / 10).map(|_| random_id()).collect();
    let _ = session.execute(&mut [Request::from_args(["SET", "a", &value])].into()).await;
    assert!(!node.context().abort_full_syncs());

    let client = node.context().clients.register(ClientOrigin::default());
    let replica = Arc::new(Replica::new("a".to_owned(), 1));
    let request =
        SyncRequest { is_psync: true, supports_eof_mark: true, rdb_only: false, parts: RdbParts::ALL };
    let abort = async {
        while client.unread_bytes() < WINDOW_BYTES {
            tokio::task::yield_now().await;
        }
        assert!(node.context().client_bytes() >= WINDOW_BYTES);
        assert!(node.context().abort_full_syncs());
    };
    tokio::join!(feed(Arc::clone(&node), client.handle(), Arc::clone(&replica), request, None), abort);
    assert!(client.is_killed() && !replica.holds_capture.load(Relaxed));
    drop(client);
    assert_eq!((node.context().abort_full_syncs(), node.context().client_bytes()), (false, 0));
}

#[tokio::test]
async fn a_round_after_an_interrupted_one_selects_its_database_again() {
    let node = Arc::<InMemoryBackend>::default();
    let mut session = Session::new(Arc::clone(&node), ClientOrigin::default());
    let value = "v".repeat(2 * CHUNK_BYTES);
    let requests = [vec!["SELECT", "5"], vec!["SET", "a", &value], vec!["SET", "b", &value]];
    let _ = session.execute(&mut requests.map(Request::from_args).into()).await;

    let replicas = &node.context().replicas;
    let keys = vec![(*b"a").into(), (*b"b").into()];
    let stream = Stream::new(replicas.subscribe(), node.with_state(|state| state.scripts.clone()));
    replicas.record_changes(&[(DbIndex::new(5).expect("there are more"), Changes { all: false, keys })]);
    let connect = || node.context().clients.register(ClientOrigin::default());
    let gone = connect().handle();
    let mut feed = Feed {
        backend: Arc::clone(&node),
        client: gone,
        replica: Arc::new(Replica::new("a".to_owned(), 1)),
        stream,
        out: BytesMut::new(),
        in_transaction: false,
        is_streaming: true,
        capture: Capture::None,
    };
    let Disconnected = feed.stream_changes().await;
    assert_eq!(restored(&feed.stream.backlog_from(1).expect("all is kept")), [], "it broke off");

    let again = connect();
    feed.client = again.handle();
    let payload = rdb::dump(&quorate_keyspace::Value::string(value.as_bytes()));
    let restore = |key: &'static [u8]| vec![&b"RESTORE"[..], key, b"0", &payload, b"REPLACE", b"ABSTTL"];
    let commands: [Vec<&[u8]>; 5] =
        [vec![b"MULTI"], vec![b"SELECT", b"5"], restore(b"a"), restore(b"b"), vec![b"EXEC"]];
    let mut round = BytesMut::new();
    commands.iter().for_each(|command| encode_request(command, &mut round));
    let received = async {
        while again.unread_bytes() < round.len() {
            again.pushes_ready().await;
            tokio::task::yield_now().await;
        }
        again.kill();
    };
    let (Disconnected, ()) = tokio::join!(feed.stream_changes(), received);
    let expected = ["a", "b"].map(|key| ("5".to_owned(), key.to_owned()));
    let stream = feed.stream.backlog_from(1).expect("all is kept");
    assert_eq!(restored(&stream), expected);
    assert!(stream.ends_with(&round), "long strings are framed like any other payload");
}
