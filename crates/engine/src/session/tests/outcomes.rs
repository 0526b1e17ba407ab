//! Which requests count as successes and as failures.

use std::time::Duration;

use super::*;
use crate::metrics::IncidentKind;

/// Returns the successes and the causes of the failures, after `setup` and then `requests` on a new connection.
async fn outcomes(setup: &str, requests: &str) -> (u64, String) {
    let mut admin = TestClient::new();
    assert!(!admin.run(setup).await.contains('-'), "{setup}");
    let backend = admin.backend();
    let before = backend.context().clients.outcomes.summary().succeeded;
    TestClient::to(&backend).run(requests).await;
    let after = backend.context().clients.outcomes.summary();
    let causes = after.failures.causes.iter().map(|(cause, count)| format!("{cause}: {count}"));
    (after.succeeded - before, Vec::from_iter(causes).join(", "))
}

#[tokio::test]
async fn only_the_work_of_an_application_counts() {
    const PASSWORD: &str = "CONFIG SET requirepass secret";
    const READER: &str = "ACL SETUSER app on >secret ~* +@read +@connection +@transaction +eval";
    let persistent = "GET k\n".repeat(9);
    let rows = [
        ("PING", "SET k v\nGET k\nPUBLISH news x", 3, ""),
        ("PING", "PING\nINFO\nSELECT 1\nCLIENT SETNAME a\nCONFIG GET timeout\nSCRIPT LOAD return", 0, ""),
        ("PING", "MULTI\nSET k v\nGET k\nEXEC", 2, ""),
        // These errors are results. The commands of a script are no requests.
        ("SET k v", "LPUSH k x\nINCR k\nRENAME a b\nXINFO GROUPS a\nXREADGROUP GROUP g c STREAMS a >", 5, ""),
        ("PING", "EVAL redis.call('GET','k')error('PRIVATE') 0", 1, ""),
        ("SET k v", "EVAL return(redis.pcall('LLEN','k')) 0", 1, ""),
        ("PING", "EVAL return{err='ERR'} 0\nEVAL return{err='BUSY'} 0", 2, ""),
        ("PING", "EVAL return{err='LOCKED'} 0\nEVAL_RO return{err='LOCKED'} 0", 2, ""),
        ("PING", "EVAL return(redis.pcall('GET')and(1)) 0", 1, ""),
        ("CONFIG SET script-max-steps 100000", "EVAL while(1)do(type)(1)end 0", 0, "aborted scripts: 1"),
        ("PING", "JSON.GET k\nGET", 0, "unknown commands: 1"),
        ("PING", "EVALSHA 0000000000000000000000000000000000000000 0", 0, "NOSCRIPT: 1"),
        (READER, "AUTH app secret\nEVAL return(redis.call('DEL','k')) 0", 0, "NOPERM: 1"),
        (READER, "AUTH app secret\nEVAL return(redis.pcall('DEL','k')and(1)) 0", 1, ""),
        (PASSWORD, "HELLO 3\nINFO\nGET k\nAUTH secret\nINFO", 0, ""),
        (PASSWORD, persistent.as_str(), 0, "NOAUTH: 5"),
        (PASSWORD, "GET k\nINFO\nHELLO 3\nAUTH wrong", 0, "NOAUTH: 1, WRONGPASS: 1"),
        (READER, "AUTH app secret\nMULTI\nSET k v\nEXEC", 0, "EXECABORT: 1, NOPERM: 1"),
        // An exporter that lacks a permission, a health check, and a port scanner.
        (READER, "AUTH app secret\nCONFIG GET timeout", 0, ""),
        (PASSWORD, "PING\nHELP\nGET / HTTP/1.0\nOPTIONS sip:nm SIP/2.0", 0, ""),
    ];
    for (setup, requests, succeeded, causes) in rows {
        assert_eq!(outcomes(setup, requests).await, (succeeded, causes.to_owned()), "{requests}");
    }
}

#[tokio::test]
async fn a_rare_success_of_a_failing_connection_does_not_count() {
    let rounds = |failures: usize| format!("{}GET k\n", "EVALSHA_RO none 0\n".repeat(failures)).repeat(3);
    assert_eq!(outcomes("SET k v", &rounds(1)).await.0, 3);
    assert_eq!(outcomes("SET k v", &rounds(99)).await.0, 0);
}

#[tokio::test(start_paused = true)]
async fn requests_fail_while_a_pause_is_left_on() {
    let mut client = TestClient::new();
    let backend = client.backend();
    let failed = || backend.context().clients.incidents.total(IncidentKind::RequestFailed);
    assert_eq!(client.run("CLIENT PAUSE 3000 WRITE\nSET k v").await, "+OK|+OK|");
    assert_eq!(failed(), 0);

    client.run("CLIENT PAUSE 600000 WRITE").await;
    assert!(tokio::time::timeout(Duration::from_secs(20), client.run("SET k v")).await.is_err());
    let of_the_waiting_client = failed();
    assert!(of_the_waiting_client >= 4);

    let mut impatient = TestClient::to(&backend);
    assert!(tokio::time::timeout(Duration::from_millis(100), impatient.run("SET k v")).await.is_err());
    assert_eq!(failed(), of_the_waiting_client + 1);
}
