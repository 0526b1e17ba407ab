//! The servers that a load is put on, as people type them: `HOST:PORT`, `PORT`, or a URL with `redis://` or `rediss://`.

use std::net::Ipv6Addr;

use quorate_migrate::Address;
use quorate_tls::Client;

use crate::exit::Failure;
use crate::password::PasswordArgs;
use crate::tls::TlsArgs;
use crate::usage;

/// Where they are, and the one way in which all of them are spoken to.
pub(crate) struct Servers {
    /// `HOST:PORT` of each.
    pub(crate) addresses: Vec<String>,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) tls: Option<Client>,
}

impl Servers {
    /// What one URL says of user, password or TLS holds for all of them.
    pub(crate) fn read(
        texts: &[String],
        user: Option<&str>,
        password: &PasswordArgs,
        tls: &TlsArgs,
    ) -> Result<Self, Failure> {
        let texts = texts.iter().map(|text| text.trim());
        let is_all_empty = texts.clone().all(str::is_empty);
        let all = texts.filter(|text| is_all_empty || !text.is_empty());
        let all = all.map(|text| Address::parse(&bracketed(text)).map_err(|error| usage(error.to_string())));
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

/// What follows the last colon is the port, also behind an IPv6 address.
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
