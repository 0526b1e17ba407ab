//! The kernel's tables of the TCP sockets in this network namespace.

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

/// Returns the sockets of each table that can be read. The second table is read only if the caller gets that far.
pub(crate) fn sockets() -> impl Iterator<Item = TcpNetEntry> {
    TABLES.into_iter().flat_map(|path| TcpNetEntries::from_file(path, &SYSTEM)).flat_map(|table| table.0)
}
