//! Parses `--url`, and chooses the admin API to use when it is absent.
//!
//! [`crate::http`] sends the requests, and [`crate::endpoint`] adds credentials, TLS and the local node.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use clap::Args;
use quorate_settings::HostPort;
use ureq::http::Uri;

use crate::exit::Failure;
use crate::local::{self, LocalCluster};
use crate::usage;

/// The default of `admin-bind`.
pub(crate) const DEFAULT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 8379);
/// Timeout for probing the default address.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The `--url` flag.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct UrlArgs {
    /// The admin API of a node, as HOST:PORT or a URL. If several are given, the first available one is used
    /// [default: the node in /etc/quorate/quorate.toml or QUORATE_CONFIG, with its CA and token; else
    /// 127.0.0.1:8379, or a running `quorate dev` cluster].
    #[arg(long, global = true, env = "QUORATE_URL", value_delimiter = ',', value_parser = parse_url)]
    pub(crate) url: Vec<String>,
}

pub(crate) fn is_listening(address: SocketAddr) -> bool {
    TcpStream::connect_timeout(&address, PROBE_TIMEOUT).is_ok()
}

impl UrlArgs {
    pub(crate) fn is_given(&self) -> bool {
        self.url.iter().any(|url| !url.is_empty())
    }

    /// Returns the given URLs, or the default one.
    pub(crate) fn given_or_default(&self) -> Vec<String> {
        let named: Vec<_> = self.url.iter().filter(|url| !url.is_empty()).cloned().collect();
        if named.is_empty() { vec![format!("http://{DEFAULT}")] } else { named }
    }

    /// Like `given_or_default`, but falls back to a `quorate dev` cluster if nothing listens on the default address.
    /// `notify` receives a note about the fallback.
    pub(crate) fn resolve(&self, notify: impl FnOnce(&str)) -> Result<Vec<String>, Failure> {
        if self.is_given() || is_listening(DEFAULT) {
            return Ok(self.given_or_default());
        }
        let here = std::env::current_dir().unwrap_or_default();
        let Some(local) = choose(local::running(), &here)? else { return Ok(self.given_or_default()) };
        notify(&format!(
            "no node is listening on {DEFAULT}; using the `quorate dev` cluster in {}",
            local.dir.display()
        ));
        Ok(local.urls)
    }
}

/// Chooses the only running cluster or, among several, the one in the current directory.
fn choose(mut running: Vec<LocalCluster>, here: &Path) -> Result<Option<LocalCluster>, Failure> {
    if running.len() < 2 {
        return Ok(running.pop());
    }
    let near: Vec<_> = running.iter().filter(|local| local.dir.parent() == Some(here)).collect();
    if let [one] = near[..] {
        return Ok(Some(one.clone()));
    }
    let named = |local: &LocalCluster| {
        format!(
            "--url {} ({})",
            quorate_settings::shell_word(local.urls.first().map_or("", String::as_str)),
            local.dir.display()
        )
    };
    let all: Vec<_> = running.iter().map(named).collect();
    Err(usage(format!("several `quorate dev` clusters are running; choose one: {}", all.join(", "))))
}

/// Normalizes `HOST:PORT`, `HOST`, `:PORT` or a URL into a URL.
fn parse_url(text: &str) -> anyhow::Result<String> {
    let text = text.trim();
    if text.is_empty() {
        return Ok(String::new());
    }
    let (scheme, rest) = match text.split_once("://") {
        Some((scheme, rest)) => (Some(scheme.to_ascii_lowercase()), rest),
        None => (None, text),
    };
    match scheme.as_deref() {
        None | Some("http" | "https") => {}
        Some("redis" | "rediss") => bail!(
            "expected the admin API, not a Redis URL; the admin API listens on port 8379 by default (see admin-bind)"
        ),
        Some(_) => bail!("unsupported URL scheme: expected http or https"),
    }
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let (host, port) = host_and_port(authority)?;
    // A URL without a port uses its scheme's default port.
    let port = port.or(scheme.is_none().then_some(DEFAULT.port())).map(|port| format!(":{port}"));
    let url = format!(
        "{}://{host}{}{}",
        scheme.as_deref().unwrap_or("http"),
        port.unwrap_or_default(),
        path.trim_end_matches('/')
    );
    ensure!(url.parse::<Uri>().is_ok(), "expected HOST:PORT or http://HOST:PORT");
    Ok(url)
}

fn host_and_port(text: &str) -> anyhow::Result<(String, Option<u16>)> {
    let invalid = |cause: &str| anyhow!("{cause}; expected HOST:PORT or http://HOST:PORT");
    // The credentials of a proxy's URL are passed on.
    let (credentials, address) = text.split_at(text.rfind('@').map_or(0, |at| at + 1));
    match HostPort::parse_partial(address).map_err(|error| invalid(error.cause()))? {
        (_, Some(0)) => Err(invalid("the port must not be 0")),
        (host, port) if host.contains(':') || address.contains('[') => {
            Ok((format!("{credentials}[{host}]"), port))
        }
        (host, port) => Ok((format!("{credentials}{host}"), port)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_url_matches_admin_bind() {
        assert_eq!(DEFAULT.to_string(), quorate_settings::ADMIN_BIND.default);
    }

    #[test]
    fn inputs_are_normalized_to_urls() {
        for (text, url) in [
            ("a.example:8001", "http://a.example:8001"),
            ("a.example", "http://a.example:8379"),
            (":8001", "http://127.0.0.1:8001"),
            ("8001", "http://127.0.0.1:8001"),
            ("localhost:8001", "http://localhost:8001"),
            ("localhost:8001/", "http://localhost:8001"),
            ("10.0.0.1", "http://10.0.0.1:8379"),
            ("[::1]:8001", "http://[::1]:8001"),
            ("[::1]", "http://[::1]:8379"),
            ("::1", "http://[::1]:8379"),
            ("http://a.example:8001//", "http://a.example:8001"),
            ("HTTPS://a.example:8001", "https://a.example:8001"),
            // The scheme's default port and a proxy's path prefix are kept.
            ("https://a.example", "https://a.example"),
            ("http://a.example/quorate/", "http://a.example/quorate"),
            (" ", ""),
        ] {
            assert_eq!(parse_url(text).expect(text), url, "{text}");
        }
        for (text, why) in [
            ("redis://a.example:6379", "not a Redis URL"),
            ("ftp://a.example", "http or https"),
            ("a.example:port", "the port must be a number"),
            ("a.example:0", "must not be 0"),
            (":70000", "the port must be a number"),
            ("http://", "expected HOST:PORT"),
            ("a b", "expected HOST:PORT"),
            ("/", "expected HOST:PORT"),
        ] {
            let error = parse_url(text).expect_err(text).to_string();
            assert!(error.contains(why), "{text}: {error}");
        }
    }

    /// Fuzz target: normalizing is idempotent.
    fn is_idempotent(text: &[u8]) -> bool {
        let Some(url) = std::str::from_utf8(text).ok().and_then(|text| parse_url(text).ok()) else {
            return false;
        };
        assert_eq!(parse_url(&url).expect(&url), url);
        true
    }

    #[test]
    fn fuzzing_any_url() {
        let valid =
            ["a.example:8001", ":8001", "[::1]:8001", "https://a.example/quorate/", "::1", "10.0.0.1"];
        let valid = valid.map(|text| text.as_bytes().to_vec());
        let words = ["://", "/", "[", "]", ":", "%", "@", "?", "#", " ", "http://", "\u{e9}"];
        quorate_fuzzing::Parser::new("cli-url", is_idempotent, valid.into()).words(words).fuzz(3000);
    }

    #[test]
    fn cluster_in_the_current_directory_is_preferred() {
        let local = |dir: &str, url: &str| LocalCluster { urls: vec![url.into()], dir: dir.into() };
        let (one, two) =
            (local("/a/quorate-dev", "http://127.0.0.1:8001"), local("/b/dev", "http://127.0.0.1:9101"));
        let choose = |running: &[&LocalCluster], here: &str| {
            choose(running.iter().copied().cloned().collect(), Path::new(here))
        };
        assert_eq!(choose(&[], "/a").expect("nobody"), None);
        assert_eq!(choose(&[&one], "/").expect("one"), Some(one.clone()));
        assert_eq!(choose(&[&one, &two], "/b").expect("the near one"), Some(two.clone()));
        let failure = choose(&[&one, &two], "/").expect_err("either").to_string();
        assert!(
            failure.contains("--url http://127.0.0.1:8001 (/a/quorate-dev), --url http://127.0.0.1:9101")
        );
    }
}
