//! `HELLO`, authentication, `SELECT`, `RESET` and `QUIT`.

use std::sync::Arc;

use super::{TestClient, check};
use crate::membership::admin::Role;
use crate::session::{Admission, InMemoryBackend, MemberFacts, NodeFacts};

#[tokio::test]
async fn simple_commands() {
    let cases = [
        ("PING", "+PONG|"),
        ("ping hello", "$5|hello|"),
        ("PING a b", "-ERR wrong number of arguments for 'ping' command|"),
        ("ECHO x", "$1|x|"),
        ("SELECT 15", "+OK|"),
        ("SELECT 16", "-ERR DB index is out of range|"),
        ("SELECT -1", "-ERR DB index is out of range|"),
        ("SELECT x", "-ERR value is not an integer or out of range|"),
        ("SELECT 99999999999", "-ERR value is out of range, value must between -2147483648 and 2147483647|"),
        ("ACL WHOAMI", "$7|default|"),
        ("ACL USERS", "*1|$7|default|"),
        ("ACL LIST", "*1|$51|user default on nopass sanitize-payload ~* &* +@all|"),
        ("ACL CAT nosuch", "-ERR Unknown category 'nosuch'|"),
        ("CLUSTER INFO", "-ERR This instance has cluster support disabled|"),
        ("QUIT", "+OK|"),
    ];
    let mut conn = TestClient::new();
    check(&mut conn, &cases).await;
    assert!(conn.closed);
}

#[tokio::test]
async fn hello_chooses_the_protocol() {
    let mut conn = TestClient::new();
    let resp2 = "*14|$6|server|$5|redis|$7|version|$5|7.4.0|$5|proto|:2|$2|id|:1|$4|mode|$10|standalone|\
                 $4|role|$6|master|$7|modules|*0|";
    let resp3 = resp2.replace("*14|", "%7|").replace(":2|", ":3|");
    let cases = [
        ("HELLO", resp2),
        ("HELLO 3", &resp3),
        ("GET nothing", "_|"),
        ("HELLO", &resp3),
        ("HELLO 4", "-NOPROTO unsupported protocol version|"),
        ("HELLO x", "-ERR Protocol version is not an integer or out of range|"),
        ("HELLO 3 WHAT", "-ERR Syntax error in HELLO option 'WHAT'|"),
        ("HELLO 3 SETNAME", "-ERR Syntax error in HELLO option 'SETNAME'|"),
        ("HELLO 2 SETNAME me", resp2),
        ("CLIENT GETNAME", "$2|me|"),
        ("GET nothing", "$-1|"),
    ];
    check(&mut conn, &cases).await;
}

#[tokio::test]
async fn a_password_is_required() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let mut early = TestClient::to(&node);
    let no_password = "-ERR AUTH <password> called without any password configured for the default user. Are you \
                       sure your configuration is correct?|";
    let wrong = "-WRONGPASS invalid username-password pair or user is disabled.|";
    check(&mut early, &[("AUTH x", no_password), ("AUTH default x", "+OK|"), ("AUTH alice x", wrong)]).await;
    // A connection that was open before the password was set stays as it is.
    check(&mut early, &[("CONFIG SET requirepass secret", "+OK|"), ("GET a", "$-1|")]).await;

    let mut conn = TestClient::to(&node);
    let no_auth = "-NOAUTH Authentication required.|";
    let hello = "-NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> \
                 <pass> option can be used to authenticate the client and select the RESP protocol version at the \
                 same time|";
    assert!(conn.session.must_authenticate() && conn.session.limits().unauthenticated);
    let cases = [
        ("GET a", no_auth),
        ("INFO", no_auth),
        ("PING", no_auth),
        ("ZADD z 1 a", no_auth),
        ("HELLO 3", hello),
        ("AUTH nope", wrong),
        ("AUTH alice secret", wrong),
        ("AUTH default secre", wrong),
        ("AUTH a b c", "-ERR syntax error|"),
        ("HELLO 3 AUTH default nope", wrong),
        ("AUTH secret\nGET a", "+OK|$-1|"),
        ("RESET\nGET a", "+RESET|-NOAUTH Authentication required.|"),
        ("AUTH default secret", "+OK|"),
        ("CONFIG SET requirepass other", "+OK|"),
        ("GET a", "$-1|"),
    ];
    check(&mut conn, &cases).await;
    assert!(!conn.session.limits().unauthenticated);
    let mut late = TestClient::to(&node);
    assert!(late.run("HELLO 3 AUTH default other SETNAME x").await.starts_with("%7|"));
    check(&mut late, &[("CLIENT GETNAME", "$1|x|")]).await;
    // Without a password, no client has to authenticate, including those already connected.
    let mut waiting = TestClient::to(&node);
    check(&mut waiting, &[("GET a", no_auth)]).await;
    late.run("CONFIG SET requirepass ").await;
    node.configure(&[("requirepass", "")]);
    check(&mut waiting, &[("GET a", "_|")].map(|(request, _)| (request, "$-1|"))).await;
}

#[tokio::test]
async fn secrets_never_get_into_the_slow_log() {
    let node: Arc<InMemoryBackend> = Arc::default();
    node.configure(&[("requirepass", "secret"), ("slowlog-log-slower-than", "0")]);
    let mut conn = TestClient::to(&node);
    conn.run("AUTH secret").await;
    conn.run("HELLO 3 AUTH default secret").await;
    conn.run("GET a").await;
    let log = conn.run("SLOWLOG GET").await;
    assert!(log.contains("GET") && !log.contains("secret"), "{log}");
    assert!(log.contains("|AUTH|$10|(redacted)|"), "{log}");
}

#[tokio::test]
async fn reset_forgets_the_connection_state() {
    let mut conn = TestClient::new();
    conn.run("HELLO 3 SETNAME me\nSELECT 5\nSET a 1\nCLIENT NO-EVICT ON").await;
    check(&mut conn, &[("RESET", "+RESET|"), ("GET a", "$-1|"), ("CLIENT GETNAME", "$-1|")]).await;
    assert!(conn.text("CLIENT INFO").await.contains(" flags=N db=0 "));
}

#[tokio::test]
async fn the_role_is_master_everywhere_unless_roles_are_shown() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let member = |id, resp: &str| MemberFacts {
        id,
        resp: resp.to_owned(),
        voter: true,
        durable: Some(7),
        alive: true,
        ..MemberFacts::default()
    };
    let facts = NodeFacts {
        node: 1,
        role: Some(Role::Follower),
        leader: Some(2),
        in_touch: true,
        members: vec![member(1, "a:7001"), member(2, "b:7002"), member(3, "[::1]:7003")],
        ..NodeFacts::default()
    };
    node.set_facts(facts.clone());
    let mut conn = TestClient::to(&node);
    let master = "*3|$6|master|:0|*2|*3|$1|b|$4|7002|$1|7|*3|$3|::1|$4|7003|$1|7|";
    check(
        &mut conn,
        &[("ROLE", master), ("WAIT 2 0", ":2|"), ("WAIT 3 10", ":2|"), ("WAITAOF 1 2 0", "*2|:1|:2|")],
    )
    .await;
    let info = conn.text("INFO replication").await;
    assert!(
        info.contains("role:master\nconnected_slaves:2\nslave0:ip=b,port=7002,state=online,offset=7,lag=0\n"),
        "{info}"
    );
    node.set_facts(NodeFacts { show_roles: true, ..facts.clone() });
    check(&mut conn, &[("ROLE", "*5|$5|slave|$1|b|:7002|$9|connected|:0|")]).await;
    let info = conn.text("INFO replication").await;
    assert!(info.contains("role:slave\nmaster_host:b\nmaster_port:7002\nmaster_link_status:up\n"), "{info}");
    assert!(conn.run("HELLO").await.contains("$4|role|$7|replica|"));

    // During an election no node is the master; otherwise a client that queries all nodes would find several.
    for (last_leader, host, port) in [(Some(2), "b", "7002"), (Some(1), "", "0"), (None, "", "0")] {
        node.set_facts(NodeFacts { show_roles: true, leader: None, last_leader, ..facts.clone() });
        let role = format!("*5|$5|slave|${}|{host}|:{port}|$7|connect|:-1|", host.len());
        check(&mut conn, &[("ROLE", &role)]).await;
        let info = conn.text("INFO replication").await;
        let lines = format!("role:slave\nmaster_host:{host}\nmaster_port:{port}\nmaster_link_status:down\n");
        assert!(info.contains(&lines), "{info}");
        assert!(conn.run("HELLO").await.contains("$4|role|$7|replica|"));
    }
    node.set_facts(NodeFacts { show_roles: true, leader: Some(1), ..facts });
    assert!(conn.run("ROLE").await.starts_with("*3|$6|master|"));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_connects_during_startup_is_checked_against_the_later_users() {
    let node: Arc<InMemoryBackend> = Arc::default();
    for (admission, refusal) in [
        (Admission::Loading, "-LOADING Redis is loading the dataset in memory|"),
        (
            Admission::NoLeader,
            "-LOADING This node has had no contact with a leader since it started; the command was not executed|",
        ),
        (
            Admission::Removed,
            "-CLUSTERDOWN This node has been removed from its cluster; connect to another one|",
        ),
    ] {
        node.configure(&[("requirepass", "")]);
        node.set_admission(admission);
        let (mut early, mut reset) = (TestClient::to(&node), TestClient::to(&node));
        let cases =
            [("GET a", refusal), ("CONFIG GET *", refusal), ("CLIENT LIST", refusal), ("MONITOR", refusal)];
        check(&mut early, &cases).await;
        for login in ["AUTH old", "AUTH default old", "HELLO 3 AUTH default old"] {
            let mut client = TestClient::to(&node);
            assert_eq!((client.run(login).await.as_str(), client.closed), ("", true), "{login}");
        }
        check(&mut reset, &[("RESET", "+RESET|"), ("GET a", refusal)]).await;
        node.configure(&[("requirepass", "new")]);
        node.set_admission(Admission::Open);
        for conn in [&mut early, &mut reset] {
            check(conn, &[("GET a", "-NOAUTH Authentication required.|"), ("AUTH new", "+OK|")]).await;
            check(conn, &[("GET a", "$-1|")]).await;
        }
    }

    // Clients identify themselves and poll `INFO` before they start.
    node.configure(&[("requirepass", "")]);
    node.set_admission(Admission::Loading);
    let mut polite = TestClient::to(&node);
    check(&mut polite, &[("CLIENT SETNAME a", "+OK|"), ("SELECT 1", "+OK|"), ("ECHO a", "$1|a|")]).await;
    let info = polite.text("INFO").await;
    assert!(info.contains("\nloading:1\n") && !info.contains("Keyspace"), "{info}");
    node.set_admission(Admission::Removed);
    check(
        &mut polite,
        &[("INFO", "-CLUSTERDOWN This node has been removed from its cluster; connect to another one|")],
    )
    .await;

    // Without a password, it is authenticated once the node serves, and a later password does not affect it.
    node.configure(&[("requirepass", "")]);
    node.set_admission(Admission::Loading);
    let mut early = TestClient::to(&node);
    node.set_admission(Admission::Open);
    check(&mut early, &[("GET a", "$-1|")]).await;
    node.configure(&[("requirepass", "later")]);
    check(&mut early, &[("GET a", "$-1|")]).await;
}

#[tokio::test(start_paused = true)]
async fn a_login_during_startup_waits_for_the_node() {
    let node: Arc<InMemoryBackend> = Arc::default();
    node.configure(&[("requirepass", "old")]);
    node.set_admission(Admission::Loading);
    let (mut right, mut wrong) = (TestClient::to(&node), TestClient::to(&node));
    let settled = async {
        tokio::time::sleep(std::time::Duration::from_secs(5)).await;
        node.configure(&[("requirepass", "new")]);
        node.set_admission(Admission::Open);
    };
    let (new, old, ()) = tokio::join!(right.run("HELLO 2 AUTH default new"), wrong.run("AUTH old"), settled);
    assert!(new.contains("|$5|redis|"), "{new}");
    assert!(old.starts_with("-WRONGPASS "), "{old}");
}

#[tokio::test]
async fn select_follows_the_setting_databases() {
    const OUT_OF_RANGE: &str = "-ERR DB index is out of range|";
    let mut conn = TestClient::new();
    let mut admin = TestClient::to(&conn.backend());
    // The commands of a transaction run in the database that its reply says.
    let reply = conn.run("MULTI\nCONFIG SET databases 32\nSELECT 20\nSET a 1\nEXEC\nGET a").await;
    assert!(reply.ends_with(&format!("*3|+OK|{OUT_OF_RANGE}+OK|$1|1|")), "{reply}");
    check(&mut conn, &[("SELECT 32", OUT_OF_RANGE), ("SELECT 31\nSET b 1", "+OK|+OK|")]).await;
    assert!(admin.text("INFO keyspace").await.contains("db31:keys=1,"));
    check(&mut admin, &[("FLUSHALL\nCONFIG SET databases 16", "+OK|+OK|")]).await;
    check(&mut conn, &[("SET b 2", OUT_OF_RANGE), ("GET b", "$-1|"), ("SELECT 0\nSET b 2", "+OK|+OK|")])
        .await;
}
