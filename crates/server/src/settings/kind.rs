//! Parsing and formatting of setting values. Numbers and choices are described by their row in `quorate_settings`, text
//! values by the kinds defined here.
//!
//! Invariant: `parse` reads the output of `show` back as the same value.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use quorate_archive::Location;
use quorate_settings::{Bounds, Choice, ClusterId, Number, Setting};

use super::error::{ValueError, invalid};
use crate::{Binds, HostPort, PeerPattern};

/// A kind of value: its placeholder in help, its parser and its formatter.
pub(crate) trait Kind {
    type Value;
    fn placeholder(&self) -> &'static str;
    /// The allowed range, for a number.
    fn allowed(&self) -> Option<Bounds> {
        None
    }
    fn parse_trimmed(&self, text: &str) -> Result<Self::Value, ValueError>;
    /// Parses a value as it was given, without the whitespace around it, such as the CR of an environment file.
    fn parse(&self, text: &str) -> Result<Self::Value, ValueError> {
        // A data directory whose name does end with a space must not be replaced by an empty one.
        let is_exact_path = text.trim() != text && Path::new(text).exists();
        self.parse_trimmed(if is_exact_path { text } else { text.trim() })
    }
    /// The text, or `None` if the value is not set.
    fn show(&self, value: &Self::Value) -> Option<String>;
}

impl Kind for Number {
    type Value = u64;
    fn placeholder(&self) -> &'static str {
        self.allowed.unit.placeholder()
    }
    fn allowed(&self) -> Option<Bounds> {
        Some(self.allowed)
    }
    fn parse_trimmed(&self, text: &str) -> Result<u64, ValueError> {
        Ok(self.allowed.unit.parse(text)?)
    }
    fn show(&self, value: &u64) -> Option<String> {
        Some(self.allowed.unit.format(*value))
    }
}

impl<C: Choice> Kind for Setting<C> {
    type Value = C;
    fn placeholder(&self) -> &'static str {
        C::NAMES
    }
    fn parse_trimmed(&self, text: &str) -> Result<C, ValueError> {
        C::named(text)
            .ok_or_else(|| invalid("value", text, &format!("one of {}", C::NAMES.replace('|', ", "))))
    }
    fn show(&self, value: &C) -> Option<String> {
        Some(value.name().to_owned())
    }
}

/// A kind of text.
pub(crate) struct Text<T> {
    placeholder: &'static str,
    read: fn(&str) -> Result<T, ValueError>,
    write: fn(&T) -> Option<String>,
}

impl<T> Kind for Text<T> {
    type Value = T;
    fn placeholder(&self) -> &'static str {
        self.placeholder
    }
    fn parse_trimmed(&self, text: &str) -> Result<T, ValueError> {
        (self.read)(text)
    }
    fn show(&self, value: &T) -> Option<String> {
        (self.write)(value)
    }
}

/// A kind of text whose setting is unset by an empty text.
pub(crate) struct Optional<T>(Text<T>);

impl<T> Kind for Optional<T> {
    type Value = Option<T>;
    fn placeholder(&self) -> &'static str {
        self.0.placeholder
    }
    fn parse_trimmed(&self, text: &str) -> Result<Option<T>, ValueError> {
        if text.is_empty() { Ok(None) } else { self.0.parse_trimmed(text).map(Some) }
    }
    fn show(&self, value: &Option<T>) -> Option<String> {
        self.0.show(value.as_ref()?)
    }
}

/// Returns a kind whose values are shown with `Display`.
const fn displayed<T: Display>(
    placeholder: &'static str,
    read: fn(&str) -> Result<T, ValueError>,
) -> Text<T> {
    Text { placeholder, read, write: |value| Some(value.to_string()) }
}

/// `host:port` or a list of them; empty disables the listener.
pub(crate) const BIND: Text<String> = displayed("HOST:PORT ...", |text| checked(text, Binds::parse(text)));

/// A port on the host of another listener, or `host:port`; 0 or empty disables the listener.
pub(crate) const PORT: Text<String> = Text {
    placeholder: "PORT|HOST:PORT",
    read: port,
    write: |value| Some(if value.is_empty() { "0".to_owned() } else { value.clone() }),
};

pub(crate) const ANNOUNCED: Optional<String> =
    Optional(displayed("HOST:PORT", |text| checked(text, HostPort::parse(text))));

/// A pattern of peer addresses.
pub(crate) const PATTERN: Optional<String> =
    Optional(displayed("PATTERN", |text| checked(text, PeerPattern::parse(text))));

pub(crate) const HOST: Optional<String> = Optional(displayed("HOST", |text| {
    let is_host = text.parse::<IpAddr>().is_ok() || HostPort::parse(&format!("{text}:0")).is_ok();
    is_host.then(|| text.to_owned()).ok_or_else(|| invalid("host", text, "a host name or an IP address"))
}));

pub(crate) const NAME: Optional<String> = Optional(displayed("NAME", |text| {
    let is_name =
        text.len() <= 63 && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    is_name
        .then(|| text.to_owned())
        .ok_or_else(|| invalid("name", text, "up to 63 letters, digits, dots, hyphens and underscores"))
}));

pub(crate) const ADDRESS: Optional<IpAddr> = Optional(displayed("IP", |text| {
    text.parse().map_err(|_| invalid("IP address", text, "a value such as 10.0.0.5 or fd00::5"))
}));

pub(crate) const DIRECTORY: Text<PathBuf> = path("DIR");

pub(crate) const FILE: Optional<PathBuf> = Optional(path("FILE"));

/// A directory or a bucket.
pub(crate) const ARCHIVE: Optional<String> =
    Optional(displayed("LOCATION", |text| location_part(text, text)));

/// The URL of an S3 service.
pub(crate) const ENDPOINT: Optional<String> =
    Optional(displayed("URL", |text| location_part(text, &format!("s3://bucket?endpoint={text}"))));

/// The region of a bucket.
pub(crate) const REGION: Optional<String> =
    Optional(displayed("NAME", |text| location_part(text, &format!("s3://bucket?region={text}"))));

/// A moment in an archive.
pub(crate) const MOMENT: Optional<String> = Optional(displayed("MOMENT", |text| {
    let moment = text.parse::<quorate_replay::Moment>();
    checked(
        text,
        moment.map_err(|error| ValueError::Moment { text: text.to_owned(), reason: error.to_string() }),
    )
}));

pub(crate) const CLUSTER_ID: Optional<ClusterId> = Optional(Text {
    placeholder: "ID",
    read: |text| text.parse::<ClusterId>().map_err(|_| invalid("cluster id", text, "32 hexadecimal digits")),
    write: |id| Some(id.to_string()),
});

/// The permission bits of a file, in octal.
pub(crate) const FILE_MODE: Text<u32> = Text {
    placeholder: "OCTAL",
    read: |text| {
        let mode = u32::from_str_radix(text.trim(), 8).ok().filter(|mode| *mode <= 0o777);
        mode.ok_or_else(|| invalid("permissions", text, "octal digits from 0 to 777, such as 770"))
    },
    write: |mode| Some(format!("{mode:o}")),
};

pub(crate) const NODE_NUMBER: Optional<u32> = Optional(displayed("N", node_number));

/// Peer addresses by node number.
pub(crate) const PEERS: Text<BTreeMap<u32, String>> = Text {
    placeholder: "N=HOST:PORT,...",
    read: peers,
    write: |peers| {
        joined(&Vec::from_iter(peers.iter().map(|(number, address)| format!("{number}={address}"))))
    },
};

pub(crate) const ADDRESSES: Text<Vec<String>> = Text {
    placeholder: "HOST:PORT,...",
    read: |text| parts(text).map(|part| checked(part, HostPort::parse(part))).collect(),
    write: |addresses| joined(addresses),
};

pub(crate) const NAMES: Text<Vec<String>> = Text {
    placeholder: "NAME,...",
    read: |text| Ok(parts(text).map(str::to_owned).collect()),
    write: |names| joined(names),
};

/// TLS versions, named as in Redis. The server validates the names.
pub(crate) const TLS_VERSIONS: Text<String> = displayed("VERSIONS", |text| Ok(text.trim().to_owned()));

/// A log level, or `tracing` directives. The owner of the process's log validates it.
pub(crate) const FILTER: Text<String> = displayed("LEVEL", |text| Ok(text.to_owned()));

/// Returns the text itself, if its parser has accepted it.
fn checked<T>(text: &str, parsed: Result<T, impl Into<ValueError>>) -> Result<String, ValueError> {
    parsed.map(|_| text.to_owned()).map_err(Into::into)
}

const fn path(placeholder: &'static str) -> Text<PathBuf> {
    Text {
        placeholder,
        read: |text| if text.is_empty() { Err(ValueError::EmptyPath) } else { Ok(text.into()) },
        write: |path| Some(path.display().to_string()),
    }
}

fn port(text: &str) -> Result<String, ValueError> {
    let text = text.trim();
    match text.parse::<u16>() {
        Ok(0) => Ok(String::new()),
        Ok(port) => Ok(port.to_string()),
        Err(_) if text.is_empty() => Ok(String::new()),
        Err(_) if text.contains(':') => BIND.parse(text),
        Err(_) => Err(invalid("address", text, "a port or HOST:PORT")),
    }
}

/// Returns a part of an archive's location, if `location` is valid. The error does not repeat the text, which may hold
/// credentials.
fn location_part(text: &str, location: &str) -> Result<String, ValueError> {
    checked(text, location.parse::<Location>().map_err(|error| ValueError::Archive(error.to_string())))
}

fn node_number(text: &str) -> Result<u32, ValueError> {
    match text.trim().parse() {
        Ok(number) if number > 0 => Ok(number),
        _ => Err(invalid("node number", text, "a positive integer")),
    }
}

fn peers(text: &str) -> Result<BTreeMap<u32, String>, ValueError> {
    let mut peers = BTreeMap::new();
    for part in parts(text) {
        let (number, address) = part.split_once('=').ok_or_else(|| invalid("peer", part, "N=HOST:PORT"))?;
        let (number, address) = (node_number(number)?, address.trim());
        if peers.insert(number, checked(address, HostPort::parse(address))?).is_some() {
            return Err(ValueError::DuplicatePeer(number));
        }
    }
    Ok(peers)
}

fn parts(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty())
}

fn joined(parts: &[String]) -> Option<String> {
    Some(parts.join(",")).filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whitespace_around_a_value_is_ignored_unless_such_a_path_exists() {
        assert_eq!(ANNOUNCED.parse(" a:1\r"), Ok(Some("a:1".to_owned())));
        let parent = tempfile::tempdir().expect("a temporary directory");
        let text = format!("{}/data\r", parent.path().display());
        assert_eq!(DIRECTORY.parse(&text), Ok(parent.path().join("data")));
        std::fs::create_dir(&text).expect("created");
        assert_eq!(DIRECTORY.parse(&text), Ok(PathBuf::from(&text)));
    }

    #[test]
    fn lists_of_nodes() {
        let peers = PEERS.parse("1=a:1, 2=[::1]:2,").expect("peers");
        assert_eq!(peers, [(1, "a:1".to_owned()), (2, "[::1]:2".to_owned())].into());
        assert_eq!(PEERS.show(&peers).as_deref(), Some("1=a:1,2=[::1]:2"));
        assert_eq!(PEERS.parse(""), Ok(BTreeMap::new()));
        for wrong in ["a:1", "0=a:1", "x=a:1", "1=a", "1=a:1,1=b:1"] {
            assert!(PEERS.parse(wrong).is_err(), "{wrong}");
        }
        assert_eq!(ADDRESSES.parse("a:1,b:2"), Ok(vec!["a:1".to_owned(), "b:2".to_owned()]));
    }
}
