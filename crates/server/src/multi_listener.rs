//! What listens for one port: a socket for each of its addresses, accepted from as if they were one.
//!
//! Leaves to others: who may connect, and what is served.
//!
//! Invariants: none of the sockets keeps the others from being accepted from; who listens at 127.0.0.1, or at all
//! addresses of IPv4, is there for `localhost` too, which is `::1` first for many programs.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::Poll;

use futures_util::future::BoxFuture;
use quorate::{Unbound, listen_at};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpListener, TcpStream};

/// Connections that may wait to be accepted at one address.
const BACKLOG: i32 = 511;

/// The sockets of a port; none where nothing is served.
#[derive(Debug, Default)]
pub(crate) struct MultiListener {
    sockets: Vec<TcpListener>,
    /// Whose turn it is to be looked at first.
    turn: AtomicUsize,
}

impl MultiListener {
    /// Listens at the addresses of a list, and at `::1` for `localhost`. A socket at `[::]` takes those of IPv4 as well,
    /// unless there are several addresses or `only_v6` says otherwise.
    ///
    /// # Errors
    /// An address that must be there cannot be listened on.
    pub(crate) async fn bind_all(list: &str, only_v6: bool) -> Result<MultiListener, Unbound> {
        let bind = |address, several| -> BoxFuture<'static, _> {
            Box::pin(std::future::ready(bind(address, several || only_v6, BACKLOG)))
        };
        let mut sockets = listen_at(list, bind).await?;
        add_localhost(&mut sockets);
        Ok(MultiListener::from(sockets))
    }

    /// The first address, with the real port.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.sockets.first()?.local_addr().ok()
    }

    /// Whether nothing is served.
    pub(crate) fn is_empty(&self) -> bool {
        self.sockets.is_empty()
    }

    /// The sockets alone.
    pub(crate) fn into_sockets(self) -> Vec<TcpListener> {
        self.sockets
    }

    /// The next connection at any of the addresses; never one where there is none. Cancelling loses nothing.
    ///
    /// # Errors
    /// What the system says.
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

/// Listens on `::1` as well where that is missing for `localhost`. Where there is no IPv6, or another program has that port,
/// it does without.
fn add_localhost(sockets: &mut Vec<TcpListener>) {
    let bound: Vec<SocketAddr> = sockets.iter().filter_map(|socket| socket.local_addr().ok()).collect();
    for at in &bound {
        let localhost = SocketAddr::from((Ipv6Addr::LOCALHOST, at.port()));
        let everywhere = SocketAddr::from((Ipv6Addr::UNSPECIFIED, at.port()));
        let is_local = [Ipv4Addr::LOCALHOST, Ipv4Addr::UNSPECIFIED].iter().any(|ip| at.ip() == *ip);
        if is_local && !bound.contains(&localhost) && !bound.contains(&everywhere) {
            match bind(localhost, true, BACKLOG) {
                Ok(socket) => sockets.push(socket),
                Err(error) => {
                    tracing::info!(address = %localhost, %error, "cannot bind IPv6 loopback; continuing without it")
                }
            }
        }
    }
}

/// Listens at one address; at one of IPv6 for that alone, if it is to be so.
pub(crate) fn bind(address: SocketAddr, only_v6: bool, backlog: i32) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(only_v6)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(backlog)?;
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
        assert_eq!(one.sockets.len(), 1, "one address was asked for");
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
