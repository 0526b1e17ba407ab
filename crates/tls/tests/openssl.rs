//! Certificates as the `openssl` tool makes them: each is accepted, or its error contains a command that fixes it.

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use quorate_tls::{
    Client, ClientCertificates, ClientOptions, Error, Files, Peers, PeersOptions, Pin, Protocols, Server,
    ServerOptions, explain,
};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

/// Shell functions: `key NAME CURVE`, and `sign NAME CA [FLAGS]`, which issues a certificate for localhost.
const FUNCTIONS: &str = "
    key() { openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:$2 -out $1.key; }
    sign() {
        name=$1 ca=$2; shift 2
        openssl req -new -key $name.key -subj /CN=localhost -addext subjectAltName=DNS:localhost |
            openssl x509 -req -CA $ca.crt -CAkey $ca.key -CAcreateserial -copy_extensions copy -out $name.crt $@
    }";

/// A version 1 certificate and its key. OpenSSL 3.2 and later no longer create one.
const VERSION_1: &str = include_str!("version-1.pem");

struct Directory(TempDir);

impl Directory {
    /// With a CA `ca`, the certificate `good` that it signed, and the version 1 certificate `old`.
    fn new() -> Directory {
        let directory = Directory(tempfile::tempdir().expect("a directory"));
        std::fs::write(directory.path("old.crt"), VERSION_1).expect("written");
        directory.sh("key ca P-256; openssl req -x509 -key ca.key -subj /CN=ca -out ca.crt
            key good P-256; sign good ca; openssl pkey -in old.crt -out old.key");
        directory
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn sh(&self, script: &str) -> String {
        let mut shell = Command::new("sh");
        let output = shell.arg("-ec").arg(format!("{FUNCTIONS}\n{script}")).current_dir(&self.0).output();
        let output = output.expect("sh runs");
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Checks that `error` names `cause`, and runs its command on the files of `name`.
    fn fix(&self, name: &str, error: &str, cause: &str, flags: &str) {
        assert!(error.contains(cause), "{name}: {error}");
        let command = error.split('`').nth(1).expect("a command").replace("HOST", "localhost");
        let command = command.replace("-out KEY", "-out new.key").replace("KEY", &format!("{name}.key"));
        let command = command.replace("CERT", &format!("{name}.crt"));
        self.sh(&format!("{command} {flags}; if [ -e new.key ]; then mv new.key {name}.key; fi"));
    }

    fn files(&self, name: &str) -> Files {
        let (cert, key) = (self.path(&format!("{name}.crt")), self.path(&format!("{name}.key")));
        Files { cert, key, ca: Some(self.path("ca.crt")) }
    }

    fn server_with(&self, name: &str, protocols: Protocols) -> Result<Arc<Server>, Error> {
        let clients = ClientCertificates::Optional;
        Server::load(ServerOptions { name: "clients", files: self.files(name), clients, protocols })
    }

    fn server(&self, name: &str) -> Result<Arc<Server>, Error> {
        self.server_with(name, Protocols::default())
    }

    fn options(&self, ca: &str, own: Option<&str>) -> ClientOptions {
        let certificate = own.map(|name| self.files(name)).map(|files| (files.cert, files.key));
        ClientOptions { ca: Some(self.path(&format!("{ca}.crt"))), certificate }
    }

    /// The errors of the client and of the server; empty if there are none.
    async fn connect(&self, server: &str, ca: &str, own: Option<&str>) -> [String; 2] {
        let client = Client::load(&self.options(ca, own)).expect("usable files");
        handshake(&self.server(server).expect("usable files"), &client).await
    }
}

async fn handshake(server: &Server, client: &Client) -> [String; 2] {
    let (near, far) = duplex(1 << 16);
    let connecting = async { client.connect("localhost", near).await?.read_u8().await.map(drop) };
    let accepting = async {
        let mut stream = server.accept(far).await?;
        stream.write_all(b"x").await?;
        stream.flush().await
    };
    let results: [std::io::Result<()>; 2] = tokio::join!(connecting, accepting).into();
    results.map(|result| result.err().map(|error| explain(&error)).unwrap_or_default())
}

#[tokio::test]
async fn version_1_is_served_and_otherwise_explained() {
    let dir = Directory::new();
    let [as_server, _] = dir.connect("old", "ca", None).await;
    assert!(as_server.contains("version 1") && as_server.contains("--source-pin"), "{as_server}");
    let [rejected, as_client] = dir.connect("good", "ca", Some("old")).await;
    assert!(rejected.contains("version 3") && as_client.contains("version 1"), "{rejected}; {as_client}");
    let for_http = dir.options("ca", Some("old")).material().err().expect("rejected").to_string();
    assert!(for_http.contains("version 1"), "{for_http}");

    let peers = || Peers::load(PeersOptions { files: dir.files("old"), both: false });
    dir.fix("old", &peers().expect_err("rejected").to_string(), "version 1", "");
    peers().expect("fixed");
    assert_eq!(dir.connect("old", "ca", Some("old")).await, ["", ""]);
}

#[tokio::test]
async fn certificates_that_fail_the_handshake_are_fixed_by_the_advice() {
    let dir = Directory::new();
    dir.sh("key own P-256; openssl req -x509 -key own.key -subj /CN=localhost -out own.crt
        key sha1 P-256; sign sha1 ca -sha1
        key unnamed P-256; echo basicConstraints=CA:FALSE > ext; sign unnamed ca -copy_extensions none -extfile ext");
    for (name, ca, cause) in
        [("own", "own", "CA:TRUE"), ("sha1", "ca", "SHA-1"), ("unnamed", "ca", "no subjectAltName")]
    {
        dir.fix(name, &dir.connect(name, ca, None).await[0], cause, "");
        assert_eq!(dir.connect(name, ca, None).await, ["", ""], "{name}");
    }
    dir.sh("key big P-521; openssl req -x509 -key big.key -subj /CN=big -out big.crt; sign good big");
    let [error, _] = dir.connect("good", "big", None).await;
    assert!(error.contains("P-521"), "{error}");
}

#[test]
fn unusable_keys_are_named_and_fixed_by_the_advice() {
    let dir = Directory::new();
    for (create, cause) in [
        ("key a P-521", "P-521"),
        ("key a secp256k1", "secp256k1"),
        ("openssl ecparam -genkey -name secp521r1 -out a.key", "P-521"),
        ("openssl genpkey -algorithm ED448 -out a.key", "Ed448"),
        ("openssl genrsa -out a.key 1024", "RSA with 1024 bits"),
        ("openssl pkey -in good.key -aes128 -passout pass:word -out a.key", "encrypted"),
        ("openssl ec -in good.key -aes128 -passout pass:word -out a.key", "encrypted"),
    ] {
        let is_encrypted = cause == "encrypted";
        dir.sh(&format!("{create}; {}", if is_encrypted { "cp good.crt a.crt" } else { "sign a ca" }));
        let error = dir.server("a").expect_err(create).to_string();
        assert_eq!(Client::load(&dir.options("ca", Some("a"))).expect_err(create).to_string(), error);
        dir.fix("a", &error, cause, if is_encrypted { "-passin pass:word" } else { "" });
        dir.sh("sign a ca");
        dir.server("a").expect(create);
    }
}

#[tokio::test]
async fn other_file_formats_are_read_or_converted() {
    let dir = Directory::new();
    dir.sh("openssl x509 -in good.crt -outform DER -out der.crt; openssl pkey -in good.key -outform DER -out der.key
        cat ca.crt good.crt > reversed.crt; cp good.key reversed.key
        for name in old ca; do printf '\\357\\273\\277%s' \"$(openssl x509 -in $name.crt)\"; done > bundle.crt");
    for name in ["der", "reversed"] {
        assert_eq!(dir.connect(name, "bundle", Some(name)).await, ["", ""], "{name}");
    }
    for (create, cause, flags) in [
        (
            "openssl pkcs12 -export -in good.crt -inkey good.key -passout pass:word",
            "PKCS #12",
            "-passin pass:word",
        ),
        ("openssl crl2pkcs7 -nocrl -certfile good.crt", "PKCS #7", ""),
        ("openssl x509 -in good.crt -trustout", "trust settings", ""),
    ] {
        dir.sh(&format!("{create} -out a.crt; cp good.key a.key"));
        dir.fix("a", &dir.server("a").expect_err(create).to_string(), cause, flags);
        dir.sh("mv PEM a.crt");
        dir.server("a").expect(create);
    }
}

#[tokio::test]
async fn a_pin_accepts_exactly_its_certificate() {
    let dir = Directory::new();
    for name in ["old", "ca"] {
        let printed = dir.sh(&format!("openssl x509 -in {name}.crt -noout -fingerprint -sha256"));
        let pin = Pin::parse(&printed).expect("a fingerprint");
        let file = dir.path(&format!("{name}.crt")).display().to_string();
        for text in [file, pin.to_string().replace(':', "").to_lowercase(), format!("sha256:{pin}")] {
            assert_eq!(Pin::parse(&text).expect(&text), pin);
        }
        let client = Client::pinned(&ClientOptions::default(), pin).expect("no files");
        for v13 in [false, true] {
            let protocols = Protocols { v12: !v13, v13 };
            let server = |name| dir.server_with(name, protocols).expect("usable files");
            assert_eq!(handshake(&server(name), &client).await, ["", ""], "{name} {protocols:?}");
            let [error, _] = handshake(&server("good"), &client).await;
            assert!(error.contains("does not match the pin") && error.contains(&pin.to_string()), "{error}");
        }
    }
    assert!(Pin::parse("AB:CD").expect_err("too short").to_string().contains("64 hex digits"));
}

#[test]
fn no_corrupt_certificate_causes_a_panic() {
    let dir = Directory::new();
    dir.sh("openssl x509 -in good.crt -outform DER -out a.crt; cp good.key a.key");
    let der = std::fs::read(dir.path("a.crt")).expect("readable");
    let rejected = (0..der.len()).filter(|at| {
        let mut corrupt = der.clone();
        corrupt[*at] ^= 0x85;
        std::fs::write(dir.path("a.crt"), corrupt).expect("written");
        dir.server("a").is_err()
    });
    assert!(rejected.count() > 65, "at least each byte of the public key matters");
}
