//! The description of a cluster in the operator's directory, from which the settings of each host follow.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use quorate_settings::HostPort;
use serde::{Deserialize, Serialize};

pub(super) const FILE: &str = "cluster.toml";
/// The settings that follow from the list of hosts.
pub(super) const OWN_SETTINGS: [&str; 4] = ["node", "peers", "join", "site"];
/// The setting `site` of the hosts that were first named as standby. The others have none.
const SECOND_SITE: &str = "second";
const PEER_PORT: u16 = 16379;
const ADMIN_PORT: u16 = 8379;

/// The application whose ports and names the cluster takes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Profile {
    /// Port 6379, and 6380 for TLS.
    #[default]
    Redis,
    /// IBM Aspera HSTS: port 31415, 31416 for TLS, and the Sentinel port 41415 for the master myprimary.
    Hsts,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Site {
    /// Voters and learners. The first is node 1, unless there are `numbers`.
    pub(super) hosts: Vec<String>,
    pub(super) profile: Profile,
    /// Whether the cluster starts without a password.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) no_password: bool,
    /// Further names that all certificates are valid for.
    pub(super) names: Vec<String>,
    /// The node settings that all hosts share.
    pub(super) settings: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) learners: BTreeSet<String>,
    /// The hosts in the second site. They are the standby until the roles are swapped.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) second_site: BTreeSet<String>,
    /// The number of each host, once it no longer follows from the position.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) numbers: BTreeMap<String, u32>,
    /// Former hosts. Their numbers are not given to added hosts, because they may still boot.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) retired: BTreeMap<String, u32>,
}

impl Site {
    /// Returns the settings of a new cluster.
    pub(super) fn first_settings(
        profile: Profile,
        port: Option<u16>,
        sentinel_name: Option<&str>,
        has_ipv6: bool,
    ) -> BTreeMap<String, String> {
        let (own_port, sentinel_port, own_name) = match profile {
            Profile::Redis => (6379, 26379, None),
            Profile::Hsts => (31415, 41415, Some("myprimary")),
        };
        let port = port.unwrap_or(own_port);
        let bind = |port: u16| {
            if has_ipv6 { format!("0.0.0.0:{port} [::]:{port}") } else { format!("0.0.0.0:{port}") }
        };
        // HSTS 3.9 reaches HAProxy on the port below its own, and its watch services still use that own port.
        // The first address is advertised, and only the own port is known to be open to other hosts.
        let replaces_haproxy = profile == Profile::Hsts && port + 1 == own_port;
        let (resp_bind, tls_port) = if replaces_haproxy {
            (format!("{} {}", bind(own_port), bind(port)), own_port + 1)
        } else {
            (bind(port), port + 1)
        };
        let mut settings = vec![
            ("data-dir", quorate_settings::DATA_DIR.default.to_owned()),
            ("resp-bind", resp_bind),
            ("tls-port", tls_port.to_string()),
            ("tls-auth-clients", "no".into()),
            ("peer-bind", bind(PEER_PORT)),
            ("peer-tls", "yes".into()),
            ("admin-bind", bind(ADMIN_PORT)),
            ("admin-tls", "yes".into()),
        ];
        if let Some(name) = sentinel_name.or(own_name) {
            settings.extend([("sentinel-bind", bind(sentinel_port)), ("sentinel-names", name.to_owned())]);
        }
        if profile == Profile::Hsts {
            // Each host's application keeps using its local node when another node fails.
            settings.push(("roles", "any".into()));
        }
        settings.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    pub(super) fn number(&self, host: &str) -> u32 {
        let position = || (1..).zip(&self.hosts).find(|(_, known)| *known == host).map(|(number, _)| number);
        self.numbers.get(host).copied().or_else(position).unwrap_or(0)
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &String> {
        self.hosts.iter().filter(|host| !self.learners.contains(*host))
    }

    pub(super) fn is_voter(&self, host: &str) -> bool {
        self.voters().any(|voter| voter == host)
    }

    pub(super) fn has_voters_in_second_site(&self) -> bool {
        self.voters().next().is_some() && self.voters().all(|voter| self.second_site.contains(voter))
    }

    /// Returns the hosts in whose site none votes.
    pub(super) fn standby(&self) -> impl Iterator<Item = &String> {
        let is_second = |host: &String| self.second_site.contains(host);
        self.hosts.iter().filter(move |host| self.voters().all(|voter| is_second(voter) != is_second(host)))
    }

    pub(super) fn move_to(&mut self, host: &str, is_second_site: bool) {
        self.second_site.remove(host);
        self.second_site.extend(is_second_site.then(|| host.to_owned()));
    }

    /// Adds a host under an unused number.
    pub(super) fn add(&mut self, host: &str) {
        let used = self.hosts.iter().map(|known| self.number(known)).chain(self.retired.values().copied());
        let number = used.max().unwrap_or(0) + 1;
        self.hosts.push(host.to_owned());
        if !self.numbers.is_empty() {
            self.numbers.insert(host.to_owned(), number);
        }
    }

    pub(super) fn remove(&mut self, host: &str) {
        self.numbers = self.hosts.iter().map(|known| (known.clone(), self.number(known))).collect();
        self.retired.extend(self.numbers.remove_entry(host));
        self.hosts.retain(|known| known != host);
        self.learners.remove(host);
        self.second_site.remove(host);
    }

    /// Gives a host's number and role to another name.
    pub(super) fn rename(&mut self, old: &str, new: &str) {
        for host in self.hosts.iter_mut().filter(|host| *host == old) {
            new.clone_into(host);
        }
        if let Some(number) = self.numbers.remove(old) {
            self.numbers.insert(new.to_owned(), number);
        }
        for hosts in [&mut self.learners, &mut self.second_site] {
            if hosts.remove(old) {
                hosts.insert(new.to_owned());
            }
        }
    }

    /// Returns the settings of a host. A learner is not in `peers`, because a restore makes voters of that list.
    pub(super) fn settings_of(&self, host: &str) -> BTreeMap<String, String> {
        let address = |host: &String| HostPort { host, port: self.peer_port() }.to_string();
        let mut settings = self.settings.clone();
        settings.insert("node".into(), self.number(host).to_string());
        settings.extend(self.second_site.contains(host).then(|| ("site".into(), SECOND_SITE.into())));
        if self.learners.contains(host) {
            // After a take-over, only the standby hosts can admit a node that has lost its disk.
            let others = self.voters().chain(self.standby().filter(|other| *other != host));
            let others = Vec::from_iter(others.map(address)).join(",");
            settings.extend([("join".into(), others), ("announce-host".into(), host.to_owned())]);
        } else {
            let peers = self.voters().map(|voter| format!("{}={}", self.number(voter), address(voter)));
            settings.insert("peers".into(), Vec::from_iter(peers).join(","));
        }
        settings
    }

    fn peer_port(&self) -> u16 {
        self.port("peer-bind").unwrap_or(PEER_PORT)
    }

    /// Returns the first port of a setting.
    pub(super) fn port(&self, setting: &str) -> Option<u16> {
        self.settings.get(setting)?.split([' ', ',']).next()?.rsplit(':').next()?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_of_hsts_stays_plaintext() {
        for (profile, port, resp_bind, tls_port) in [
            (Profile::Hsts, 31414, "0.0.0.0:31415 0.0.0.0:31414", "31416"),
            (Profile::Hsts, 31415, "0.0.0.0:31415", "31416"),
            (Profile::Hsts, 7000, "0.0.0.0:7000", "7001"),
            (Profile::Redis, 6378, "0.0.0.0:6378", "6379"),
        ] {
            let settings = Site::first_settings(profile, Some(port), None, false);
            assert_eq!([&settings["resp-bind"], &settings["tls-port"]], [resp_bind, tls_port]);
        }
    }

    #[test]
    fn the_hsts_profile_agrees_with_the_packaged_example() {
        let settings = Site::first_settings(Profile::Hsts, None, None, false);
        let packaged: toml::Table = include_str!("../../../../packaging/hsts/quorate.toml").parse().unwrap();
        for name in ["resp-bind", "sentinel-bind", "sentinel-names", "roles", "data-dir"] {
            assert_eq!(Some(settings[name].as_str()), packaged[name].as_str(), "{name}");
        }
        assert_eq!(packaged["hold-max"].as_str(), Some("10s"));
        assert_eq!(quorate_settings::HOLD_MAX.default_duration().as_secs(), 10);
    }
}
