//! The validated list of a port's bind addresses. `quorate` defines the list syntax and binds the sockets.

use quorate_engine::BindAddress;

use super::{HostPort, OptionsError};

/// The addresses on which a port listens; empty if it is disabled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Binds<'a>(Vec<(HostPort<'a>, bool)>);

impl<'a> Binds<'a> {
    /// Parses addresses separated by spaces or commas. A `-` prefix marks an address as optional.
    ///
    /// # Errors
    /// An address is invalid.
    pub fn parse(text: &'a str) -> Result<Self, OptionsError> {
        let one = |BindAddress { address, may_be_missing }| Ok((HostPort::parse(address)?, may_be_missing));
        BindAddress::list(text).map(one).collect::<Result<_, _>>().map(Self)
    }

    /// Returns the addresses, in their order.
    pub fn all(&self) -> impl Iterator<Item = &HostPort<'a>> {
        self.0.iter().map(|(address, _)| address)
    }

    /// The first that other hosts can reach, or else the first.
    pub(super) fn preferred(&self) -> Option<&HostPort<'a>> {
        self.all().find(|address| !address.is_loopback()).or_else(|| self.all().next())
    }

    /// Whether other hosts can connect.
    pub(crate) fn is_public(&self) -> bool {
        self.all().any(|address| !address.is_loopback())
    }

    /// The same hosts with another port.
    pub(super) fn with_port(&self, port: u16) -> String {
        let mut addresses: Vec<String> = Vec::new();
        for (address, may_be_missing) in &self.0 {
            let dash = if *may_be_missing { "-" } else { "" };
            let other = format!("{dash}{}", HostPort { host: address.host, port });
            if !addresses.contains(&other) {
                addresses.push(other);
            }
        }
        addresses.join(" ")
    }

    /// Returns the hosts in the syntax of Redis' `bind`.
    pub(crate) fn hosts(&self) -> String {
        let host = |(address, may_be_missing): &(HostPort<'_>, bool)| {
            format!("{}{}", if *may_be_missing { "-" } else { "" }, address.host)
        };
        self.0.iter().map(host).collect::<Vec<_>>().join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_has_one_address_or_a_list_as_in_redis() {
        let shown = |text| {
            let binds = Binds::parse(text).expect(text);
            (binds.hosts(), binds.preferred().map(ToString::to_string), binds.with_port(5), binds.is_public())
        };
        let case = |hosts: &str, best: Option<&str>, beside: &str, is_public| {
            (hosts.to_owned(), best.map(str::to_owned), beside.to_owned(), is_public)
        };
        assert_eq!(shown(""), case("", None, "", false));
        assert_eq!(shown("[::1]:1"), case("::1", Some("[::1]:1"), "[::1]:5", false));
        assert_eq!(
            shown("127.0.0.1:1 10.0.0.5:2, -[fd00::5]:1"),
            case(
                "127.0.0.1 10.0.0.5 -fd00::5",
                Some("10.0.0.5:2"),
                "127.0.0.1:5 10.0.0.5:5 -[fd00::5]:5",
                true
            )
        );
        assert_eq!(shown("a:1,a:2"), case("a a", Some("a:1"), "a:5", true));
        for (wrong, why) in [
            ("127.0.0.1 -::1", "the port is missing"),
            ("a:1,::1:6379", "brackets"),
            ("*:6379", "use 0.0.0.0:6379 for all IPv4 interfaces"),
            ("-", "the port is missing"),
        ] {
            let error = Binds::parse(wrong).expect_err(wrong).to_string();
            assert!(error.contains(why), "{wrong}: {error}");
        }
    }
}
