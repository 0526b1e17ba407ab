//! Handshakes over an in-memory pipe: which peers are accepted, the error messages, and reloading.

use std::assert_matches;
use std::path::Path;
use std::sync::Arc;

use quorate_testkit::{Authority, Valid};
use quorate_tls::{
    Client, ClientCertificates, ClientOptions, Files, PeerFailure, Peers, PeersOptions, Protocols, Reload,
    Server, ServerOptions, Validity, explain,
};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

struct Fixture {
    dir: TempDir,
    ca: Authority,
}

impl Fixture {
    fn new() -> Fixture {
        let dir = tempfile::tempdir().expect("a directory");
        let ca = Authority::new("ours");
        ca.write(dir.path(), "ca");
        ca.issue(dir.path(), "server", &["localhost", "127.0.0.1"], Valid::Now);
        Fixture { dir, ca }
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }

    fn files(&self, name: &str, ca: &str) -> Files {
        let file = |name: String| self.path().join(name);
        Files {
            cert: file(format!("{name}.crt")),
            key: file(format!("{name}.key")),
            ca: Some(file(format!("{ca}.crt"))),
        }
    }

    fn server(&self, clients: ClientCertificates) -> Arc<Server> {
        let files = self.files("server", "ca");
        let options = ServerOptions { name: "clients", files, clients, protocols: Protocols::default() };
        Server::load(options).expect("good files")
    }

    fn client(&self, certificate: Option<&str>) -> Client {
        let ca = Some(self.path().join("ca.crt"));
        let certificate = certificate.map(|name| {
            let files = self.files(name, "ca");
            (files.cert, files.key)
        });
        Client::load(&ClientOptions { ca, certificate }).expect("good files")
    }

    fn peers(&self, name: &str, ca: &str) -> Arc<Peers> {
        Peers::load(PeersOptions { files: self.files(name, ca), both: false }).expect("good files")
    }
}

/// Echoes one byte over TLS, and returns the client's and the server's result as text.
async fn handshake(server: &Server, client: &Client, host: &str) -> (String, String) {
    let (near, far) = duplex(1 << 16);
    let calling = async {
        let mut stream = client.connect(host, near).await?;
        stream.write_all(b"x").await?;
        stream.flush().await?;
        stream.read_u8().await
    };
    let accepting = async {
        let mut stream = server.accept(far).await?;
        let byte = stream.read_u8().await?;
        stream.write_all(&[byte]).await?;
        stream.flush().await?;
        // Until the other end has had its byte.
        let _ = stream.read_u8().await;
        Ok(())
    };
    let (called, accepted): (std::io::Result<u8>, std::io::Result<()>) = tokio::join!(calling, accepting);
    let describe = |result: Result<(), std::io::Error>| {
        result.map_or_else(|error| explain(&error), |()| "ok".to_owned())
    };
    (describe(called.map(drop)), describe(accepted))
}

#[tokio::test]
async fn client_certificates_are_verified_as_configured() {
    let fixture = Fixture::new();
    let foreign = Authority::new("foreign");
    fixture.ca.issue(fixture.path(), "good", &["client"], Valid::Now);
    fixture.ca.issue(fixture.path(), "old", &["client"], Valid::Past);
    foreign.issue(fixture.path(), "foreign", &["client"], Valid::Now);
    use ClientCertificates::{No, Optional, Required};
    let cases = [
        (No, None, "localhost", "ok", "ok"),
        (No, None, "127.0.0.1", "ok", "ok"),
        (
            No,
            None,
            "elsewhere",
            "not valid for elsewhere; it is valid for",
            "rejected our certificate as invalid",
        ),
        (Optional, None, "localhost", "ok", "ok"),
        (Optional, Some("good"), "localhost", "ok", "ok"),
        (Optional, Some("foreign"), "localhost", "does not trust the CA", "not signed by a trusted CA"),
        (Required, Some("good"), "localhost", "ok", "ok"),
        (Required, None, "localhost", "none was sent", "sent no certificate"),
        (Required, Some("old"), "localhost", "our certificate as expired", "has expired ("),
        (Required, Some("foreign"), "localhost", "does not trust the CA", "not signed by a trusted CA"),
    ];
    for (clients, certificate, host, client_result, server_result) in cases {
        let results = handshake(&fixture.server(clients), &fixture.client(certificate), host).await;
        assert!(results.0.contains(client_result), "{clients:?} {certificate:?} {host}: {results:?}");
        assert!(results.1.contains(server_result), "{clients:?} {certificate:?} {host}: {results:?}");
    }
}

/// 1 January of 2021 and 2120.
const ENDS: [i64; 2] = [1_609_459_200, 4_733_510_400];

#[test]
fn the_expiry_of_the_certificates_in_use_is_known() {
    let fixture = Fixture::new();
    let server = fixture.server(ClientCertificates::Required);
    assert_eq!(server.validity().own, Some(ENDS[1]));
    assert!(server.validity().ca.is_some_and(|end| end > ENDS[1]), "the CA's is the year 4096");
    assert_eq!(fixture.server(ClientCertificates::No).validity(), Validity { own: Some(ENDS[1]), ca: None });
    let peers = fixture.peers("server", "ca");
    assert_eq!(peers.validity(), server.validity());

    fixture.ca.issue(fixture.path(), "server", &["localhost"], Valid::Past);
    assert_eq!(server.validity().own, Some(ENDS[1]), "not read yet");
    server.reload().expect("good files");
    peers.reload().expect("good files");
    assert_eq!((server.validity().own, peers.validity().own), (Some(ENDS[0]), Some(ENDS[0])));
    std::fs::write(fixture.path().join("server.key"), "x").expect("it writes");
    server.reload().expect_err("no key");
    assert_eq!(server.validity().own, Some(ENDS[0]), "what is in use");
}

#[tokio::test]
async fn new_files_are_used_and_bad_ones_are_not() {
    let fixture = Fixture::new();
    let server = fixture.server(ClientCertificates::No);
    let client = fixture.client(None);
    assert!(!server.has_changed());
    assert_eq!(handshake(&server, &client, "localhost").await.0, "ok");

    fixture.ca.issue(fixture.path(), "server", &["renewed"], Valid::Now);
    assert!(server.has_changed());
    assert!(handshake(&server, &client, "renewed").await.0.contains("is not valid for"), "not read yet");
    server.reload().expect("good files");
    assert!(!server.has_changed());
    assert_eq!(handshake(&server, &client, "renewed").await.0, "ok");

    // The key of another certificate, an invalid key, and no key.
    fixture.ca.issue(fixture.path(), "other", &["other"], Valid::Now);
    let key = fixture.path().join("server.key");
    let secret = std::fs::read_to_string(fixture.path().join("other.key")).expect("a key");
    let encrypted = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
    for (contents, expected) in [
        (Some(secret.as_str()), "does not match the certificate"),
        (Some(encrypted), "encrypted private keys are not supported"),
        (Some("x"), "no PEM private key"),
        (None, "cannot read"),
    ] {
        match contents {
            Some(contents) => std::fs::write(&key, contents).expect("it writes"),
            None => std::fs::remove_file(&key).expect("it is there"),
        }
        assert!(server.has_changed(), "{expected}");
        let error = server.reload().expect_err(expected).to_string();
        assert!(error.contains(expected) && error.contains("server.key"), "{error}");
        assert!(!secret.lines().any(|line| line.len() > 20 && error.contains(line)), "a key in an error");
        assert!(!server.has_changed(), "what was tried is not tried again before it changes");
        assert_eq!(handshake(&server, &client, "renewed").await.0, "ok", "the old files stay");
    }
}

async fn peer_handshake(caller: &Peers, acceptor: &Peers, address: &str, claimed: &str) -> (String, String) {
    let (near, far) = duplex(1 << 16);
    let describe = |failure: PeerFailure| match failure {
        PeerFailure::Plain(error) => format!("plain: {error}"),
        PeerFailure::Refused(reason) => reason,
    };
    let calling = async {
        let mut stream = caller.connect(address, near).await.map_err(describe)?;
        // In TLS 1.3 the server verifies our certificate after our side of the handshake has finished.
        stream.read_u8().await.map_err(|error| explain(&error))
    };
    let accepting = async {
        let (mut stream, certificate) = acceptor.accept(far).await.map_err(describe)?;
        certificate.check_names(claimed).map_err(|error| error.to_string())?;
        stream.write_all(b"x").await.map_err(|error| explain(&error))?;
        stream.flush().await.map_err(|error| explain(&error))
    };
    let (called, accepted): (Result<u8, String>, Result<(), String>) = tokio::join!(calling, accepting);
    (
        called.map_or_else(|error| error, |_| "ok".to_owned()),
        accepted.map_or_else(|error| error, |()| "ok".to_owned()),
    )
}

#[tokio::test]
async fn peers_verify_the_host_names_of_each_other() {
    let fixture = Fixture::new();
    let foreign = Authority::new("foreign");
    foreign.write(fixture.path(), "foreign-ca");
    fixture.ca.issue(fixture.path(), "one", &["10.0.0.1", "one.example"], Valid::Now);
    fixture.ca.issue(fixture.path(), "two", &["10.0.0.2"], Valid::Now);
    fixture.ca.issue(fixture.path(), "old", &["10.0.0.1"], Valid::Past);
    foreign.issue(fixture.path(), "foreign", &["10.0.0.1"], Valid::Now);
    let acceptor = fixture.peers("two", "ca");
    let cases = [
        ("one", "10.0.0.2:1", "10.0.0.1:1", "ok", "ok"),
        ("one", "10.0.0.2:1", "one.example:1", "ok", "ok"),
        (
            "one",
            "10.0.0.3:1",
            "10.0.0.1:1",
            "not valid for 10.0.0.3; it is valid for",
            "rejected our certificate as invalid",
        ),
        ("one", "10.0.0.2:1", "10.0.0.9:1", "closed", "not valid for 10.0.0.9; it is valid for"),
        ("old", "10.0.0.2:1", "10.0.0.1:1", "our certificate as expired", "has expired ("),
        ("foreign", "10.0.0.2:1", "10.0.0.1:1", "does not trust the CA", "not signed by a trusted CA"),
    ];
    for (name, address, claimed, caller_result, acceptor_result) in cases {
        let results = peer_handshake(&fixture.peers(name, "ca"), &acceptor, address, claimed).await;
        assert!(results.0.contains(caller_result), "{name} {address} {claimed}: {results:?}");
        assert!(results.1.contains(acceptor_result), "{name} {address} {claimed}: {results:?}");
    }
    let results =
        peer_handshake(&fixture.peers("one", "foreign-ca"), &acceptor, "10.0.0.2:1", "10.0.0.1:1").await;
    assert!(results.0.contains("not signed by a trusted CA"), "{results:?}");
}

#[tokio::test]
async fn a_plaintext_peer_is_distinguished_from_a_rejection() {
    let fixture = Fixture::new();
    let peers = fixture.peers("server", "ca");
    let plain = async |bytes: &[u8], mut far: DuplexStream| {
        far.write_all(bytes).await.expect("it fits");
        far
    };
    let (near, far) = duplex(4096);
    let far = plain(b"QRTPEER\0 and so on, as long as a hello is", far).await;
    assert_matches!(peers.connect("localhost:1", near).await, Err(PeerFailure::Plain(_)));
    drop(far);
    let (near, far) = duplex(4096);
    drop(far);
    assert_matches!(peers.connect("localhost:1", near).await, Err(PeerFailure::Plain(_)));
    let (near, far) = duplex(4096);
    let far = plain(b"QRTPEER\0 and so on", far).await;
    assert_matches!(peers.accept(near).await, Err(PeerFailure::Plain(_)));
    drop(far);
}

#[test]
fn versions_have_redis_names() {
    for (text, v12, v13) in [
        ("", true, true),
        ("TLSv1.3", false, true),
        ("tlsv1.2", true, false),
        ("TLSv1.3 TLSv1.2", true, true),
    ] {
        assert_eq!(Protocols::parse(text), Ok(Protocols { v12, v13 }), "{text}");
    }
    for wrong in ["TLSv1.1", "SSLv3", "TLSv1.1 TLSv1.2"] {
        assert!(Protocols::parse(wrong).is_err(), "{wrong}");
    }
}
