//! Client-side caching, `MONITOR` and the slow log.

use std::sync::Arc;

use super::{TestClient, check};
use crate::session::{Backend, InMemoryBackend};

fn invalidated(keys: &[&str]) -> String {
    let mut text = format!(">2|$10|invalidate|*{}|", keys.len());
    keys.iter().for_each(|key| text.push_str(&format!("${}|{key}|", key.len())));
    text
}

const ALL: &str = ">2|$10|invalidate|_|";

/// A client that tracks, and another.
async fn two(options: &str) -> (TestClient, TestClient) {
    let node: Arc<InMemoryBackend> = Arc::default();
    let (mut one, two) = (TestClient::to(&node), TestClient::to(&node));
    one.run("HELLO 3").await;
    assert_eq!(one.run(&format!("CLIENT TRACKING ON {options}")).await, "+OK|");
    (one, two)
}

#[tokio::test]
async fn a_read_key_is_invalidated_once() {
    let (mut one, mut two) = two("").await;
    one.run("GET a\nMGET b c").await;
    two.run("SET x 1").await;
    assert_eq!(one.pushes(), "");
    two.run("SET a 1\nSET a 2\nDEL c\nINCR b").await;
    assert_eq!(one.pushes(), invalidated(&["a"]) + &invalidated(&["b"]));
    one.run("GET a").await;
    two.run("SET a 3").await;
    assert_eq!(one.pushes(), invalidated(&["a"]));
    one.run("GET a").await;
    two.run("FLUSHALL").await;
    assert_eq!(one.pushes(), ALL);
    one.run("CLIENT TRACKING OFF\nGET a").await;
    two.run("SET a 4").await;
    assert_eq!(one.pushes(), "");
}

#[tokio::test]
async fn every_way_of_reading_and_changing_counts() {
    let (mut one, mut two) = two("").await;
    for (read, change) in [
        ("MULTI\nGET k\nEXEC", "SET k 1"),
        ("MULTI\nGET k\nPING\nEXEC", "MULTI\nSET k 1\nEXEC"),
        ("MULTI\nGET k\nSET other 1\nEXEC", "EVAL return(redis.call('set','k','2')) 0"),
        ("SET other 1\nGET k", "RENAME k k2\nRENAME k2 k3"),
        ("EVAL return(redis.call('get',KEYS[1])) 1 k", "SET k 1"),
        ("EXISTS k", "EXPIRE k 100"),
        ("TYPE k", "COPY k3 k REPLACE"),
    ] {
        one.run(read).await;
        assert_eq!(one.pushes(), "", "{read}");
        two.run(change).await;
        assert_eq!(one.pushes(), invalidated(&["k"]), "{read}, then {change}");
    }
}

#[tokio::test]
async fn own_writes_invalidate_after_the_reply_unless_noloop() {
    let (mut one, _two) = two("").await;
    assert_eq!(one.run("GET a\nSET a 1\nGET a").await, format!("_|+OK|{}$1|1|", invalidated(&["a"])));
    assert_eq!(one.pushes(), "");
    let (mut one, mut two) = self::two("NOLOOP").await;
    one.run("GET a\nGET b\nSET a 1").await;
    assert_eq!(one.pushes(), "");
    two.run("SET b 1").await;
    assert_eq!(one.pushes(), invalidated(&["b"]));
}

#[tokio::test]
async fn noloop_keeps_tracking_a_key_that_a_request_reads_after_it_has_changed_it() {
    for (request, is_tracked) in [
        ("MULTI\nSET a 1\nGET a\nEXEC", true),
        ("EVAL redis.call('SET','a',1);return(redis.call('GET','a')) 0", true),
        ("SET a 1\nGET a", true),
        ("MULTI\nGET a\nSET a 1\nEXEC", false),
        ("GET a\nSET a 1", false),
    ] {
        let (mut one, mut two) = two("NOLOOP").await;
        assert!(!one.run(request).await.contains("invalidate"), "{request}");
        two.run("SET a 2\nSET a 3").await;
        assert_eq!(one.pushes(), if is_tracked { invalidated(&["a"]) } else { String::new() }, "{request}");
        assert!(two.text("INFO stats").await.contains("tracking_total_items:0\n"), "{request}");
    }
}

#[tokio::test]
async fn noloop_does_not_hide_the_changes_of_a_blocked_client_that_a_write_has_woken() {
    for (options, request, key) in [
        ("NOLOOP", "LLEN done\nRPUSH jobs x", "done"),
        ("NOLOOP", "MULTI\nRPUSH jobs x\nLLEN jobs\nEXEC", "jobs"),
        ("BCAST PREFIX done NOLOOP", "RPUSH jobs x", "done"),
    ] {
        let (mut one, mut worker) = two(options).await;
        let node = Arc::clone(worker.session.backend());
        let moved = tokio::spawn(async move { worker.run("BLMOVE jobs done LEFT LEFT 0").await });
        super::blocking::until_blocked(&node, 1).await;
        let output = one.run(request).await + &one.pushes();
        assert_eq!(moved.await.expect("it ends"), "$1|x|");
        assert!(output.ends_with(&invalidated(&[key])), "{options}, {request}: {output}");
    }
}

#[tokio::test]
async fn every_kind_of_write_has_its_invalidation_before_the_next_reply() {
    for (write, reply) in [
        ("LPOP a", "$1|x|"),
        ("BLPOP a 0", "*2|$1|a|$1|x|"),
        ("EVAL return(redis.call('LPOP','a')) 0", "$1|x|"),
        ("MULTI\nLPOP a\nEXEC", "+OK|+QUEUED|*1|$1|x|"),
        ("MULTI\nLPOP a\nSELECT 0\nEXEC", "+OK|+QUEUED|+QUEUED|*2|$1|x|+OK|"),
        ("CLIENT REPLY SKIP\nLPOP a", ""),
    ] {
        for (next, next_reply) in [("", ""), ("\nGET b", "_|"), ("\nPING\nINCR n", "+PONG|:1|")] {
            let (mut one, _two) = two("").await;
            one.run("RPUSH a x\nLLEN a").await;
            let expected = format!("{reply}{}{next_reply}", invalidated(&["a"]));
            assert_eq!(one.run(&format!("{write}{next}")).await, expected, "{write}{next}");
        }
    }
}

#[tokio::test]
async fn a_key_that_leaves_the_table_is_invalidated_after_its_value() {
    let (mut one, _two) = two("").await;
    one.run("CONFIG SET tracking-table-max-keys 1").await;
    let replies = one.run("INCR n\nGET a\nINCR n\nGET b\nINCR n").await;
    assert_eq!(replies, format!(":1|_|:2|_|:3|{}", invalidated(&["a"])));
}

#[tokio::test]
async fn a_script_that_reads_more_keys_than_fit_invalidates_all() {
    let (mut one, _two) = two("").await;
    one.backend().limit_client_bytes(4 << 20);
    let script = "for i = 1, 20000 do redis.call('EXISTS', i) end return redis.call('INCR', 'n')";
    let replies = one.send([quorate_resp::Request::from_args(["EVAL", script, "0"])].into()).await;
    assert_eq!(replies, format!(":1|{ALL}"));
}

#[tokio::test]
async fn bcast_invalidates_prefixes_without_reads() {
    let (mut one, mut two) = two("BCAST PREFIX a: PREFIX b:").await;
    two.run("SET a:1 1\nSET c 1").await;
    two.run("MSET b:1 1 b:2 2 x 1").await;
    assert_eq!(one.pushes(), invalidated(&["a:1"]) + &invalidated(&["b:1", "b:2"]));
    let cases = [
        (
            "CLIENT TRACKING ON BCAST PREFIX a",
            "-ERR Prefix 'a' overlaps with an existing prefix 'a:'. Prefixes for a single client must not overlap.|",
        ),
        (
            "CLIENT TRACKING ON BCAST PREFIX x PREFIX xy",
            "-ERR Prefix 'x' overlaps with another provided prefix 'xy'. Prefixes for a single client must not overlap.|",
        ),
        ("CLIENT TRACKINGINFO", "%3|$5|flags|~2|$2|on|$5|bcast|$8|redirect|:0|$8|prefixes|*2|$2|a:|$2|b:|"),
    ];
    check(&mut one, &cases).await;
}

#[tokio::test]
async fn client_caching_outlasts_only_client_commands_and_a_transaction() {
    for (requests, is_tracked) in [
        ("PING\nGET a", true),
        ("SELECT 0\nGET a", true),
        ("MULTI\nDISCARD\nGET a", true),
        ("CLIENT ID\nGET a", false),
        ("MULTI\nPING\nGET a\nEXEC", false),
    ] {
        let (mut one, mut two) = two("OPTOUT").await;
        one.run(&format!("GET b\nCLIENT CACHING NO\n{requests}")).await;
        two.run("SET a 1\nSET b 1").await;
        let first = if is_tracked { invalidated(&["a"]) } else { String::new() };
        assert_eq!(one.pushes(), first + &invalidated(&["b"]), "{requests}");
    }
}

#[tokio::test]
async fn optin_and_optout_select_the_tracked_keys() {
    let (mut one, mut two) = two("OPTIN").await;
    one.run("GET a\nCLIENT CACHING YES\nGET b\nGET c").await;
    two.run("MSET a 1 b 1 c 1").await;
    assert_eq!(one.pushes(), invalidated(&["b"]));
    let (mut one, mut two) = self::two("OPTOUT").await;
    one.run("GET a\nCLIENT CACHING NO\nGET b").await;
    two.run("MSET a 1 b 1").await;
    assert_eq!(one.pushes(), invalidated(&["a"]));
    let cases = [
        (
            "CLIENT CACHING YES",
            "-ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.|",
        ),
        ("CLIENT TRACKING ON PREFIX a", "-ERR PREFIX option requires BCAST mode to be enabled|"),
        ("CLIENT TRACKING ON REDIRECT 99", "-ERR The client ID you want redirect to does not exist|"),
        ("CLIENT TRACKING maybe", "-ERR syntax error|"),
        ("CLIENT GETREDIR", ":0|"),
        ("RESET", "+RESET|"),
        ("CLIENT GETREDIR", ":-1|"),
        ("CLIENT TRACKINGINFO", "*6|$5|flags|*1|$3|off|$8|redirect|:-1|$8|prefixes|*0|"),
    ];
    check(&mut one, &cases).await;
}

#[tokio::test]
async fn invalidations_can_be_redirected() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let (mut data, mut target, mut other) =
        (TestClient::to(&node), TestClient::to(&node), TestClient::to(&node));
    target.run("SUBSCRIBE __redis__:invalidate").await;
    assert_eq!(data.run("CLIENT TRACKING ON REDIRECT 2\nCLIENT GETREDIR\nGET a").await, "+OK|:2|$-1|");
    assert!(other.text("CLIENT LIST ID 1").await.contains(" flags=t "));
    other.run("SET a 1").await;
    assert_eq!(target.pushes(), "*3|$7|message|$20|__redis__:invalidate|*1|$1|a|");
    drop(target);
    data.run("HELLO 3\nGET a").await;
    other.run("SET a 2").await;
    assert_eq!(data.pushes(), ">2|$21|tracking-redir-broken|:2|");
    assert!(other.text("CLIENT LIST ID 1").await.contains(" flags=tR "));
}

#[tokio::test]
async fn the_tracking_table_obeys_its_limit() {
    let (mut one, mut two) = two("").await;
    two.run("CONFIG SET tracking-table-max-keys 1").await;
    one.run("GET a").await;
    assert_eq!(one.pushes(), "");
    one.run("GET b").await;
    assert_eq!(one.pushes(), invalidated(&["a"]));
    assert!(two.text("INFO stats").await.contains("tracking_total_keys:1\ntracking_total_items:1\n"));
    assert!(two.text("INFO clients").await.contains("tracking_clients:1\n"));
}

#[tokio::test]
async fn commands_are_shown_without_secrets() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let (mut monitor, mut other) = (TestClient::to(&node), TestClient::to(&node));
    assert_eq!(monitor.run("MONITOR").await, "+OK|");
    other.run("SET k v\nSELECT 2\nMULTI\nGET k\nEXEC\nCONFIG SET requirepass secret\nAUTH secret").await;
    other.run("HELLO 2 AUTH default secret").await;
    let shown = monitor.pushes();
    let lines: Vec<&str> =
        shown.split_terminator('|').map(|line| line.split_once(" [").expect("a time").1).collect();
    let expected = [
        r#"0 127.0.0.1:5000] "SET" "k" "v""#,
        // It is shown once it is done.
        r#"2 127.0.0.1:5000] "SELECT" "2""#,
        r#"2 127.0.0.1:5000] "MULTI""#,
        r#"2 127.0.0.1:5000] "GET" "k""#,
        r#"2 127.0.0.1:5000] "EXEC""#,
        r#"2 127.0.0.1:5000] "AUTH" "(redacted)""#,
        r#"2 127.0.0.1:5000] "HELLO" "2" "AUTH" "(redacted)" "(redacted)""#,
    ];
    assert_eq!(lines, expected);
    assert!(shown.starts_with('+'));
}

#[tokio::test]
async fn a_script_tracks_the_keys_it_reads_not_those_it_declares() {
    let (mut one, mut two) = two("").await;
    for (script, key_read) in [
        ("EVAL return(redis.call('set','x','1')) 2 a b", None),
        ("EVAL redis.call('set','x','1');return(redis.call('get',KEYS[2])) 2 a b", Some("b")),
        ("EVAL_RO return(redis.call('ping')) 2 a b", None),
        ("EVAL_RO return(redis.call('get','a')) 1 b", Some("a")),
        ("MULTI\nSET x 1\nEVAL return(redis.call('get','a')) 0\nEXEC", Some("a")),
        ("MULTI\nEVAL_RO return(redis.call('get','a')) 0\nEXEC", Some("a")),
    ] {
        one.run(script).await;
        assert_eq!(one.pushes(), "", "{script}");
        two.run("SET a 1\nSET b 1").await;
        let expected = key_read.map(|key| invalidated(&[key])).unwrap_or_default();
        assert_eq!(one.pushes(), expected, "{script}");
    }
    // A key that the script reads and then writes is invalidated too.
    let output = one.run("EVAL redis.call('get','a');return(redis.call('set','a',2)) 0").await;
    assert_eq!(output, format!("+OK|{}", invalidated(&["a"])));

    // With `OPTIN`, only a script after `CLIENT CACHING YES` is tracked.
    one.run("CLIENT TRACKING OFF\nCLIENT TRACKING ON OPTIN").await;
    one.run("EVAL_RO return(redis.call('get','a')) 0\nCLIENT CACHING YES").await;
    one.run("EVAL_RO return(redis.call('get','b')) 0").await;
    two.run("SET a 2\nSET b 2").await;
    assert_eq!(one.pushes(), invalidated(&["b"]));
    one.run("EVAL_RO return(redis.call('get','b')) 0").await;
    two.run("SET b 3").await;
    assert_eq!(one.pushes(), "");
}

#[tokio::test]
async fn lowering_the_table_limit_invalidates_keys_at_once() {
    let (mut one, mut two) = two("").await;
    one.run("MGET a b c").await;
    two.run("CONFIG SET tracking-table-max-keys 1").await;
    assert_eq!(one.pushes().matches("invalidate").count(), 2);
    assert!(two.text("INFO stats").await.contains("tracking_total_keys:1\n"));
}

#[tokio::test]
async fn a_closing_connection_breaks_redirects_to_it() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let (target, mut data, mut other) = (TestClient::to(&node), TestClient::to(&node), TestClient::to(&node));
    data.run("HELLO 3").await;
    assert_eq!(data.run("CLIENT TRACKING ON REDIRECT 1\nGET a").await, "+OK|_|");
    // Its last replies are still being written.
    target.session.client().close_push_queue();
    other.run("SET a 1").await;
    assert_eq!(data.pushes(), ">2|$21|tracking-redir-broken|:1|");
    let again = other.run("CLIENT TRACKING ON REDIRECT 1").await;
    assert_eq!(again, "-ERR The client ID you want redirect to does not exist|");
}

#[tokio::test]
async fn commands_of_a_script_are_shown_behind_it() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let (mut monitor, mut other) = (TestClient::to(&node), TestClient::to(&node));
    monitor.run("MONITOR").await;
    let script = "return{redis.call('get','k'),redis.pcall('get'),redis.pcall('config','get','x')}";
    other.run("SELECT 3").await;
    other.run(&format!("EVAL {script} 0")).await;
    other.run(&format!("MULTI\nEVAL_RO {script} 0\nEXEC")).await;
    let shown = monitor.pushes();
    let lines = shown.split_terminator('|').map(|line| line.split_once(" [").expect("a time").1);
    let lines: Vec<&str> = lines.map(|line| line.split(r#"" "return"#).next().unwrap_or(line)).collect();
    let expected = [
        r#"3 127.0.0.1:5000] "SELECT" "3""#,
        r#"3 127.0.0.1:5000] "EVAL"#,
        r#"3 lua] "get" "k""#,
        r#"3 127.0.0.1:5000] "MULTI""#,
        r#"3 127.0.0.1:5000] "EVAL_RO"#,
        r#"3 127.0.0.1:5000] "EXEC""#,
        r#"3 lua] "get" "k""#,
    ];
    assert_eq!(lines, expected);
}

#[tokio::test]
async fn slow_requests_are_noted_with_their_client_wherever_they_run() {
    let node: Arc<InMemoryBackend> = Arc::default();
    let (mut one, mut two) = (TestClient::to(&node), TestClient::to(&node));
    one.run("CLIENT SETNAME me\nCONFIG SET slowlog-log-slower-than 0").await;
    one.run("SLOWLOG RESET").await;
    one.run("SET k v\nGET k\nMULTI\nINCR n\nGET n\nEXEC\nMULTI\nGET m\nEXEC\nEVAL return(1) 0").await;
    one.run("CONFIG SET requirepass secret").await;
    two.run("AUTH secret\nRPUSH l a").await;
    one.run("CONFIG SET slowlog-log-slower-than -1").await;
    let entries = node.context().slowlog.newest(usize::MAX);
    let text = |entry: &crate::session::SlowEntry| {
        let args: Vec<_> = entry.args.iter().map(|arg| String::from_utf8_lossy(arg).into_owned()).collect();
        args.join(" ")
    };
    let noted: Vec<String> = entries.iter().rev().map(text).collect();
    let expected = [
        "SLOWLOG RESET",
        "MULTI",
        "MULTI",
        "SET k v",
        "GET k",
        "INCR n",
        "GET n",
        "GET m",
        "EVAL return(1) 0",
        "CONFIG SET requirepass (redacted)",
    ];
    assert_eq!(noted[..expected.len()], expected);
    // As in Redis, the command that disables the slow log is subject to its new threshold.
    assert!(!noted.iter().any(|entry| entry.ends_with(" -1")), "{noted:?}");
    let named = entries.iter().filter(|entry| entry.name == "me").count();
    assert_eq!(entries.len() - named, 2, "AUTH and RPUSH of another");
    assert!(entries.iter().all(|entry| entry.addr == "127.0.0.1:5000"));
}
