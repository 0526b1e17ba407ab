//! Binds the client, Sentinel, admin and probe ports, before the node starts.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_engine::Unbound;
use quorate_engine::admin::Addresses;
use quorate_tls::Server;

use crate::descriptors::ConnectionLimit;
use crate::multi_listener::MultiListener;
use crate::resp::unix::UnixSocket;
use crate::resp::{Listener, ListenerOptions};
use crate::sentinel::Sockets;
use crate::{BoundAddresses, ServeError, ServeOptions};

/// The bound sockets; `None` for a disabled port.
pub(crate) struct Ports {
    pub(crate) resp: Option<Listener>,
    pub(crate) admin: Option<MultiListener>,
    pub(crate) probes: Option<MultiListener>,
    pub(crate) sentinel: Option<Sockets>,
}

impl Ports {
    /// Binds all enabled ports.
    pub(crate) async fn bind(
        options: &ServeOptions,
        tls: Option<&Arc<Server>>,
        limit: &ConnectionLimit,
    ) -> Result<Ports, ServeError> {
        let listener_options = ListenerOptions {
            protected_mode: options.protected_mode,
            drain_max: Duration::from_millis(options.drain_ms_max),
            connection_limit: limit.clone(),
            delivers_pushes: true,
        };
        Ok(Ports {
            resp: bind_clients(options, tls, listener_options).await?,
            admin: Some(bind("admin-bind", &options.admin_bind, false).await?)
                .filter(|port| !port.is_empty()),
            probes: Some(bind("probe-bind", &options.probe_bind, false).await?)
                .filter(|port| !port.is_empty()),
            sentinel: bind_sentinel(options, tls).await?,
        })
    }

    fn resp_address(&self) -> Option<SocketAddr> {
        self.resp.as_ref()?.plain.address()
    }

    fn tls_address(&self) -> Option<SocketAddr> {
        self.resp.as_ref()?.tls.as_ref()?.0.address()
    }

    /// Returns the plaintext client port, or 0.
    pub(crate) fn resp_port(&self) -> u16 {
        self.resp_address().map_or(0, |address| address.port())
    }

    /// Returns the TLS client port, or 0.
    pub(crate) fn tls_port(&self) -> u16 {
        self.tls_address().map_or(0, |address| address.port())
    }

    /// Returns the advertised addresses, with port 0 replaced by the port that the system chose.
    pub(crate) fn announce(&self, options: &ServeOptions) -> Result<Addresses, ServeError> {
        let mut announce = options.announced()?;
        let real_port = |address: &mut String, bound: Option<SocketAddr>| {
            if let (Some(host), Some(bound)) = (address.strip_suffix(":0").map(str::to_owned), bound) {
                *address = format!("{host}:{}", bound.port());
            }
        };
        let bound = self.bound(SocketAddr::from(([0, 0, 0, 0], 0)));
        real_port(&mut announce.resp, bound.resp.or(bound.tls));
        real_port(&mut announce.admin, bound.admin);
        real_port(&mut announce.sentinel, bound.sentinel.or(bound.sentinel_tls));
        Ok(announce)
    }

    /// Returns all bound addresses, given that of the peer port.
    pub(crate) fn bound(&self, peer: SocketAddr) -> BoundAddresses {
        let sentinel = self.sentinel.as_ref();
        BoundAddresses {
            resp: self.resp_address(),
            tls: self.tls_address(),
            admin: self.admin.as_ref().and_then(MultiListener::address),
            sentinel: sentinel.and_then(|sockets| sockets.plain.address()),
            sentinel_tls: sentinel.and_then(|sockets| sockets.tls.as_ref()?.0.address()),
            peer,
        }
    }
}

async fn bind_clients(
    options: &ServeOptions,
    tls: Option<&Arc<Server>>,
    listener_options: ListenerOptions,
) -> Result<Option<Listener>, ServeError> {
    // As in Redis, an IPv6 client socket accepts only IPv6.
    let plain = bind("resp-bind", &options.resp_bind, true).await?;
    let secure = match (options.tls_bind(), tls) {
        (Some(address), Some(server)) => Some((bind("tls-port", &address, true).await?, server.clone())),
        _ => None,
    };
    let unix = options.unixsocket.as_deref().map(|path| {
        let failed =
            |source| ServeError::Bind { name: "unixsocket", address: path.display().to_string(), source };
        UnixSocket::bind(path, options.unixsocketperm).map_err(failed)
    });
    let unix = unix.transpose()?;
    if plain.is_empty() && secure.is_none() && unix.is_none() {
        return Ok(None);
    }
    Ok(Some(Listener {
        plain,
        tls: secure,
        unix,
        options: listener_options,
        bound: std::time::Instant::now(),
    }))
}

async fn bind_sentinel(
    options: &ServeOptions,
    tls: Option<&Arc<Server>>,
) -> Result<Option<Sockets>, ServeError> {
    let plain = bind("sentinel-bind", &options.sentinel_bind, false).await?;
    let tls = match (options.sentinel_tls_bind(), tls) {
        (Some(address), Some(server)) => {
            Some((bind("sentinel-tls-port", &address, false).await?, server.clone()))
        }
        _ => None,
    };
    Ok((!plain.is_empty() || tls.is_some()).then_some(Sockets { plain, tls }))
}

/// Binds the addresses of the setting `name`.
async fn bind(name: &'static str, addresses: &str, only_v6: bool) -> Result<MultiListener, ServeError> {
    let failed = |Unbound { address, source }| ServeError::Bind { name, address, source };
    MultiListener::bind_all(addresses, only_v6).await.map_err(failed)
}
