//! Name lookups of a simulated host. `node-3:7000` resolves to the IP address of host 3.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;

use crate::sim::sockets;

/// The host of a restore drill.
pub(crate) const DRILL_HOST: u32 = 7;
/// The cluster's `peer-pattern` does not match this name.
pub(crate) const DRILL_NAME: &str = "drill";

/// How lookups behave. By default they succeed at once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Lookups {
    pub(crate) latency: Duration,
    pub(crate) fail: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Resolver(Mutex<Lookups>);

impl Resolver {
    pub(crate) fn set(&self, how: Lookups) {
        *self.0.lock() = how;
    }

    /// Resolves `host:port`. An IP address needs no name server.
    pub(crate) async fn resolve(&self, name: &str) -> io::Result<SocketAddr> {
        if let Ok(address) = name.parse() {
            return Ok(address);
        }
        let Lookups { latency, fail } = *self.0.lock();
        if !latency.is_zero() {
            tokio::time::sleep(latency).await;
        }
        if fail {
            return Err(io::Error::other("temporary failure in name resolution"));
        }
        let parse = || {
            let (host, port) = name.split_once(':')?;
            let node = || host.strip_prefix("node-")?.parse().ok().filter(|number| *number < DRILL_HOST);
            let number = if host == DRILL_NAME { DRILL_HOST } else { node()? };
            Some(sockets::address(number, port.parse().ok()?))
        };
        parse().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}
