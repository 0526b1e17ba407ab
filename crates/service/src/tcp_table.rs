//! The kernel's tables of the TCP sockets in this network namespace.

use std::fs;

use procfs_core::net::{TcpNetEntries, TcpNetEntry};
use procfs_core::{ExplicitSystemInfo, FromReadSI};

/// An IPv6 socket can connect to an IPv4 address, so the two ends may be in different tables.
const TABLES: [&str; 2] = ["/proc/self/net/tcp", "/proc/self/net/tcp6"];

/// The tables depend only on the byte order.
const SYSTEM: ExplicitSystemInfo = ExplicitSystemInfo {
    is_little_endian: cfg!(target_endian = "little"),
    boot_time_secs: 0,
    ticks_per_second: 0,
    page_size: 0,
};

/// Returns the sockets of each table that can be read.
pub fn tcp_sockets() -> impl Iterator<Item = TcpNetEntry> {
    sockets_with(&[])
}

/// Returns at least the sockets whose two ends have all these ports. The second table is read only if the caller gets that
/// far.
pub(crate) fn sockets_with(ports: &[u16]) -> impl Iterator<Item = TcpNetEntry> + use<> {
    let ports = Vec::from_iter(ports.iter().map(|port| format!(":{port:04X} ")));
    TABLES.into_iter().flat_map(fs::read_to_string).flat_map(move |table| {
        // Parsing all rows of a busy host would take far longer than reading them.
        let mut lines = table.split_inclusive('\n');
        let header = lines.next();
        let rows = lines.filter(|row| ports.iter().all(|port| row.contains(port)));
        let text: String = header.into_iter().chain(rows).collect();
        TcpNetEntries::from_read(text.as_bytes(), &SYSTEM).map(|table| table.0).unwrap_or_default()
    })
}

pub(crate) fn is_readable() -> bool {
    fs::File::open(TABLES[0]).is_ok()
}
