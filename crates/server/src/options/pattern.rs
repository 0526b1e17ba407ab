//! The setting `peer-pattern`: the peer addresses of all nodes as one text with a placeholder for the ordinal.

use super::this_host::host_name;
use super::{HostPort, OptionsError, ServeOptions, check_reachable};

/// The highest node number.
const NUMBER_MAX: u32 = 999;

/// A peer address with `{0}` for the node's ordinal counted from 0, or `{1}` for the one counted from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerPattern<'a> {
    prefix: &'a str,
    /// The ordinal of node 1.
    first: u32,
    suffix: &'a str,
}

impl<'a> PeerPattern<'a> {
    /// Parses a pattern.
    ///
    /// # Errors
    /// It has no placeholder or several, or gives no valid address.
    pub fn parse(text: &'a str) -> Result<Self, OptionsError> {
        let split = |(placeholder, first): (&str, u32)| {
            let (prefix, suffix) = text.split_once(placeholder)?;
            Some(PeerPattern { prefix, first, suffix })
        };
        let is_valid = |pattern: &PeerPattern<'_>| {
            let is_address = |number| {
                let address = pattern.address(number);
                !address.contains(['{', '}']) && check_reachable("", &address).is_ok()
            };
            is_address(1) && is_address(crate::services::VOTERS_MAX)
        };
        [("{0}", 0), ("{1}", 1)].into_iter().find_map(split).filter(is_valid).ok_or_else(|| {
            OptionsError(format!(
                "invalid pattern {text:?}: expected HOST:PORT with one {{0}} or {{1}} for the ordinal, counted \
                 from 0 or from 1, such as store-{{0}}.example.com:16379"
            ))
        })
    }

    /// Returns the peer address of a node. Numbers start at 1.
    #[must_use]
    pub fn address(&self, number: u32) -> String {
        format!("{}{}{}", self.prefix, number.saturating_sub(1) + self.first, self.suffix)
    }

    /// Returns the number of the only node whose host has the same first label as `host_name`.
    #[must_use]
    pub fn number_of(&self, host_name: &str) -> Option<u32> {
        let label = |host: &str| host.split('.').next().unwrap_or_default().to_ascii_lowercase();
        let own = label(host_name);
        let mut numbers = (1..=NUMBER_MAX).filter(|number| {
            HostPort::parse(&self.address(*number)).is_ok_and(|peer| label(peer.host) == own)
        });
        numbers.next().filter(|_| numbers.next().is_none())
    }
}

impl ServeOptions {
    pub(crate) fn pattern(&self) -> Option<PeerPattern<'_>> {
        PeerPattern::parse(self.peer_pattern.as_deref()?).ok()
    }

    /// Checks the settings of managed membership.
    pub(super) fn check_managed(&self) -> Result<(), OptionsError> {
        let invalid = |why: &str| Err(OptionsError(why.to_owned()));
        let dependents = [
            ("peer-pattern", self.peer_pattern.is_some()),
            ("peer-seed", self.peer_seed.is_some()),
            ("announce-peer-ip", self.announce_peer_ip.is_some()),
        ];
        if self.voters_file.is_none() {
            return dependents.iter().find(|(_, is_set)| *is_set).map_or(Ok(()), |(name, _)| {
                invalid(&format!("{name}: requires voters-file, a file with the number of voters"))
            });
        }
        if let Some(text) = &self.peer_pattern {
            PeerPattern::parse(text).map_err(|error| OptionsError(format!("peer-pattern: {error}")))?;
            if !self.peers.is_empty() || !self.join.is_empty() || self.announce_peer.is_some() {
                return invalid(
                    "peer-pattern: gives all peer addresses, so unset peers, join and announce-peer",
                );
            }
            if self.node.is_none() {
                return invalid(&format!(
                    "peer-pattern: the host name {:?} does not match {text}; correct the pattern, or set node",
                    host_name()
                ));
            }
        } else if self.node.is_none() || (self.peers.is_empty() && self.join.is_empty()) {
            return invalid("voters-file: requires peer-pattern, or node together with peers or join");
        }
        if let Some(number) = self.node.filter(|number| *number > NUMBER_MAX) {
            return invalid(&format!("node: invalid node number {number}: expected 1 to {NUMBER_MAX}"));
        }
        if let Some(ip) = self.announce_peer_ip.filter(std::net::IpAddr::is_unspecified) {
            return invalid(&format!(
                "announce-peer-ip: {ip} is a wildcard: expected this host's IP address"
            ));
        }
        self.peer_seed.as_ref().map_or(Ok(()), |seed| check_reachable("peer-seed", seed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_maps_numbers_to_addresses_and_host_names_to_numbers() {
        for (text, host, expected) in [
            ("db-{0}.peers.ns.svc:1", "db-0", Some((1, "db-0.peers.ns.svc:1"))),
            ("db-{0}.peers.ns.svc:1", "db-12", Some((13, "db-12.peers.ns.svc:1"))),
            ("store0{1}-a:1", "STORE03-a.example.com", Some((3, "store03-a:1"))),
            ("db-{1}.peers:1", "db-0", None),
            ("db-{0}.peers:1", "db-01", None),
            ("db-{0}.peers:1", "other-1", None),
            ("db.zone{1}:1", "db", None),
            ("10.0.0.{1}:1", "", None),
        ] {
            let pattern = PeerPattern::parse(text).unwrap();
            let found = pattern.number_of(host).map(|number| (number, pattern.address(number)));
            assert_eq!(
                found,
                expected.map(|(number, address)| (number, address.to_owned())),
                "{text} {host}"
            );
        }
        for text in
            ["", "db:1", "db-{0}", "db-{}:1", "db-{2}:1", "db-{0}-{1}:1", "db-{0}-{0}:1", "db:{0}", "a {1}:1"]
        {
            assert!(PeerPattern::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn contradictions_name_their_setting() {
        let good = ServeOptions {
            node: Some(2),
            peer_pattern: Some("db-{0}.peers:16379".into()),
            voters_file: Some("voters".into()),
            secret_file: Some("secret".into()),
            ..ServeOptions::default()
        };
        assert_eq!(good.check().and(good.check_cluster()), Ok(()));
        let announced = good.announced().unwrap();
        assert_eq!((&*announced.peer, &*announced.resp), ("db-1.peers:16379", "db-1.peers:6379"));
        type Case = (&'static str, fn(&mut ServeOptions));
        let cases: [Case; 8] = [
            ("peer-pattern: requires voters-file", |o| o.voters_file = None),
            ("peer-pattern: invalid pattern", |o| o.peer_pattern = Some("db:1".into())),
            ("peer-pattern: gives all", |o| o.join = vec!["a:1".into()]),
            ("peer-pattern: the host name", |o| o.node = None),
            ("voters-file: requires", |o| o.peer_pattern = None),
            ("node: invalid node number 1000", |o| o.node = Some(1000)),
            ("announce-peer-ip: 0.0.0.0", |o| o.announce_peer_ip = Some([0; 4].into())),
            ("peer-seed: a:0", |o| o.peer_seed = Some("a:0".into())),
        ];
        for (expected, change) in cases {
            let mut options = good.clone();
            change(&mut options);
            let error = options.check().unwrap_err().0;
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
