//! Parses the target servers of `bench` and `chaos`: `HOST:PORT`, `PORT`, or a `redis://` or `rediss://` URL.

use std::net::Ipv6Addr;

use quorate_migrate::Address;
use quorate_tls::Client;

use crate::exit::Failure;
use crate::password::PasswordArgs;
use crate::tls::TlsArgs;
use crate::usage;

/// The servers' addresses, and the credentials and TLS client that they share.
pub(crate) struct Servers {
    /// `HOST:PORT` of each.
    pub(crate) addresses: Vec<String>,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) tls: Option<Client>,
}

impl Servers {
    /// Parses the addresses. A user, password or TLS scheme in one URL applies to all of them.
    pub(crate) fn read(
        texts: &[String],
        user: Option<&str>,
        password: &PasswordArgs,
        tls: &TlsArgs,
    ) -> Result<Self, Failure> {
        let texts = texts.iter().map(|text| text.trim());
        let is_all_empty = texts.clone().all(str::is_empty);
        let all = texts.filter(|text| is_all_empty || !text.is_empty());
        let all = all.map(|text| Address::parse(&bracketed(text)).map_err(usage));
        let all = all.collect::<Result<Vec<_>, _>>()?;
        let is_secure = tls.tls || all.iter().any(|address| address.tls);
        Ok(Self {
            addresses: all.iter().map(Address::name).collect(),
            user: unique("users", all.iter().filter_map(|address| address.user.as_deref()).chain(user))?,
            password: password
                .read(unique("passwords", all.iter().filter_map(|at| at.password.as_deref()))?)?,
            tls: is_secure.then(|| tls.client()).transpose()?,
        })
    }
}

/// Puts brackets around a bare IPv6 host, so that the text after the last colon is taken as the port.
fn bracketed(text: &str) -> String {
    match text.rsplit_once(':') {
        Some((host, port)) if host.parse::<Ipv6Addr>().is_ok() && port.parse::<u16>().is_ok() => {
            format!("[{host}]:{port}")
        }
        _ => text.to_owned(),
    }
}

fn unique<'a>(what: &str, mut named: impl Iterator<Item = &'a str>) -> Result<Option<String>, Failure> {
    let first = named.next();
    if named.any(|other| Some(other) != first) {
        return Err(usage(format!(
            "conflicting {what} given; all connections must use the same credentials"
        )));
    }
    Ok(first.map(str::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(texts: &[&str], user: Option<&str>) -> Result<Servers, Failure> {
        let texts: Vec<_> = texts.iter().map(|text| (*text).to_owned()).collect();
        Servers::read(&texts, user, &PasswordArgs::default(), &TlsArgs::default())
    }

    #[test]
    fn credentials_of_one_url_apply_to_all() {
        let found = read(&["7001", ":7002", "redis://ada:secret@b:1", "c", "::1:7", ""], None).unwrap();
        assert_eq!(found.addresses, ["127.0.0.1:7001", "127.0.0.1:7002", "b:1", "c:6379", "[::1]:7"]);
        assert_eq!((found.user.as_deref(), found.password.as_deref()), (Some("ada"), Some("secret")));
        for (texts, user, expected) in [
            (&["redis://:one@a", "redis://:two@b"][..], None, "conflicting passwords"),
            (&["redis://ada:one@a"], Some("bob"), "conflicting users"),
            (&["a:b"], None, "give host:port"),
        ] {
            let error = read(texts, user).err().unwrap().to_string();
            assert!(error.contains(expected) && !error.contains("one"), "{error}");
        }
    }
}
