//! The TLS client of the command-line tools.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::client::{WantsClientCert, WebPkiServerVerifier};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, ConfigBuilder, RootCertStore, StreamOwned, WantsVerifier};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use crate::error::{explain_own, is_plaintext_peer, pin_would_help};
use crate::pin::PinVerifier;
use crate::self_signed::SelfSignedVerifier;
use crate::{Error, Files, Pin, Stream, explain, files, select_provider};

/// The trusted CAs and the client certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientOptions {
    /// The file of trusted CAs; `None` uses the system's, or those that `SSL_CERT_FILE` and `SSL_CERT_DIR` name.
    pub ca: Option<PathBuf>,
    /// The client certificate and its key.
    pub certificate: Option<(PathBuf, PathBuf)>,
}

/// The loaded files, for clients with their own TLS stack.
pub struct ClientMaterial {
    /// The CA certificates, in DER.
    pub roots: Vec<Vec<u8>>,
    /// The certificate chain in DER, and the key in PEM.
    pub certificate: Option<(Vec<Vec<u8>>, Vec<u8>)>,
}

impl ClientOptions {
    /// Reads the files.
    ///
    /// # Errors
    /// They cannot be used.
    pub fn material(&self) -> Result<ClientMaterial, Error> {
        let certificate = match &self.certificate {
            None => None,
            Some((cert, key)) => {
                let files = Files { cert: cert.clone(), key: key.clone(), ca: None };
                let certified = files.certified(files::certs(cert)?)?;
                // Such clients load the pair through rustls, which parses the certificate to match it with the key.
                certified
                    .keys_match()
                    .map_err(|error| Error::Contents { path: cert.clone(), what: explain_own(&error) })?;
                Some((certified.cert.iter().map(|cert| cert.to_vec()).collect(), files::key_pem(key)?))
            }
        };
        let roots = self.ca.as_deref().map_or_else(system_cas, files::certs)?;
        Ok(ClientMaterial { roots: roots.iter().map(|cert| cert.to_vec()).collect(), certificate })
    }
}

/// A TLS connector.
#[derive(Clone)]
pub struct Client {
    config: Arc<ClientConfig>,
}

impl PartialEq for Client {
    fn eq(&self, other: &Client) -> bool {
        Arc::ptr_eq(&self.config, &other.config)
    }
}

impl Eq for Client {}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Client(…)")
    }
}

impl Client {
    /// Reads the files.
    ///
    /// # Errors
    /// They cannot be used.
    pub fn load(options: &ClientOptions) -> Result<Client, Error> {
        let roots = options.ca.as_deref().map_or_else(system_roots, files::roots)?;
        Client::finish(builder()?.with_root_certificates(roots), options)
    }

    /// Like [`Client::load`], but also accepts a server whose own certificate is in the CA file and is marked as a CA.
    ///
    /// # Errors
    /// The files cannot be used.
    pub fn accepting_self_signed(options: &ClientOptions) -> Result<Client, Error> {
        let Some(ca) = &options.ca else { return Client::load(options) };
        let standard =
            WebPkiServerVerifier::builder_with_provider(Arc::new(files::roots(ca)?), select_provider()?)
                .build();
        let standard = standard.map_err(|error| Error::Together(error.to_string()))?;
        let verifier = Arc::new(SelfSignedVerifier { standard, trusted: files::certs(ca)? });
        Client::finish(builder()?.dangerous().with_custom_certificate_verifier(verifier), options)
    }

    /// Like [`Client::load`], but trusts only the server certificate that has this fingerprint, and no CA.
    ///
    /// # Errors
    /// The client's own certificate or key cannot be used.
    pub fn pinned(options: &ClientOptions, pin: Pin) -> Result<Client, Error> {
        let verifier = Arc::new(PinVerifier::new(pin)?);
        Client::finish(builder()?.dangerous().with_custom_certificate_verifier(verifier), options)
    }

    /// Returns a connector that trusts no server, for an HTTP client that needs one but is used without TLS.
    ///
    /// # Errors
    /// The crypto provider supports no protocol version.
    pub fn without_roots() -> Result<Client, Error> {
        Client::finish(builder()?.with_root_certificates(RootCertStore::empty()), &ClientOptions::default())
    }

    /// Returns the configuration, for an HTTP client that makes its own connections.
    #[must_use]
    pub fn config(&self) -> ClientConfig {
        ClientConfig::clone(&self.config)
    }

    fn finish(
        builder: ConfigBuilder<ClientConfig, WantsClientCert>,
        options: &ClientOptions,
    ) -> Result<Client, Error> {
        let config = match &options.certificate {
            None => builder.with_no_client_auth(),
            Some((cert, key)) => {
                let files = Files { cert: cert.clone(), key: key.clone(), ca: None };
                builder.with_client_cert_resolver(files.load()?.identity)
            }
        };
        Ok(Client { config: Arc::new(config) })
    }

    /// Performs the handshake with the server `host`, a DNS name or an IP address.
    ///
    /// # Errors
    /// A socket or TLS error, with an explanation.
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        host: &str,
        stream: S,
    ) -> io::Result<Stream<S>> {
        let connector = TlsConnector::from(Arc::clone(&self.config));
        let made = connector.connect(server_name(host)?, stream).await;
        Ok(made.map_err(|error| explained(&error))?.into())
    }

    /// As [`Client::connect`], over a blocking socket.
    ///
    /// # Errors
    /// As of [`Client::connect`].
    pub fn connect_blocking(&self, host: &str, mut stream: TcpStream) -> io::Result<BlockingStream> {
        let connection = ClientConnection::new(Arc::clone(&self.config), server_name(host)?);
        let mut connection = connection.map_err(io::Error::other)?;
        while connection.is_handshaking() {
            connection.complete_io(&mut stream).map_err(|error| explained(&error))?;
        }
        Ok(BlockingStream(Box::new(StreamOwned::new(connection, stream))))
    }
}

fn builder() -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, Error> {
    ClientConfig::builder_with_provider(select_provider()?)
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::Together(error.to_string()))
}

/// Returns the system's CAs; at least one. An unreadable file among many is no error.
fn system_cas() -> Result<Vec<CertificateDer<'static>>, Error> {
    let found = rustls_native_certs::load_native_certs();
    if found.certs.is_empty() {
        let cause = found.errors.first().map_or_else(String::new, |error| format!(" ({error})"));
        return Err(Error::Together(format!(
            "no trusted CA certificates found{cause}; specify a CA file, or correct or unset SSL_CERT_FILE and SSL_CERT_DIR"
        )));
    }
    Ok(found.certs)
}

fn system_roots() -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(system_cas()?);
    Ok(roots)
}

/// The name that a certificate must have.
pub(crate) fn server_name(host: &str) -> io::Result<ServerName<'static>> {
    let host = host.trim_start_matches('[').trim_end_matches(']').trim_end_matches('.');
    ServerName::try_from(host.to_owned()).map_err(|_| {
        io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("invalid TLS server name {host:?}: expected a DNS name or an IP address"),
        )
    })
}

fn explained(error: &io::Error) -> io::Error {
    let advice = if is_plaintext_peer(error) {
        "; use the server's TLS port, or connect without TLS"
    } else if pin_would_help(error) {
        ". To import from this server as it is, pin its certificate with `quorate import --source-pin`"
    } else {
        ""
    };
    io::Error::new(error.kind(), format!("TLS: {}{advice}", explain(error)))
}

/// An encrypted stream over a blocking socket.
#[derive(Debug)]
pub struct BlockingStream(Box<StreamOwned<ClientConnection, TcpStream>>);

impl BlockingStream {
    /// Returns the underlying socket.
    #[must_use]
    pub fn socket(&self) -> &TcpStream {
        &self.0.sock
    }
}

impl Read for BlockingStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for BlockingStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
