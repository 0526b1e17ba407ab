//! Checks that the node's ports are free, and that its peers can be reached.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use procfs_core::net::TcpState;
use quorate_engine::metrics::Histogram;
use quorate_engine::{Unbound, listen_at};
use tokio::net::{TcpSocket, lookup_host};
use tokio::time::{Instant, timeout};

use super::finding;
use crate::doctor::facts::Latency;
use crate::doctor::observer::{failed_lookup, slow_lookup};
use crate::doctor::report::{Finding, Severity};
use crate::doctor::rules::{self, text};
use crate::doctor::table::{Kind, LOOKUP_TIMEOUT};
use crate::{ServeOptions, multi_listener};

/// How long the check waits for a name, and for a connection.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Connection attempts per peer. Each takes one round trip, whether it is accepted or refused.
const ATTEMPTS: usize = 3;

/// `own_ports` are those of a running node, which frees them when it restarts.
pub(super) async fn ports(options: &ServeOptions, own_ports: &[u16]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, list) in options.binds() {
        let bind = |address: SocketAddr, only_v6| {
            let is_own = own_ports.contains(&address.port());
            // A socket with `SO_REUSEADDR` that does not listen keeps no other process from binding the address.
            let bound = if is_own { Ok(()) } else { multi_listener::bind(address, only_v6).map(drop) };
            std::future::ready(bound).boxed()
        };
        if let Err(Unbound { address, source }) = listen_at(&list, bind).await {
            findings.push(unavailable(name, &address, &source));
        }
    }
    if let Some(path) = &options.unixsocket
        && let Err(error) = check_socket_path(path)
    {
        findings.push(unavailable("unixsocket", &path.display().to_string(), &error));
    }
    findings
}

/// Returns the TCP ports that a process listens on, if the system reveals them.
pub(super) fn ports_of(pid: u32) -> Option<Vec<u16>> {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).ok()?;
    let files: Vec<_> = descriptors.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok()).collect();
    let is_own =
        |inode: u64| files.iter().any(|file| file.as_os_str() == format!("socket:[{inode}]").as_str());
    let listening =
        quorate_service::tcp_sockets().filter(|row| row.state == TcpState::Listen && is_own(row.inode));
    let ports = Vec::from_iter(listening.map(|row| row.local_address.port()));
    // Every node has a peer port, so a process without any is in another namespace.
    (!ports.is_empty()).then_some(ports)
}

fn check_socket_path(path: &Path) -> io::Result<()> {
    socket2::SockAddr::unix(path)?;
    if path.symlink_metadata().is_ok_and(|found| !found.file_type().is_socket()) {
        return Err(io::Error::new(ErrorKind::AlreadyExists, "the path exists and is not a socket"));
    }
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    match rustix::fs::access(dir, rustix::fs::Access::WRITE_OK) {
        // A supervisor creates its runtime directory only when the service starts.
        Err(rustix::io::Errno::NOENT) if dir.starts_with("/run") || dir.starts_with("/var/run") => Ok(()),
        result => Ok(result?),
    }
}

fn unavailable(name: &str, address: &str, error: &io::Error) -> Finding {
    let remedy = match error.kind() {
        _ if name == "unixsocket" => {
            "Choose an unused path in a directory that the node's user can write to.".to_owned()
        }
        ErrorKind::AddrInUse => format!("Stop the process that uses this address, or change `{name}`."),
        ErrorKind::PermissionDenied => "Ports below 1024 require root or CAP_NET_BIND_SERVICE.".to_owned(),
        _ => format!("Set `{name}` to an address of this host, or to 0.0.0.0."),
    };
    finding(Kind::PortUnavailable, Severity::Critical, format!("The node cannot listen on `{name}`."))
        .evidence(format!("{address}: {error}"))
        .remedy(remedy)
}

/// The results for one peer address.
#[derive(Default)]
struct Probe {
    /// What is wrong with the lookup of its name.
    lookup: Option<String>,
    round_trip: Latency,
    /// Why no connection was accepted.
    error: Option<io::Error>,
}

pub(super) async fn peers(options: &ServeOptions) -> Vec<Finding> {
    let listed = options.peers.iter().filter(|(number, _)| Some(**number) != options.node);
    let addresses: Vec<&String> = listed.map(|(_, address)| address).chain(&options.join).collect();
    let probes = join_all(addresses.iter().map(|address| probe(address, options.bind_outgoing))).await;
    let mut findings = Vec::new();
    for (address, probe) in addresses.into_iter().zip(&probes) {
        if let Some(error) = &probe.error {
            // The nodes of a new cluster start one after another.
            let is_expected = options.join.is_empty() && error.kind() == ErrorKind::ConnectionRefused;
            let (severity, remedy) = if is_expected {
                (
                    Severity::Info,
                    "Start that node too. The cluster forms once every node in `peers` is running.",
                )
            } else {
                (
                    Severity::Warning,
                    "Check the address, that the peer is running, and that firewalls allow its port.",
                )
            };
            let unreachable =
                finding(Kind::PeerUnreachable, severity, format!("No node is reachable at {address}."));
            findings.push(unreachable.evidence(format!("Cannot connect: {error}")).remedy(remedy));
        }
        if let Some(severity) = rules::slowness(probe.round_trip, options.election_ms) {
            let summary = format!("The network to {address} is too slow for the election timeout.");
            let mean = text::latency(probe.round_trip.mean_us);
            findings.push(rules::slow_link(severity, None, summary, &mean, options.election_ms));
        }
    }
    findings
        .extend(rules::slow_dns(None, probes.iter().filter_map(|probe| probe.lookup.as_deref()).collect()));
    findings
}

async fn probe(address: &str, from: Option<IpAddr>) -> Probe {
    let started = Instant::now();
    let unresolved = |problem| Probe { lookup: Some(problem), ..Probe::default() };
    let found: Vec<SocketAddr> = match timeout(RESOLVE_TIMEOUT, lookup_host(address)).await {
        Ok(Ok(found)) => found.collect(),
        Ok(Err(error)) => return unresolved(failed_lookup(address, &error)),
        Err(_) => return unresolved(slow_lookup(address)),
    };
    let lookup = (started.elapsed() > LOOKUP_TIMEOUT).then(|| slow_lookup(address));
    let probes = join_all(found.into_iter().map(|to| probe_address(to, from))).await;
    // A node uses whichever address of a name works.
    let best = probes.into_iter().min_by_key(|probe| (probe.error.is_some(), probe.round_trip.count == 0));
    Probe { lookup, ..best.unwrap_or_default() }
}

async fn probe_address(to: SocketAddr, from: Option<IpAddr>) -> Probe {
    let (mut times, mut error) = (Vec::new(), None);
    while times.len() < ATTEMPTS {
        let started = Instant::now();
        let connected = timeout(CONNECT_TIMEOUT, connect(to, from)).await;
        error = connected.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into())).err();
        if error.as_ref().is_some_and(|error| error.kind() != ErrorKind::ConnectionRefused) {
            break;
        }
        times.push(started.elapsed());
    }
    Probe { lookup: None, round_trip: Latency::of(&Histogram::from_iter(times)), error }
}

async fn connect(to: SocketAddr, from: Option<IpAddr>) -> io::Result<()> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if let Some(from) = from.filter(|from| from.is_ipv4() == to.is_ipv4()) {
        socket.bind(SocketAddr::new(from, 0))?;
    }
    socket.connect(to).await.map(drop)
}
