//! Mutual TLS between nodes.
//!
//! A node has one certificate, signed by the cluster's CA and valid for the host of its address in `peers`. The
//! connecting side verifies the host that it dialled. The accepting side learns the caller's address from the peer
//! handshake, and verifies it with [`PeerCertificate::check_names`].
//!
//! While a running cluster switches to TLS, [`PeersOptions::both`] accepts both transports. It connects with TLS first,
//! and falls back to plaintext only if the peer does not speak TLS, never because a certificate was rejected.

use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use rustls::client::verify_server_name;
use rustls::pki_types::CertificateDer;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::advice::Defect;
use crate::client::server_name;
use crate::error::{explain_tls, is_plaintext_peer, together};
use crate::files::FileStamps;
use crate::rejections::Rejections;
use crate::{Error, Files, Reload, Stream, Validity, explain, select_provider};

/// The peer port's name in the rejection counts.
const PORT: &str = "peers";

/// The TLS options between nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeersOptions {
    /// The node's certificate and key, and the cluster's CA, which is required.
    pub files: Files,
    /// Whether plaintext connections are also accepted and made.
    pub both: bool,
}

/// A node's TLS acceptor and connector for peers.
pub struct Peers {
    options: PeersOptions,
    current: RwLock<Arc<Configs>>,
    last_read: Mutex<FileStamps>,
    rejections: Rejections,
}

struct Configs {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    validity: Validity,
}

/// A peer's certificate, verified against the trusted CAs.
#[derive(Debug, Clone)]
pub struct PeerCertificate(CertificateDer<'static>);

/// Why a handshake with a peer failed.
#[derive(Debug)]
pub enum PeerFailure {
    /// The other end does not speak TLS.
    Plain(io::Error),
    /// One side rejected the other, for this human-readable reason.
    Refused(String),
}

impl Peers {
    /// Reads the files.
    ///
    /// # Errors
    /// They cannot be used.
    pub fn load(options: PeersOptions) -> Result<Arc<Peers>, Error> {
        let last_read = Mutex::new(options.files.stamps());
        let current = RwLock::new(load_configs(&options.files)?);
        let rejections = Rejections::default();
        rejections.register(PORT);
        Ok(Arc::new(Peers { options, current, last_read, rejections }))
    }

    /// Returns whether plaintext connections are also accepted and made.
    #[must_use]
    pub fn takes_plain(&self) -> bool {
        self.options.both
    }

    /// Counts an incoming connection that was rejected for a TLS reason.
    pub fn note_refused(&self) {
        self.rejections.increment(PORT);
    }

    /// Performs the handshake of an incoming connection.
    ///
    /// # Errors
    /// See [`PeerFailure`].
    pub async fn accept<S>(&self, stream: S) -> Result<(Stream<S>, PeerCertificate), PeerFailure>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let server = Arc::clone(&self.current.read().server);
        let stream = TlsAcceptor::from(server).accept(stream).await.map_err(failure)?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(|shown| shown.first()).cloned();
        let missing = || PeerFailure::Refused("the peer sent no certificate".to_owned());
        Ok((stream.into(), PeerCertificate(certificate.ok_or_else(missing)?.into_owned())))
    }

    /// Performs the handshake with the node at `address` (`host:port`), and verifies its certificate for that host.
    ///
    /// # Errors
    /// See [`PeerFailure`].
    pub async fn connect<S>(&self, address: &str, stream: S) -> Result<Stream<S>, PeerFailure>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let name = server_name(host(address)).map_err(|error| PeerFailure::Refused(error.to_string()))?;
        let client = Arc::clone(&self.current.read().client);
        Ok(TlsConnector::from(client).connect(name, stream).await.map_err(failure)?.into())
    }
}

impl Files {
    /// Checks that other nodes with the same CA file accept this certificate for `host`, at both ends of a connection.
    ///
    /// # Errors
    /// The files are unusable, or the certificate would be rejected.
    pub fn check_as_peer(&self, host: &str) -> Result<(), Error> {
        let configs = load_configs(self)?;
        let name = server_name(host).map_err(|error| Error::Together(error.to_string()))?;
        let handshake = || {
            let mut ends = [
                Connection::from(ClientConnection::new(Arc::clone(&configs.client), name)?),
                Connection::from(ServerConnection::new(Arc::clone(&configs.server))?),
            ];
            while ends[0].wants_write() {
                let mut flight = Vec::new();
                let in_memory = |error: io::Error| rustls::Error::General(error.to_string());
                ends[0].write_tls(&mut flight).map_err(in_memory)?;
                let mut rest = &flight[..];
                while !rest.is_empty() {
                    ends[1].read_tls(&mut rest).map_err(in_memory)?;
                    ends[1].process_new_packets()?;
                }
                ends.reverse();
            }
            Ok(())
        };
        handshake().map_err(|error: rustls::Error| Error::Contents {
            path: self.cert.clone(),
            what: format!("other nodes would reject this certificate for {host}: {}", explain_tls(&error)),
        })
    }
}

fn failure(error: io::Error) -> PeerFailure {
    if is_plaintext_peer(&error) { PeerFailure::Plain(error) } else { PeerFailure::Refused(explain(&error)) }
}

/// The host of `host:port`.
fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

impl PeerCertificate {
    /// Checks that the certificate is valid for the host of `address`.
    ///
    /// # Errors
    /// It is not, or the host is invalid.
    pub fn check_names(&self, address: &str) -> Result<(), Error> {
        let name = server_name(host(address)).map_err(|error| Error::Together(error.to_string()))?;
        let parsed = ParsedCertificate::try_from(&self.0).map_err(together)?;
        verify_server_name(&parsed, &name).map_err(together)
    }
}

impl std::fmt::Debug for Peers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Peers").field("options", &self.options).finish_non_exhaustive()
    }
}

impl Reload for Peers {
    fn name(&self) -> &str {
        "peers"
    }

    fn reload(&self) -> Result<(), Error> {
        *self.last_read.lock() = self.options.files.stamps();
        let configs = load_configs(&self.options.files)?;
        *self.current.write() = configs;
        Ok(())
    }

    fn validity(&self) -> Validity {
        self.current.read().validity
    }

    fn refused(&self) -> Vec<(&'static str, u64)> {
        self.rejections.counts()
    }

    fn has_changed(&self) -> bool {
        *self.last_read.lock() != self.options.files.stamps()
    }
}

fn load_configs(files: &Files) -> Result<Arc<Configs>, Error> {
    let material = files.load()?;
    if let Some(defect) = material.defect {
        let what = format!("other nodes reject this certificate: it {}", defect.advice());
        if defect == Defect::Version1 {
            return Err(Error::Contents { path: files.cert.clone(), what });
        }
        // Not an error: a single node has always started with such a certificate.
        tracing::warn!(file = %files.cert.display(), "{what}");
    }
    let no_ca = || {
        Error::Together(
            "TLS between nodes requires a CA file; set peer-tls-ca-cert-file or tls-ca-cert-file".into(),
        )
    };
    let roots = Arc::new(material.roots.ok_or_else(no_ca)?);
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), select_provider()?)
        .build()
        .map_err(|error| Error::Together(error.to_string()))?;
    // All nodes support TLS 1.3.
    let versions = [&rustls::version::TLS13];
    let mut server = ServerConfig::builder_with_provider(select_provider()?)
        .with_protocol_versions(&versions)
        .map_err(together)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::<SingleCertAndKey>::clone(&material.identity));
    // Disable resumption: a resumed session could outlive its certificate.
    server.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    let client = ClientConfig::builder_with_provider(select_provider()?)
        .with_protocol_versions(&versions)
        .map_err(together)?
        .with_root_certificates(roots)
        .with_client_cert_resolver(material.identity);
    Ok(Arc::new(Configs { server: Arc::new(server), client: Arc::new(client), validity: material.validity }))
}
