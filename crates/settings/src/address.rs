//! The `HOST:PORT` parser for flags, settings and the admin API.
//!
//! Invariants: an accepted host contains no whitespace or control characters, so it is safe to log and print; an error
//! shows its input escaped.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

/// The host of an address that consists of a port only.
const LOCAL_HOST: &str = "127.0.0.1";

/// A validated `HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPort<'a> {
    /// The host, without brackets.
    pub host: &'a str,
    /// The port; 0 only in a bind address, where the system chooses.
    pub port: u16,
}

/// An invalid address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressError {
    text: String,
    cause: String,
}

impl<'a> HostPort<'a> {
    /// Parses `host:port` or `[v6]:port`. It does not trim, because callers store the text that it accepted.
    ///
    /// # Errors
    /// A part is missing or invalid.
    pub fn parse(text: &'a str) -> Result<Self, AddressError> {
        let invalid = |cause: &str| AddressError::new(text, cause);
        check_single(text).map_err(invalid)?;
        if is_number(text) {
            return Err(invalid(&format!("the host is missing; use 0.0.0.0:{text} for all interfaces")));
        }
        let no_port = || invalid(&format!("the port is missing; use {}:PORT", text.escape_debug()));
        let (host, port) = text.rsplit_once(':').filter(|_| !text.ends_with(']')).ok_or_else(no_port)?;
        let port = parse_port(port).map_err(invalid)?;
        // Released versions accept any visible character in a setting; name resolution reports such a host.
        let host = parse_host(host, |c| c.is_alphanumeric() || c.is_ascii_graphic()).map_err(invalid)?;
        if host == "*" {
            return Err(invalid(&format!(
                "use 0.0.0.0:{port} for all IPv4 interfaces, or [::]:{port} for all IPv6 interfaces"
            )));
        }
        Ok(Self { host, port })
    }

    /// Parses the address of a server to connect to: `host:port`, `host`, `:port` or `port`, with any whitespace
    /// around it. The default host is 127.0.0.1; the caller supplies the default port.
    ///
    /// # Errors
    /// The text is empty, or a part is invalid.
    pub fn parse_partial(text: &'a str) -> Result<(&'a str, Option<u16>), AddressError> {
        let text = text.trim();
        let invalid = |cause: &str| AddressError::new(text, cause);
        check_single(text).map_err(invalid)?;
        if text.contains(char::is_whitespace) {
            return Err(invalid("it contains a space"));
        }
        if text.split('%').next().is_some_and(|ip| ip.parse::<Ipv6Addr>().is_ok())
            && text.chars().all(is_host_char)
        {
            return Ok((text, None));
        }
        let (host, port) = match text.rsplit_once(':') {
            Some(("", port)) => (LOCAL_HOST, Some(port)),
            Some((host, port)) if !text.ends_with(']') => (host, Some(port)),
            _ if is_number(text) => (LOCAL_HOST, Some(text)),
            _ => (text, None),
        };
        let port = port.map(parse_port).transpose().map_err(invalid)?;
        Ok((parse_host(host, is_host_char).map_err(invalid)?, port))
    }

    /// Whether the host is the wildcard address, which cannot be connected to.
    #[must_use]
    pub fn is_unspecified(&self) -> bool {
        self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
    }

    /// Whether only this machine can connect to it.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }
}

impl fmt::Display for HostPort<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl AddressError {
    fn new(text: &str, cause: &str) -> Self {
        Self { text: text.to_owned(), cause: cause.to_owned() }
    }

    /// The cause. For [`HostPort::parse_partial`] it quotes none of the input, which may contain credentials.
    #[must_use]
    pub fn cause(&self) -> &str {
        &self.cause
    }
}

impl fmt::Display for AddressError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invalid address {:?}, expected HOST:PORT: {}", self.text, self.cause)
    }
}

impl std::error::Error for AddressError {}

fn check_single(text: &str) -> Result<(), &'static str> {
    if text.contains(',') {
        Err("only one address is allowed here")
    } else if text.contains("://") {
        Err("a URL is not allowed here; remove the scheme and any slash")
    } else {
        Ok(())
    }
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn parse_port(text: &str) -> Result<u16, &'static str> {
    text.parse().map_err(|_| "the port must be a number from 0 to 65535")
}

fn parse_host(text: &str, is_allowed: fn(char) -> bool) -> Result<&str, &'static str> {
    let host = match text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(inner) => inner,
        None if text.contains(':') => return Err("an IPv6 host must be in brackets, as in [::1]:6379"),
        None => text,
    };
    if host.is_empty() {
        Err("the host is missing")
    } else if host.contains(|c: char| c.is_whitespace() || c == '/') {
        Err("the host must not contain whitespace or a slash")
    } else if host.chars().all(is_allowed) && !host.contains(['[', ']']) {
        Ok(host)
    } else {
        Err("the host contains an invalid character")
    }
}

/// Whether it can be part of a DNS name, an IP address or an IPv6 zone.
fn is_host_char(c: char) -> bool {
    c.is_alphanumeric() || ".-_:%".contains(c)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_addresses_get_the_local_host_and_no_port() {
        for (text, host, port) in [
            (" a.example:1\r\n", "a.example", Some(1)),
            ("a_b", "a_b", None),
            ("7001", LOCAL_HOST, Some(7001)),
            (":7001", LOCAL_HOST, Some(7001)),
            ("[::1]:7", "::1", Some(7)),
            ("[::1]", "::1", None),
            ("::1", "::1", None),
            ("fe80::1%eth0", "fe80::1%eth0", None),
        ] {
            assert_eq!(HostPort::parse_partial(text), Ok((host, port)), "{text}");
        }
        for (text, cause) in [
            ("", "the host is missing"),
            ("a:1 b:2", "space"),
            ("a:1,b:2", "only one"),
            ("70000", "the port must be"),
            ("a:secret", "the port must be"),
            ("secret@a:1", "invalid character"),
            ("a:b:1", "brackets"),
        ] {
            let error = HostPort::parse_partial(text).expect_err(text);
            assert!(error.cause().contains(cause) && !error.cause().contains("secret"), "{error}");
        }
    }

    #[test]
    fn invisible_characters_are_rejected_and_escaped() {
        for text in
            ["a\u{1b}c:1", "a\u{1b}c", "\u{feff}a:1", "a\u{202e}:1", "a\0:1", "a:1\u{7}", "::1%\u{9b}"]
        {
            let errors =
                [HostPort::parse(text).expect_err(text), HostPort::parse_partial(text).expect_err(text)];
            for error in errors {
                assert!(error.to_string().bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{error:?}");
            }
        }
    }

    #[test]
    fn complete_addresses_name_what_is_wrong() {
        assert_eq!(HostPort::parse("[::1]:7"), Ok(HostPort { host: "::1", port: 7 }));
        assert_eq!(HostPort::parse("1=a:7"), Ok(HostPort { host: "1=a", port: 7 }));
        for (text, cause) in [
            ("[::1]", "the port is missing"),
            ("http://a:1", "remove the scheme"),
            (" a:1", "whitespace"),
            ("7", "the host is missing"),
        ] {
            assert!(HostPort::parse(text).expect_err(text).cause().contains(cause), "{text}");
        }
    }
}
