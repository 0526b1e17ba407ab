//! Both ends of connections between nodes: each shows a certificate, and each checks the other's.
//!
//! A node has one certificate, signed by the cluster's CA, that names the host under which the other nodes know it: the
//! host of its address in `peers`, a name or an IP address. The connecting end checks that the answering end is the
//! host it dialled; the answering end learns from the handshake of the peer protocol who calls, and asks
//! [`PeerCertificate::check_names`] whether the certificate is that host's.
//!
//! While a living cluster moves from plain connections to TLS, [`PeerMode::Both`] takes either, and calls with TLS
//! first and plainly where the other end does not speak TLS. It never falls back because a certificate is refused.

use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use rustls::client::verify_server_name;
use rustls::pki_types::CertificateDer;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::advice::Defect;
use crate::client::server_name;
use crate::error::{explain_tls, is_plaintext_peer};
use crate::files::FileStamps;
use crate::rejections::Rejections;
use crate::{Error, Files, Reload, Stream, Validity, explain, provider};

/// The port of peers, where refusals are counted.
const PORT: &str = "peers";

/// How nodes speak to each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum PeerMode {
    /// Plainly; the shared secret alone keeps strangers out.
    #[default]
    No,
    /// With TLS where both ends can, else plainly: for the time of a move, and no longer.
    Both,
    /// With TLS, or not at all.
    Yes,
}

/// What the node's ends are made of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeersOptions {
    /// The node's certificate and key, and the cluster's CA, which must be there.
    pub files: Files,
    /// Whether plain connections are taken and made as well.
    pub both: bool,
}

/// Both ends of the connections of one node.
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

/// The certificate that the other end has shown, signed by a CA that is trusted here.
#[derive(Debug, Clone)]
pub struct PeerCertificate(CertificateDer<'static>);

/// Why there is no connection.
#[derive(Debug)]
pub enum PeerFailure {
    /// The other end does not speak TLS.
    Plain(io::Error),
    /// It is refused, or refuses us; the reason is for a person.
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

    /// Whether plain connections are taken and made as well.
    #[must_use]
    pub fn takes_plain(&self) -> bool {
        self.options.both
    }

    /// Counts a caller that was refused, for a reason that has to do with TLS.
    pub fn note_refused(&self) {
        self.rejections.increment(PORT);
    }

    /// Answers a node that calls.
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

    /// Calls the node at `address`, `host:port`, and checks that its certificate names the host.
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

fn failure(error: io::Error) -> PeerFailure {
    if is_plaintext_peer(&error) { PeerFailure::Plain(error) } else { PeerFailure::Refused(explain(&error)) }
}

/// The host of `host:port`.
fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

impl PeerCertificate {
    /// Whether the certificate names the host of `address`.
    ///
    /// # Errors
    /// The reason, for a person.
    pub fn check_names(&self, address: &str) -> Result<(), String> {
        let name = server_name(host(address)).map_err(|error| error.to_string())?;
        let parsed = ParsedCertificate::try_from(&self.0).map_err(|error| explain_tls(&error))?;
        verify_server_name(&parsed, &name).map_err(|error| explain_tls(&error))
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
    let together = |error: rustls::Error| Error::Together(explain_tls(&error));
    let no_ca = || {
        Error::Together(
            "TLS between nodes requires a CA file; set peer-tls-ca-cert-file or tls-ca-cert-file".into(),
        )
    };
    let roots = Arc::new(material.roots.ok_or_else(no_ca)?);
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider())
        .build()
        .map_err(|error| Error::Together(error.to_string()))?;
    // Nodes are of one age: there is no need for an older version than the newest.
    let versions = [&rustls::version::TLS13];
    let mut server = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&versions)
        .map_err(together)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::<SingleCertAndKey>::clone(&material.identity));
    // A resumed session would show a certificate that may have expired since.
    server.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    let client = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&versions)
        .map_err(together)?
        .with_root_certificates(roots)
        .with_client_cert_resolver(material.identity);
    Ok(Arc::new(Configs { server: Arc::new(server), client: Arc::new(client), validity: material.validity }))
}
