//! Tests of sessions on an [`InMemoryBackend`]: the replies that clients see, and the grouping of requests.

mod acl;
mod blocking;
mod client;
mod commits;
mod connection;
mod golden;
mod host_hooks;
mod node;
mod outage;
mod outcomes;
mod overlap;
mod pipeline;
mod pubsub;
mod time;
mod tracking;
mod transaction;
mod unavailable;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::BytesMut;
use quorate_resp::Request;

use super::{Backend, ClientOrigin, Flow, InMemoryBackend, Session};

/// A connection to an in-memory node, with requests and replies as text.
struct TestClient {
    session: Session<InMemoryBackend>,
    closed: bool,
}

impl TestClient {
    fn new() -> TestClient {
        TestClient::to(&Arc::default())
    }

    fn to(backend: &Arc<InMemoryBackend>) -> TestClient {
        let origin = ClientOrigin {
            addr: "127.0.0.1:5000".to_owned(),
            laddr: "127.0.0.1:6379".to_owned(),
            fd: 9,
            local: true,
            ..ClientOrigin::default()
        };
        TestClient { session: Session::new(Arc::clone(backend), origin), closed: false }
    }

    fn backend(&self) -> Arc<InMemoryBackend> {
        Arc::clone(self.session.backend())
    }

    /// Sends one pipeline, with a request per line and spaces between arguments. Returns the output, with `|` for CRLF.
    async fn run(&mut self, pipeline: &str) -> String {
        let lines = pipeline.lines();
        self.send(lines.map(|line| Request::from_args(line.split_ascii_whitespace())).collect()).await
    }

    /// Like `run`, for arguments that contain spaces.
    async fn send(&mut self, mut requests: VecDeque<Request>) -> String {
        let mut all = BytesMut::new();
        loop {
            let flow = self.session.execute(&mut requests).await;
            for piece in self.session.take_output() {
                all.extend_from_slice(&piece);
            }
            self.session.client().note_written(&**self.session.backend());
            self.closed |= flow == Flow::Close;
            if flow != Flow::More {
                assert!(requests.is_empty());
                break;
            }
        }
        String::from_utf8_lossy(&all).replace("\r\n", "|")
    }

    /// Returns the queued pushes.
    fn pushes(&mut self) -> String {
        self.session.take_pushes();
        String::from_utf8_lossy(&self.session.take_output().concat()).replace("\r\n", "|")
    }

    /// The bulk or verbatim text of one reply.
    async fn text(&mut self, request: &str) -> String {
        let mut requests = VecDeque::from([Request::from_args(request.split_ascii_whitespace())]);
        assert_eq!(self.session.execute(&mut requests).await, Flow::Continue);
        let reply = self.session.take_output().concat();
        let reply = String::from_utf8(reply).expect("the reply is text");
        let text = reply.split_once("\r\n").map_or("", |(_, text)| text);
        text.strip_prefix("txt:").unwrap_or(text).replace("\r\n", "\n")
    }
}

/// Sends the requests one by one and compares the replies.
async fn check(client: &mut TestClient, cases: &[(&str, &str)]) {
    for (request, expected) in cases {
        let reply = client.run(request).await;
        assert_eq!(reply, *expected, "{request}");
    }
}

#[test]
fn a_session_can_be_run_on_any_thread() {
    fn is_send<T: Send>(_: &T) {}
    let node: Arc<InMemoryBackend> = Arc::default();
    let mut session = Session::new(node, ClientOrigin::default());
    let mut requests = VecDeque::new();
    is_send(&session);
    is_send(&session.execute(&mut requests));
}

#[tokio::test]
async fn a_connection_leaves_the_registry_with_its_session() {
    let conn = TestClient::new();
    let node = conn.backend();
    assert_eq!(node.context().clients.len(), 1);
    drop(conn);
    assert_eq!(node.context().clients.len(), 0);
}
