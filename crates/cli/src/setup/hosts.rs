//! Checks the host names that an operator has typed, and finds their addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, ToSocketAddrs};

use anyhow::{Context, bail};

use crate::exit::Failure;
use crate::usage;

/// The most voters that managed membership supports, too.
const HOSTS_MAX: usize = 9;

/// Parses a DNS name or an IP address.
pub(super) fn parse(text: &str) -> anyhow::Result<String> {
    if let Ok(ip) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Ok(ip.to_string());
    }
    let name = text.trim_end_matches('.').to_ascii_lowercase();
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    // The last label of a name is not a number, so this is a mistyped IP address.
    let is_numeric =
        name.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    if name.split('.').all(is_label) && !is_numeric {
        return Ok(name);
    }
    bail!("expected a DNS name or an IP address, without a user or a port")
}

/// Parses `OLD=NEW`.
pub(super) fn parse_pair(text: &str) -> anyhow::Result<(String, String)> {
    let (old, new) = text.split_once('=').context("expected two hosts, separated by =")?;
    Ok((parse(old.trim())?, parse(new.trim())?))
}

/// Checks the hosts of a cluster. If `must_resolve`, a name without an address is an error.
pub(super) fn resolve(
    hosts: &[String],
    voters: usize,
    must_resolve: bool,
) -> Result<BTreeMap<String, BTreeSet<IpAddr>>, Failure> {
    if voters.is_multiple_of(2) || voters > HOSTS_MAX {
        return Err(usage(format!(
            "{voters} voters: expected an odd number up to {HOSTS_MAX}, usually 3 or 5; an even number tolerates no more \
             failures than one host fewer"
        )));
    }
    let mut found = BTreeMap::<String, BTreeSet<IpAddr>>::new();
    for host in hosts {
        if found.contains_key(host) {
            return Err(usage(format!("the host {host} is named twice")));
        }
        let addresses: BTreeSet<IpAddr> =
            (host.as_str(), 0).to_socket_addrs().into_iter().flatten().map(|address| address.ip()).collect();
        if addresses.is_empty() && must_resolve {
            return Err(usage(format!(
                "the host name {host} does not resolve; correct it, or pass --no-resolve if only the hosts themselves know it"
            )));
        }
        if let Some((other, _)) = found.iter().find(|(_, known)| !known.is_disjoint(&addresses)) {
            return Err(usage(format!(
                "{other} and {host} have the same address; each node needs its own host"
            )));
        }
        found.insert(host.clone(), addresses);
    }
    Ok(found)
}

/// Returns the names of a host's certificate: its own, its short name, its addresses, `shared`, and loopback.
pub(super) fn certified_names(host: &str, addresses: &BTreeSet<IpAddr>, shared: &[String]) -> Vec<String> {
    let short = host
        .split('.')
        .next()
        .filter(|_| host.parse::<IpAddr>().is_err())
        .and_then(|short| parse(short).ok());
    let own = [host.to_owned()].into_iter().chain(short).chain(addresses.iter().map(IpAddr::to_string));
    let mut seen = BTreeSet::new();
    let all = own.chain(shared.iter().cloned()).chain(["localhost", "127.0.0.1", "::1"].map(String::from));
    all.filter(|name| seen.insert(name.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_a_name_or_an_address() {
        for (text, host) in [("A.Example.", "a.example"), ("[fd00::1]", "fd00::1"), ("10.0.0.1", "10.0.0.1")]
        {
            assert_eq!(parse(text).expect(text), host);
        }
        for text in ["", "a:6379", "root@a", "a,b", "a..b", "../a", "10.0.0", "10.0.0.256", "a b"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    /// Fuzz target: an accepted host is a file name, and is in its normal form.
    fn is_normal(text: &[u8]) -> bool {
        let Some(host) = std::str::from_utf8(text).ok().and_then(|text| parse(text).ok()) else {
            return false;
        };
        assert!(!host.contains('/') && !host.starts_with('.'));
        assert_eq!(parse(&host).expect(&host), host);
        true
    }

    #[test]
    fn fuzzing_any_host() {
        let valid = ["a.example", "10.0.0.1", "[fd00::1]"].map(Vec::from).into();
        quorate_fuzzing::Parser::new("cli-host", is_normal, valid)
            .words([".", "/", ":", "[", "-"])
            .fuzz(2000);
    }
}
