//! Recognises this host among names and addresses, and derives the setting `node` from that.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};

use super::{Binds, HostPort, ServeOptions};

impl ServeOptions {
    /// Sets `node`, if it is unset and exactly one address of `peer-pattern` or `peers` belongs to this host.
    pub fn derive_node(&mut self) {
        self.node =
            self.node.or_else(|| self.pattern()?.number_of(&host_name())).or_else(|| self.own_entry());
    }

    /// The host name is tried first, because DNS may be down when the host boots.
    fn own_entry(&self) -> Option<u32> {
        let binds = Binds::parse(&self.peer_bind).ok()?;
        let entries =
            self.peers.iter().filter_map(|(number, peer)| Some((*number, HostPort::parse(peer).ok()?)));
        let only = |is_match: &dyn Fn(&str) -> bool| {
            let mut found: Vec<_> = entries.clone().filter(|(_, peer)| is_match(peer.host)).collect();
            // Several nodes may share a host.
            if found.len() > 1 {
                found.retain(|(_, peer)| {
                    binds.all().any(|bind| {
                        bind.port == peer.port && (bind.is_unspecified() || bind.host == peer.host)
                    })
                });
            }
            (found.len() == 1).then(|| found[0].0)
        };
        let own = host_name();
        only(&|host| is_same_name(host, &own)).or_else(|| only(&has_own_address))
    }
}

/// Returns whether a name or an IP address belongs to this host.
#[must_use]
pub fn is_this_host(host: &str) -> bool {
    is_same_name(host, &host_name()) || has_own_address(host)
}

/// Compares two host names, of which one may lack its domain.
fn is_same_name(one: &str, other: &str) -> bool {
    let is_short_for = |short: &str, long: &str| {
        !short.is_empty() && long.split('.').next().is_some_and(|label| label.eq_ignore_ascii_case(short))
    };
    one.parse::<IpAddr>().is_err()
        && (one.eq_ignore_ascii_case(other) || is_short_for(one, other) || is_short_for(other, one))
}

fn has_own_address(host: &str) -> bool {
    // Connecting a UDP socket sends nothing. Binding would succeed for any address with `ip_nonlocal_bind`.
    let source_for = |to: SocketAddr| {
        let socket = UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
        socket.connect(to).and_then(|()| socket.local_addr()).ok().map(|from| from.ip())
    };
    let is_own = |to: SocketAddr| to.ip().is_loopback() || source_for(to) == Some(to.ip());
    (host, 1).to_socket_addrs().is_ok_and(|mut addresses| addresses.any(is_own))
}

/// Returns this host's name, or an empty string. A sandbox may hide `/proc/sys`.
pub(super) fn host_name() -> String {
    let name = ["/proc/sys/kernel/hostname", "/etc/hostname"]
        .into_iter()
        .find_map(|path| std::fs::read_to_string(path).ok());
    name.unwrap_or_default().trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_matches_with_or_without_its_domain() {
        for (peer, own, is_same) in [
            ("a.example", "a", true),
            ("A", "a.example", true),
            ("db.site1", "db.site2", false),
            ("10.0.0.1", "10", false),
            ("a.example", "", false),
        ] {
            assert_eq!(is_same_name(peer, own), is_same, "{peer} {own}");
        }
    }

    #[test]
    fn the_node_is_the_only_entry_that_belongs_to_this_host() {
        for (peers, expected) in [
            (["192.0.2.201:16379", "127.0.0.1:1", "192.0.2.203:16379"], Some(2)),
            (["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:16379"], Some(3)),
            (["127.0.0.1:16379", "127.0.0.2:16379", "192.0.2.203:16379"], None),
            (["192.0.2.201:16379", "192.0.2.202:16379", "192.0.2.203:16379"], None),
        ] {
            let mut options = ServeOptions {
                peers: (1..).zip(peers.map(String::from)).collect(),
                ..ServeOptions::default()
            };
            options.derive_node();
            assert_eq!(options.node, expected, "{peers:?}");
        }
    }
}
