//! The TLS acceptor of the client, Sentinel and admin ports.

use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use rustls::ServerConfig;
use rustls::server::WebPkiClientVerifier;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;

use crate::advice::Defect;
use crate::error::together;
use crate::files::FileStamps;
use crate::rejections::Rejections;
use crate::{Error, Files, Reload, Stream, Validity, select_provider};

/// Client certificate authentication (Redis' `tls-auth-clients`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ClientCertificates {
    /// Every client needs a certificate signed by a trusted CA.
    #[default]
    Required,
    /// A certificate is verified if the client sends one.
    Optional,
    /// No certificate is requested.
    No,
}

/// The enabled TLS versions (Redis' `tls-protocols`), at least one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Protocols {
    /// TLS 1.2.
    pub v12: bool,
    /// TLS 1.3.
    pub v13: bool,
}

/// An invalid name of a TLS version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolsError {
    /// A version before TLS 1.2.
    #[error("{0} is insecure and not supported; use TLSv1.2 or TLSv1.3")]
    Insecure(String),
    /// Not a TLS version.
    #[error("invalid TLS version {0:?}: expected TLSv1.2 or TLSv1.3")]
    Unknown(String),
}

impl Default for Protocols {
    fn default() -> Protocols {
        Protocols { v12: true, v13: true }
    }
}

impl Protocols {
    /// Parses Redis' version names, separated by spaces or commas. Empty text gives the default.
    ///
    /// # Errors
    /// A version is unknown or unsupported.
    pub fn parse(text: &str) -> Result<Protocols, ProtocolsError> {
        let mut found = Protocols { v12: false, v13: false };
        for name in text.split([' ', ',']).filter(|name| !name.is_empty()) {
            match name.to_ascii_lowercase().as_str() {
                "tlsv1.2" => found.v12 = true,
                "tlsv1.3" => found.v13 = true,
                "tlsv1" | "tlsv1.0" | "tlsv1.1" => return Err(ProtocolsError::Insecure(name.into())),
                _ => return Err(ProtocolsError::Unknown(name.into())),
            }
        }
        Ok(if found.v12 || found.v13 { found } else { Protocols::default() })
    }

    fn versions(self) -> Vec<&'static rustls::SupportedProtocolVersion> {
        let all = [
            (self.v13, &rustls::version::TLS13),
            #[cfg(feature = "tls12")]
            (self.v12, &rustls::version::TLS12),
        ];
        all.into_iter().filter(|(on, _)| *on).map(|(_, version)| version).collect()
    }
}

/// The TLS options of a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerOptions {
    /// Its name in log lines, such as `clients`.
    pub name: &'static str,
    /// Its certificate and key, and the CAs for client certificates.
    pub files: Files,
    /// Whether clients must present a certificate.
    pub clients: ClientCertificates,
    /// The enabled versions.
    pub protocols: Protocols,
}

/// A reloadable TLS acceptor. Each connection keeps the configuration with which it started.
pub struct Server {
    options: ServerOptions,
    current: RwLock<(Arc<ServerConfig>, Validity)>,
    last_read: Mutex<FileStamps>,
    rejections: Rejections,
}

impl Server {
    /// Reads the files.
    ///
    /// # Errors
    /// They cannot be used.
    pub fn load(options: ServerOptions) -> Result<Arc<Server>, Error> {
        let last_read = Mutex::new(options.files.stamps());
        let current = RwLock::new(config(&options)?);
        Ok(Arc::new(Server { options, current, last_read, rejections: Rejections::default() }))
    }

    /// Registers a port, so that its rejections are reported.
    pub fn register_port(&self, port: &'static str) {
        self.rejections.register(port);
    }

    /// Counts a rejected handshake on a port.
    pub fn record_rejection(&self, port: &'static str) {
        self.rejections.increment(port);
    }

    /// Performs the handshake with a client. The caller must apply a timeout.
    ///
    /// # Errors
    /// A socket or TLS error, to be passed to [`explain`](crate::explain).
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> io::Result<Stream<S>> {
        let config = Arc::clone(&self.current.read().0);
        Ok(TlsAcceptor::from(config).accept(stream).await?.into())
    }
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Server").field("options", &self.options).finish_non_exhaustive()
    }
}

impl Reload for Server {
    fn name(&self) -> &str {
        self.options.name
    }

    fn reload(&self) -> Result<(), Error> {
        *self.last_read.lock() = self.options.files.stamps();
        let config = config(&self.options)?;
        *self.current.write() = config;
        Ok(())
    }

    fn validity(&self) -> Validity {
        self.current.read().1
    }

    fn refused(&self) -> Vec<(&'static str, u64)> {
        self.rejections.counts()
    }

    fn has_changed(&self) -> bool {
        *self.last_read.lock() != self.options.files.stamps()
    }
}

fn config(options: &ServerOptions) -> Result<(Arc<ServerConfig>, Validity), Error> {
    let material = options.files.load()?;
    let builder = ServerConfig::builder_with_provider(select_provider()?)
        .with_protocol_versions(&options.protocols.versions())
        .map_err(together)?;
    let builder = match (options.clients, material.roots) {
        (ClientCertificates::No, _) => builder.with_no_client_auth(),
        (_, None) => {
            let what = "client certificate authentication is enabled, but no CA file is configured";
            return Err(Error::Together(what.to_owned()));
        }
        (mode, Some(roots)) => {
            let mut verifier =
                WebPkiClientVerifier::builder_with_provider(Arc::new(roots), select_provider()?);
            if mode == ClientCertificates::Optional {
                verifier = verifier.allow_unauthenticated();
            }
            let verifier = verifier.build().map_err(|error| Error::Together(error.to_string()))?;
            builder.with_client_cert_verifier(verifier)
        }
    };
    // Without client certificates, no CA is in use.
    let verifies = options.clients != ClientCertificates::No;
    let validity = Validity { ca: material.validity.ca.filter(|_| verifies), ..material.validity };
    if let Some(defect @ Defect::Version1) = material.defect {
        tracing::warn!(
            file = %options.files.cert.display(),
            "some clients, including the quorate CLI, reject the certificate: it {}",
            defect.advice()
        );
    }
    Ok((Arc::new(builder.with_cert_resolver(material.identity)), validity))
}
