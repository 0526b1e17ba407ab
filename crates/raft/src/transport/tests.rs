//! Transports over loopback.

use std::assert_matches;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_settings::ClusterId;
use quorate_testkit::{Authority, Valid};
use quorate_tls::{Files, PeersOptions};
use tokio::sync::Notify;

use super::*;
use crate::NodeInfo;

/// Replies to calls with their kind and body; collects forwarded batches.
#[derive(Default)]
struct Echo {
    forwarded: Mutex<Vec<Bytes>>,
    held: Mutex<Vec<ForwardResponder>>,
    calls: AtomicUsize,
    stuck: Notify,
}

const STUCK: u8 = 99;

impl PeerService for Arc<Echo> {
    fn call(
        &self,
        from: Peer,
        channel: Channel,
        kind: u8,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, ServiceError>> {
        let me = Arc::clone(self);
        Box::pin(async move {
            me.calls.fetch_add(1, Ordering::SeqCst);
            if kind == STUCK {
                me.stuck.notified().await;
            }
            if body.is_empty() {
                return Err("nothing to echo".into());
            }
            Ok(format!("{} {channel:?} {kind} {}", from.identity.node, String::from_utf8_lossy(&body)).into())
        })
    }

    fn forward(&self, _from: Peer, body: BytesMut, reply: ForwardResponder) {
        let body = body.freeze();
        self.forwarded.lock().push(body.clone());
        if body.starts_with(b"hold") {
            self.held.lock().push(reply);
        } else if body.starts_with(b"omit") {
            reply.omit();
        } else {
            reply.send(body);
        }
    }
}

fn identity(node: u64) -> PeerIdentity {
    PeerIdentity { cluster: ClusterId(77), node: NodeId(node), incarnation: 1 }
}

async fn node(identity: PeerIdentity, options: TransportOptions) -> (Transport, Arc<Echo>) {
    let listen = SocketAddr::from(([127, 0, 0, 1], 0));
    let listener = TcpNet.bind(listen, false).await.expect("loopback has free ports");
    let transport = Transport::serve(Arc::new(TcpNet), vec![listener], options).expect("it is bound");
    transport.set_identity(identity);
    let echo = Arc::new(Echo::default());
    transport.set_service(Arc::new(Arc::clone(&echo)));
    (transport, echo)
}

async fn pair() -> (Transport, Transport, Arc<Echo>) {
    let (one, _) = node(identity(1), TransportOptions::default()).await;
    let (two, echo) = node(identity(2), TransportOptions::default()).await;
    one.set_advertised_address(NodeId(2), &two.local_addr().to_string());
    (one, two, echo)
}

/// A timeout that holds even on a busy machine.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn calls_are_served_concurrently_and_errors_keep_their_text() {
    let (one, _two, echo) = pair().await;
    let call =
        |kind, body: &'static str| one.call(NodeId(2), Channel::Control, kind, body.into(), TEST_TIMEOUT);
    let stuck = call(STUCK, "slow");
    let fast = async {
        let reply = call(70, "hello").await.expect("a reply");
        echo.stuck.notify_one();
        reply
    };
    let (stuck, fast) = tokio::join!(stuck, fast);
    assert_eq!(fast, "1 Control 70 hello");
    assert_eq!(stuck.expect("a reply"), "1 Control 99 slow");
    assert_eq!(call(70, "").await, Err(CallError::Remote("nothing to echo".into())));
    // Raft's kinds are not the service's.
    assert_eq!(call(1, "x").await, Err(CallError::Remote("this node is starting".into())));
    assert_eq!(echo.calls.load(Ordering::SeqCst), 3);
}

#[tokio::test]
async fn a_missing_response_is_a_timeout() {
    let (one, _two, _echo) = pair().await;
    let limit = Duration::from_millis(50);
    let result = one.call(NodeId(2), Channel::Admin, STUCK, "x".into(), limit).await;
    assert_matches!(result, Err(CallError::Timeout { .. }));
    assert!(one.call(NodeId(2), Channel::Admin, 70, "x".into(), TEST_TIMEOUT).await.is_ok());
    let result = one.call(NodeId(9), Channel::Admin, 70, "x".into(), TEST_TIMEOUT).await;
    assert_eq!(result, Err(CallError::NoAddress(NodeId(9))));
}

#[tokio::test]
async fn forwarded_batches_arrive_in_order_and_a_broken_stream_is_noticed() {
    let (one, two, echo) = pair().await;
    let (sender, mut replies) = one.forward(NodeId(2)).await.expect("connects");
    for number in 1..=1000_u64 {
        let sent = sender.send("batch ".into(), number.to_string().into()).await.expect("sent");
        assert_eq!(sent, number);
        if number % 100 == 0 {
            for expected in number - 99..=number {
                let (id, body) = replies.next().await.expect("a reply");
                assert_eq!((id, body), (expected, Bytes::from(format!("batch {expected}"))));
            }
        }
    }
    let order: Vec<_> = (1..=1000).map(|number| Bytes::from(format!("batch {number}"))).collect();
    assert_eq!(*echo.forwarded.lock(), order);

    // An omitted response keeps the stream open.
    sender.send("omit".into(), Bytes::new()).await.expect("sent");
    sender.send("next".into(), Bytes::new()).await.expect("sent");
    assert_eq!(replies.next().await, Some((1002, "next".into())));

    // A dropped responder closes the stream.
    sender.send("hold".into(), Bytes::new()).await.expect("sent");
    while echo.held.lock().is_empty() {
        tokio::task::yield_now().await;
    }
    echo.held.lock().clear();
    assert_eq!(replies.next().await, None);
    assert_matches!(sender.send("x".into(), Bytes::new()).await, Err(CallError::Broken(_)));

    // So does the peer's shutdown.
    let (sender, mut replies) = one.forward(NodeId(2)).await.expect("connects again");
    two.shutdown().await;
    assert_eq!(replies.next().await, None);
    assert_matches!(sender.send("x".into(), Bytes::new()).await, Err(CallError::Broken(_)));
}

#[tokio::test]
async fn a_batch_of_an_old_stream_does_not_follow_those_of_a_new_one() {
    let (one, _two, echo) = pair().await;
    let (old, mut old_replies) = one.forward(NodeId(2)).await.expect("connects");
    let (new, mut new_replies) = one.forward(NodeId(2)).await.expect("connects again");
    old.send("early".into(), Bytes::new()).await.expect("sent");
    assert_eq!(old_replies.next().await, Some((1, "early".into())));
    new.send("resent".into(), Bytes::new()).await.expect("sent");
    assert_eq!(new_replies.next().await, Some((1, "resent".into())));
    old.send("late".into(), Bytes::new()).await.expect("sent");
    assert_eq!(old_replies.next().await, None);
    assert_eq!(*echo.forwarded.lock(), ["early", "resent"]);
}

#[tokio::test]
async fn only_members_of_the_cluster_get_beyond_the_admin_channel() {
    let (member, _) = node(identity(1), TransportOptions::default()).await;
    let addr = member.local_addr().to_string();
    let cases = [
        (PeerIdentity::default(), true, Some("only members")),
        (PeerIdentity { cluster: ClusterId(78), ..identity(2) }, false, Some("another cluster")),
        (PeerIdentity { node: NodeId(0), ..identity(2) }, true, Some("only members")),
        (identity(1), false, Some("the same ID as this node")),
        (identity(2), true, None),
    ];
    for (who, admin, control) in cases {
        let (other, _) = node(who, TransportOptions::default()).await;
        let reply = other.call_addr(&addr, 70, "hi".into(), TEST_TIMEOUT).await;
        assert_eq!(reply.is_ok(), admin, "{who:?}: {reply:?}");
        other.set_advertised_address(NodeId(1), &addr);
        let reply = other.call(NodeId(1), Channel::Control, 70, "hi".into(), TEST_TIMEOUT).await;
        match (control, reply) {
            (None, reply) => assert!(reply.is_ok(), "{who:?}: {reply:?}"),
            (Some(part), Err(CallError::Rejected { reason, .. })) => {
                assert!(reason.contains(part), "{who:?}: {reason}")
            }
            (_, reply) => panic!("{who:?}: {reply:?}"),
        }
    }
    let (other, _) = node(identity(2), TransportOptions::default()).await;
    other.set_advertised_address(NodeId(5), &addr);
    let reply = other.call(NodeId(5), Channel::Control, 70, "hi".into(), TEST_TIMEOUT).await;
    assert!(matches!(reply, Err(CallError::Rejected { .. })), "the wrong node answered: {reply:?}");
}

#[tokio::test]
async fn a_node_without_identity_remembers_members_that_know_the_secret() {
    let with = |secret: &str| {
        let options = TransportOptions::default();
        options.secrets.add(format!("{secret:16}").into()).unwrap();
        options
    };
    let (blank, _) = node(PeerIdentity::default(), with("the secret")).await;
    for (id, secret) in [(2, "another secret"), (3, "the secret")] {
        let (member, _) = node(identity(id), with(secret)).await;
        member.set_advertised_address(NodeId(1), &blank.local_addr().to_string());
        let reply = member.call(NodeId(1), Channel::Control, 70, "hi".into(), TEST_TIMEOUT).await;
        assert_matches!(reply, Err(CallError::Rejected { .. }));
    }
    let recorded = async {
        while blank.visits().is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, recorded).await.expect("the visit is recorded");
    let visits: Vec<_> = blank.visits().iter().map(|visit| (visit.from, visit.wanted)).collect();
    assert_eq!(visits, [(NodeId(3), NodeId(1))]);
    assert!(!blank.is_connected(NodeId(3)));
}

#[tokio::test]
async fn connections_are_restored_after_a_restart_at_another_address() {
    let (one, two, _) = pair().await;
    let call = || one.call(NodeId(2), Channel::Control, 70, "x".into(), TEST_TIMEOUT);
    assert!(call().await.is_ok());
    two.shutdown().await;
    let (again, _) = node(identity(2), TransportOptions::default()).await;
    one.set_advertised_address(NodeId(2), &again.local_addr().to_string());
    assert!(call().await.is_ok());
}

/// Accepts any connection under this identity.
async fn impostor(who: PeerIdentity) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let addr = listener.local_addr().expect("bound").to_string();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let welcome = |_: &_| Ok(Channel::Control);
            let shaken = crate::wire::handshake::accept(&mut stream, who, &[], welcome).await;
            assert!(shaken.is_ok());
        }
    });
    addr
}

#[tokio::test]
async fn addresses_that_reach_another_node_are_skipped() {
    let (one, two, _) = pair().await;
    let here = two.local_addr().to_string();
    let call = || one.call(NodeId(2), Channel::Control, 70, "x".into(), TEST_TIMEOUT);
    for stranger in [identity(3), PeerIdentity { cluster: ClusterId(78), ..identity(2) }] {
        let place = impostor(stranger).await;
        one.set_advertised_address(NodeId(2), &place);
        let reply = call().await;
        assert!(matches!(reply, Err(CallError::Rejected { .. })), "{stranger:?}: {reply:?}");
        let member = NodeInfo { number: 2, peer: here.clone(), ..NodeInfo::default() };
        one.set_member(NodeId(2), &member);
        assert_eq!(one.address_of(NodeId(2)), Some(place), "what a node says of itself counts for more");
        // Retry until the backoff is over.
        while call().await.is_err() {
            tokio::task::yield_now().await;
        }
        assert_eq!(one.reached_at(NodeId(2)), Some(here.clone()));
        one.set_member(NodeId(2), &NodeInfo::default());
    }
}

#[tokio::test]
async fn an_unresponsive_peer_is_disconnected() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let addr = listener.local_addr().expect("bound");
    let options = TransportOptions { idle_timeout: Duration::from_millis(60), ..TransportOptions::default() };
    // Completes the handshake, then sends nothing, not even keepalives.
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.expect("a connection");
        let shaken =
            crate::wire::handshake::accept(&mut stream, identity(2), &[], |_| Ok(Channel::Forward)).await;
        assert!(shaken.is_ok());
        std::future::pending::<()>().await;
        drop(stream);
    });
    let (one, _) = node(identity(1), options).await;
    one.set_advertised_address(NodeId(2), &addr.to_string());
    let (sender, mut replies) = one.forward(NodeId(2)).await.expect("connects");
    assert_eq!(replies.next().await, None);
    assert_matches!(sender.send("x".into(), Bytes::new()).await, Err(CallError::Broken(_)));
}

#[tokio::test]
async fn keepalives_keep_an_idle_connection_open() {
    let idle_timeout = Duration::from_secs(1);
    let options = TransportOptions { idle_timeout, ..TransportOptions::default() };
    let (one, _) = node(identity(1), options.clone()).await;
    let (two, _) = node(identity(2), options).await;
    one.set_advertised_address(NodeId(2), &two.local_addr().to_string());
    let (sender, mut replies) = one.forward(NodeId(2)).await.expect("connects");
    let idle = tokio::time::timeout(idle_timeout * 3, replies.next()).await;
    assert!(idle.is_err(), "the connection was closed although both sides live");
    sender.send("still ".into(), "there".into()).await.expect("sent");
    assert_eq!(replies.next().await, Some((1, "still there".into())));
}

/// Returns options with a certificate of `ca` for `host`. `both` also allows plaintext.
fn tls(dir: &std::path::Path, ca: &Authority, name: &str, host: &str, both: bool) -> TransportOptions {
    let (cert, key) = ca.issue(dir, name, &[host], Valid::Now);
    let files = Files { cert, key, ca: Some(ca.write(dir, &format!("{name}-ca"))) };
    let peers = Peers::load(PeersOptions { files, both }).expect("good files");
    TransportOptions { tls: Some(peers), ..TransportOptions::default() }
}

#[tokio::test]
async fn tls_is_enforced_and_failures_name_their_cause() {
    let dir = tempfile::tempdir().expect("a directory");
    let (ours, foreign) = (Authority::new("ours"), Authority::new("foreign"));
    let secure = |name: &str, ca: &Authority, host: &str, both| Some(tls(dir.path(), ca, name, host, both));
    let good = |name: &str, both| secure(name, &ours, "127.0.0.1", both);
    let plain = || Some(TransportOptions::default());
    let cases = [
        ("both with TLS", good("a", false), good("b", false), None),
        ("from plain to both", plain(), good("b", true), None),
        ("from both to plain", good("a", true), plain(), None),
        ("from both to both", good("a", true), good("b", true), None),
        ("from both to TLS", good("a", true), good("b", false), None),
        ("from TLS to both", good("a", false), good("b", true), None),
        ("from plain to TLS", plain(), good("b", false), Some("")),
        (
            "from TLS to plain",
            good("a", false),
            plain(),
            Some("TLS: the peer closed the connection during the handshake"),
        ),
        (
            "to a wrong host",
            good("a", true),
            secure("b", &ours, "10.0.0.1", true),
            Some("TLS: the peer's certificate is not valid for 127.0.0.1; it is valid for"),
        ),
        (
            "from a wrong host",
            secure("a", &ours, "10.0.0.1", true),
            good("b", true),
            Some(
                "TLS: cannot verify that the peer is node 1: the peer's certificate is not valid for 127.0.0.1; it is valid for",
            ),
        ),
        (
            "to a foreign one",
            good("a", true),
            secure("b", &foreign, "127.0.0.1", true),
            Some("TLS: the peer's certificate is not signed"),
        ),
    ];
    for (case, one, two, refusal) in cases {
        let (one, _) = node(identity(1), one.expect("options")).await;
        let (two, _) = node(identity(2), two.expect("options")).await;
        one.set_advertised_address(NodeId(2), &two.local_addr().to_string());
        two.set_advertised_address(NodeId(1), &one.local_addr().to_string());
        let reply = one.call(NodeId(2), Channel::Control, 70, "hello".into(), TEST_TIMEOUT).await;
        match refusal {
            None => assert_eq!(reply.expect(case), "1 Control 70 hello", "{case}"),
            Some(reason) => {
                let error = reply.expect_err(case).to_string();
                assert!(error.contains(reason), "{case}: {error}");
                assert_eq!(one.connect_error(NodeId(2)), Some(error), "{case}");
            }
        }
    }
}

struct OwnedListener(quorate_service::Owner, Box<dyn Listener>);

fn owned(owner: quorate_service::Owner, connection: Connection) -> Connection {
    Connection { socket: Some(quorate_service::LocalConnection::owned_by(owner)), ..connection }
}

impl Listener for OwnedListener {
    fn accept(&mut self) -> BoxFuture<'_, std::io::Result<Connection>> {
        Box::pin(async { Ok(owned(self.0, self.1.accept().await?)) })
    }

    fn local_addr(&self) -> std::io::Result<SocketAddr> {
        self.1.local_addr()
    }
}

/// TCP on which the other end of every connection belongs to one owner.
struct OwnedNet(quorate_service::Owner);

impl Net for OwnedNet {
    fn connect(
        &self,
        from: Option<std::net::IpAddr>,
        addr: String,
    ) -> BoxFuture<'static, std::io::Result<Connection>> {
        let owner = self.0;
        Box::pin(async move { Ok(owned(owner, TcpNet.connect(from, addr).await?)) })
    }

    fn bind(
        &self,
        addr: SocketAddr,
        only_v6: bool,
    ) -> BoxFuture<'static, std::io::Result<Box<dyn Listener>>> {
        let owner = self.0;
        Box::pin(async move { Ok(Box::new(OwnedListener(owner, TcpNet.bind(addr, only_v6).await?)) as _) })
    }
}

#[tokio::test]
async fn without_a_secret_only_the_own_user_is_a_peer_in_either_direction() {
    use quorate_service::Owner::{Other, Trusted, Unknown};
    for (owner, has_secret, is_peer) in [
        (Trusted(0), false, true),
        (Other(1000), false, false),
        (Unknown, false, false),
        (Other(1000), true, true),
    ] {
        let options = || {
            let options = TransportOptions::default();
            has_secret.then(|| options.secrets.add(b"sixteen bytes long".to_vec()).expect("it is valid"));
            options
        };
        let net = OwnedNet(owner);
        let listener = net.bind(([127, 0, 0, 1], 0).into(), false).await.expect("a free port");
        let own = Transport::serve(Arc::new(net), vec![listener], options()).expect("it is bound");
        own.set_identity(identity(1));
        own.set_service(Arc::new(Arc::<Echo>::default()));
        let (other, _) = node(identity(2), options()).await;
        for (from, to) in [(&own, &other), (&other, &own)] {
            from.set_advertised_address(to.identity().node, &to.local_addr().to_string());
            match from.call(to.identity().node, Channel::Admin, 70, "x".into(), TEST_TIMEOUT).await {
                Ok(_) => assert!(is_peer, "{owner:?}"),
                Err(error) => {
                    assert!(!is_peer && error.to_string().contains("as the same user"), "{owner:?}: {error}")
                }
            }
        }
    }
}
