//! Tests of the Sentinel port over real sockets, with an in-memory backend.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use quorate_client::{AsyncConnection, Codec};
use quorate_commands::Settings;
use quorate_conformance::golden::render;
use quorate_engine::session::{Admission, ClientOrigin, InMemoryBackend, NodeFacts, Session};
use quorate_resp::Request;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::view::tests::facts;
use super::{Sentinel, SentinelOptions, Sockets};
use crate::Roles;
use crate::descriptors::ConnectionLimit;
use crate::resp::AUTH_TIMEOUT;

/// A Sentinel port that serves until it is dropped.
struct TestServer {
    backend: Arc<InMemoryBackend>,
    address: std::net::SocketAddr,
    failovers: Arc<AtomicUsize>,
    _stop: DropGuard,
}

async fn serve(roles: Roles, requires_password: bool) -> TestServer {
    let backend = Arc::new(InMemoryBackend::new(Settings::default()));
    backend.set_facts(NodeFacts { in_touch: true, ..facts() });
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound");
    let failovers = Arc::new(AtomicUsize::new(0));
    let counted = failovers.clone();
    let names = vec!["mymaster".to_owned(), "myprimary".to_owned()];
    let options =
        SentinelOptions { names, roles, requires_password, connection_limit: ConnectionLimit::default() };
    let facade = Sentinel::new(backend.clone(), options, move || {
        counted.fetch_add(1, SeqCst);
    });
    let stop = CancellationToken::new();
    tokio::spawn(facade.serve(Sockets { plain: listener.into(), tls: None }, stop.clone()));
    TestServer { backend, address, failovers, _stop: stop.drop_guard() }
}

struct TestClient(AsyncConnection);

impl TestServer {
    async fn connect(&self) -> TestClient {
        TestClient(AsyncConnection::connect(self.address, None, Codec::default()).await.expect("it listens"))
    }
}

impl TestClient {
    async fn request(&mut self, line: &str) -> String {
        self.0.codec().queue(&line.split(' ').collect::<Vec<_>>());
        self.next().await
    }

    async fn next(&mut self) -> String {
        render(&self.0.receive().await.expect("a reply"), false)
    }

    async fn check(&mut self, cases: &[(&str, &str)]) {
        for (line, expected) in cases {
            assert_eq!(self.request(line).await, *expected, "{line}");
        }
    }
}

const NO_SUCH: &str = "(error) ERR No such master with that name";

#[tokio::test]
async fn every_master_name_resolves_to_this_node() {
    let served = serve(Roles::Any, false).await;
    let mut caller = served.connect().await;
    caller
        .check(&[
            ("PING", "PONG"),
            ("SENTINEL get-master-addr-by-name myprimary", "[\"10.0.0.2\", \"6379\"]"),
            ("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster", "[\"10.0.0.2\", \"6379\"]"),
            ("SENTINEL get-master-addr-by-name other", "(null)"),
            ("SENTINEL master other", NO_SUCH),
            ("SENTINEL replicas other", NO_SUCH),
            ("SENTINEL sentinels other", NO_SUCH),
            ("SENTINEL ckquorum other", NO_SUCH),
            (
                "SENTINEL ckquorum mymaster",
                "OK 3 usable Sentinels. Quorum and failover authorization can be reached",
            ),
            ("SENTINEL is-master-down-by-addr 10.0.0.2 6379 0 *", "[(integer) 0, \"*\", (integer) 0]"),
            ("SENTINEL pending-scripts", "[]"),
            ("SENTINEL flushconfig", "OK"),
            ("SENTINEL reset my*", "(integer) 2"),
            ("SENTINEL config get announce-port", "[\"announce-port\", \"26379\"]"),
            ("SENTINEL config set what 1", "(error) ERR Invalid argument 'what' to SENTINEL CONFIG SET"),
            ("SENTINEL masters x", "(error) ERR wrong number of arguments for 'sentinel' command"),
            ("SENTINEL what", "(error) ERR unknown subcommand 'what'. Try SENTINEL HELP."),
            ("ROLE", "[\"sentinel\", [\"mymaster\", \"myprimary\"]]"),
            ("CLIENT SETNAME me", "OK"),
            ("CLIENT GETNAME", "\"me\""),
            ("CLIENT SETINFO lib-name x", "OK"),
            ("CLIENT ID", "(integer) 1"),
            ("COMMAND COUNT", "(integer) 17"),
            ("PUBLISH a b", "(error) ERR Only HELLO messages are accepted by Sentinel instances."),
            ("GET x", "(error) ERR unknown command 'GET', with args beginning with: 'x' "),
            (
                "AUTH x",
                "(error) ERR AUTH <password> called without any password configured for the default user. \
                        Are you sure your configuration is correct?",
            ),
        ])
        .await;
    let hello = caller.request("HELLO 3 SETNAME you").await;
    assert!(hello.contains("\"mode\": \"sentinel\"") && !hello.contains("role"), "{hello}");
    for part in [
        "{\"name\": \"mymaster\", \"ip\": \"10.0.0.2\", \"port\": \"6379\"",
        "\"flags\": \"master\"",
        "\"num-slaves\": \"2\"",
        "\"num-other-sentinels\": \"2\"",
        "\"quorum\": \"2\"",
        "\"config-epoch\": \"7\"",
        "\"name\": \"myprimary\"",
    ] {
        let masters = caller.request("SENTINEL masters").await;
        assert!(masters.contains(part), "{part}: {masters}");
    }
    let replicas = caller.request("SENTINEL replicas mymaster").await;
    assert!(replicas.contains("10.0.0.1:6379") && replicas.contains("10.0.0.3:6379"), "{replicas}");
    assert!(!replicas.contains("10.0.0.2:6379"), "{replicas}");
    let sentinels = caller.request("SENTINEL sentinels mymaster").await;
    assert!(sentinels.contains("\"ip\": \"10.0.0.3\", \"port\": \"26379\""), "{sentinels}");
    assert_eq!(caller.request("SENTINEL myid").await.len(), 42);
    let info = caller.request("INFO").await;
    for part in
        ["redis_mode:sentinel", "master1:name=myprimary,status=ok,address=10.0.0.2:6379,slaves=2,sentinels=3"]
    {
        assert!(info.contains(part), "{part}: {info}");
    }
    assert!(caller.request("CLIENT LIST").await.contains(" name=you "));
    caller.check(&[("RESET", "RESET"), ("QUIT", "OK")]).await;
}

#[tokio::test]
async fn a_node_that_can_name_no_master_sends_every_client_to_the_next_sentinel() {
    let mut alone = facts();
    alone.members.iter_mut().for_each(|member| member.alive = false);
    for (facts, is_out) in [(NodeFacts::default(), false), (alone, true)] {
        let served = serve(Roles::Leader, false).await;
        let mut subscriber = served.connect().await;
        subscriber.request("SUBSCRIBE +odown").await;
        served.backend.set_facts(facts);
        served.backend.set_out(is_out);
        if is_out {
            for name in ["mymaster", "myprimary"] {
                assert!(subscriber.next().await.contains(&format!("master {name} ")));
            }
            assert!(subscriber.0.receive().await.is_err(), "it must listen to another Sentinel");
        }
        let mut caller = served.connect().await;
        while caller.request("INFO sentinel").await.contains("status=ok") {}
        caller.check(&[("SENTINEL get-master-addr-by-name other", "(null)"), ("PING", "PONG")]).await;
        let lookups = ["get-master-addr-by-name", "master", "replicas", "slaves", "sentinels"];
        let others = ["HELLO 3", "SUBSCRIBE +switch-master", "SENTINEL masters"].map(String::from);
        for request in lookups.map(|lookup| format!("SENTINEL {lookup} mymaster")).into_iter().chain(others) {
            let mut caller = served.connect().await;
            caller.0.codec().queue(&request.split(' ').collect::<Vec<_>>());
            assert!(caller.0.receive().await.is_err(), "{request} closes the connection");
        }
    }
}

#[tokio::test]
async fn subscribers_are_notified_of_a_new_leader() {
    let served = serve(Roles::Leader, false).await;
    let (mut one, mut two) = (served.connect().await, served.connect().await);
    assert_eq!(one.request("SENTINEL get-master-addr-by-name mymaster").await, "[\"10.0.0.1\", \"6379\"]");
    assert_eq!(
        one.request("SUBSCRIBE +switch-master").await,
        "[\"subscribe\", \"+switch-master\", (integer) 1]"
    );
    assert!(one.request("SENTINEL masters").await.starts_with("(error) ERR Can't execute 'sentinel'"));
    assert_eq!(one.request("PING").await, "[\"pong\", \"\"]");
    assert!(two.request("HELLO 3").await.starts_with('{'));
    assert_eq!(
        two.request("PSUBSCRIBE +switch*").await,
        "(push) [\"psubscribe\", \"+switch*\", (integer) 1]"
    );
    served.backend.set_facts(NodeFacts { in_touch: true, leader: Some(3), term: 8, ..facts() });
    for name in ["mymaster", "myprimary"] {
        let text = format!("{name} 10.0.0.1 6379 10.0.0.3 6379");
        assert_eq!(one.next().await, format!("[\"message\", \"+switch-master\", \"{text}\"]"));
        let message = format!("(push) [\"pmessage\", \"+switch*\", \"+switch-master\", \"{text}\"]");
        assert_eq!(two.next().await, message);
    }
    assert_eq!(two.request("SENTINEL get-master-addr-by-name mymaster").await, "[\"10.0.0.3\", \"6379\"]");
    assert_eq!(one.request("UNSUBSCRIBE").await, "[\"unsubscribe\", \"+switch-master\", (integer) 0]");
    assert_eq!(one.request("ROLE").await, "[\"sentinel\", [\"mymaster\", \"myprimary\"]]");
}

#[tokio::test]
async fn a_node_that_is_drained_sends_its_clients_to_another() {
    let served = serve(Roles::Any, false).await;
    let mut caller = served.connect().await;
    caller.request("SUBSCRIBE +switch-master").await;
    served.backend.set_admission(Admission::Draining);
    let expected = "[\"message\", \"+switch-master\", \"mymaster 10.0.0.2 6379 10.0.0.1 6379\"]";
    assert_eq!(caller.next().await, expected);
}

#[tokio::test]
async fn the_password_is_required_if_configured_and_always_for_a_failover() {
    let open = serve(Roles::Any, false).await;
    let mut caller = open.connect().await;
    assert_eq!(caller.request("SENTINEL failover mymaster").await, "OK");
    assert_eq!(open.failovers.load(SeqCst), 1);
    open.backend.configure(&[("requirepass", "secret")]);
    caller
        .check(&[
            ("SENTINEL get-master-addr-by-name mymaster", "[\"10.0.0.2\", \"6379\"]"),
            ("SENTINEL failover mymaster", "(error) NOAUTH Authentication required."),
            ("AUTH wrong", "(error) WRONGPASS invalid username-password pair or user is disabled."),
            ("AUTH default secret", "OK"),
            ("SENTINEL failover mymaster", "OK"),
        ])
        .await;
    assert_eq!(open.failovers.load(SeqCst), 2);

    let closed = serve(Roles::Any, true).await;
    closed.backend.configure(&[("requirepass", "secret")]);
    let mut caller = closed.connect().await;
    caller
        .check(&[
            ("SENTINEL masters", "(error) NOAUTH Authentication required."),
            ("AUTH secret", "OK"),
            ("SENTINEL get-master-addr-by-name mymaster", "[\"10.0.0.2\", \"6379\"]"),
        ])
        .await;
}

#[tokio::test]
async fn the_login_timeout_restarts_only_at_a_logout() {
    let advance = async |duration| {
        tokio::time::pause();
        tokio::time::sleep(duration).await;
        tokio::time::resume();
    };
    let served = serve(Roles::Any, true).await;
    served.backend.configure(&[("requirepass", "secret")]);
    let mut caller = served.connect().await;
    caller.check(&[("AUTH secret", "OK")]).await;
    advance(2 * AUTH_TIMEOUT).await;
    caller.check(&[("RESET", "RESET")]).await;
    advance(AUTH_TIMEOUT * 3 / 4).await;
    caller.check(&[("RESET", "RESET")]).await;
    advance(AUTH_TIMEOUT / 2).await;
    caller.0.codec().queue(&["PING"]);
    assert!(caller.0.receive().await.is_err());
}

#[tokio::test]
async fn a_disabled_default_user_requires_a_login() {
    let served = serve(Roles::Any, true).await;
    let mut admin = Session::new(served.backend.clone(), ClientOrigin::default());
    let requests = ["ACL SETUSER ada on >secret ~* &* +@all", "ACL SETUSER default off"];
    let requests = requests.map(|line| Request::from_args(line.split(' ')));
    let _ = admin.execute(&mut requests.into()).await;
    let mut caller = served.connect().await;
    caller
        .check(&[
            ("SENTINEL myid", "(error) NOAUTH Authentication required."),
            ("AUTH ada secret", "OK"),
            ("SENTINEL get-master-addr-by-name mymaster", "[\"10.0.0.2\", \"6379\"]"),
        ])
        .await;
}

#[tokio::test]
async fn an_http_request_closes_the_connection_before_its_body_runs() {
    let served = serve(Roles::Leader, false).await;
    for method in ["POST", "PUT"] {
        let mut browser = TcpStream::connect(served.address).await.expect("it listens");
        let request = format!("{method} / HTTP/1.1\r\nhost: a\r\n\r\nSENTINEL FAILOVER mymaster\r\nQUIT\r\n");
        browser.write_all(request.as_bytes()).await.expect("it reads");
        let mut replies = String::new();
        browser.read_to_string(&mut replies).await.expect("it closes the connection");
        assert!(!replies.contains("+OK"), "{replies}");
    }
    assert_eq!(served.failovers.load(SeqCst), 0);
}
