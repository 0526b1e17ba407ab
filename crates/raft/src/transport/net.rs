//! The network interface: TCP in production, replaceable in simulations.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::BoxFuture;
use quorate_service::{LocalConnection, Owner};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpSocket, TcpStream},
};

/// Opens and accepts connections.
pub trait Net: Send + Sync + 'static {
    /// Looks up `name` (`host:port`), and returns its addresses in the form that [`Self::connect`] takes. The transport
    /// caches them. The default leaves the lookup to `connect`.
    fn resolve(&self, name: String) -> BoxFuture<'static, io::Result<Vec<String>>> {
        Box::pin(std::future::ready(Ok(vec![name])))
    }
    /// Returns whether the local users who can reach this network can be told apart, so that peers need no secret.
    fn tells_users_apart(&self) -> bool {
        true
    }
    /// Connects to `addr` (`host:port`), from the given local address if there is one.
    fn connect(&self, from: Option<IpAddr>, addr: String) -> BoxFuture<'static, io::Result<Connection>>;
    /// Listens on `addr`. `only_v6` sets `IPV6_V6ONLY`.
    fn bind(&self, addr: SocketAddr, only_v6: bool) -> BoxFuture<'static, io::Result<Box<dyn Listener>>>;
}

/// Accepts connections.
pub trait Listener: Send + 'static {
    /// The next connection.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Connection>>;
    /// Returns the bound address, with the actual port.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// A connection, in halves that different tasks own.
pub struct Connection {
    /// The read half.
    pub reader: Box<dyn AsyncRead + Send + Unpin>,
    /// The write half. Shutting it down or dropping it closes the connection.
    pub writer: Box<dyn AsyncWrite + Send + Unpin>,
    /// The other end.
    pub peer: SocketAddr,
    /// The socket of a plain TCP connection. `None` on a simulated network, and once a certificate identifies the peer.
    pub socket: Option<LocalConnection>,
}

/// Returns whether the other end may be a peer although it knows no secret: it runs as root or as the node's own user, who
/// can read the data directory anyway.
pub(super) async fn is_own_user(socket: Option<&LocalConnection>) -> bool {
    match socket {
        Some(socket) => matches!(socket.owner().await, Owner::Trusted(_)),
        None => true,
    }
}

/// A reader that replays its first byte, which was already consumed.
pub(super) struct Peeked {
    first: Option<u8>,
    reader: Box<dyn AsyncRead + Send + Unpin>,
}

impl Peeked {
    pub(super) fn new(first: Option<u8>, reader: Box<dyn AsyncRead + Send + Unpin>) -> Self {
        Self { first, reader }
    }
}

impl AsyncRead for Peeked {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(first) = self.first.take_if(|_| buffer.remaining() > 0) {
            buffer.put_slice(&[first]);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.reader).poll_read(context, buffer)
    }
}

/// TCP with `TCP_NODELAY` and keepalive.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpNet;

/// Idle time before the first TCP keepalive probe.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(5);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// Connections that wait to be accepted.
const BACKLOG: u32 = 1024;

impl TcpNet {
    /// A connection works without these options, so their failures are ignored.
    fn prepare(stream: TcpStream, peer: SocketAddr) -> Connection {
        let _ = stream.set_nodelay(true);
        let keepalive =
            socket2::TcpKeepalive::new().with_time(KEEPALIVE_IDLE).with_interval(KEEPALIVE_INTERVAL);
        let _ = socket2::SockRef::from(&stream).set_tcp_keepalive(&keepalive);
        // With few packets in flight, only the retransmission timer detects a loss. This option keeps its first six
        // timeouts from doubling. Some sandboxes do not support it.
        #[cfg(target_os = "linux")]
        let _ = socket2::SockRef::from(&stream).set_tcp_thin_linear_timeouts(true);
        let socket = Some(LocalConnection::new(&stream, peer));
        let (reader, writer) = stream.into_split();
        Connection { reader: Box::new(reader), writer: Box::new(writer), peer, socket }
    }

    async fn connect_one(from: Option<IpAddr>, addr: SocketAddr) -> io::Result<Connection> {
        let socket = if addr.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        if let Some(from) = from.filter(|from| from.is_ipv4() == addr.is_ipv4()) {
            socket.bind(SocketAddr::new(from, 0))?;
        }
        // Closing discards the unsent requests. Otherwise the kernel would deliver them when a partition heals.
        socket2::SockRef::from(&socket).set_linger(Some(Duration::ZERO))?;
        let stream = socket.connect(addr).await?;
        Ok(Self::prepare(stream, addr))
    }
}

impl Net for TcpNet {
    fn tells_users_apart(&self) -> bool {
        LocalConnection::has_owners()
    }

    fn resolve(&self, name: String) -> BoxFuture<'static, io::Result<Vec<String>>> {
        Box::pin(
            async move { Ok(tokio::net::lookup_host(name).await?.map(|addr| addr.to_string()).collect()) },
        )
    }

    fn connect(&self, from: Option<IpAddr>, addr: String) -> BoxFuture<'static, io::Result<Connection>> {
        Box::pin(async move {
            let mut error = io::Error::new(io::ErrorKind::NotFound, "the host name resolves to no address");
            for addr in tokio::net::lookup_host(addr).await? {
                match Self::connect_one(from, addr).await {
                    Ok(connection) => return Ok(connection),
                    Err(failed) => error = failed,
                }
            }
            Err(error)
        })
    }

    fn bind(&self, addr: SocketAddr, only_v6: bool) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let socket = if addr.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
            if addr.is_ipv6() && only_v6 {
                socket2::SockRef::from(&socket).set_only_v6(true)?;
            }
            // A restarted node must get its port back while old connections linger.
            socket.set_reuseaddr(true)?;
            socket.bind(addr)?;
            Ok(Box::new(TcpPort(socket.listen(BACKLOG)?)) as Box<dyn Listener>)
        })
    }
}

struct TcpPort(TcpListener);

impl Listener for TcpPort {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async move {
            let (stream, peer) = self.0.accept().await?;
            Ok(TcpNet::prepare(stream, peer))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn closing_an_outgoing_connection_discards_what_has_not_arrived() {
        let mut port = TcpNet.bind(([127, 0, 0, 1], 0).into(), false).await.unwrap();
        let mut outgoing = TcpNet.connect(None, port.local_addr().unwrap().to_string()).await.unwrap();
        let mut incoming = port.accept().await.unwrap();
        let (chunk, mut sent, mut received) = (vec![0; 1 << 20], 0, Vec::new());
        while let Some(written) = outgoing.writer.write(&chunk).now_or_never() {
            sent += written.unwrap();
        }
        drop(outgoing);
        let end = incoming.reader.read_to_end(&mut received).await;
        assert!(received.len() < sent, "{} of {sent} bytes, and then {end:?}", received.len());
    }
}
