//! The address of a Redis server as people type it or copy it from an application's settings.
//!
//! A URL parser would reject or change what is accepted here: a password with an unescaped `/`, `?`, `#` or `+`, an IPv6
//! host without brackets, and an address without a scheme.
//!
//! Invariant: an error never shows credentials or control characters.

use percent_encoding::percent_decode_str;
use quorate_settings::HostPort;
use quorate_tls::Client;

use crate::Error;

const DEFAULT_PORT: u16 = 6379;

/// A server's address, credentials and TLS settings.
#[derive(Clone, PartialEq, Eq)]
pub struct Address {
    /// Its host's name or address.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// The user, where it is not the default one.
    pub user: Option<String>,
    /// The password.
    pub password: Option<String>,
    /// Whether to use TLS.
    pub tls: bool,
    /// The TLS client. `None` trusts the system's CAs and sends no client certificate.
    pub tls_client: Option<Client>,
}

impl Address {
    /// Parses `host:port`, `redis://[[user]:password@]host[:port][/0]`, or the same with `rediss://` for TLS. A bare
    /// port means this machine.
    ///
    /// # Errors
    /// The address is malformed, or selects a database other than 0.
    pub fn parse(text: &str) -> Result<Address, Error> {
        match Address::parse_with_database(text)? {
            (address, 0) => Ok(address),
            (address, db) => Err(Error::Usage(format!(
                "the address of {} selects database {db}, which this command does not support; remove the database number",
                address.name()
            ))),
        }
    }

    /// As [`Address::parse`], and also returns the database that the URL selects.
    ///
    /// # Errors
    /// It is malformed.
    pub fn parse_with_database(text: &str) -> Result<(Address, u32), Error> {
        let text = text.trim();
        let is_scheme =
            |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-".contains(&byte));
        let (scheme, rest) =
            text.split_once("://").filter(|(name, _)| is_scheme(name)).unwrap_or(("redis", text));
        let (credentials, rest) = rest.rsplit_once('@').map_or((None, rest), |(all, rest)| (Some(all), rest));
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let invalid = |cause: &str| {
            // The text after `=` may be a password, as in the connection strings of .NET.
            let public = rest.split('=').next().unwrap_or_default();
            Error::Usage(format!(
                "invalid address {public:?}: {cause}; give host:port or redis://[user:password@]host:port"
            ))
        };
        let tls = uses_tls(scheme).map_err(invalid)?;
        let (endpoint, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, port) = HostPort::parse_partial(endpoint).map_err(|error| invalid(error.cause()))?;
        let (host, port) = (host.to_owned(), port.unwrap_or(DEFAULT_PORT));
        let database =
            |text: &str| text.parse().map_err(|_| invalid("the database must be a number, as in /0"));
        let mut db = Some(path.trim_end_matches('/')).filter(|db| !db.is_empty()).map_or(Ok(0), database)?;
        let decoded = |text: &str| {
            percent_decoded(text)
                .ok_or_else(|| invalid("invalid percent-encoding in the credentials (write % as %25)"))
        };
        let mut address = Address { host, port, user: None, password: None, tls, tls_client: None };
        if let Some(credentials) = credentials {
            let (user, password) = credentials.split_once(':').unwrap_or(("", credentials));
            address.user = Some(decoded(user)?).filter(|user| !user.is_empty());
            address.password = Some(decoded(password)?);
        }
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            match parameter.split_once('=').unwrap_or((parameter, "")) {
                ("db" | "database", number) => db = database(number)?,
                ("username", user) => address.user = Some(decoded(user)?),
                ("password", password) => address.password = Some(decoded(password)?),
                ("ssl" | "tls", value) if value.eq_ignore_ascii_case("true") => address.tls = true,
                (name, _) => return Err(invalid(&format!("remove the unsupported URL parameter {name:?}"))),
            }
        }
        Ok((address, db))
    }

    /// Returns `host:port`, without credentials.
    pub fn name(&self) -> String {
        HostPort { host: &self.host, port: self.port }.to_string()
    }
}

impl std::fmt::Debug for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.name())
    }
}

fn uses_tls(scheme: &str) -> Result<bool, &'static str> {
    match scheme.to_ascii_lowercase().as_str() {
        "redis" | "valkey" | "tcp" => Ok(false),
        "rediss" | "valkeys" | "tls" | "redis+tls" | "redis+ssl" => Ok(true),
        "http" | "https" => Err("this is an HTTP URL, expected the port for Redis clients"),
        "unix" | "redis+unix" | "redis+socket" | "redis-socket" => Err("Unix sockets are not supported"),
        scheme if scheme.contains("sentinel") => {
            Err("Sentinel URLs are not supported, expected the master's address")
        }
        _ => Err("unknown URL scheme"),
    }
}

fn percent_decoded(text: &str) -> Option<String> {
    let bytes: Vec<u8> = percent_decode_str(text).collect();
    // The library copies a `%` that starts no escape. Each valid escape is two bytes longer than its result.
    let is_valid = bytes.len() + 2 * text.matches('%').count() == text.len();
    String::from_utf8(bytes).ok().filter(|_| is_valid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses() {
        let parse = |text: &str| Address::parse(text).ok().map(|a| (a.name(), a.user, a.password));
        let plain = |name: &str| Some((name.to_owned(), None, None));
        assert_eq!(parse("a:1"), plain("a:1"));
        assert_eq!(parse("redis://a"), plain("a:6379"));
        assert_eq!(parse("rediss://a"), plain("a:6379"));
        let tls = |text: &str| Address::parse(text).map(|address| address.tls).ok();
        assert_eq!((tls("rediss://a"), tls("redis://a"), tls("a")), (Some(true), Some(false), Some(false)));
        assert_eq!(parse("[::1]:7"), plain("[::1]:7"));
        assert_eq!(parse("::1"), plain("[::1]:6379"));
        assert_eq!(parse("redis://[fe80::1%eth0]:7"), plain("[fe80::1%eth0]:7"));
        for here in ["7001", ":7001", "redis://7001", "redis://:7001"] {
            assert_eq!(parse(here), plain("127.0.0.1:7001"), "{here}");
        }
        let with =
            |user: Option<&str>| Some(("a:1".to_owned(), user.map(str::to_owned), Some("p@:".to_owned())));
        assert_eq!(parse("redis://:p%40%3a@a:1/"), with(None));
        assert_eq!(parse("redis://u:p%40%3A@a:1"), with(Some("u")));
        for wrong in
            ["", "a:x", "70000", "redis://a/b/c", "redis://:%4@a", "redis://:%+4@a", ":%%41@a", ":%ff@a"]
        {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn urls_of_applications_are_accepted() {
        for (text, tls, password, db) in [
            (" a:1\n", false, None, 0),
            ("redis://a:1/0", false, None, 0),
            ("REDIS://a:1/3/", false, None, 3),
            ("valkeys://:p/?@a:1/0", true, Some("p/?"), 0),
            ("tcp://a:1?database=2&password=p%40", false, Some("p@"), 2),
            ("redis://u:#[é] +:@\\@a:1", false, Some("#[é] +:@\\"), 0),
            ("%2541%C3%a9%00@a:1/2", false, Some("%41é\0"), 2),
            ("redis://:@a:1", false, Some(""), 0),
            ("a:1?password=a+b=#", false, Some("a+b=#"), 0),
            ("redis://a:1/?ssl=True", true, None, 0),
        ] {
            let (address, found) = Address::parse_with_database(text).expect(text);
            assert_eq!(
                (&*address.name(), address.tls, address.password.as_deref(), found),
                ("a:1", tls, password, db)
            );
        }
    }

    #[test]
    fn errors_name_the_cause_and_hide_secrets() {
        for (text, cause) in [
            ("redis://:secret@a:1/3", "selects database 3"),
            ("redis://:secret@a:1/x", "must be a number"),
            ("redis://:secret%@a", "percent-encoding"),
            ("redis://a?token=secret", "parameter \"token\""),
            ("password=secret", "invalid address \"password\""),
            ("a:1 b:2", "space"),
            ("https://a:8379", "HTTP URL"),
            ("unix:///run/redis.sock", "Unix sockets"),
            ("redis+sentinel://a:26379/mymaster", "Sentinel"),
            ("a\u{1b}[2J:1", "invalid address"),
        ] {
            let error = Address::parse(text).expect_err(text).to_string();
            assert!(
                error.contains(cause) && !error.contains("secret") && !error.contains('\u{1b}'),
                "{error}"
            );
        }
    }
}
