//! Bind address lists, in the syntax of Redis' `bind`. Used for the peer port and for all ports of the server.
//!
//! ```text
//! 10.0.0.5:6379 127.0.0.1:6379 -[fd00::5]:6379     separated by spaces or commas; `-` marks an optional address
//! ```

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use quorate_raft::{Net, transport::Listener};
use quorate_settings::HostPort;

/// One address of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BindAddress<'a> {
    /// `host:port`.
    pub address: &'a str,
    /// Whether the address is skipped if this host does not have it.
    pub may_be_missing: bool,
}

impl<'a> BindAddress<'a> {
    /// Parses a list.
    pub fn list(text: &'a str) -> impl Iterator<Item = BindAddress<'a>> {
        let parts = text.split(|c: char| c == ',' || c.is_whitespace()).filter(|part| !part.is_empty());
        parts.map(|part| match part.strip_prefix('-') {
            Some(address) => BindAddress { address, may_be_missing: true },
            None => BindAddress { address: part, may_be_missing: false },
        })
    }
}

/// An address that cannot be bound.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address}: {source}")]
pub struct Unbound {
    /// The address, as written in the list.
    pub address: String,
    /// The operating system's error.
    pub source: io::Error,
}

/// Binds the addresses of a list in order. The second argument of `bind` is true if there are several; a socket on
/// `[::]` must then be IPv6-only.
///
/// # Errors
/// A required address cannot be bound, or all addresses are missing.
pub async fn listen_at<T>(
    list: &str,
    mut bind: impl FnMut(SocketAddr, bool) -> BoxFuture<'static, io::Result<T>> + Send,
) -> Result<Vec<T>, Unbound> {
    let several = BindAddress::list(list).count() > 1;
    let (mut listeners, mut missing) = (Vec::new(), None);
    for BindAddress { address, may_be_missing } in BindAddress::list(list) {
        let unbound = |source| Unbound { address: address.to_owned(), source };
        match listen_at_one(address, several, &mut bind).await {
            Ok(listener) => listeners.push(listener),
            Err(error) if may_be_missing && is_missing(&error) => {
                tracing::info!(address, %error, "skipping an optional bind address that this host does not have");
                missing = Some(unbound(error));
            }
            Err(error) => return Err(unbound(error)),
        }
    }
    match missing {
        Some(missing) if listeners.is_empty() => Err(missing),
        _ => Ok(listeners),
    }
}

/// Returns whether other hosts can connect to any address of a list.
pub(crate) fn is_public(list: &str) -> bool {
    BindAddress::list(list)
        .any(|bind| HostPort::parse(bind.address).is_ok_and(|address| !address.is_loopback()))
}

/// Listens for peers.
pub(crate) async fn for_peers(net: &Arc<dyn Net>, list: &str) -> Result<Vec<Box<dyn Listener>>, Unbound> {
    listen_at(list, |address, several| net.bind(address, several)).await
}

/// Binds the first usable address that a name resolves to.
async fn listen_at_one<T>(
    address: &str,
    several: bool,
    bind: &mut (impl FnMut(SocketAddr, bool) -> BoxFuture<'static, io::Result<T>> + Send),
) -> io::Result<T> {
    if let Ok(address) = address.parse() {
        return bind(address, several).await;
    }
    let mut failed = io::Error::new(io::ErrorKind::NotFound, "the host name resolves to no address");
    for address in tokio::net::lookup_host(address).await? {
        match bind(address, several).await {
            Ok(listener) => return Ok(listener),
            Err(error) => failed = error,
        }
    }
    Err(failed)
}

/// Returns whether the host lacks the address or its family. An address that is in use is not missing.
fn is_missing(error: &io::Error) -> bool {
    !matches!(error.kind(), io::ErrorKind::AddrInUse | io::ErrorKind::PermissionDenied)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Binds as if this host had only 127.0.0.1, with port 1 in use.
    async fn listened(list: &str) -> Result<Vec<String>, String> {
        let bind = |address: SocketAddr, several: bool| {
            let kind = match address.to_string().as_str() {
                "127.0.0.1:1" => Some(io::ErrorKind::AddrInUse),
                at if at.starts_with("127.0.0.1:") => None,
                _ => Some(io::ErrorKind::AddrNotAvailable),
            };
            let bound = kind.map_or_else(|| Ok(format!("{address} {several}")), |kind| Err(kind.into()));
            Box::pin(std::future::ready(bound)) as BoxFuture<'static, _>
        };
        listen_at(list, bind).await.map_err(|unbound| unbound.address)
    }

    #[tokio::test]
    async fn an_optional_address_may_be_missing_if_another_is_bound() {
        let ok = |sockets: &[&str]| Ok(sockets.iter().map(|at| (*at).to_owned()).collect());
        let cases = [
            ("127.0.0.1:2", ok(&["127.0.0.1:2 false"])),
            ("127.0.0.1:2 127.0.0.1:3", ok(&["127.0.0.1:2 true", "127.0.0.1:3 true"])),
            (" 127.0.0.1:2, -[fd00::1]:2,", ok(&["127.0.0.1:2 true"])),
            ("127.0.0.1:2 [fd00::1]:2", Err("[fd00::1]:2".to_owned())),
            ("127.0.0.1:2 -127.0.0.1:1", Err("127.0.0.1:1".to_owned())),
            ("-10.0.0.1:2 -10.0.0.2:2", Err("10.0.0.2:2".to_owned())),
            ("", ok(&[])),
        ];
        for (list, expected) in cases {
            assert_eq!(listened(list).await, expected, "{list}");
        }
    }
}
