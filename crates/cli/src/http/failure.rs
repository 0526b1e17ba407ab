//! Diagnoses failed admin API requests, such as those sent to the wrong port or with the wrong scheme.
//!
//! Invariant: a request that may have taken effect yields [`CallError::NoResponse`]. One that reached a server of
//! another protocol had no effect.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use anyhow::anyhow;
use quorate_server::resp::TLS_ONLY;
use ureq::http::Uri;
use ureq::{Error, Timeout};

use super::CallError;

pub(super) const PORT_HINT: &str = "the admin API listens on port 8379 by default (see admin-bind), or on the \
     Redis port plus 1000 with `quorate dev`";
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Http,
    Redis,
    Tls,
    /// No response, or an unrecognized one.
    Other,
}

/// Converts a transport error into a [`CallError`] with advice. `address` replaces the URL's host, if the request did so.
pub(super) fn diagnose(url: &str, address: Option<SocketAddr>, error: Error, timeout: Duration) -> CallError {
    let server = &address.map_or_else(|| url.to_owned(), |address| format!("http://{address}"));
    let unreachable = |why: &str| CallError::Unreachable(anyhow!("cannot reach {url}: {why}"));
    match error {
        Error::HostNotFound => unreachable("unknown host"),
        Error::BadUri(_) | Error::Http(_) => {
            CallError::Unreachable(anyhow!("invalid URL {url}: expected HOST:PORT or http://HOST:PORT"))
        }
        Error::Timeout(Timeout::Resolve | Timeout::Connect) | Error::ConnectionFailed => {
            unreachable("the connection failed or timed out")
        }
        Error::Timeout(_) => {
            CallError::NoResponse(anyhow!("{url} did not respond within {} s", timeout.as_secs_f32()))
        }
        Error::Io(error) if error.kind() == io::ErrorKind::ConnectionRefused => unreachable(&format!(
            "connection refused; specify a running node with --url HOST:PORT ({PORT_HINT})"
        )),
        Error::Io(error) if was_never_sent(&error) => unreachable(&error.to_string()),
        Error::Io(error) if was_connected(&error) => broken_connection(url, server, &error),
        Error::Io(error) => match host_and_port(server).map(|place| place.to_socket_addrs()) {
            Some(Err(unknown)) => unreachable(&unknown.to_string()),
            _ => broken_connection(url, server, &error),
        },
        Error::Rustls(error) => broken_connection(url, server, &io::Error::other(error)),
        Error::Protocol(_) => match probe(server) {
            found @ (Protocol::Redis | Protocol::Tls) => wrong_port(url, found),
            Protocol::Http => CallError::NoResponse(anyhow!("{url} sent an incomplete response")),
            Protocol::Other => {
                CallError::NoResponse(anyhow!("{url} is not a Quorate admin API: {PORT_HINT}"))
            }
        },
        other => CallError::NoResponse(anyhow!(other).context(format!("request to {url} failed"))),
    }
}

/// Diagnoses a broken connection or a failed TLS handshake.
fn broken_connection(url: &str, server: &str, error: &io::Error) -> CallError {
    let why = quorate_tls::explain(error);
    if url.starts_with("https://") {
        return match probe(server) {
            Protocol::Http => CallError::Unreachable(anyhow!(
                "{url} does not use TLS: use http:// instead of https://, and omit --tls"
            )),
            Protocol::Redis => wrong_port(url, Protocol::Redis),
            _ if quorate_tls::is_expired(error) => {
                CallError::Unreachable(anyhow!("cannot reach {url}: {why}"))
            }
            _ if quorate_tls::is_rejection(error) => CallError::Unreachable(anyhow!(
                "cannot reach {url}: {why}; use --cacert FILE for the CA to trust, and --cert and --key \
                 for a client certificate"
            )),
            _ => CallError::NoResponse(anyhow!("no response from {url}: {why}; {PORT_HINT}")),
        };
    }
    match probe(server) {
        found @ (Protocol::Redis | Protocol::Tls) => wrong_port(url, found),
        _ => CallError::NoResponse(anyhow!("{url} closed the connection without a response; {PORT_HINT}")),
    }
}

/// Returns a hint for a 404 if `url` has a path, which is correct only behind a proxy.
pub(super) fn path_hint(url: &str) -> Option<String> {
    let uri: Uri = url.parse().ok()?;
    let bare = url.strip_suffix(uri.path()).filter(|_| uri.path() != "/")?;
    Some(format!(
        "{url} includes a path; to reach a node directly, use --url {}",
        quorate_settings::shell_word(bare)
    ))
}

/// The server speaks another protocol, so the request had no effect.
fn wrong_port(url: &str, found: Protocol) -> CallError {
    CallError::Unreachable(match found {
        Protocol::Tls => anyhow!("{url} requires TLS: use https:// instead of http://, or add --tls"),
        _ => anyhow!("{url} is a Redis client port, not the admin API: {PORT_HINT}"),
    })
}

/// Whether the error occurred before the connection was established.
fn was_never_sent(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable | io::ErrorKind::AddrNotAvailable
    )
}

/// Whether the error occurred on an established connection, so that the request may have taken effect. The test is
/// needed because a failed name lookup has no distinct `ErrorKind`.
fn was_connected(error: &io::Error) -> bool {
    use io::ErrorKind as Kind;
    matches!(
        error.kind(),
        Kind::UnexpectedEof
            | Kind::ConnectionReset
            | Kind::ConnectionAborted
            | Kind::BrokenPipe
            | Kind::InvalidData
            | Kind::TimedOut
            | Kind::WouldBlock
    )
}

fn host_and_port(url: &str) -> Option<(String, u16)> {
    let uri: Uri = url.parse().ok()?;
    let port = uri.port_u16().unwrap_or(if url.starts_with("https") { 443 } else { 80 });
    Some((uri.host()?.trim_matches(['[', ']']).to_owned(), port))
}

/// Detects the protocol at `url` by sending a harmless `PING`.
fn probe(url: &str) -> Protocol {
    let detect = || {
        let mut addresses = host_and_port(url)?.to_socket_addrs().ok()?;
        let mut stream =
            addresses.find_map(|address| TcpStream::connect_timeout(&address, PROBE_TIMEOUT).ok())?;
        stream.set_read_timeout(Some(PROBE_TIMEOUT)).ok()?;
        stream.write_all(b"PING\r\n\r\n").ok()?;
        let mut response = Vec::new();
        // If the read times out, the bytes received so far are enough.
        let _ = stream.take(TLS_ONLY.len() as u64).read_to_end(&mut response);
        Some(match response.first()? {
            _ if response == TLS_ONLY => Protocol::Tls,
            b'H' => Protocol::Http,
            b'+' | b'-' => Protocol::Redis,
            // A TLS alert: the server took the probe for an invalid handshake.
            0x15 => Protocol::Tls,
            _ => Protocol::Other,
        })
    };
    detect().unwrap_or(Protocol::Other)
}
