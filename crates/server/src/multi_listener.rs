//! A listener for one port on several addresses.
//!
//! Invariants: accepting is fair across the sockets. A port bound to 127.0.0.1 or 0.0.0.0 also listens on `::1`, which
//! many clients try first for `localhost`.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::Poll;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_engine::{Unbound, listen_at};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpListener, TcpStream};

/// The listen backlog of each socket.
pub(crate) const BACKLOG: i32 = 511;
/// The pause after a failed accept, which usually means a lack of file descriptors.
pub(crate) const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The sockets of a port; empty if the port is disabled.
#[derive(Debug, Default)]
pub(crate) struct MultiListener {
    sockets: Vec<TcpListener>,
    /// The socket to poll first, for round robin.
    turn: AtomicUsize,
}

impl MultiListener {
    /// Binds a list of addresses, plus `::1` for `localhost`. A socket on `[::]` also accepts IPv4, unless there are
    /// several addresses or `only_v6` is set.
    ///
    /// # Errors
    /// A required address cannot be bound.
    pub(crate) async fn bind_all(list: &str, only_v6: bool) -> Result<MultiListener, Unbound> {
        let bind = |address, several| -> BoxFuture<'static, _> {
            Box::pin(std::future::ready(listen(address, several || only_v6)))
        };
        let mut sockets = listen_at(list, bind).await?;
        add_localhost(&mut sockets);
        Ok(MultiListener::from(sockets))
    }

    /// The first address, with the real port.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.sockets.first()?.local_addr().ok()
    }

    /// Returns whether the port is disabled.
    pub(crate) fn is_empty(&self) -> bool {
        self.sockets.is_empty()
    }

    /// Registers the sockets with the current runtime, instead of the one that has bound them.
    pub(crate) fn adopt(self) -> io::Result<MultiListener> {
        let sockets = self.sockets.into_iter().map(|socket| TcpListener::from_std(socket.into_std()?));
        sockets.collect::<io::Result<Vec<_>>>().map(MultiListener::from)
    }

    pub(crate) fn into_sockets(self) -> Vec<TcpListener> {
        self.sockets
    }

    /// Accepts a connection on any socket. Never resolves if there are no sockets. Cancel-safe.
    pub(crate) async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        std::future::poll_fn(|context| {
            let first = self.turn.fetch_add(1, Relaxed);
            for i in 0..self.sockets.len() {
                let socket = &self.sockets[first.wrapping_add(i) % self.sockets.len()];
                if let Poll::Ready(accepted) = socket.poll_accept(context) {
                    return Poll::Ready(accepted);
                }
            }
            Poll::Pending
        })
        .await
    }
}

impl From<Vec<TcpListener>> for MultiListener {
    fn from(sockets: Vec<TcpListener>) -> MultiListener {
        MultiListener { sockets, turn: AtomicUsize::new(0) }
    }
}

impl From<TcpListener> for MultiListener {
    fn from(socket: TcpListener) -> MultiListener {
        MultiListener::from(vec![socket])
    }
}

/// Also binds `::1` where `localhost` needs it. Failure (no IPv6, or the port is taken) is only logged.
fn add_localhost(sockets: &mut Vec<TcpListener>) {
    let bound: Vec<SocketAddr> = sockets.iter().filter_map(|socket| socket.local_addr().ok()).collect();
    for at in &bound {
        let localhost = SocketAddr::from((Ipv6Addr::LOCALHOST, at.port()));
        let everywhere = SocketAddr::from((Ipv6Addr::UNSPECIFIED, at.port()));
        let is_local = [Ipv4Addr::LOCALHOST, Ipv4Addr::UNSPECIFIED].iter().any(|ip| at.ip() == *ip);
        if is_local && !bound.contains(&localhost) && !bound.contains(&everywhere) {
            match listen(localhost, true) {
                Ok(socket) => sockets.push(socket),
                Err(error) => {
                    tracing::info!(address = %localhost, %error, "cannot bind IPv6 loopback; continuing without it")
                }
            }
        }
    }
}

/// Binds one address, without listening. `only_v6` sets `IPV6_V6ONLY`.
pub(crate) fn bind(address: SocketAddr, only_v6: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(only_v6)?;
    }
    socket.bind(&address.into())?;
    Ok(socket)
}

fn listen(address: SocketAddr, only_v6: bool) -> io::Result<TcpListener> {
    let socket = bind(address, only_v6)?;
    socket.set_nonblocking(true)?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn localhost_is_served_over_ipv4_and_ipv6() {
        let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
        for list in ["127.0.0.1:0", "0.0.0.0:0"] {
            let listening = MultiListener::bind_all(list, false).await.expect("a free port");
            let port = listening.address().expect("bound").port();
            let ports: Vec<u16> =
                listening.sockets.iter().map(|socket| socket.local_addr().expect("bound").port()).collect();
            assert_eq!(ports, vec![port; if has_ipv6 { 2 } else { 1 }], "{listening:?}");
        }
        let one = MultiListener::bind_all("127.0.0.2:0", false).await.expect("a free port");
        assert_eq!(one.sockets.len(), 1, "one address was requested");
    }

    #[tokio::test]
    async fn a_busy_address_does_not_starve_the_others() {
        let listening = MultiListener::bind_all("127.0.0.2:0 127.0.0.3:0", false).await.expect("free ports");
        let at: Vec<_> = listening.sockets.iter().map(|socket| socket.local_addr().expect("bound")).collect();
        // All wait from the beginning, most of them at the first address.
        let mut callers = Vec::new();
        for address in [vec![at[0]; 20], vec![at[1]]].concat() {
            callers.push(TcpStream::connect(address).await.expect("it listens"));
        }
        let mut accepted = Vec::new();
        for _ in 0..4 {
            accepted.push(listening.accept().await.expect("a caller").0.local_addr().expect("connected"));
        }
        assert!(accepted.contains(&at[1]), "{accepted:?}");
        assert!(MultiListener::default().is_empty());
    }
}
