//! Tests of TLS clients, and of clients that connect to the wrong port.

use std::assert_matches;
use std::path::Path;

use quorate_testkit::{Authority, Valid};
use quorate_tls::{
    Client, ClientCertificates, ClientOptions, Files, Protocols, Reload, Server, ServerOptions, Stream,
};

use super::*;

struct TlsServer {
    served: TestServer,
    server: Arc<Server>,
    client: Client,
    address: SocketAddr,
}

async fn serve(dir: &Path, ca: &Authority) -> TlsServer {
    let ca_file = ca.write(dir, "ca");
    let (cert, key) = ca.issue(dir, "server", &["localhost"], Valid::Now);
    let options = ServerOptions {
        name: "clients",
        files: Files { cert, key, ca: None },
        clients: ClientCertificates::No,
        protocols: Protocols::default(),
    };
    let server = Server::load(options).expect("good files");
    let secure = ServeOptions { tls_port: "127.0.0.1:0".into(), ..super::options() };
    let listener = bind(&secure, Some(&server), 10).await;
    let address = listener.tls.as_ref().and_then(|(port, _)| port.address()).expect("a TLS port");
    let served = TestServer::with(listener);
    let client = Client::load(&ClientOptions { ca: Some(ca_file), certificate: None }).expect("good files");
    TlsServer { served, server, client, address }
}

impl TlsServer {
    async fn try_connect(&self, host: &str) -> std::io::Result<Stream<TcpStream>> {
        let stream = TcpStream::connect(self.address).await?;
        within(self.client.connect(host, stream)).await
    }

    async fn connect(&self, host: &str) -> Stream<TcpStream> {
        self.try_connect(host).await.expect("a handshake")
    }
}

async fn exchange(stream: &mut Stream<TcpStream>, request: &[u8], expected: &[u8]) {
    within(async {
        stream.write_all(request).await.expect("it is read");
        stream.flush().await.expect("it is sent");
        let mut got = vec![0; expected.len()];
        stream.read_exact(&mut got).await.expect("a reply");
        assert!(got == expected, "{:?}", String::from_utf8_lossy(&got[..got.len().min(100)]));
    })
    .await;
}

#[tokio::test]
async fn commands_and_large_pipelines_work_over_tls() {
    let root = tempfile::tempdir().expect("a directory");
    let secure = serve(root.path(), &Authority::new("ours")).await;
    let mut stream = secure.connect("localhost").await;
    exchange(&mut stream, b"PING\r\nSET a 1\r\n", b"+PONG\r\n+OK\r\n").await;
    // Replies far beyond what a socket and a record take at once, read only after all requests are sent.
    let value = vec![b'v'; 300_000];
    let mut set = format!("*3\r\n$3\r\nSET\r\n$1\r\nb\r\n${}\r\n", value.len()).into_bytes();
    set.extend_from_slice(&value);
    set.extend_from_slice(b"\r\n");
    exchange(&mut stream, &set, b"+OK\r\n").await;
    let mut reply = format!("${}\r\n", value.len()).into_bytes();
    reply.extend_from_slice(&value);
    reply.extend_from_slice(b"\r\n");
    exchange(&mut stream, &b"GET b\r\n".repeat(40), &reply.repeat(40)).await;
    // The other port is as it was, and both see the same data.
    let mut plain = secure.served.connect().await;
    plain.send("GET a\r\n").await;
    plain.expect("$1\r\n1\r\n").await;
    exchange(&mut stream, b"QUIT\r\n", b"+OK\r\n").await;
    assert_eq!(within(stream.read(&mut [0; 8])).await.expect("an end in order"), 0);
    secure.served.stop().await;
}

#[tokio::test]
async fn certificate_rotation_keeps_clients_connected() {
    let root = tempfile::tempdir().expect("a directory");
    let ca = Authority::new("ours");
    let secure = serve(root.path(), &ca).await;
    let mut old = secure.connect("localhost").await;
    exchange(&mut old, b"PING\r\n", b"+PONG\r\n").await;
    ca.issue(root.path(), "server", &["renewed"], Valid::Now);
    secure.server.reload().expect("good files");
    exchange(&mut old, b"PING\r\n", b"+PONG\r\n").await;
    let mut new = secure.connect("renewed").await;
    exchange(&mut new, b"PING\r\n", b"+PONG\r\n").await;
    let refused = secure.try_connect("localhost").await.expect_err("another name").to_string();
    assert!(refused.contains("is not valid for localhost"), "{refused}");
    exchange(&mut old, b"PING\r\n", b"+PONG\r\n").await;
    secure.served.stop().await;
}

#[tokio::test]
async fn a_client_on_the_wrong_port_gets_an_explanation() {
    let root = tempfile::tempdir().expect("a directory");
    let secure = serve(root.path(), &Authority::new("ours")).await;
    let mut plain = TestClient { stream: TcpStream::connect(secure.address).await.expect("it listens") };
    plain.send("PING\r\n").await;
    plain.expect("-ERR this port takes connections with TLS only\r\n").await;

    let stream = TcpStream::connect(secure.served.address()).await.expect("it listens");
    let refused =
        within(secure.client.connect("localhost", stream)).await.expect_err("no TLS there").to_string();
    assert!(refused.contains("sent data that is not TLS"), "{refused}");
    secure.served.stop().await;
}

#[tokio::test]
async fn a_stalled_handshake_does_not_delay_shutdown() {
    let root = tempfile::tempdir().expect("a directory");
    let secure = serve(root.path(), &Authority::new("ours")).await;
    let mut silent = TcpStream::connect(secure.address).await.expect("it listens");
    // A reply on a later connection proves that the silent one was accepted.
    let mut stream = secure.connect("localhost").await;
    exchange(&mut stream, b"PING\r\n", b"+PONG\r\n").await;
    secure.served.stop().await;
    assert_matches!(within(silent.read(&mut [0; 8])).await, Ok(0) | Err(_));
}

#[tokio::test]
async fn a_close_without_close_notify_ends_the_input_after_the_complete_requests() {
    const WRITES: usize = 5_000;
    let root = tempfile::tempdir().expect("a directory");
    let secure = serve(root.path(), &Authority::new("ours")).await;
    let mut stream = secure.connect("localhost").await;
    let requests = format!("CLIENT REPLY OFF\r\n{}INCR n", "INCR n\r\n".repeat(WRITES));
    exchange(&mut stream, requests.as_bytes(), b"").await;
    stream.get_mut().0.shutdown().await.expect("the socket is open");
    assert_eq!(within(stream.read(&mut [0; 8])).await.expect("a graceful close"), 0);
    let expected = format!(":{}\r\n", WRITES + 1);
    exchange(&mut secure.connect("localhost").await, b"INCR n\r\n", expected.as_bytes()).await;
    secure.served.stop().await;
}
