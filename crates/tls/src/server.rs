//! The answering end for clients: one port's certificate, who must show one, and which versions are spoken.

use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use rustls::ServerConfig;
use rustls::server::WebPkiClientVerifier;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;

use crate::advice::Defect;
use crate::files::FileStamps;
use crate::rejections::Rejections;
use crate::{Error, Files, Reload, Stream, Validity, provider};

/// Whether clients show a certificate; Redis' `tls-auth-clients`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ClientCertificates {
    /// Each must, signed by one of the CAs.
    #[default]
    Required,
    /// A client may show one, and then one of the CAs has to have signed it.
    Optional,
    /// None is asked for.
    No,
}

/// The versions that are spoken; Redis' `tls-protocols`. At least one is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Protocols {
    /// TLS 1.2.
    pub v12: bool,
    /// TLS 1.3.
    pub v13: bool,
}

impl Default for Protocols {
    fn default() -> Protocols {
        Protocols { v12: true, v13: true }
    }
}

impl Protocols {
    /// Reads names as Redis has them, with spaces or commas between; nothing is the default.
    ///
    /// # Errors
    /// A name that is none, or a version that is not spoken here.
    pub fn parse(text: &str) -> Result<Protocols, String> {
        let mut found = Protocols { v12: false, v13: false };
        for name in text.split([' ', ',']).filter(|name| !name.is_empty()) {
            match name.to_ascii_lowercase().as_str() {
                "tlsv1.2" => found.v12 = true,
                "tlsv1.3" => found.v13 = true,
                "tlsv1" | "tlsv1.0" | "tlsv1.1" => {
                    return Err(format!("{name} is insecure and not supported; use TLSv1.2 or TLSv1.3"));
                }
                _ => return Err(format!("invalid TLS version {name:?}: expected TLSv1.2 or TLSv1.3")),
            }
        }
        Ok(if found.v12 || found.v13 { found } else { Protocols::default() })
    }

    /// The names as Redis has them.
    #[must_use]
    pub fn names(self) -> &'static str {
        match (self.v12, self.v13) {
            (true, false) => "TLSv1.2",
            (false, true) => "TLSv1.3",
            _ => "TLSv1.2 TLSv1.3",
        }
    }

    fn versions(self) -> Vec<&'static rustls::SupportedProtocolVersion> {
        let all = [(self.v13, &rustls::version::TLS13), (self.v12, &rustls::version::TLS12)];
        all.into_iter().filter(|(on, _)| *on).map(|(_, version)| version).collect()
    }
}

/// What a port is made of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerOptions {
    /// What is reloaded, in log lines, such as `clients`.
    pub name: &'static str,
    /// Its certificate and key; its CAs, which are needed if clients show certificates.
    pub files: Files,
    /// Whether clients show certificates.
    pub clients: ClientCertificates,
    /// The versions that are spoken.
    pub protocols: Protocols,
}

/// The answering end of connections. Cheap to share; each connection takes what holds when it begins.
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

    /// A port begins to answer with it: from now on it is among those that are counted.
    pub fn register_port(&self, port: &'static str) {
        self.rejections.register(port);
    }

    /// Counts a client that was refused at a port, for whatever reason.
    pub fn record_rejection(&self, port: &'static str) {
        self.rejections.increment(port);
    }

    /// Shakes hands with a client; bounded in time by the caller.
    ///
    /// # Errors
    /// Those of the socket and those of TLS, for [`explain`](crate::explain).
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
    let together = |error: rustls::Error| Error::Together(crate::error::explain_tls(&error));
    let builder = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&options.protocols.versions())
        .map_err(together)?;
    let builder = match (options.clients, material.roots) {
        (ClientCertificates::No, _) => builder.with_no_client_auth(),
        (_, None) => {
            let what = "client certificate authentication is enabled, but no CA file is configured";
            return Err(Error::Together(what.to_owned()));
        }
        (asked, Some(roots)) => {
            let mut verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider());
            if asked == ClientCertificates::Optional {
                verifier = verifier.allow_unauthenticated();
            }
            let verifier = verifier.build().map_err(|error| Error::Together(error.to_string()))?;
            builder.with_client_cert_verifier(verifier)
        }
    };
    // Where nobody is asked for a certificate, no CA is in use.
    let asks = options.clients != ClientCertificates::No;
    let validity = Validity { ca: material.validity.ca.filter(|_| asks), ..material.validity };
    if let Some(defect @ Defect::Version1) = material.defect {
        tracing::warn!(
            file = %options.files.cert.display(),
            "some clients, including the quorate CLI, reject the certificate: it {}",
            defect.advice()
        );
    }
    Ok((Arc::new(builder.with_cert_resolver(material.identity)), validity))
}
