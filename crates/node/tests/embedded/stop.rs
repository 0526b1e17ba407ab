//! How a node ends: with its last handle, and gracefully for the calls that are open.

use std::any::Any;
use std::time::Duration;

use futures_util::future::join_all;
use quorate::CallErrorKind::Stopped;
use quorate::testing::cluster;
use quorate::{Node, Phase};
use tempfile::TempDir;

use crate::site::{Site, completes, run, until_blocked, until_subscribers};

const TTL: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn a_node_runs_as_long_as_anything_of_the_application_refers_to_it() {
    let dir = TempDir::new().unwrap();
    for round in 0..5 {
        // The node of the round before is still stopping.
        let node = completes(Node::open(dir.path())).await.unwrap();
        let (client, mut phase) = (node.client(), node.phase());
        assert_eq!(client.incr("rounds", 1).await, Ok(round + 1));
        let lock = client.try_lock("job", TTL).await.unwrap().expect("the stop has released it");
        let last: Box<dyn Any> = match round {
            0 => Box::new(lock),
            1 => Box::new((client.clone(), drop(lock))),
            2 => Box::new((client.subscribe(&["news"]).await.unwrap(), drop(lock))),
            3 => Box::new((node.connect(), drop(lock))),
            _ => Box::new((node.clone(), drop(lock))),
        };
        drop((node, client));
        let error = completes(Node::open(dir.path())).await.unwrap_err();
        assert!(error.to_string().contains("in use"), "{round}: {error}");
        assert!(matches!(*phase.borrow(), Phase::Serving));
        drop(last);
        if round == 4 {
            completes(phase.wait_for(|phase| matches!(phase, Phase::Stopped))).await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_dropped_server_stops() {
    let dir = TempDir::new().unwrap();
    let ports = ["peer", "resp", "admin"].map(|port| format!("{port}-bind = '127.0.0.1:0'\n")).concat();
    let settings = format!(
        "{ports}node = 1\npeers = '1=127.0.0.1:0'\nsegment-bytes = '1mb'\ndata-dir = {:?}",
        dir.path()
    );
    for round in 1..=2 {
        let server = completes(quorate::serve(&settings)).await.unwrap();
        completes(server.node().serving()).await.unwrap();
        let (client, mut phase) = (server.node().client(), server.node().phase());
        drop(server);
        assert_eq!(client.incr("rounds", 1).await, Ok(round));
        drop(client);
        if round == 2 {
            completes(phase.wait_for(|phase| matches!(phase, Phase::Stopped))).await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_graceful_stop_tells_every_waiting_call_that_nothing_has_changed() {
    let site = Site::single().await;
    let (client, other) = (site.client(), site.client());
    run(&client, "XGROUP CREATE stream workers 0 MKSTREAM").await;
    let _held = client.lock("job", TTL).await.unwrap();
    let lines = [
        "BLPOP jobs 0",
        "BLMOVE jobs taken LEFT LEFT 0",
        "BZPOPMIN schedule 0",
        "XREAD BLOCK 0 STREAMS stream $",
        "XREADGROUP GROUP workers a BLOCK 0 STREAMS stream >",
    ];
    let calls = join_all(lines.map(|line| client.call::<()>(Vec::from_iter(line.split(' ')))));
    let stop = async {
        until_blocked(&other, lines.len()).await;
        until_subscribers(&other, "quorate:lock:job", 1).await;
        site.stop().await;
    };
    let (results, lock, ()) = completes(async { tokio::join!(calls, client.lock("job", TTL), stop) }).await;
    for error in results.into_iter().map(Result::unwrap_err).chain(lock.err()) {
        assert_eq!(error.kind(), Stopped, "{error}");
    }
}

#[tokio::test]
async fn a_graceful_stop_drops_a_led_task_and_then_releases_its_lock() {
    let cluster = cluster(3).await;
    let (leaving, staying) = (cluster.nodes()[1].client(), cluster.node().client());
    let running = tokio::sync::Semaphore::new(1);
    let task = |_| async {
        let _running = running.try_acquire().expect("one task at a time");
        std::future::pending::<()>().await;
    };
    let successor = async {
        until_subscribers(&staying, "quorate:lock:job", 1).await;
        let lead = staying.lead("job", TTL, |_| async { running.try_acquire().is_ok() });
        let stop = async {
            until_subscribers(&staying, "quorate:lock:job", 2).await;
            cluster.nodes()[1].stop().await;
        };
        tokio::join!(lead, stop).0
    };
    // The second call must not win the lock on its way out.
    let leads = join_all([leaving.lead("job", TTL, task), leaving.lead("job", TTL, task)]);
    let (ended, has_run_alone) = completes(async { tokio::join!(leads, successor) }).await;
    assert!(ended.iter().all(|end| end.as_ref().is_err_and(|error| error.kind() == Stopped)), "{ended:?}");
    assert_eq!(has_run_alone, Ok(true));
}
