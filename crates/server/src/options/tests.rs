//! Tests of option validation and of advertised addresses.

use std::collections::BTreeMap;

use super::*;

fn good() -> ServeOptions {
    ServeOptions {
        node: Some(1),
        peers: [(1, "a:1".to_owned()), (2, "b:1".to_owned()), (3, "c:1".to_owned())].into(),
        secret_file: Some("secret".into()),
        ..ServeOptions::default()
    }
}

#[test]
fn contradictions_name_their_setting() {
    assert_eq!(good().check(), Ok(()));
    type Case = (&'static str, fn(&mut ServeOptions));
    let cases: &[Case] = &[
        ("resp-bind", |o| o.resp_bind = "6379".into()),
        ("resp-bind", |o| o.resp_bind = "::1:6379".into()),
        ("admin-bind", |o| o.admin_bind = "host:99999".into()),
        ("peer-bind", |o| o.peer_bind.clear()),
        ("use the same address", |o| o.admin_bind = o.resp_bind.clone()),
        ("resp-bind and admin-bind use the same address b:2", |o| {
            (o.resp_bind, o.admin_bind) = ("a:1 b:2".into(), "c:3,-b:2".into());
        }),
        ("resp-bind: a:1 is listed twice", |o| o.resp_bind = "a:1 b:2 -a:1".into()),
        ("sentinel-bind: \",\" contains no address", |o| o.sentinel_bind = ",".into()),
        ("secret-file", |o| (o.secret_file, o.peer_bind) = (None, "127.0.0.1:1 10.0.0.1:1".into())),
        ("announce-resp", |o| o.announce_resp = Some("0.0.0.0:6379".into())),
        ("mutually exclusive", |o| o.join = vec!["a:1".into()]),
        ("numbers start at 1", |o| o.node = Some(0)),
        ("node: required with peers", |o| o.node = None),
        ("(node 4) is not in the list", |o| o.node = Some(4)),
        ("nodes 1 and 2 have the same address", |o| drop(o.peers.insert(2, "a:1".into()))),
        ("peers: node 2", |o| drop(o.peers.insert(2, "b".into()))),
        ("secret-file", |o| o.secret_file = None),
        ("admin-token-file", |o| o.admin_bind = "0.0.0.0:8379".into()),
        ("election", |o| o.heartbeat_ms = 200),
        ("segment-bytes", |o| o.segment_bytes = 1),
        ("announce-host", |o| (o.peers, o.join) = (BTreeMap::new(), vec!["a:1".into()])),
    ];
    for (name, spoil) in cases {
        let mut options = good();
        spoil(&mut options);
        let error = options.check().expect_err(name).to_string();
        assert!(error.contains(name), "{name}: {error}");
    }
}

#[test]
fn a_client_certificate_cannot_authenticate_a_node() {
    let shared = || ServeOptions {
        secret_file: None,
        tls_port: "6380".into(),
        tls_cert_file: Some("node.crt".into()),
        tls_key_file: Some("node.key".into()),
        tls_ca_cert_file: Some("ca.crt".into()),
        peer_tls: PeerTls::Yes,
        ..good()
    };
    type Case = (&'static str, fn(&mut ServeOptions));
    let rejected: &[Case] = &[
        ("one CA", |_| ()),
        ("the same by name", |o| o.peer_tls_ca_cert_file = Some("ca.crt".into())),
        ("who wants to", |o| o.tls_auth_clients = TlsAuthClients::Optional),
        ("at the Sentinel port", |o| {
            (o.tls_port, o.sentinel_tls_port) = (String::new(), "h:26380".into());
        }),
    ];
    for (name, change) in rejected {
        let mut options = shared();
        change(&mut options);
        let error = options.check().expect_err(name).to_string();
        assert!(error.contains("peer-tls-ca-cert-file"), "{name}: {error}");
    }
    let taken: &[Case] = &[
        ("another CA", |o| o.peer_tls_ca_cert_file = Some("nodes.crt".into())),
        ("a secret", |o| o.secret_file = Some("secret".into())),
        ("clients without certificates", |o| o.tls_auth_clients = TlsAuthClients::No),
        ("no clients with TLS", |o| o.tls_port.clear()),
    ];
    for (name, change) in taken {
        let mut options = shared();
        change(&mut options);
        assert_eq!(options.check(), Ok(()), "{name}");
    }
}

#[test]
fn loopback_needs_neither_secret_nor_token() {
    let options = ServeOptions {
        resp_bind: "127.0.0.1:7001".into(),
        admin_bind: "[::1]:8001".into(),
        peer_bind: "localhost:10001".into(),
        peers: [(1, "localhost:10001".to_owned())].into(),
        secret_file: None,
        ..good()
    };
    assert_eq!(options.check(), Ok(()));
}

#[test]
fn advertised_addresses_are_derived() {
    type Case = (&'static str, fn(&mut ServeOptions), [&'static str; 3]);
    let cases: &[Case] = &[
        ("the entry in peers", |_| (), ["a:1", "a:6379", "127.0.0.1:8379"]),
        ("announce-host", |o| o.announce_host = Some("h".into()), ["h:16379", "h:6379", "127.0.0.1:8379"]),
        (
            "an IPv6 host",
            |o| o.announce_host = Some("fd00::1".into()),
            ["[fd00::1]:16379", "[fd00::1]:6379", "127.0.0.1:8379"],
        ),
        (
            "a bind address",
            |o| (o.node, o.peers, o.peer_bind) = (None, BTreeMap::new(), "10.0.0.1:2".into()),
            ["10.0.0.1:2", "10.0.0.1:6379", "127.0.0.1:8379"],
        ),
        (
            "the first of several that others can reach",
            |o| o.resp_bind = "127.0.0.1:1 10.0.0.5:2 10.0.0.6:3".into(),
            ["a:1", "10.0.0.5:2", "127.0.0.1:8379"],
        ),
        ("announce-resp", |o| o.announce_resp = Some("nat:5".into()), ["a:1", "nat:5", "127.0.0.1:8379"]),
        ("no admin port", |o| o.admin_bind.clear(), ["a:1", "a:6379", ""]),
    ];
    for (name, change, [peer, resp, admin]) in cases {
        let mut options = good();
        change(&mut options);
        let announced = options.announced().expect(name);
        assert_eq!((&*announced.peer, &*announced.resp, &*announced.admin), (*peer, *resp, *admin), "{name}");
    }
}

#[test]
fn addresses_are_split() {
    let cases = [("h:1", Some(("h", 1))), ("[::1]:2", Some(("::1", 2))), ("1.2.3.4:0", Some(("1.2.3.4", 0)))];
    for (text, expected) in cases {
        assert_eq!(HostPort::parse(text).ok().map(|p| (p.host, p.port)), expected);
        assert_eq!(HostPort::parse(text).expect("an address").to_string(), text);
    }
    for wrong in ["", ":", ":1", "h", "h:", "h:x", "h:65536", "::1:2", "a b:1", "http://h:1"] {
        assert!(HostPort::parse(wrong).is_err(), "{wrong}");
    }
}
