//! Requests and connections on a node that is out.

use std::time::Duration;

use quorate_commands::{Route, all_commands};

use super::*;
use crate::clients::outage::Outage;
use crate::requests::group::Failure;

const NO_LEADER: &str = "CLUSTERDOWN No leader";
const OUT_OF_SERVICE: &str = "-LOADING This node is out of service: no leader is reachable";

fn client_at(stage: Outage) -> TestClient {
    let client = TestClient::new();
    client.backend().context().outage.set_stage(stage);
    client.backend().fail_next(Failure::Refused(NO_LEADER.into()));
    client
}

#[tokio::test]
async fn a_request_that_fails_closes_its_connection_only_if_the_node_is_out() {
    for (stage, is_out) in [(Outage::None, false), (Outage::Detected, true), (Outage::Announced, true)] {
        for request in ["GET a", "SET a 1", "BLPOP a 0", "XREAD BLOCK 0 STREAMS a $"] {
            let mut client = client_at(stage);
            let reply = client.run(request).await;
            let expected = if is_out && request.contains(" 0") { "" } else { "-CLUSTERDOWN No leader|" };
            assert_eq!((reply.as_str(), client.closed), (expected, is_out), "{request} at {stage:?}");
        }
    }
}

#[tokio::test]
async fn no_command_waits_for_an_enforced_outage() {
    let uses_data = |route| matches!(route, Route::Read(_) | Route::Write(_));
    for command in all_commands().filter(|command| uses_data(command.route) && !command.stateless) {
        let mut client = client_at(Outage::Enforced);
        let request = super::unavailable::request_of(command);
        let reply = client.run(&request).await;
        assert_eq!(client.backend().rounds(), (0, 0), "{request}");
        if !request.starts_with("config get") {
            let is_reported = reply.starts_with(OUT_OF_SERVICE);
            assert!(client.closed && is_reported != command.waits.is_possible(), "{request}: {reply}");
        }
    }
    for request in ["SUBSCRIBE a", "WATCH a"] {
        let mut client = client_at(Outage::Enforced);
        let reply = client.run(request).await;
        assert_eq!(
            (reply.as_str(), client.closed, client.backend().rounds()),
            ("", true, (0, 0)),
            "{request}"
        );
    }
}

#[tokio::test]
async fn the_error_follows_the_replies_to_earlier_requests() {
    let mut client = TestClient::new();
    client.run("MULTI\nINCR a").await;
    client.backend().set_out(true);
    let reply = client.run("EXEC").await;
    assert!(reply.starts_with("-EXECABORT ") && client.closed, "{reply}");

    let mut client = client_at(Outage::Enforced);
    let reply = client.run("PING\nCOMMAND GETKEYS GET a\nGET a\nPING").await;
    assert!(
        reply.starts_with(&format!("+PONG|*1|$1|a|{OUT_OF_SERVICE}")) && reply.ends_with("executed|"),
        "{reply}"
    );
}

#[tokio::test]
async fn a_monitor_gets_its_replies_and_keeps_its_connection() {
    for stage in [Outage::Announced, Outage::Enforced] {
        let mut client = client_at(stage);
        client.backend().configure(&[("timeout", "7")]);
        let role = "*5|$5|slave|$0||:0|$7|connect|:-1|";
        check(
            &mut client,
            &[("PING", "+PONG|"), ("ROLE", role), ("CONFIG GET timeout", "*2|$7|timeout|$1|7|")],
        )
        .await;
        let info = client.text("INFO replication").await;
        assert!(
            info.contains("master_link_status:down\n") && info.contains("_down_since_seconds:0\n"),
            "{info}"
        );
        assert_eq!((client.closed, client.backend().rounds()), (false, (0, 0)));
    }
}

#[tokio::test]
async fn local_reads_and_in_process_callers_are_not_sent_away() {
    let (mut local, mut embedded) = (TestClient::new(), TestClient::new());
    embedded.session.trust();
    for client in [&local, &embedded] {
        client.backend().set_out(true);
    }
    check(&mut local, &[("CLIENT READMODE LOCAL", "+OK|"), ("EXISTS a", ":0|")]).await;
    embedded.backend().fail_next(Failure::Refused(NO_LEADER.into()));
    check(&mut embedded, &[("INCR a", "-CLUSTERDOWN No leader|"), ("INCR a", ":1|")]).await;
    assert!(!local.closed && !embedded.closed);
}

#[tokio::test(start_paused = true)]
async fn only_the_clients_that_wait_for_the_node_are_disconnected() {
    for (request, is_in_process, waits) in [
        ("SUBSCRIBE a", false, true),
        ("PSUBSCRIBE a", false, true),
        ("SSUBSCRIBE a", false, true),
        ("CLIENT TRACKING ON", false, true),
        ("MONITOR", false, true),
        ("BLPOP a 0", false, true),
        ("XREAD BLOCK 0 STREAMS a $", false, true),
        ("WAIT 1 0", false, true),
        ("SUBSCRIBE a", true, false),
        ("ROLE", false, false),
        ("SET a 1", false, false),
    ] {
        let mut client = TestClient::new();
        if is_in_process {
            client.session.trust();
        }
        let (node, entry) = (client.backend(), client.session.client_handle());
        let mut running = std::pin::pin!(client.run(request));
        let _ = tokio::time::timeout(Duration::from_secs(1), &mut running).await;
        node.context().clients.disconnect_listeners();
        assert_eq!(entry.is_killed(), waits, "{request}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_for_the_backoff_and_runs_if_the_outage_ends_meanwhile() {
    const BACKOFF: Duration = Duration::from_secs(4);
    for (outage, waited, reply) in [(2 * BACKOFF, BACKOFF, OUT_OF_SERVICE), (BACKOFF / 2, BACKOFF / 2, ":1|")]
    {
        let mut client = TestClient::new();
        let (node, began) = (client.backend(), tokio::time::Instant::now());
        node.set_out(true);
        *node.context().outage.backoff.lock() = BACKOFF;
        assert_eq!((client.run("PING").await.as_str(), began.elapsed()), ("+PONG|", Duration::ZERO));
        tokio::spawn(async move {
            tokio::time::sleep(outage).await;
            node.set_out(false);
        });
        assert!(client.run("INCR a").await.starts_with(reply), "{outage:?}");
        assert_eq!(began.elapsed().as_secs(), waited.as_secs());
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_is_closed_and_one_that_polls_is_not() {
    const IDLE: Duration = Duration::from_secs(30);
    let idle = TestClient::new();
    let mut polling = TestClient::to(&idle.backend());
    tokio::time::advance(IDLE).await;
    polling.run("PING").await;
    idle.backend().context().clients.disconnect_idle(IDLE);
    assert_eq!([idle, polling].map(|client| client.session.client().is_killed()), [true, false]);
}
