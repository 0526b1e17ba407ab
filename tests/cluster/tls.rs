//! TLS between nodes and with clients: rotated, expired, untrusted and mismatched certificates, and a rolling migration
//! from plaintext.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use quorate_testkit::{Authority, Client, Cluster, Valid, wait_until};
use quorate_tls::{BlockingStream, ClientOptions};

use crate::{config_get, other_nodes, path_text, prepare_cluster, run, sample, wait_for};

/// Returns the paths of a node's certificate and key.
fn files(dir: &Path, i: usize) -> [String; 2] {
    ["crt", "key"].map(|kind| dir.join(format!("node{i}.{kind}")).display().to_string())
}

/// Prepares three nodes, each with a certificate from `ca`.
pub(crate) fn prepare(ca: &Authority, more: &[&str]) -> Cluster {
    let mut cluster = prepare_cluster(3, more);
    let dir = cluster.dir().to_owned();
    let trusted = ca.write(&dir, "ca").display().to_string();
    for i in 0..3 {
        ca.issue(&dir, &format!("node{i}"), &["127.0.0.1"], Valid::Now);
        let [cert, key] = files(&dir, i);
        let given = ["--tls-cert-file", &cert, "--tls-key-file", &key, "--tls-ca-cert-file", &trusted];
        cluster.add_args(i, &given);
    }
    cluster
}

fn write(client: &mut Client, key: &str, value: &str) {
    assert_eq!(client.text(&["SET", key, value]).as_deref(), Some("OK"), "{key}");
}

/// Returns the error that node `reporter` has for its connection to node `about`.
fn peer_error(cluster: &Cluster, reporter: usize, about: usize) -> Option<String> {
    let status = cluster.nodes[reporter].get("/v1/cluster").ok()?;
    let number = cluster.nodes[about].number.to_string();
    status["nodes"][&number]["trouble"].as_str().map(str::to_owned).filter(|text| !text.is_empty())
}

#[test]
fn an_expired_certificate_is_reported_with_its_remedy() {
    let ca = Authority::new("ours");
    let mut cluster = prepare(&ca, &["--peer-tls", "yes", "--admin-tls", "yes"]);
    for i in 0..2 {
        ca.issue(cluster.dir(), &format!("node{i}"), &["127.0.0.1"], Valid::Past);
        cluster.spawn(i);
    }
    cluster.wait_logged(0, "days ago; renew it (for a node: run `quorate init --renew`");
    cluster.wait_logged(0, "days ago); renew it (for a node: run `quorate init --renew`");
    let (url, trusted) = (format!("https://{}", cluster.nodes[0].admin), cluster.dir().join("ca.crt"));
    for command in [&["cluster", "status"][..], &["doctor"], &["health"]] {
        let printed =
            run(&cluster, &[command, &["--url", &url, "--cacert", path_text(&trusted)]].concat()).printed();
        assert!(
            printed.contains("has expired") && printed.contains("quorate init --renew"),
            "{command:?}: {printed}"
        );
        assert!(!printed.contains("--cacert"), "{command:?}: {printed}");
    }
}

/// A bad certificate is reported differently from a node that is down. The others keep serving, and the node returns
/// without any restart once its certificate is good.
#[test]
fn a_node_with_a_bad_certificate_stays_out_until_it_has_a_good_one() {
    let (ours, foreign) = (Authority::new("ours"), Authority::new("foreign"));
    let mut cluster = prepare(&ours, &["--peer-tls", "yes"]);
    cluster.start_all();
    let bad = cluster.follower();
    let good = other_nodes(bad);
    let mut client = cluster.client(good[0]);
    let dir = cluster.dir().to_owned();
    let name = format!("node{bad}");
    type Case<'a> = (&'a Authority, &'a str, Valid, &'a str, &'a str);
    let cases: [Case<'_>; 3] = [
        (&ours, "127.0.0.1", Valid::Past, "has expired", "rejected our certificate as expired"),
        (&foreign, "127.0.0.1", Valid::Now, "not signed by a trusted CA", "does not trust the CA"),
        (
            &ours,
            "10.9.8.7",
            Valid::Now,
            "not valid for 127.0.0.1; it is valid for",
            "not valid for 127.0.0.1; it is valid for",
        ),
    ];
    for (round, (ca, host, valid, others_say, it_says)) in cases.into_iter().enumerate() {
        cluster.stop(bad);
        ca.issue(&dir, &name, &[host], valid);
        cluster.spawn(bad);
        for i in &good {
            wait_for(&format!("node at {i} knows: {others_say}"), || {
                peer_error(&cluster, *i, bad).filter(|text| text.contains(others_say))
            });
            cluster.wait_logged(*i, others_say);
        }
        // A rejected node learns the reason from the others, except for a wrong name.
        if round < 2 {
            cluster.wait_logged(bad, it_says);
        }
        write(&mut client, "round", &round.to_string());
        ours.issue(&dir, &name, &["127.0.0.1"], Valid::Now);
        cluster.reload(bad);
        cluster.wait_ready();
        assert_eq!(cluster.client(bad).text(&["GET", "round"]), Some(round.to_string()));
        wait_until("nobody has trouble with it", || {
            good.iter().all(|i| peer_error(&cluster, *i, bad).is_none())
        });
    }
}

/// A rolling migration from plaintext to TLS only, while a client keeps writing.
#[test]
fn a_running_cluster_migrates_to_tls() {
    let ca = Authority::new("ours");
    let mut cluster = prepare(&ca, &[]);
    let secret = cluster.dir().join("secret");
    std::fs::write(&secret, "a secret that all nodes share\n".replace(' ', "-")).expect("it writes");
    for i in 0..3 {
        cluster.add_args(i, &["--secret-file", &secret.display().to_string()]);
    }
    cluster.start_all();
    let mut round = 0;
    for mode in ["both", "yes"] {
        for i in 0..3 {
            let mut client = cluster.client((i + 1) % 3);
            cluster.stop(i);
            cluster.add_args(i, &["--peer-tls", mode]);
            write(&mut client, "moved", "away");
            cluster.start_node(i);
            round += 1;
            write(&mut client, "moved", &round.to_string());
            assert_eq!(cluster.client(i).text(&["GET", "moved"]), Some(round.to_string()), "{mode} {i}");
        }
    }
    // A node without TLS is now rejected, and the log says why.
    cluster.stop(2);
    cluster.add_args(2, &["--peer-tls", "no"]);
    cluster.spawn(2);
    wait_until("node 3 is rejected", || {
        let says = |i: usize, text: &str| cluster.has_logged(i, text);
        says(0, "the peer connected in plaintext, but this node requires TLS")
            && says(0, "the peer closed the connection during the handshake")
    });
    write(&mut cluster.client(0), "moved", "on");
}

pub(crate) fn port(cluster: &Cluster, i: usize) -> u16 {
    config_get(&mut cluster.client(i), "tls-port").parse().expect("a port")
}

pub(crate) fn tls_client(cluster: &Cluster, i: usize, host: &str) -> std::io::Result<BlockingStream> {
    connect(cluster, SocketAddr::from(([127, 0, 0, 1], port(cluster, i))), host)
}

/// Connects with TLS, and trusts the file `ca.crt` in the cluster's directory.
pub(crate) fn connect(cluster: &Cluster, address: SocketAddr, host: &str) -> std::io::Result<BlockingStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    let ca = Some(cluster.dir().join("ca.crt"));
    let client = quorate_tls::Client::load(&ClientOptions { ca, certificate: None }).expect("good files");
    client.connect_blocking(host, stream)
}

fn ping(stream: &mut BlockingStream) {
    stream.write_all(b"PING\r\n").and_then(|()| stream.flush()).expect("it is sent");
    let mut reply = [0; 7];
    stream.read_exact(&mut reply).expect("a reply");
    assert_eq!(&reply, b"+PONG\r\n");
}

/// Metrics and logs report certificate expiry and failed client handshakes.
#[test]
fn certificate_expiry_and_failed_handshakes_are_reported() {
    let ca = Authority::new("ours");
    let more = ["--tls-port", "127.0.0.1:0", "--tls-auth-clients", "no", "--peer-tls", "yes"];
    let mut cluster = prepare(&ca, &more);
    cluster.start_all();
    let left = |of: &str, whose: &str| {
        let name =
            format!("quorate_tls_certificate_expires_in_seconds{{of=\"{of}\",certificate=\"{whose}\"}}");
        sample(&cluster, 0, &name)
    };
    let refused = |port: &str| {
        let name = format!("quorate_tls_handshakes_refused_total{{port=\"{port}\"}}");
        sample(&cluster, 0, &name)
    };
    let years = |seconds: Option<f64>| seconds.expect("a sample") as i64 / (365 * 86_400);
    assert!((50..100).contains(&years(left("clients", "own"))), "it ends in 2120");
    assert!((50..100).contains(&years(left("peers", "own"))), "it is the same");
    assert!(years(left("peers", "ca")) > 100, "a CA that lasts");
    assert_eq!(left("clients", "ca"), None, "clients show none, so no CA is in use");

    assert_eq!((refused("clients"), refused("peers")), (Some(0.0), Some(0.0)));
    assert!(tls_client(&cluster, 0, "elsewhere.example").is_err(), "the client refuses the certificate");
    wait_until("the refused client is counted", || refused("clients") == Some(1.0));
    cluster.wait_logged(0, "TLS: client handshake failed");

    ca.issue(cluster.dir(), "node0", &["127.0.0.1"], Valid::Past);
    cluster.reload(0);
    wait_until("the log warns of the end", || cluster.has_logged(0, "TLS: the node's certificate expired"));
    assert!(left("clients", "own").is_some_and(|left| left < 0.0));
}

/// SIGHUP loads new certificates and keeps connections open. An invalid file is logged and changes nothing.
#[test]
fn certificates_of_clients_ports_are_renewed_without_a_restart() {
    let ca = Authority::new("ours");
    let mut cluster = prepare(&ca, &["--tls-port", "127.0.0.1:0", "--tls-auth-clients", "no"]);
    cluster.start_all();
    let dir = cluster.dir().to_owned();
    let mut old = tls_client(&cluster, 0, "127.0.0.1").expect("a handshake");
    ping(&mut old);
    ca.issue(&dir, "node0", &["renewed.example"], Valid::Now);
    cluster.reload(0);
    let mut new = wait_for("the new certificate is used", || tls_client(&cluster, 0, "renewed.example").ok());
    ping(&mut new);
    ping(&mut old);

    std::fs::write(dir.join("node0.key"), "no key").expect("it writes");
    cluster.reload(0);
    let message = "cannot reload the certificate files; keeping the previous ones";
    wait_until("the log reports the bad file", || cluster.has_logged(0, message));
    ping(&mut tls_client(&cluster, 0, "renewed.example").expect("the old one is still used"));
    ping(&mut old);
}
