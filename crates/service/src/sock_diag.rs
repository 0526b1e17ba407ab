//! Looks up one TCP socket through netlink, as `sock_diag(7)` describes.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr};

use socket2::{Domain, Protocol, Socket, Type};

const AF_NETLINK: i32 = 16;
const NETLINK_SOCK_DIAG: i32 = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const IPPROTO_TCP: u8 = 6;
/// The size of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;
/// The offsets in a reply, which has `nlmsghdr` and `inet_diag_msg`.
const TYPE_AT: usize = 4;
const REMOTE_PORT_AT: usize = 22;
const UID_AT: usize = 80;
const INODE_AT: usize = 84;

/// Returns the uid and the inode of the socket with these ends. `None` if there is none, or if netlink is not available.
pub(crate) fn look_up(local: SocketAddr, remote: SocketAddr) -> Option<(u32, u64)> {
    if !cfg!(target_os = "linux") {
        return None;
    }
    let mut request = Vec::from(REQUEST_BYTES.to_ne_bytes());
    request.extend([SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST].map(u16::to_ne_bytes).as_flattened());
    // The sequence number and the port id.
    request.extend([0; 8]);
    request.extend([if local.is_ipv4() { AF_INET } else { AF_INET6 }, IPPROTO_TCP, 0, 0]);
    // All states.
    request.extend([0xff; 4]);
    request.extend([local.port(), remote.port()].map(u16::to_be_bytes).as_flattened());
    for ip in [local.ip(), remote.ip()] {
        match ip {
            IpAddr::V4(ip) => request.extend(ip.octets().into_iter().chain([0; 12])),
            IpAddr::V6(ip) => request.extend(ip.octets()),
        }
    }
    // Any interface, and any cookie.
    request.extend([0; 4].into_iter().chain([0xff; 8]));

    let protocol = Some(Protocol::from(NETLINK_SOCK_DIAG));
    let mut socket = Socket::new(Domain::from(AF_NETLINK), Type::DGRAM, protocol).ok()?;
    // The kernel replies during the write.
    socket.set_nonblocking(true).and_then(|()| socket.write_all(&request)).ok()?;
    let mut reply = [0; 1024];
    let bytes = socket.read(&mut reply).ok()?;
    let (half, word) = (
        |at: usize| reply[..bytes].get(at..)?.first_chunk::<2>().copied(),
        |at: usize| reply[..bytes].get(at..)?.first_chunk().copied().map(u32::from_ne_bytes),
    );
    // For want of a connection, the kernel describes a listener on the local port.
    let is_found = half(TYPE_AT)? == SOCK_DIAG_BY_FAMILY.to_ne_bytes()
        && half(REMOTE_PORT_AT)? == remote.port().to_be_bytes();
    is_found.then_some((word(UID_AT)?, word(INODE_AT)?.into()))
}
