//! Handshakes over an in-memory pipe: which peers are accepted, the error messages, and reloading.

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
    let answering = async {
        let mut stream = server.accept(far).await?;
        let byte = stream.read_u8().await?;
        stream.write_all(&[byte]).await?;
        stream.flush().await?;
        // Until the other end has had its byte.
        let _end = stream.read_u8().await;
        Ok(())
    };
    let (called, answered): (std::io::Result<u8>, std::io::Result<()>) = tokio::join!(calling, answering);
    let said = |result: Result<(), std::io::Error>| {
        result.map_or_else(|error| explain(&error), |()| "well".to_owned())
    };
    (said(called.map(drop)), said(answered))
}

#[tokio::test]
async fn clients_are_let_in_by_the_rules() {
    let place = Fixture::new();
    let foreign = Authority::new("foreign");
    place.ca.issue(place.path(), "good", &["client"], Valid::Now);
    place.ca.issue(place.path(), "old", &["client"], Valid::Past);
    foreign.issue(place.path(), "foreign", &["client"], Valid::Now);
    use ClientCertificates::{No, Optional, Required};
    let cases = [
        (No, None, "localhost", "well", "well"),
        (No, None, "127.0.0.1", "well", "well"),
        (
            No,
            None,
            "elsewhere",
            "not valid for elsewhere; it is valid for",
            "rejected our certificate as invalid",
        ),
        (Optional, None, "localhost", "well", "well"),
        (Optional, Some("good"), "localhost", "well", "well"),
        (Optional, Some("foreign"), "localhost", "does not trust the CA", "not signed by a trusted CA"),
        (Required, Some("good"), "localhost", "well", "well"),
        (Required, None, "localhost", "none was sent", "sent no certificate"),
        (Required, Some("old"), "localhost", "our certificate as expired", "has expired ("),
        (Required, Some("foreign"), "localhost", "does not trust the CA", "not signed by a trusted CA"),
    ];
    for (clients, certificate, host, client_says, server_says) in cases {
        let said = handshake(&place.server(clients), &place.client(certificate), host).await;
        assert!(said.0.contains(client_says), "{clients:?} {certificate:?} {host}: the client says {said:?}");
        assert!(said.1.contains(server_says), "{clients:?} {certificate:?} {host}: the server says {said:?}");
    }
}

/// 1 January of 2021 and 2120.
const ENDS: [i64; 2] = [1_609_459_200, 4_733_510_400];

#[test]
fn the_expiry_of_the_certificates_in_use_is_known() {
    let place = Fixture::new();
    let server = place.server(ClientCertificates::Required);
    assert_eq!(server.validity().own, Some(ENDS[1]));
    assert!(server.validity().ca.is_some_and(|end| end > ENDS[1]), "the CA's is the year 4096");
    assert_eq!(place.server(ClientCertificates::No).validity(), Validity { own: Some(ENDS[1]), ca: None });
    let peers = place.peers("server", "ca");
    assert_eq!(peers.validity(), server.validity());

    place.ca.issue(place.path(), "server", &["localhost"], Valid::Past);
    assert_eq!(server.validity().own, Some(ENDS[1]), "not read yet");
    server.reload().expect("good files");
    peers.reload().expect("good files");
    assert_eq!((server.validity().own, peers.validity().own), (Some(ENDS[0]), Some(ENDS[0])));
    std::fs::write(place.path().join("server.key"), "x").expect("it writes");
    server.reload().expect_err("no key");
    assert_eq!(server.validity().own, Some(ENDS[0]), "what is in use");
}

#[tokio::test]
async fn new_files_are_used_and_bad_ones_are_not() {
    let place = Fixture::new();
    let server = place.server(ClientCertificates::No);
    let client = place.client(None);
    assert!(!server.has_changed());
    assert_eq!(handshake(&server, &client, "localhost").await.0, "well");

    place.ca.issue(place.path(), "server", &["renewed"], Valid::Now);
    assert!(server.has_changed());
    assert!(handshake(&server, &client, "renewed").await.0.contains("is not valid for"), "not read yet");
    server.reload().expect("good files");
    assert!(!server.has_changed());
    assert_eq!(handshake(&server, &client, "renewed").await.0, "well");

    // The key of another certificate, an invalid key, and no key.
    place.ca.issue(place.path(), "other", &["other"], Valid::Now);
    let key = place.path().join("server.key");
    let secret = std::fs::read_to_string(place.path().join("other.key")).expect("a key");
    let spoilt = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
    for (contents, expected) in [
        (Some(secret.as_str()), "does not match the certificate"),
        (Some(spoilt), "encrypted private keys are not supported"),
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
        assert_eq!(handshake(&server, &client, "renewed").await.0, "well", "the old files stay");
    }
}

async fn peer_handshake(caller: &Peers, answerer: &Peers, address: &str, claimed: &str) -> (String, String) {
    let (near, far) = duplex(1 << 16);
    let said = |failure: PeerFailure| match failure {
        PeerFailure::Plain(error) => format!("plain: {error}"),
        PeerFailure::Refused(reason) => reason,
    };
    let calling = async {
        let mut stream = caller.connect(address, near).await.map_err(said)?;
        // In TLS 1.3 the server verifies our certificate after our side of the handshake has finished.
        stream.read_u8().await.map_err(|error| explain(&error))
    };
    let answering = async {
        let (mut stream, certificate) = answerer.accept(far).await.map_err(said)?;
        certificate.check_names(claimed)?;
        stream.write_all(b"x").await.map_err(|error| explain(&error))?;
        stream.flush().await.map_err(|error| explain(&error))
    };
    let (called, answered): (Result<u8, String>, Result<(), String>) = tokio::join!(calling, answering);
    (
        called.map_or_else(|error| error, |_| "well".to_owned()),
        answered.map_or_else(|error| error, |()| "well".to_owned()),
    )
}

#[tokio::test]
async fn nodes_know_each_other_by_their_hosts() {
    let place = Fixture::new();
    let foreign = Authority::new("foreign");
    foreign.write(place.path(), "foreign-ca");
    place.ca.issue(place.path(), "one", &["10.0.0.1", "one.example"], Valid::Now);
    place.ca.issue(place.path(), "two", &["10.0.0.2"], Valid::Now);
    place.ca.issue(place.path(), "old", &["10.0.0.1"], Valid::Past);
    foreign.issue(place.path(), "foreign", &["10.0.0.1"], Valid::Now);
    let answerer = place.peers("two", "ca");
    let cases = [
        ("one", "10.0.0.2:1", "10.0.0.1:1", "well", "well"),
        ("one", "10.0.0.2:1", "one.example:1", "well", "well"),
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
    for (name, address, claimed, caller_says, answerer_says) in cases {
        let said = peer_handshake(&place.peers(name, "ca"), &answerer, address, claimed).await;
        assert!(said.0.contains(caller_says), "{name} {address} {claimed}: the caller says {said:?}");
        assert!(said.1.contains(answerer_says), "{name} {address} {claimed}: the answerer says {said:?}");
    }
    let said = peer_handshake(&place.peers("one", "foreign-ca"), &answerer, "10.0.0.2:1", "10.0.0.1:1").await;
    assert!(said.0.contains("not signed by a trusted CA"), "{said:?}");
}

#[tokio::test]
async fn a_plaintext_peer_is_distinguished_from_a_rejection() {
    let place = Fixture::new();
    let peers = place.peers("server", "ca");
    let plain = async |words: &[u8], mut far: DuplexStream| {
        far.write_all(words).await.expect("it fits");
        far
    };
    let (near, far) = duplex(4096);
    let far = plain(b"QRTPEER\0 and so on, as long as a hello is", far).await;
    assert!(matches!(peers.connect("localhost:1", near).await, Err(PeerFailure::Plain(_))));
    drop(far);
    let (near, far) = duplex(4096);
    drop(far);
    assert!(matches!(peers.connect("localhost:1", near).await, Err(PeerFailure::Plain(_))));
    let (near, far) = duplex(4096);
    let far = plain(b"QRTPEER\0 and so on", far).await;
    assert!(matches!(peers.accept(near).await, Err(PeerFailure::Plain(_))));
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
