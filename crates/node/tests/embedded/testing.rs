//! The nodes for an application's tests, and tokio's paused clock.

use std::time::Duration;

use quorate::testing::cluster;
use quorate::{CallError, CallErrorKind};

use crate::site::{completes, until_subscribers};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[tokio::test]
async fn a_dropped_cluster_has_stopped_and_left_nothing() {
    let cluster = cluster(3).await;
    let (client, address) = (cluster.node().client(), cluster.node().peer_addr());
    let directory = format!("{cluster:?}").rsplit('"').nth(1).unwrap().to_owned();
    assert!(std::fs::exists(&directory).unwrap());
    drop(cluster);
    assert!(!std::fs::exists(&directory).unwrap());
    assert!(std::net::TcpListener::bind(address).is_ok());
    assert_eq!(client.call::<()>(("GET", "key")).await.unwrap_err().kind(), CallErrorKind::Stopped);
}

#[tokio::test]
async fn advancing_the_time_expires_what_is_due_on_every_node() -> Result<(), CallError> {
    for size in [1, 3] {
        let cluster = cluster(size).await;
        let client = cluster.node().client();
        let () = client
            .atomic([("SETEX", "day", DAY.as_secs(), ""), ("SETEX", "week", 7 * DAY.as_secs(), "")])
            .await?;
        let waiter = client.clone();
        let blocked = tokio::spawn(async move { waiter.blpop(&["queue"], Some(DAY)).await });
        crate::site::until(async || {
            client.call::<String>(("INFO", "quorate")).await.unwrap().contains("quorate_waiters:1\r\n")
        })
        .await;
        cluster.advance(DAY).await;
        for node in cluster.nodes() {
            assert_eq!(node.client().call(("KEYS", "*")).await, Ok(vec!["week".to_owned()]));
        }
        assert_eq!(completes(blocked).await.unwrap(), Ok(None));
    }
    Ok(())
}

#[tokio::test]
async fn the_first_node_and_its_writes_survive_each_crash_of_the_leader() {
    let cluster = cluster(5).await;
    let client = cluster.node().client();
    for writes in 1..=2 {
        assert_eq!(client.call(("INCR", "writes")).await, Ok(writes));
        let crashed = cluster.crash_leader().await;
        assert!(crashed.readiness().is_err());
    }
    assert_eq!(client.call(("GET", "writes")).await, Ok(2));
}

#[tokio::test]
async fn any_node_can_crash_and_restart_with_its_data() {
    let mut cluster = cluster(3).await;
    let old = cluster.node().client();
    assert_eq!(old.incr("writes", 1).await, Ok(1));
    cluster.crash(0).await;
    cluster.advance(DAY).await;
    assert_eq!(cluster.nodes()[1].client().incr("writes", 1).await, Ok(2));
    assert_eq!(cluster.restart(0).await.client().incr("writes", 1).await, Ok(3));
    assert_eq!(old.get("writes").await.unwrap_err().kind(), CallErrorKind::Stopped);
    assert_eq!(cluster.restart(1).await.client().incr("writes", 1).await, Ok(4), "a running node too");

    for index in 0..3 {
        cluster.crash(index).await;
    }
    assert!(cluster.restart(2).await.readiness().is_err());
    assert_eq!(cluster.restart(0).await.client().incr("writes", 1).await, Ok(5));
}

#[tokio::test]
async fn advancing_the_time_wakes_the_waiter_for_a_crashed_holder() {
    let cluster = cluster(3).await;
    let (held, client) =
        (cluster.nodes()[1].client().lock("job", DAY).await.unwrap(), cluster.node().client());
    let fail = async {
        until_subscribers(&client, "quorate:lock:job", 1).await;
        cluster.crash(1).await;
        assert!(client.try_lock("job", DAY).await.unwrap().is_none(), "a crash releases nothing");
        cluster.advance(DAY).await;
    };
    let (next, ()) = tokio::join!(completes(client.lock("job", DAY)), fail);
    assert!(next.unwrap().token() > held.token());
    assert_eq!(held.unlock().await.unwrap_err().kind(), CallErrorKind::LockLost);
}

#[tokio::test(start_paused = true)]
async fn a_paused_runtime_does_not_affect_the_nodes() -> Result<(), CallError> {
    let cluster = cluster(3).await;
    let client = cluster.node().client();
    for hours in 1..=3 {
        tokio::time::sleep(Duration::from_secs(3600)).await;
        assert_eq!(client.call(("INCR", "hours")).await, Ok(hours));
        assert_eq!(client.call(("GET", "hours")).await, Ok(hours));
        let lock = client.lock("job", Duration::from_secs(60)).await?;
        assert_eq!(lock.atomic([("GET", "hours")]).await, Ok((hours,)));
        assert_eq!(cluster.node().readiness(), Ok(()));
    }
    cluster.crash_leader().await;
    cluster.advance(DAY).await;
    Ok(())
}
