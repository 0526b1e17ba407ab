//! Peer credentials of a loopback TCP connection: the local user that owns the socket at its other end.
//!
//! TCP has no `SO_PEERCRED`, so the owner comes from the kernel's socket tables. Netlink finds one socket at once. Where it
//! is not allowed, as in the systemd unit, `/proc` lists all of them, which takes milliseconds even on an idle host.
//!
//! Invariant: every doubt yields [`Owner::Unknown`], which has no privileges.

use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio::sync::{OnceCell, Semaphore};

use crate::{sock_diag, tcp_table};

/// The kernel can skip a row if other sockets close while a table is read.
const ATTEMPTS_MAX: usize = 3;
/// The kernel's default for `overflowuid`.
const OVERFLOW_UID: u32 = 65534;

/// Limits concurrent scans, which any local user can trigger.
static SCANS: Semaphore = Semaphore::const_new(2);

/// The local user at the other end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    /// Root or the node's own user. Both can read the data directory anyway.
    Trusted(u32),
    /// Any other user.
    Other(u32),
    /// The other end is on another host or gone, or the kernel does not identify it.
    Unknown,
}

/// A TCP connection, whose other end may be on this host. Clones share the result of the lookup.
#[derive(Debug, Clone)]
pub struct LocalConnection {
    /// The address of the other end.
    pub remote: SocketAddr,
    /// The address and inode of this end, if it is on loopback.
    local: Option<(SocketAddr, u64)>,
    owner: Arc<OnceCell<Owner>>,
}

impl LocalConnection {
    /// Describes a connection to `remote`.
    pub fn new(stream: &TcpStream, remote: SocketAddr) -> LocalConnection {
        let address = stream.local_addr().ok().map(canonical).filter(|address| address.ip().is_loopback());
        let inode = rustix::fs::fstat(stream).ok().map(|stat| stat.st_ino);
        LocalConnection { remote: canonical(remote), local: address.zip(inode), owner: Arc::default() }
    }

    /// Describes a connection whose owner is known, for tests.
    pub fn owned_by(owner: Owner) -> LocalConnection {
        let remote = SocketAddr::from(([127, 0, 0, 1], 50_000));
        LocalConnection { remote, local: None, owner: Arc::new(OnceCell::new_with(Some(owner))) }
    }

    /// Returns whether the kernel shows the owners of sockets.
    pub fn has_owners() -> bool {
        tcp_table::is_readable()
    }

    /// Looks the owner up on first use. Health checks and metrics never pay for it.
    pub async fn owner(&self) -> Owner {
        let look_up = || async {
            let Some((local, inode)) = self.local else { return Owner::Unknown };
            let remote = self.remote;
            let uid = match ends(remote, local) {
                Some(ends) => remote_uid(ends, remote, local, inode),
                None => {
                    let permit = SCANS.acquire().await;
                    let scan = tokio::task::spawn_blocking(move || {
                        let _permit = permit;
                        let ports = [remote.port(), local.port()];
                        (0..ATTEMPTS_MAX).find_map(|_| remote_uid(sockets(ports), remote, local, inode))
                    });
                    scan.await.ok().flatten()
                }
            };
            let own = rustix::process::geteuid().as_raw();
            uid.map_or(Owner::Unknown, |uid| classify(uid, own, unmapped_uid()))
        };
        *self.owner.get_or_init(look_up).await
    }
}

/// One row of a socket table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Socket {
    local: SocketAddr,
    remote: SocketAddr,
    uid: u32,
    inode: u64,
}

/// Returns the sockets at both ends, the remote one first. `None` if netlink does not even show the local one.
fn ends(remote: SocketAddr, local: SocketAddr) -> Option<impl Iterator<Item = Socket>> {
    let socket = |local, remote| {
        sock_diag::look_up(local, remote).map(|(uid, inode)| Socket { local, remote, uid, inode })
    };
    Some(socket(remote, local).into_iter().chain([socket(local, remote)?]))
}

fn sockets(ports: [u16; 2]) -> impl Iterator<Item = Socket> {
    tcp_table::sockets_with(&ports).map(|row| Socket {
        local: canonical(row.local_address),
        remote: canonical(row.remote_address),
        uid: row.uid,
        inode: row.inode,
    })
}

/// The uid of the socket at `remote`, if it is connected to the socket at `local` with this inode.
fn remote_uid(
    sockets: impl Iterator<Item = Socket>,
    remote: SocketAddr,
    local: SocketAddr,
    inode: u64,
) -> Option<u32> {
    let (mut uid, mut is_connected) = (None, false);
    // A socket that its process has closed has no inode, and shows uid 0 whoever owned it.
    for socket in sockets.filter(|socket| socket.inode != 0) {
        if (socket.local, socket.remote) == (remote, local) {
            uid = Some(socket.uid);
        }
        // After a reset, another user's connection may reuse both addresses.
        is_connected |= (socket.local, socket.remote, socket.inode) == (local, remote, inode);
        if is_connected && uid.is_some() {
            return uid;
        }
    }
    None
}

fn classify(uid: u32, own: u32, unmapped: Option<u32>) -> Owner {
    if Some(uid) == unmapped {
        Owner::Unknown
    } else if uid == 0 || uid == own {
        Owner::Trusted(uid)
    } else {
        Owner::Other(uid)
    }
}

/// The uid that stands for every user outside this user namespace. `None` if all users are mapped.
fn unmapped_uid() -> Option<u32> {
    let maps_all = match fs::read_to_string("/proc/self/uid_map") {
        Ok(map) => map.split_whitespace().eq(["0", "0", "4294967295"]),
        // The kernel has no user namespaces.
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    };
    (!maps_all).then(|| {
        let configured = fs::read_to_string("/proc/sys/kernel/overflowuid").ok();
        configured.and_then(|text| text.trim().parse().ok()).unwrap_or(OVERFLOW_UID)
    })
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    /// The client's socket, the accepted socket and its connection. `None` if the host lacks IPv6.
    async fn connect(bind: &str, host: &str) -> Option<(TcpStream, TcpStream, LocalConnection)> {
        let listener = TcpListener::bind((bind, 0)).await.ok()?;
        let client = TcpStream::connect((host, listener.local_addr().expect("bound").port())).await.ok()?;
        let (accepted, from) = listener.accept().await.expect("a connection");
        let connection = LocalConnection::new(&accepted, from);
        Some((client, accepted, connection))
    }

    #[tokio::test]
    async fn the_kernel_identifies_our_own_connections() {
        let own = Owner::Trusted(rustix::process::geteuid().as_raw());
        let (mut client, _accepted, connection) = connect("127.0.0.1", "127.0.0.1").await.expect("IPv4");
        // As `nc` does after it has sent the request.
        client.shutdown().await.expect("half-closes");
        assert_eq!(connection.owner().await, own);
        for (bind, host) in
            [("::1", "::1"), ("127.0.0.1", "::ffff:127.0.0.1"), ("::ffff:127.0.0.1", "127.0.0.1")]
        {
            if let Some((_client, _accepted, connection)) = connect(bind, host).await {
                assert_eq!(connection.owner().await, own, "{host} to {bind}");
            }
        }
    }

    #[tokio::test]
    async fn netlink_and_proc_show_the_same_sockets() {
        let (_client, _accepted, connection) = connect("127.0.0.1", "127.0.0.1").await.expect("IPv4");
        let (remote, (local, inode)) = (connection.remote, connection.local.expect("loopback"));
        let listed = Vec::from_iter(sockets([remote.port(), local.port()]));
        assert_eq!(
            remote_uid(listed.iter().copied(), remote, local, inode),
            Some(rustix::process::geteuid().as_raw())
        );
        // A sandbox may lack netlink.
        if let Some(ends) = ends(remote, local) {
            assert_eq!(ends.filter(|socket| listed.contains(socket)).count(), 2);
        }
        assert_eq!(
            sock_diag::look_up(local, SocketAddr::new(local.ip(), 1)),
            None,
            "a listener is no connection"
        );
    }

    #[tokio::test]
    async fn a_closed_socket_is_not_taken_for_root() {
        let (client, _accepted, connection) = connect("127.0.0.1", "127.0.0.1").await.expect("IPv4");
        drop(client);
        assert_eq!(connection.owner().await, Owner::Unknown);
    }

    #[test]
    fn a_later_connection_between_the_same_addresses_does_not_count() {
        let [client, server] = [50_000, 8379].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let table = [
            Socket { local: client, remote: server, uid: 0, inode: 7 },
            Socket { local: server, remote: client, uid: 999, inode: 8 },
        ];
        assert_eq!(remote_uid(table.into_iter(), client, server, 8), Some(0));
        assert_eq!(remote_uid(table.into_iter(), client, server, 6), None);
    }

    #[test]
    fn an_unmapped_uid_is_never_trusted() {
        assert_eq!(classify(65534, 65534, Some(65534)), Owner::Unknown);
        assert_eq!(classify(65534, 65534, None), Owner::Trusted(65534));
        assert_eq!(classify(0, 999, Some(65534)), Owner::Trusted(0));
        assert_eq!(classify(1000, 999, None), Owner::Other(1000));
    }
}
