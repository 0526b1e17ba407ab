//! Checks of a host, with temporary files and loopback ports.

use std::fs::{self, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::*;

/// Findings that depend on the machine that runs the tests.
const OF_THIS_MACHINE: [&str; 4] = ["slow-fsync", "slow-link", "disk-space-low", "data-dir-volatile"];

fn options(dir: &Path) -> ServeOptions {
    ServeOptions {
        node: Some(1),
        peers: [(1, "127.0.0.1:1".to_owned())].into(),
        data_dir: dir.join("new/data"),
        resp_bind: "127.0.0.1:0".into(),
        admin_bind: String::new(),
        peer_bind: "127.0.0.1:0".into(),
        ..ServeOptions::default()
    }
}

async fn findings(options: &ServeOptions) -> Vec<String> {
    let findings = check_host(options).await.findings.into_iter();
    let findings = findings.filter(|finding| !OF_THIS_MACHINE.contains(&finding.id.as_str()));
    findings.map(|finding| format!("{} {}", finding.severity.name(), finding.id)).collect()
}

#[tokio::test]
async fn a_good_host_has_no_finding_and_keeps_no_file() {
    let (dir, peer) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let mut options = options(dir.path());
    options.peers.insert(2, peer.local_addr().unwrap().to_string());
    assert_eq!(findings(&options).await, [""; 0]);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn each_problem_of_a_host_is_named() {
    let (dir, taken) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    // It is bound and does not listen, so it refuses connections.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let closed_address = closed.local_addr().unwrap().to_string();
    let secret = dir.path().join("secret");
    fs::write(&secret, "0123456789abcdef").unwrap();
    fs::set_permissions(&secret, Permissions::from_mode(0o644)).unwrap();

    let good = || options(dir.path());
    let two_peers = [(1, "127.0.0.1:1".to_owned()), (2, closed_address.clone())].into();
    let cases = [
        (ServeOptions { node: Some(2), ..good() }, "critical config-invalid"),
        (ServeOptions { secret_file: Some(dir.path().join("missing")), ..good() }, "critical config-invalid"),
        (ServeOptions { secret_file: Some(secret.clone()), ..good() }, "warning file-permissions"),
        (ServeOptions { data_dir: secret.join("data"), ..good() }, "critical data-dir-unusable"),
        (
            ServeOptions { resp_bind: taken.local_addr().unwrap().to_string(), ..good() },
            "critical port-unavailable",
        ),
        (ServeOptions { unixsocket: Some(secret.clone()), ..good() }, "critical port-unavailable"),
        (
            ServeOptions { resp_bind: "0.0.0.0:0".into(), protected_mode: false, ..good() },
            "warning open-port",
        ),
        (ServeOptions { peers: two_peers, ..good() }, "info peer-unreachable"),
        (ServeOptions { peers: [].into(), join: vec![closed_address], ..good() }, "warning peer-unreachable"),
    ];
    for (row, (options, expected)) in cases.into_iter().enumerate() {
        assert_eq!(findings(&options).await, [expected], "row {row}");
    }
    assert_eq!(fs::read_to_string(&secret).unwrap(), "0123456789abcdef");
}

#[tokio::test]
async fn a_certificate_that_peers_would_reject_is_critical() {
    use quorate_testkit::certificates::{Authority, Valid};
    let (dir, peer) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let (ca, other) = (Authority::new("ca"), Authority::new("other"));
    for (issuer, host, validity, is_accepted) in [
        (&ca, "127.0.0.1", Valid::Now, true),
        (&ca, "b.example", Valid::Now, false),
        (&other, "127.0.0.1", Valid::Now, false),
        (&ca, "127.0.0.1", Valid::Past, false),
    ] {
        let (cert, key) = issuer.issue(dir.path(), "node", &[host], validity);
        let mut options = ServeOptions {
            peer_tls: crate::PeerTls::Yes,
            tls_cert_file: Some(cert),
            tls_key_file: Some(key),
            tls_ca_cert_file: Some(ca.write(dir.path(), "ca")),
            ..options(dir.path())
        };
        options.peers.insert(2, peer.local_addr().unwrap().to_string());
        let is_critical = findings(&options).await.contains(&"critical config-invalid".to_owned());
        assert_eq!(is_critical, !is_accepted, "{host} {validity:?}");
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn only_a_running_nodes_own_ports_are_not_checked() {
    let (dir, taken) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let options = ServeOptions { resp_bind: taken.local_addr().unwrap().to_string(), ..options(dir.path()) };
    let own = network::ports_of(std::process::id()).unwrap();
    assert!(network::ports(&options, &own).await.is_empty());
    assert_eq!(network::ports(&options, &[1]).await.len(), 1);
}
