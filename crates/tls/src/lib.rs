//! TLS configuration for clients, servers and peers. This is the only crate that uses rustls.
//!
//! ```text
//!   files ──► Material ──┬──► Server   the client, Sentinel and admin ports
//!    ▲                   ├──► Peers    mutual TLS between nodes
//!    └── watch: SIGHUP,  └──► Client   the command-line tools
//!        changed files
//! ```
//!
//! The server reads its other files with [`read_text`] too.
//!
//! Invariants:
//! - Only `files` reads files, except the system's CAs. If a reload fails, the previous configuration stays in use.
//! - A key's contents appear in no error, log line or `Debug` output.
//! - Only TLS 1.2 and 1.3 are supported, with rustls' default cipher suites.

mod advice;
mod authority;
mod client;
mod error;
mod files;
mod peers;
mod pem;
mod pin;
mod rejections;
mod self_signed;
mod server;
mod watch;
mod x509;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

pub use self::authority::{Authority, Identity, NODE_CERTIFICATE_DAYS, with_reissued};
pub use self::client::{BlockingStream, Client, ClientMaterial, ClientOptions};
pub use self::error::{Error, explain, is_expired, is_rejection};
pub use self::files::{Files, Validity, alternative_names, read_text};
pub use self::peers::{PeerCertificate, PeerFailure, Peers, PeersOptions};
pub use self::pin::Pin;
pub use self::server::{ClientCertificates, Protocols, ProtocolsError, Server, ServerOptions};
pub use self::watch::{POLL_INTERVAL, Reload, watch, watch_and_report};

/// A connection's encrypted stream; either end.
pub type Stream<S> = tokio_rustls::TlsStream<S>;

/// The first byte of every TLS connection (a handshake record). No RESP, HTTP or peer connection starts with it.
pub const FIRST_BYTE: u8 = 0x16;

/// Returns the crypto provider `ring`. It has no post-quantum key exchange. For that, install another provider, and build
/// without the feature `ring`.
#[cfg(feature = "ring")]
#[must_use]
#[allow(deprecated, reason = "rustls 0.23.48 deprecates the only constructor of this provider")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Returns `ring`, or without that feature the application's provider. It is passed explicitly, because rustls would
/// otherwise install a process-wide default.
fn select_provider() -> Result<Arc<CryptoProvider>, Error> {
    #[cfg(feature = "ring")]
    let provider = Some(provider());
    #[cfg(not(feature = "ring"))]
    let provider = CryptoProvider::get_default().cloned();
    provider.ok_or_else(|| {
        Error::Together(
            "rustls has no crypto provider; call CryptoProvider::install_default first, or enable the feature `ring` \
             of quorate-node"
                .to_owned(),
        )
    })
}
