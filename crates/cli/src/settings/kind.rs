//! Parsing and formatting of setting values. Numbers and choices are described by their row in `quorate_settings`, text
//! values by the kinds defined here.
//!
//! Invariant: `parse` reads the output of `show` back as the same value.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use quorate_server::{Binds, HostPort, PeerPattern};
use quorate_settings::{Bounds, Choice, Number, Setting};

use super::error::{ValueError, invalid};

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

/// `host:port` or a list of them; empty disables the listener.
pub(crate) struct Bind;

impl Kind for Bind {
    type Value = String;
    fn placeholder(&self) -> &'static str {
        "HOST:PORT ..."
    }
    fn parse_trimmed(&self, text: &str) -> Result<String, ValueError> {
        Binds::parse(text)?;
        Ok(text.to_owned())
    }
    fn show(&self, value: &String) -> Option<String> {
        Some(value.clone())
    }
}

/// A port on the host of another listener, or `host:port`; 0 or empty disables the listener.
pub(crate) struct Port;

impl Kind for Port {
    type Value = String;
    fn placeholder(&self) -> &'static str {
        "PORT|HOST:PORT"
    }
    fn parse_trimmed(&self, text: &str) -> Result<String, ValueError> {
        let text = text.trim();
        if text.contains(':') {
            return Bind.parse(text);
        }
        match text.parse::<u16>() {
            Ok(0) => Ok(String::new()),
            Ok(port) => Ok(port.to_string()),
            Err(_) if text.is_empty() => Ok(String::new()),
            Err(_) => Err(invalid("address", text, "a port or HOST:PORT")),
        }
    }
    fn show(&self, value: &String) -> Option<String> {
        Some(if value.is_empty() { "0".to_owned() } else { value.clone() })
    }
}

/// `host:port`, if it is set.
pub(crate) struct Announced;

impl Kind for Announced {
    type Value = Option<String>;
    fn placeholder(&self) -> &'static str {
        "HOST:PORT"
    }
    fn parse_trimmed(&self, text: &str) -> Result<Option<String>, ValueError> {
        if text.is_empty() {
            return Ok(None);
        }
        HostPort::parse(text)?;
        Ok(Some(text.to_owned()))
    }
    fn show(&self, value: &Option<String>) -> Option<String> {
        value.clone()
    }
}

/// A pattern of peer addresses, if it is set.
pub(crate) struct Pattern;

impl Kind for Pattern {
    type Value = Option<String>;
    fn placeholder(&self) -> &'static str {
        "PATTERN"
    }
    fn parse_trimmed(&self, text: &str) -> Result<Option<String>, ValueError> {
        if text.is_empty() {
            return Ok(None);
        }
        PeerPattern::parse(text)?;
        Ok(Some(text.to_owned()))
    }
    fn show(&self, value: &Option<String>) -> Option<String> {
        value.clone()
    }
}

/// A host name or address, if it is set.
pub(crate) struct Host;

impl Kind for Host {
    type Value = Option<String>;
    fn placeholder(&self) -> &'static str {
        "HOST"
    }
    fn parse_trimmed(&self, text: &str) -> Result<Option<String>, ValueError> {
        if text.is_empty() {
            return Ok(None);
        }
        if text.parse::<IpAddr>().is_err() {
            HostPort::parse(&format!("{text}:0"))
                .map_err(|_| invalid("host", text, "a host name or an IP address"))?;
        }
        Ok(Some(text.to_owned()))
    }
    fn show(&self, value: &Option<String>) -> Option<String> {
        value.clone()
    }
}

/// An IP address, if it is set.
pub(crate) struct Address;

impl Kind for Address {
    type Value = Option<IpAddr>;
    fn placeholder(&self) -> &'static str {
        "IP"
    }
    fn parse_trimmed(&self, text: &str) -> Result<Option<IpAddr>, ValueError> {
        if text.is_empty() {
            return Ok(None);
        }
        text.parse().map(Some).map_err(|_| invalid("IP address", text, "a value such as 10.0.0.5 or fd00::5"))
    }
    fn show(&self, value: &Option<IpAddr>) -> Option<String> {
        value.map(|v| v.to_string())
    }
}

/// A required path.
pub(crate) struct Directory;

impl Kind for Directory {
    type Value = PathBuf;
    fn placeholder(&self) -> &'static str {
        "DIR"
    }
    fn parse_trimmed(&self, text: &str) -> Result<PathBuf, ValueError> {
        if text.is_empty() { Err(ValueError::EmptyPath) } else { Ok(text.into()) }
    }
    fn show(&self, value: &PathBuf) -> Option<String> {
        Some(value.display().to_string())
    }
}

/// A file, if it is set.
pub(crate) struct File;

impl Kind for File {
    type Value = Option<PathBuf>;
    fn placeholder(&self) -> &'static str {
        "FILE"
    }
    fn parse_trimmed(&self, text: &str) -> Result<Option<PathBuf>, ValueError> {
        Ok(Some(text).filter(|t| !t.is_empty()).map(PathBuf::from))
    }
    fn show(&self, value: &Option<PathBuf>) -> Option<String> {
        value.as_ref().map(|v| v.display().to_string())
    }
}

/// Returns a part of an archive's location, if it is set and `location` is valid. The error does not repeat the text,
/// which may hold credentials.
fn location_part(text: &str, location: &str) -> Result<Option<String>, ValueError> {
    if text.is_empty() {
        return Ok(None);
    }
    location.parse::<quorate_archive::Location>().map_err(|error| ValueError::Archive(error.to_string()))?;
    Ok(Some(text.to_owned()))
}

/// A directory or a bucket, if it is set.
pub(crate) struct Archive;

impl Kind for Archive {
    type Value = Option<String>;
    fn placeholder(&self) -> &'static str {
        "LOCATION"
    }
    fn parse_trimmed(&self, text: &str) -> Result<Option<String>, ValueError> {
        location_part(text, text)
    }
    fn show(&self, value: &Option<String>) -> Option<String> {
        value.clone()
    }
}

/// A moment in an archive, if it is set.
pub(crate) struct Moment;

impl Kind for Moment {
    type Value = Option<String>;
    fn placeholder(&self) -> &'static str {
        "MOMENT"
    }
    fn parse_trimmed(&self, text: &str) -> Result<Option<String>, ValueError> {
        if text.is_empty() {
            return Ok(None);
        }
        match text.parse::<crate::replay::Moment>() {
            Ok(_) => Ok(Some(text.to_owned())),
            Err(error) => Err(ValueError::Moment { text: text.to_owned(), reason: error.to_string() }),
        }
    }
    fn show(&self, value: &Option<String>) -> Option<String> {
        value.clone()
    }
}

/// A cluster's id, if it is set.
pub(crate) struct ClusterId;

impl Kind for ClusterId {
    type Value = Option<u128>;
    fn placeholder(&self) -> &'static str {
        "ID"
    }
    fn parse_trimmed(&self, text: &str) -> Result<Option<u128>, ValueError> {
        let id = Some(text).filter(|text| !text.is_empty()).map(crate::restore::cluster_id).transpose();
        id.map_err(|_| invalid("cluster id", text, "32 hexadecimal digits"))
    }
    fn show(&self, value: &Option<u128>) -> Option<String> {
        value.map(|id| format!("{id:032x}"))
    }
}

/// The URL of an S3 service, if it is set.
pub(crate) struct Endpoint;

impl Kind for Endpoint {
    type Value = Option<String>;
    fn placeholder(&self) -> &'static str {
        "URL"
    }
    fn parse_trimmed(&self, text: &str) -> Result<Option<String>, ValueError> {
        location_part(text, &format!("s3://bucket?endpoint={text}"))
    }
    fn show(&self, value: &Option<String>) -> Option<String> {
        value.clone()
    }
}

/// The region of a bucket, if it is set.
pub(crate) struct Region;

impl Kind for Region {
    type Value = Option<String>;
    fn placeholder(&self) -> &'static str {
        "NAME"
    }
    fn parse_trimmed(&self, text: &str) -> Result<Option<String>, ValueError> {
        location_part(text, &format!("s3://bucket?region={text}"))
    }
    fn show(&self, value: &Option<String>) -> Option<String> {
        value.clone()
    }
}

/// The permission bits of a file, in octal.
pub(crate) struct FileMode;

impl Kind for FileMode {
    type Value = u32;
    fn placeholder(&self) -> &'static str {
        "OCTAL"
    }
    fn parse_trimmed(&self, text: &str) -> Result<u32, ValueError> {
        let mode = u32::from_str_radix(text.trim(), 8).ok().filter(|mode| *mode <= 0o777);
        mode.ok_or_else(|| invalid("permissions", text, "octal digits from 0 to 777, such as 770"))
    }
    fn show(&self, value: &u32) -> Option<String> {
        Some(format!("{value:o}"))
    }
}

/// A node's number, if it is set.
pub(crate) struct NodeNumber;

impl Kind for NodeNumber {
    type Value = Option<u32>;
    fn placeholder(&self) -> &'static str {
        "N"
    }
    fn parse_trimmed(&self, text: &str) -> Result<Option<u32>, ValueError> {
        if text.is_empty() { Ok(None) } else { node_number(text).map(Some) }
    }
    fn show(&self, value: &Option<u32>) -> Option<String> {
        value.map(|v| v.to_string())
    }
}

fn node_number(text: &str) -> Result<u32, ValueError> {
    match text.trim().parse() {
        Ok(number) if number > 0 => Ok(number),
        _ => Err(invalid("node number", text, "a positive integer")),
    }
}

/// Peer addresses by node number: `1=host:port,2=host:port`.
pub(crate) struct Peers;

impl Kind for Peers {
    type Value = BTreeMap<u32, String>;
    fn placeholder(&self) -> &'static str {
        "N=HOST:PORT,..."
    }
    fn parse_trimmed(&self, text: &str) -> Result<BTreeMap<u32, String>, ValueError> {
        let mut peers = BTreeMap::new();
        for part in parts(text) {
            let (number, address) =
                part.split_once('=').ok_or_else(|| invalid("peer", part, "N=HOST:PORT"))?;
            let number = node_number(number)?;
            let address = address.trim();
            HostPort::parse(address)?;
            if peers.insert(number, address.to_owned()).is_some() {
                return Err(ValueError::DuplicatePeer(number));
            }
        }
        Ok(peers)
    }
    fn show(&self, value: &BTreeMap<u32, String>) -> Option<String> {
        let parts: Vec<String> =
            value.iter().map(|(number, address)| format!("{number}={address}")).collect();
        Some(parts.join(",")).filter(|text| !text.is_empty())
    }
}

/// Addresses: `host:port,host:port`.
pub(crate) struct Addresses;

impl Kind for Addresses {
    type Value = Vec<String>;
    fn placeholder(&self) -> &'static str {
        "HOST:PORT,..."
    }
    fn parse_trimmed(&self, text: &str) -> Result<Vec<String>, ValueError> {
        parts(text)
            .map(|part| HostPort::parse(part).map(|_| part.to_owned()).map_err(ValueError::from))
            .collect()
    }
    fn show(&self, value: &Vec<String>) -> Option<String> {
        Some(value.join(",")).filter(|text| !text.is_empty())
    }
}

/// Names: `a,b`.
pub(crate) struct Names;

impl Kind for Names {
    type Value = Vec<String>;
    fn placeholder(&self) -> &'static str {
        "NAME,..."
    }
    fn parse_trimmed(&self, text: &str) -> Result<Vec<String>, ValueError> {
        Ok(parts(text).map(str::to_owned).collect())
    }
    fn show(&self, value: &Vec<String>) -> Option<String> {
        Some(value.join(",")).filter(|text| !text.is_empty())
    }
}

fn parts(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty())
}

/// TLS versions, named as in Redis.
pub(crate) struct TlsVersions;

impl Kind for TlsVersions {
    type Value = String;
    fn placeholder(&self) -> &'static str {
        "VERSIONS"
    }
    fn parse_trimmed(&self, text: &str) -> Result<String, ValueError> {
        // The server validates the names.
        Ok(text.trim().to_owned())
    }
    fn show(&self, value: &String) -> Option<String> {
        Some(value.clone())
    }
}

/// A log level, or `tracing` directives.
pub(crate) struct Filter;

impl Kind for Filter {
    type Value = String;
    fn placeholder(&self) -> &'static str {
        "LEVEL"
    }
    fn parse_trimmed(&self, text: &str) -> Result<String, ValueError> {
        super::log_filter::parse(text)
    }
    fn show(&self, value: &String) -> Option<String> {
        Some(value.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_levels_may_be_those_of_redis() {
        for (text, expected) in [
            ("notice", "info"),
            ("Warning", "warn"),
            ("verbose", "debug"),
            ("nothing", "off"),
            ("notice,quorate_raft=warn", "info,quorate_raft=warn"),
            ("INFO", "INFO"),
            ("info,openraft=error", "info,openraft=error"),
            ("quorate_raft", "quorate_raft"),
            ("script", "script"),
            ("", ""),
        ] {
            assert_eq!(Filter.parse(text).as_deref(), Ok(expected));
        }
        for wrong in ["chatty", "a=b=c"] {
            assert!(Filter.parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn whitespace_around_a_value_is_ignored_unless_such_a_path_exists() {
        assert_eq!(Announced.parse(" a:1\r"), Ok(Some("a:1".to_owned())));
        let parent = tempfile::tempdir().expect("a temporary directory");
        let text = format!("{}/data\r", parent.path().display());
        assert_eq!(Directory.parse(&text), Ok(parent.path().join("data")));
        std::fs::create_dir(&text).expect("created");
        assert_eq!(Directory.parse(&text), Ok(PathBuf::from(&text)));
    }

    #[test]
    fn lists_of_nodes() {
        let peers = Peers.parse("1=a:1, 2=[::1]:2,").expect("peers");
        assert_eq!(peers, [(1, "a:1".to_owned()), (2, "[::1]:2".to_owned())].into());
        assert_eq!(Peers.show(&peers).as_deref(), Some("1=a:1,2=[::1]:2"));
        assert_eq!(Peers.parse(""), Ok(BTreeMap::new()));
        for wrong in ["a:1", "0=a:1", "x=a:1", "1=a", "1=a:1,1=b:1"] {
            assert!(Peers.parse(wrong).is_err(), "{wrong}");
        }
        assert_eq!(Addresses.parse("a:1,b:2"), Ok(vec!["a:1".to_owned(), "b:2".to_owned()]));
    }
}
