//! How many requests of one pipeline another client can wait behind.

use std::io::ErrorKind;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use quorate_engine::group::Failure;
use quorate_engine::session::{Backend, ClientOrigin, ConnectedClient, GROUP_REQUESTS_MAX, InMemoryBackend};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader, DuplexStream, ReadBuf};
use tokio_util::sync::CancellationToken;

use super::super::serve_stream;

/// What a node reads behind the last request of a client that has closed.
#[derive(Debug, Clone, Copy)]
enum Ending {
    Eof,
    /// The client has left a reply unread.
    Reset,
    /// A write fails before the runtime reports the close.
    Nothing,
}

impl AsyncRead for Ending {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        _: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        match *self {
            Ending::Eof => Poll::Ready(Ok(())),
            Ending::Reset => Poll::Ready(Err(ErrorKind::ConnectionReset.into())),
            Ending::Nothing => Poll::Pending,
        }
    }
}

fn connect(backend: &Arc<InMemoryBackend>) -> BufReader<DuplexStream> {
    connect_with(backend, Ending::Eof)
}

fn connect_with(backend: &Arc<InMemoryBackend>, ending: Ending) -> BufReader<DuplexStream> {
    let (near, far) = tokio::io::duplex(4 << 20);
    let (reader, writer) = tokio::io::split(far);
    let (reader, drain) = (reader.chain(ending), CancellationToken::new());
    tokio::spawn(serve_stream(Arc::clone(backend), ClientOrigin::default(), reader, writer, drain));
    BufReader::new(near)
}

async fn send(stream: &mut BufReader<DuplexStream>, input: &str) {
    stream.write_all(input.as_bytes()).await.unwrap();
    // The paused clock advances only when all tasks are idle.
    tokio::time::sleep(std::time::Duration::from_millis(1)).await;
}

async fn line(stream: &mut BufReader<DuplexStream>) -> String {
    let mut line = String::new();
    assert_ne!(stream.read_line(&mut line).await.unwrap(), 0, "the connection was closed");
    line.trim_end().to_owned()
}

/// Sends the inputs while nothing commits, and returns how many increments of `n` precede another client's write.
async fn increments_ahead(backend: &Arc<InMemoryBackend>, inputs: &[&str]) -> usize {
    let (mut job, mut other) = (connect(backend), connect(backend));
    backend.hold();
    for input in inputs {
        send(&mut job, input).await;
    }
    send(&mut other, "INCRBY n 0\r\n").await;
    backend.release();
    let ahead = line(&mut other).await[1..].parse().unwrap();
    send(&mut job, "CLIENT REPLY ON\r\nEVAL 'return {ok=\"total \" .. redis.call(\"GET\", \"n\")}' 0\r\n")
        .await;
    let total = format!("+total {}", inputs.concat().matches("INCR n").count());
    while line(&mut job).await != total {}
    ahead
}

#[tokio::test(start_paused = true)]
async fn a_connection_has_at_most_the_requests_of_one_group_outstanding() {
    let transaction = "MULTI\r\nINCR n\r\nINCR n\r\nEXEC\r\n";
    for (first, unit, expected) in [
        ("", "INCR n\r\n", GROUP_REQUESTS_MAX),
        ("INCR n\r\n", "INCR n\r\n", GROUP_REQUESTS_MAX),
        ("INCR n\r\nPING\r\n", "INCR n\r\nPING\r\n", GROUP_REQUESTS_MAX / 2),
        (transaction, transaction, GROUP_REQUESTS_MAX / 2),
        ("CLIENT REPLY OFF\r\n", transaction, GROUP_REQUESTS_MAX / 2),
    ] {
        let part = unit.repeat(300);
        let inputs = [&[first][..], &[part.as_str(); 10]].concat();
        let ahead = increments_ahead(&Arc::default(), &inputs).await;
        assert!((expected - 4..=expected).contains(&ahead), "{ahead} of {first:?} and {unit:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_small_share_of_memory_lowers_the_outstanding_requests() {
    let backend = Arc::<InMemoryBackend>::default();
    backend.limit_client_bytes(4 << 20);
    let ahead = increments_ahead(&backend, &["INCR n\r\n".repeat(100).as_str(); 30]).await;
    assert!((100..GROUP_REQUESTS_MAX / 4).contains(&ahead), "{ahead}");
}

#[tokio::test(start_paused = true)]
async fn a_long_pipeline_runs_although_its_client_has_closed_without_reading() {
    for (first, ending) in [
        ("", Ending::Eof),
        ("", Ending::Reset),
        ("", Ending::Nothing),
        ("PING\r\nCLIENT REPLY OFF\r\n", Ending::Reset),
    ] {
        let backend = Arc::<InMemoryBackend>::default();
        let (mut job, mut other) = (connect_with(&backend, ending), connect(&backend));
        backend.hold();
        send(&mut job, &format!("{first}{}", "*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n".repeat(10_000))).await;
        drop(job);
        send(&mut other, "").await;
        let has_left = |client: Arc<ConnectedClient>| client.input_ended.load(Relaxed);
        assert!(
            matches!(ending, Ending::Nothing) || backend.context().clients.get(1).is_some_and(has_left),
            "the rule for late writes must see {ending:?}"
        );
        backend.release();
        send(&mut other, "").await;
        send(&mut other, "INCRBY n 0\r\n").await;
        let outcome = (line(&mut other).await, backend.context().clients.len());
        assert_eq!(outcome, (":10000".into(), 1), "{first:?} and {ending:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_killed_with_megabytes_in_its_socket_stops_at_the_first_reply() {
    let backend = Arc::<InMemoryBackend>::default();
    let (mut job, mut other) = (connect_with(&backend, Ending::Reset), connect(&backend));
    backend.hold();
    send(&mut job, &"INCR n\r\n".repeat(400_000)).await;
    drop(job);
    backend.release();
    send(&mut other, "").await;
    send(&mut other, "INCRBY n 0\r\n").await;
    let applied: usize = line(&mut other).await[1..].parse().unwrap();
    assert!(applied <= 2 * GROUP_REQUESTS_MAX, "{applied}");
    assert_eq!(backend.context().clients.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_pipeline_of_a_closed_client_ends_at_a_popped_element_or_a_large_reply() {
    for request in ["BLPOP jobs 0", "GET page"] {
        let backend = Arc::<InMemoryBackend>::default();
        let (mut job, mut other) = (connect(&backend), connect(&backend));
        send(&mut other, "RPUSH jobs a\r\nSETRANGE page 2000000 x\r\n").await;
        assert_eq!([line(&mut other).await, line(&mut other).await], [":1", ":2000001"]);
        backend.hold();
        let increments = "INCR n\r\n".repeat(2 * GROUP_REQUESTS_MAX);
        send(&mut job, &format!("{increments}{request}\r\n{increments}INCR last\r\n")).await;
        drop(job);
        send(&mut other, "").await;
        backend.release();
        send(&mut other, "").await;
        send(&mut other, "LLEN jobs\r\nEXISTS last\r\n").await;
        assert_eq!([line(&mut other).await, line(&mut other).await], [":1", ":0"], "{request}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_pipeline_of_a_closed_client_ends_at_the_error_of_an_outage() {
    for (first, is_read) in [("INCR first", false), ("GET first", false), ("INCR first", true)] {
        let backend = Arc::<InMemoryBackend>::default();
        let (mut job, mut other) = (connect_with(&backend, Ending::Reset), connect(&backend));
        backend.fail_next(Failure::Refused("CLUSTERDOWN no leader".into()));
        let mut pipeline = format!("{}INCR last\r\n", "PING\r\n".repeat(3 * GROUP_REQUESTS_MAX));
        if is_read {
            send(&mut job, &format!("{first}\r\n")).await;
            assert_eq!(line(&mut job).await, "-CLUSTERDOWN no leader");
        } else {
            pipeline.insert_str(0, &format!("{first}\r\n"));
        }
        job.write_all(pipeline.as_bytes()).await.unwrap();
        drop(job);
        send(&mut other, "").await;
        send(&mut other, "EXISTS last\r\n").await;
        assert_eq!(line(&mut other).await, if is_read { ":1" } else { ":0" }, "{first}");
    }
}

/// The node cannot see whether a client has closed behind a long pipeline, so this one stays connected.
#[tokio::test(start_paused = true)]
async fn no_input_runs_behind_a_write_that_an_outage_has_dropped() {
    for (first, error, length, continues) in [
        ("INCR first", "CLUSTERDOWN no leader", 3 * GROUP_REQUESTS_MAX, false),
        ("INCR first", "LOADING no leader", 100 * GROUP_REQUESTS_MAX, false),
        ("INCR first", "MISCONF no space", 3 * GROUP_REQUESTS_MAX, true),
        ("GET first", "BUSY a script", 3 * GROUP_REQUESTS_MAX, true),
        ("INCR first", "CLUSTERDOWN no leader", 0, true),
    ] {
        let backend = Arc::<InMemoryBackend>::default();
        let (mut job, mut other) = (connect(&backend), connect(&backend));
        backend.fail_next(Failure::Refused(error.into()));
        send(&mut job, &format!("{first}\r\nROLE\r\n{}INCR last\r\n", "PING\r\n".repeat(length))).await;
        assert_eq!(line(&mut job).await, format!("-{error}"));
        send(&mut other, "EXISTS last\r\n").await;
        let outcome = (line(&mut other).await == ":1", backend.context().clients.len() == 2);
        assert_eq!(outcome, (continues, continues), "{first}, {error}, {length}");
    }
}
