//! ACL checks of requests, transactions and scripts, and the effect of changing a user.

use std::sync::Arc;

use super::{InMemoryBackend, TestClient, check};
use crate::session::Backend;

/// A connection of a user with these rules.
async fn user(node: &Arc<InMemoryBackend>, name: &str, rules: &str) -> TestClient {
    let mut admin = TestClient::to(node);
    assert_eq!(admin.run(&format!("ACL SETUSER {name} on nopass {rules}")).await, "+OK|");
    let mut conn = TestClient::to(node);
    check(&mut conn, &[(&format!("AUTH {name} x"), "+OK|")]).await;
    conn
}

fn no_command(user: &str, command: &str) -> String {
    format!("-NOPERM User {user} has no permissions to run the '{command}' command|")
}

const NO_KEY: &str = "-NOPERM No permissions to access a key|";
const NO_CHANNEL: &str = "-NOPERM No permissions to access a channel|";

#[tokio::test]
async fn requests_are_checked_before_they_run() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let mut conn =
        user(&node, "ann", "~a:* %R~r:* &news +@all -flushall -config|set -select +select|1").await;
    let cases = [
        ("ACL WHOAMI", "$3|ann|"),
        ("SET a:1 x\nGET a:1", "+OK|$1|x|"),
        ("GET r:1", "$-1|"),
        ("SET r:1 x", NO_KEY),
        ("SET b x\nGET a:1\nMGET a:1 b", &format!("{NO_KEY}$1|x|{NO_KEY}")),
        ("FLUSHALL", &no_command("ann", "flushall")),
        ("CONFIG SET maxmemory 0", &no_command("ann", "config|set")),
        ("CONFIG GET maxmemory", "*2|$9|maxmemory|$1|0|"),
        ("SELECT 2", &no_command("ann", "select")),
        ("SELECT 1", "+OK|"),
        ("PUBLISH news x", ":0|"),
        ("PUBLISH other x", NO_CHANNEL),
        ("SUBSCRIBE other", NO_CHANNEL),
        ("PSUBSCRIBE n*", NO_CHANNEL),
        ("NOTHING", "-ERR unknown command 'NOTHING', with args beginning with: |"),
        ("SORT a:1 BY w_*", "-ERR BY option of SORT denied due to insufficient ACL permissions.|"),
        ("SORT a:1 GET #", "-ERR GET option of SORT denied due to insufficient ACL permissions.|"),
        ("HELLO 2 AUTH default x\nFLUSHALL", "*14|"),
    ];
    for (request, expected) in &cases[..cases.len() - 1] {
        assert_eq!(conn.run(request).await, *expected, "{request}");
    }
    let greeted = conn.run(cases[cases.len() - 1].0).await;
    assert!(greeted.starts_with("*14|") && greeted.ends_with("+OK|"), "{greeted}");
    check(&mut conn, &[("RESET", "+RESET|"), ("ACL WHOAMI", "$7|default|")]).await;
}

#[tokio::test]
async fn a_change_holds_for_the_next_request_of_every_connection() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let mut conn = user(&node, "ann", "allkeys +@all").await;
    let mut other = TestClient::to(&node);
    check(&mut conn, &[("SET k v", "+OK|")]).await;
    check(&mut other, &[("ACL SETUSER ann -set", "+OK|")]).await;
    check(&mut conn, &[("SET k v", &no_command("ann", "set"))]).await;
    // Within one pipeline as well.
    let expected = format!("+OK|{}", no_command("ann", "get"));
    check(&mut conn, &[("ACL SETUSER ann -get\nGET k", &expected)]).await;
    check(
        &mut other,
        &[
            ("ACL SETUSER ann off", "+OK|"),
            ("AUTH ann x", "-WRONGPASS invalid username-password pair or user is disabled.|"),
        ],
    )
    .await;
    check(&mut conn, &[("PING", "+PONG|")]).await;
}

#[tokio::test]
async fn the_default_user_can_be_locked() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let mut admin = user(&node, "admin", "allkeys allchannels +@all").await;
    check(&mut admin, &[("ACL SETUSER default off", "+OK|")]).await;
    let mut conn = TestClient::to(&node);
    check(&mut conn, &[("PING", "-NOAUTH Authentication required.|")]).await;
    check(&mut admin, &[("ACL SETUSER default on -@all", "+OK|")]).await;
    let mut conn = TestClient::to(&node);
    check(
        &mut conn,
        &[("PING", &no_command("default", "ping")), ("AUTH admin x", "+OK|"), ("PING", "+PONG|")],
    )
    .await;
    // A password is that of the default user, whatever else it may do.
    check(&mut admin, &[("CONFIG SET requirepass secret", "+OK|")]).await;
    assert!(admin.run("ACL LIST").await.contains(
        "user default on sanitize-payload #2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b ~* &* -@all|"
    ));
}

#[tokio::test]
async fn transactions_are_checked_when_they_are_queued_and_when_they_run() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let mut conn = user(&node, "ann", "~a:* +@all -incr").await;
    let mut other = TestClient::to(&node);
    let queued = format!(
        "+OK|+QUEUED|{}-EXECABORT Transaction discarded because of previous errors.|",
        no_command("ann", "incr")
    );
    check(&mut conn, &[("MULTI\nGET a:1\nINCR a:1\nEXEC", &queued)]).await;
    check(&mut conn, &[("MULTI\nSET a:1 x\nGET a:1\nPING", "+OK|+QUEUED|+QUEUED|+QUEUED|")]).await;
    check(&mut other, &[("ACL SETUSER ann -set -ping", "+OK|")]).await;
    let changed = "-NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This \
                   command is no longer allowed for the following reason: no permission to execute the command or \
                   subcommand|";
    check(&mut conn, &[("EXEC", &format!("*3|{changed}$-1|{changed}"))]).await;
    let log = other.run("ACL LOG 1").await;
    assert!(log.contains("|$7|context|$5|multi|") && log.contains("|$6|object|$4|ping|"), "{log}");
}

#[tokio::test]
async fn scripts_are_checked_call_by_call() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let mut conn = user(&node, "ann", "~a:* +@all -incr").await;
    let mut raw = async |args: &[&str]| {
        let request = quorate_resp::Request::from_args(args.iter().copied());
        let mut requests = std::collections::VecDeque::from([request]);
        let _ = conn.session.execute(&mut requests).await;
        String::from_utf8_lossy(&conn.session.take_output().concat()).replace("\r\n", "|")
    };
    for eval in ["EVAL", "EVAL_RO"] {
        let reply = raw(&[eval, "return redis.pcall('get', 'b').err", "0"]).await;
        assert!(reply.contains("NOPERM ACL failure in script: No permissions to access a key"), "{reply}");
        assert_eq!(raw(&[eval, "return redis.call('get', 'a:1')", "0"]).await, "$-1|");
        let reply = raw(&[eval, "return redis.acl_check_cmd('incr', 'a:1') and 1 or 0", "0"]).await;
        assert_eq!(reply, ":0|");
        assert_eq!(raw(&[eval, "return redis.acl_check_cmd('get', 'a:1') and 1 or 0", "0"]).await, ":1|");
        assert_eq!(raw(&[eval, "return 1", "1", "b"]).await, NO_KEY);
    }
    let reply = raw(&["EVAL", "return redis.call('incr', 'a:1')", "0"]).await;
    assert!(
        reply.starts_with(
            "-NOPERM ACL failure in script: User ann has no permissions to run the 'incr' command"
        ),
        "{reply}"
    );
    assert!(
        raw(&["EVAL", "return redis.call('sort', 'a:1', 'get', 'x*')", "0"])
            .await
            .contains("GET option of SORT denied")
    );
    let mut other = TestClient::to(&node);
    let log = other.run("ACL LOG").await;
    assert!(log.contains("|$7|context|$3|lua|") && log.contains("|$6|object|$4|incr|"), "{log}");
    assert!(log.contains("user=ann"), "the client is known: {log}");
    let stats = other.text("INFO stats").await;
    assert!(stats.contains("acl_access_denied_key:4\n"), "{stats}");
}

#[tokio::test]
async fn connections_of_a_deleted_user_end() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let mut conn = user(&node, "ann", "allkeys +@all").await;
    let mut bob = user(&node, "bob", "+@all").await;
    let mut other = TestClient::to(&node);
    check(&mut other, &[("ACL DELUSER ann", ":1|")]).await;
    assert!(conn.session.client().is_killed());
    assert!(!other.run("CLIENT LIST").await.contains("user=ann"));
    // A user that deletes itself gets its reply first. A new user with the same name is a different user.
    check(&mut bob, &[("ACL DELUSER bob\nPING", ":1|")]).await;
    assert!(bob.closed);
    let mut again = user(&node, "ann", "allkeys +@all").await;
    check(&mut again, &[("PING", "+PONG|")]).await;
    check(&mut other, &[("ACL DELUSER ann\nACL SETUSER ann on nopass +@all", ":1|+OK|")]).await;
    assert!(again.session.client().is_killed());
    conn.run("PING").await;
    assert!(conn.closed);
}

#[tokio::test]
async fn a_subscriber_that_loses_channel_access_is_disconnected() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let mut other = TestClient::to(&node);
    for (rules, request, next, ends) in [
        ("&foo:1", "SUBSCRIBE foo:1", "resetchannels", true),
        ("&bar:*", "PSUBSCRIBE bar:*", "resetchannels", true),
        ("&foo", "SSUBSCRIBE foo", "resetchannels", true),
        ("allchannels", "PSUBSCRIBE foo", "resetchannels &foo*", true),
        ("&foo:1 &bar:*", "SUBSCRIBE foo:1", "resetchannels &foo:1 &bar:* &more", false),
        ("&foo:1 &bar:*", "SUBSCRIBE foo:1", "resetchannels &foo:*", false),
        ("&foo:1", "SUBSCRIBE foo:1", "allchannels", false),
    ] {
        let mut conn = user(&node, "ann", &format!("reset on nopass +@all {rules}")).await;
        conn.run(request).await;
        check(&mut other, &[(&format!("ACL SETUSER ann {next}"), "+OK|")]).await;
        assert_eq!(conn.session.client().is_killed(), ends, "{rules} {next}");
    }
}

#[tokio::test]
async fn denials_are_logged_and_counted() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let mut conn = user(&node, "ann", "~a +get &c +publish +auth").await;
    for request in ["SET a x", "SET a x", "GET b", "PUBLISH d x", "AUTH ann x y", "AUTH nobody secret"] {
        assert!(conn.run(request).await.starts_with('-'), "{request}");
    }
    let mut other = TestClient::to(&node);
    let log = other.run("ACL LOG").await;
    for part in [
        "|$6|reason|$4|auth|$7|context|$8|toplevel|$6|object|$4|AUTH|$8|username|$6|nobody|",
        "|$6|reason|$7|channel|$7|context|$8|toplevel|$6|object|$1|d|$8|username|$3|ann|",
        "|$6|reason|$3|key|$7|context|$8|toplevel|$6|object|$1|b|",
        "|$5|count|:2|$6|reason|$7|command|$7|context|$8|toplevel|$6|object|$3|set|",
    ] {
        assert!(log.contains(part), "{part} in {log}");
    }
    assert!(!log.contains("secret"));
    let stats = other.text("INFO stats").await;
    for line in ["auth:1", "cmd:2", "key:1", "channel:1"] {
        assert!(stats.contains(&format!("acl_access_denied_{line}\n")), "{line} in {stats}");
    }
    let cases = [
        ("ACL LOG 0", "*0|"),
        ("ACL LOG x", "-ERR value is not an integer or out of range|"),
        ("CONFIG SET acllog-max-len 1", "+OK|"),
        ("ACL LOG RESET", "+OK|"),
        ("ACL LOG", "*0|"),
        ("ACL CAT nosuch", "-ERR Unknown category 'nosuch'|"),
        ("ACL CAT a b", "-ERR unknown subcommand or wrong number of arguments for 'CAT'. Try ACL HELP.|"),
        (
            "ACL GENPASS 0",
            "-ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096|",
        ),
    ];
    check(&mut other, &cases).await;
    let password = other.text("ACL GENPASS").await;
    assert!(password.trim().len() == 64 && password != other.text("ACL GENPASS").await);
    assert_eq!(other.text("ACL GENPASS 5").await.trim().len(), 2);
    assert_eq!(node.context().clients.len(), 2);
}

#[tokio::test]
async fn clients_are_known_by_their_users() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let mut conn = user(&node, "ann", "+@all").await;
    assert!(conn.text("CLIENT INFO").await.contains(" user=ann "));
    let mut other = TestClient::to(&node);
    check(
        &mut other,
        &[("CLIENT KILL USER nobody", "-ERR No such user 'nobody'|"), ("CLIENT KILL USER ann", ":1|")],
    )
    .await;
    assert!(conn.session.client().is_killed());
}

#[tokio::test]
async fn hashed_passwords_work_and_errors_quote_them_as_typed() {
    let mut conn = TestClient::to(&Arc::default());
    let missing = "-ERR Error in ACL SETUSER modifier '<three': The password you are trying to remove from the user \
                   does not exist|";
    let cases = [
        ("ACL SETUSER ann on >one >two <one", "+OK|"),
        ("ACL SETUSER ann <three", missing),
        (
            "MULTI\nACL SETUSER ann <three\nACL SETUSER ann >four\nEXEC",
            &format!("+OK|+QUEUED|+QUEUED|*2|{missing}+OK|"),
        ),
        ("AUTH ann one", "-WRONGPASS invalid username-password pair or user is disabled.|"),
        ("AUTH ann two\nAUTH ann four", "+OK|+OK|"),
    ];
    check(&mut conn, &cases).await;
}

/// Returns the replies to a pipeline that was admitted while a change of users was on its way through the log.
async fn behind(change: &str, conn: &mut TestClient, pipeline: &str) -> String {
    let node = conn.backend();
    let mut admin = TestClient::to(&node);
    let (_, groups) = node.rounds();
    node.hold();
    let release = async {
        while node.rounds().1 < groups + 2 {
            tokio::task::yield_now().await;
        }
        node.release();
    };
    tokio::join!(biased; admin.run(change), conn.run(pipeline), release).1
}

#[tokio::test]
async fn each_request_of_a_group_is_judged_at_its_position() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let exec_abort =
        format!("+OK|+QUEUED|+QUEUED|-EXECABORT Transaction discarded because of: {}", &NO_KEY[1..]);
    for (pipeline, expected) in [
        ("SET a 1\nSET b 1\nGET b\nGET a", format!("+OK|{NO_KEY}{NO_KEY}$1|1|")),
        ("MULTI\nSET a 2\nSET b 2\nEXEC", exec_abort),
        ("BLPOP b 0", NO_KEY.to_owned()),
    ] {
        let mut conn = user(&node, "ann", "allkeys +@all").await;
        assert_eq!(behind("ACL SETUSER ann resetkeys ~a", &mut conn, pipeline).await, expected);
        check(&mut conn, &[("GET a", "$1|1|")]).await;
    }
    assert_eq!(node.context().denials.counts()[2], 4, "they are in the ACL log");

    // The user had all permissions when the script was admitted.
    let mut conn = user(&node, "bob", "~* &* +@all").await;
    let reply = behind("ACL SETUSER bob -set", &mut conn, "EVAL return(redis.call('SET','b','3')) 0").await;
    assert!(reply.contains("no permissions to run the 'set' command"), "{reply}");

    behind("ACL DELUSER bob", &mut conn, "LPUSH b 4").await;
    assert!(conn.closed && conn.session.client().is_killed());
    check(&mut TestClient::to(&node), &[("EXISTS b", ":0|")]).await;
}

#[tokio::test]
async fn an_element_that_is_popped_after_the_permission_is_lost_goes_back() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let (mut conn, mut admin) = (user(&node, "ann", "~* +@all").await, TestClient::to(&node));
    let revoke = admin.run("MULTI\nACL SETUSER ann resetkeys\nRPUSH jobs secret\nEXEC");
    assert_eq!(tokio::join!(biased; conn.run("BLPOP jobs 0"), revoke).0, NO_KEY);
    check(&mut admin, &[("LRANGE jobs 0 -1", "*1|$6|secret|")]).await;
}

#[tokio::test]
async fn a_silent_connection_is_logged_in_only_if_it_has_never_needed_a_password() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let (mut admin, mut confirmed, mut overtaken) =
        (TestClient::to(&node), TestClient::to(&node), TestClient::to(&node));
    assert!(confirmed.session.pending_login().expect("it is new").await);
    confirmed.session.confirm_idle_login();
    admin.run("CONFIG SET requirepass first").await;
    let mut later = TestClient::to(&node);
    admin.send([quorate_resp::Request::from_args(["CONFIG", "SET", "requirepass", ""])].into()).await;
    overtaken.session.confirm_idle_login();
    later.session.confirm_idle_login();
    check(&mut admin, &[("CONFIG SET requirepass second", "+OK|")]).await;
    check(&mut confirmed, &[("GET key", "$-1|")]).await;
    for conn in [&mut overtaken, &mut later] {
        check(conn, &[("GET key", "-NOAUTH Authentication required.|")]).await;
    }
}
