//! Numbers and lists in the text of findings.

use std::fmt::Display;

pub(in crate::doctor) use quorate_settings::human_bytes as bytes;

/// The only way in which a remedy advises deleting keys.
pub(super) const DELETE_DATA: &str = "save a copy with `quorate backup FILE` and then delete data";

pub(in crate::doctor) fn latency(micros: u64) -> String {
    match micros {
        ..10_000 => format!("{:.1} ms", micros as f64 / 1e3),
        10_000..10_000_000 => format!("{} ms", micros / 1000),
        10_000_000.. => format!("{} s", micros / 1_000_000),
    }
}

pub(in crate::doctor) fn span(seconds: u64) -> String {
    match seconds {
        ..120 => format!("{seconds} s"),
        120..7200 => format!("{} minutes", seconds / 60),
        7200..172_800 => format!("{} hours", seconds / 3600),
        172_800.. => format!("{} days", seconds / 86_400),
    }
}

pub(super) fn percent(part: u64, whole: u64) -> u64 {
    u64::try_from(u128::from(part) * 100 / u128::from(whole.max(1))).unwrap_or(u64::MAX)
}

pub(in crate::doctor) fn join(items: impl IntoIterator<Item = impl Display>, separator: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(separator)
}

/// A name that a client has chosen, as printable ASCII in quotes.
pub(in crate::doctor) fn quoted(name: &[u8]) -> String {
    const BYTES_MAX: usize = 100;
    let (shown, rest) = name.split_at(name.len().min(BYTES_MAX));
    format!("\"{}\"{}", shown.escape_ascii(), if rest.is_empty() { "" } else { "..." })
}

/// A key's name, with its database unless that is 0.
pub(in crate::doctor) fn key(db: u8, name: &[u8]) -> String {
    if db == 0 { quoted(name) } else { format!("{} in database {db}", quoted(name)) }
}

/// `node 1`, or `nodes 1, 2 and 3`.
pub(super) fn nodes(ids: &[u64]) -> String {
    match ids {
        [] => "no node".to_owned(),
        [one] => format!("node {one}"),
        [others @ .., last] => format!("nodes {} and {last}", join(others, ", ")),
    }
}

/// The subject of a finding: a member, or the host that is checked before its first start.
pub(super) fn subject(node: Option<u64>) -> String {
    node.map_or_else(|| "this host".to_owned(), |id| format!("node {id}"))
}
