//! Mutual TLS between peers, below the peer protocol's handshake. [`quorate_tls::Peers`] holds the certificates.
//!
//! Invariants:
//! - If TLS is required, no byte of the peer protocol is sent or read before both ends have presented a certificate.
//! - A rejected certificate ends the attempt. Plaintext is used only for a peer that does not speak TLS, and only if
//!   [`Peers::takes_plain`] allows it.
//! - A member with known addresses must present a certificate for the host of one of them.

use quorate_storage::NodeId;
use quorate_tls::{FIRST_BYTE, PeerCertificate, PeerFailure, Peers};
use tokio::io::{AsyncReadExt, Join};

use super::{Connection, Inner, net::Peeked};
use crate::wire::handshake::{HandshakeError, HelloError};

/// The prefix of TLS errors.
pub(super) const TLS: &str = "TLS:";

/// Both directions of a connection.
pub(super) type Duplex = Join<Peeked, Box<dyn tokio::io::AsyncWrite + Send + Unpin>>;

/// Connects to a peer, with TLS if it is configured.
pub(super) async fn connect(
    inner: &Inner,
    addr: &str,
    resolved: &[String],
) -> Result<Connection, HandshakeError> {
    let connection = inner.dialer.connect(addr, resolved).await?;
    let Some(tls) = &inner.options.tls else { return Ok(connection) };
    let peer = connection.peer;
    match tls.connect(addr, duplex(connection, None)).await {
        Ok(stream) => Ok(tls_connection(stream, peer)),
        Err(PeerFailure::Plain(_)) if tls.takes_plain() => Ok(inner.dialer.connect(addr, resolved).await?),
        Err(PeerFailure::Plain(error)) => Err(HandshakeError::Rejected(format!(
            "TLS: the peer closed the connection during the handshake; check that it has peer-tls enabled \
             ({error})"
        ))),
        Err(PeerFailure::Refused(reason)) => Err(HandshakeError::Rejected(format!("TLS: {reason}"))),
    }
}

/// Accepts a connection. Returns the peer's certificate if it uses TLS.
pub(super) async fn accept(
    tls: Option<&Peers>,
    connection: Connection,
) -> Result<(Connection, Option<PeerCertificate>), HandshakeError> {
    let negotiated = negotiate(tls, connection).await;
    if let (Err(HandshakeError::Rejected(_)), Some(tls)) = (&negotiated, tls) {
        tls.note_refused();
    }
    negotiated
}

async fn negotiate(
    tls: Option<&Peers>,
    mut connection: Connection,
) -> Result<(Connection, Option<PeerCertificate>), HandshakeError> {
    let peer = connection.peer;
    let first = connection.reader.read_u8().await?;
    let rejected = |reason: &str| Err(HandshakeError::Rejected(reason.to_owned()));
    if first != FIRST_BYTE {
        if tls.is_some_and(|tls| !tls.takes_plain()) {
            return rejected(
                "TLS: the peer connected in plaintext, but this node requires TLS; set peer-tls \
                 consistently on all nodes",
            );
        }
        connection.reader = Box::new(Peeked::new(Some(first), connection.reader));
        return Ok((connection, None));
    }
    let Some(tls) = tls else {
        return rejected("the peer uses TLS, but this node does not; set peer-tls consistently on all nodes");
    };
    match tls.accept(duplex(connection, Some(first))).await {
        Ok((stream, certificate)) => Ok((tls_connection(stream, peer), Some(certificate))),
        Err(PeerFailure::Plain(error)) => Err(HandshakeError::Io(error)),
        Err(PeerFailure::Refused(reason)) => Err(HandshakeError::Rejected(format!("TLS: {reason}"))),
    }
}

/// Checks that the certificate belongs to the member that the peer claims to be. For an unknown node, such as one that
/// is joining, the signature of the cluster's CA is enough.
pub(super) fn check(
    inner: &Inner,
    certificate: Option<&PeerCertificate>,
    node: NodeId,
) -> Result<(), HelloError> {
    let Some(certificate) = certificate else { return Ok(()) };
    let addresses = inner.state.read().addresses.of(node);
    let checked = addresses.iter().map(|address| certificate.check_names(address));
    let refusal = checked.reduce(|first, next| next.or(first)).and_then(Result::err);
    refusal.map_or(Ok(()), |reason| {
        if let Some(tls) = &inner.options.tls {
            tls.note_refused();
        }
        Err(HelloError::Certificate(node, reason.into()))
    })
}

fn duplex(connection: Connection, first: Option<u8>) -> Duplex {
    tokio::io::join(Peeked::new(first, connection.reader), connection.writer)
}

fn tls_connection(stream: quorate_tls::Stream<Duplex>, peer: std::net::SocketAddr) -> Connection {
    let (reader, writer) = tokio::io::split(stream);
    Connection { reader: Box::new(reader), writer: Box::new(writer), peer, socket: None }
}
