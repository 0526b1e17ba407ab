//! TLS: certificates, keys and CAs from PEM files, and both ends of a connection made from them.
//!
//! For: everything that must know rustls. Leaves to others: sockets, settings, and what is said over a connection.
//! Invariants:
//! - Files are read in one place, `files`; a new file that cannot be used leaves the old one in use.
//! - A key's contents appear in no error, log line or `Debug`.
//! - Only TLS 1.2 and 1.3 exist here, with the cipher suites that rustls thinks safe.
//!
//! ```text
//!   files ──► Material ──┬──► Server   the ports of clients, Sentinel and administrators
//!    ▲                   ├──► Peers    both directions between nodes, each side proves itself
//!    └── watch: SIGHUP,  └──► Client   the program's own commands
//!        changed files
//! ```
//!
//! Called by: listeners and connectors, once per connection; [`watch()`] by one task of the process.

mod advice;
mod client;
mod error;
mod files;
mod peers;
mod pem;
mod pin;
mod rejections;
mod server;
mod validity;
mod watch;
mod x509;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

pub use self::client::{BlockingStream, Client, ClientMaterial, ClientOptions};
pub use self::error::{Error, explain, is_rejection};
pub use self::files::{Files, read_text};
pub use self::peers::{PeerCertificate, PeerFailure, PeerMode, Peers, PeersOptions};
pub use self::pin::Pin;
pub use self::server::{ClientCertificates, Protocols, Server, ServerOptions};
pub use self::validity::Validity;
pub use self::watch::{POLL_INTERVAL, Reload, watch};

/// A connection's encrypted stream; either end.
pub type Stream<S> = tokio_rustls::TlsStream<S>;

/// The first byte of every TLS connection, a handshake record's; no RESP, HTTP or peer connection begins with it.
pub const FIRST_BYTE: u8 = 0x16;

/// The one provider of cryptography, named each time: a process-wide default could be set twice.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
