//! The cluster-wide lock.

use std::fmt::Debug;
use std::mem::DropGuard;
use std::pin::{Pin, pin};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::join_all;
use quorate::testing::cluster;
use quorate::{CallErrorKind, Client, Lock, Node, NodeBuilder};
use tokio::sync::mpsc;

use crate::site::{Site, completes, crash, run, until, until_subscribers};

/// Longer than any test, so that only a release frees the lock.
const LONG_TTL: Duration = Duration::from_secs(3600);
const SHORT_TTL: Duration = Duration::from_secs(6);

/// Polls a call for the held lock until it waits, releases the lock, and returns once it has been acquired for that call.
async fn pass_to(call: Pin<&mut impl Future<Output: Debug>>, holder: Lock, client: &Client) {
    tokio::select! {
        biased;
        result = call => panic!("it has stopped waiting: {result:?}"),
        () = until_subscribers(client, "quorate:lock:job", 1) => {}
    }
    holder.unlock().await.unwrap();
    until_subscribers(client, "quorate:lock:job", 0).await;
}

#[tokio::test]
async fn holders_take_turns_with_rising_tokens() {
    let site = Site::start(3, NodeBuilder::from).await;
    let contenders = site.nodes.iter().cycle().take(6).map(async |node| {
        let client = node.client();
        for round in 0..5 {
            let lock = client.lock("job", LONG_TTL).await.unwrap();
            assert_eq!(client.incr("holders", 1).await, Ok(1));
            let last = run(&client, &format!("GETSET token {}", lock.token())).await;
            assert!(last.as_str().map_or(0, |last| last.parse::<u64>().unwrap()) < lock.token());
            assert_eq!(client.incr("holders", -1).await, Ok(0));
            if round % 2 == 0 {
                lock.unlock().await.unwrap();
            }
        }
    });
    completes(join_all(contenders)).await;
    site.stop().await;
}

#[tokio::test]
async fn a_holder_that_cannot_renew_knows_before_its_successor_starts() {
    let (site, link) = Site::with_link().await;
    let (holder, other) = (site.client(), site.nodes[1].client());
    let first = holder.lock("job", SHORT_TTL).await.unwrap();
    link.send_replace(false);
    let mut next = pin!(other.lock("job", LONG_TTL));
    tokio::select! {
        biased;
        () = completes(first.lost()) => {}
        second = &mut next => panic!("{first:?} and {second:?} are both held"),
    }
    let second = completes(next).await.unwrap();
    assert!(second.token() > first.token());

    link.send_replace(true);
    completes(site.nodes[0].serving()).await.unwrap();
    assert!(first.is_lost());
    assert_eq!(first.unlock().await.unwrap_err().kind(), CallErrorKind::LockLost);
    assert!(holder.try_lock("job", LONG_TTL).await.unwrap().is_none(), "the former holder releases nothing");
    site.stop().await;
    assert!(second.is_lost());
}

#[tokio::test]
async fn a_lock_outlives_its_ttl_a_failover_a_pause_and_the_memory_limit() {
    let site = Site::start(3, NodeBuilder::from).await;
    let leader =
        site.nodes.iter().position(|node| node.report().leader == node.id().map(|id| id.0)).unwrap_or(0);
    let client = site.nodes[(leader + 1) % 3].client();
    let ttl = 2 * SHORT_TTL;
    let lock = client.lock("job", ttl).await.unwrap();
    run(&client, &format!("SET ttl running PX {}", ttl.as_millis())).await;
    run(&client, "CONFIG SET maxmemory 1 maxmemory-policy noeviction").await;
    assert_eq!(client.set("key", "value").await.unwrap_err().code(), Some("OOM"));
    crash(&site.nodes[leader]).await;
    run(&client, "CLIENT PAUSE 600000 WRITE").await;
    until(async || client.get("ttl").await == Ok(None)).await;
    assert!(!lock.is_lost() && client.try_lock("job", ttl).await.unwrap().is_none());
    lock.unlock().await.unwrap();
    assert!(client.try_lock("job", ttl).await.unwrap().is_some());
    site.stop().await;
}

#[tokio::test]
async fn no_command_shows_or_ends_a_lock() {
    let site = Site::single().await;
    let client = site.client();
    let lock = client.lock("job", LONG_TTL).await.unwrap();
    assert_eq!(client.call(("SCAN", 0)).await, Ok((0, Vec::<String>::new())));
    for line in
        ["FLUSHALL", "SWAPDB 0 1", "DEL quorate:locks", "CONFIG SET maxmemory 1 maxmemory-policy allkeys-lru"]
    {
        run(&client, line).await;
        assert!(client.try_lock("job", LONG_TTL).await.unwrap().is_none(), "{line}");
        assert_eq!(lock.atomic::<()>([("FLUSHDB",)]).await, Ok(()), "{line}");
    }
    assert_eq!(lock.unlock().await, Ok(()));
    site.stop().await;
}

#[tokio::test]
async fn a_task_gets_its_lock_at_the_memory_limit() {
    let site = Site::single().await;
    let client = site.client();
    run(&client, "CONFIG SET maxmemory 2mb").await;
    while client.call::<()>(("RPUSH", "jobs", vec![b'x'; 100_000])).await.is_ok() {}
    let drain = client.lead("drain", LONG_TTL, async |lock| lock.atomic([("DEL", "jobs")]).await);
    assert_eq!(completes(drain).await, Ok(Ok((true,))));
    site.stop().await;
}

#[tokio::test]
async fn a_suspended_call_does_not_keep_the_lock() {
    let site = Site::single().await;
    let client = site.client();
    let holder = client.lock("job", LONG_TTL).await.unwrap();
    let mut suspended = pin!(client.lock("job", SHORT_TTL));
    pass_to(suspended.as_mut(), holder, &client).await;

    let other = completes(client.lock("job", LONG_TTL)).await.unwrap();
    until_subscribers(&client, "quorate:lock:job", 0).await;
    let token = other.token();
    let release = async {
        until_subscribers(&client, "quorate:lock:job", 1).await;
        drop(other);
    };
    let (resumed, ()) = tokio::join!(completes(suspended), release);
    assert!(resumed.unwrap().token() > token);
    site.stop().await;
}

#[tokio::test]
async fn a_suspended_call_may_miss_its_turn_again_and_again() {
    let site = Site::single().await;
    let client = site.client();
    let mut holder = client.lock("job", LONG_TTL).await.unwrap();
    let mut suspended = pin!(client.lock("job", SHORT_TTL / 2));
    for _ in 0..4 {
        pass_to(suspended.as_mut(), holder, &client).await;
        holder = completes(client.lock("job", LONG_TTL)).await.unwrap();
        until_subscribers(&client, "quorate:lock:job", 0).await;
    }
    holder.unlock().await.unwrap();
    assert!(!completes(suspended).await.unwrap().is_lost());
    site.stop().await;
}

#[tokio::test]
async fn a_call_that_has_missed_its_turn_competes_instead_of_queueing_for_another() {
    let site = Site::single().await;
    let client = site.client();
    let mut suspended = pin!(client.lock("job", SHORT_TTL / 2));
    let mut first = pin!(client.lock("job", LONG_TTL));
    pass_to(suspended.as_mut(), client.lock("job", LONG_TTL).await.unwrap(), &client).await;
    let _holder = completes(client.lock("job", LONG_TTL)).await.unwrap();
    until_subscribers(&client, "quorate:lock:job", 0).await;

    assert!(first.as_mut().now_or_never().is_none());
    until_subscribers(&client, "quorate:lock:job", 1).await;
    tokio::select! {
        result = &mut suspended => panic!("it has stopped waiting: {result:?}"),
        () = until_subscribers(&client, "quorate:lock:job", 2) => {}
    }
    site.stop().await;
}

#[tokio::test]
async fn a_call_that_has_missed_the_lock_outside_the_queue_too_queues_again() {
    let site = Site::single().await;
    let client = site.client();
    let mut suspended = pin!(client.lock("job", SHORT_TTL / 2));
    let mut holder = completes(client.lock("job", LONG_TTL)).await.unwrap();
    for _ in 0..2 {
        pass_to(suspended.as_mut(), holder, &client).await;
        holder = completes(client.lock("job", LONG_TTL)).await.unwrap();
        until_subscribers(&client, "quorate:lock:job", 0).await;
    }
    tokio::select! {
        result = &mut suspended => panic!("it has stopped waiting: {result:?}"),
        () = until_subscribers(&client, "quorate:lock:job", 1) => {}
    }

    // As the first in the queue, this call would subscribe after one attempt.
    let mut behind = pin!(client.lock("job", LONG_TTL));
    assert!(behind.as_mut().now_or_never().is_none());
    for _ in 0..5 {
        assert!(client.try_lock("job", LONG_TTL).await.unwrap().is_none());
    }
    until_subscribers(&client, "quorate:lock:job", 1).await;
    site.stop().await;
}

#[tokio::test]
async fn a_call_that_is_always_polled_too_late_fails_instead_of_keeping_the_lock() {
    let (site, link) = Site::with_link().await;
    let (client, other) = (site.client(), &site.nodes[1]);
    let mut suspended = pin!(client.lock("job", SHORT_TTL / 2));
    let error = completes(async {
        loop {
            // Otherwise a whole attempt could fit into one poll.
            link.send_replace(false);
            let (before, polled) = (other.applied(), suspended.as_mut().now_or_never());
            link.send_replace(true);
            if let Some(result) = polled {
                break result.unwrap_err();
            }
            until(async || other.applied() > before).await;
            // It waits for the expiry.
            other.client().lock("job", LONG_TTL).await.unwrap().unlock().await.unwrap();
            until_subscribers(&other.client(), "quorate:lock:job", 0).await;
        }
    });
    let error = error.await.to_string();
    assert!(error.contains("the call was not polled"), "{error}");
    site.stop().await;
}

#[tokio::test]
async fn a_waiter_whose_acquisition_was_delayed_keeps_its_turn() {
    let (site, link) = Site::with_link().await;
    let client = site.client();
    link.send_replace(false);
    let (mut first, mut second) = (pin!(client.lock("job", SHORT_TTL)), pin!(client.lock("job", LONG_TTL)));
    assert!(first.as_mut().now_or_never().is_none() && second.as_mut().now_or_never().is_none());
    // The delay itself.
    tokio::time::sleep(SHORT_TTL * 3 / 5).await;
    link.send_replace(true);
    tokio::select! {
        first = completes(&mut first) => drop(first.unwrap()),
        second = &mut second => panic!("{second:?} has overtaken the first waiter"),
    }
    drop(completes(second).await.unwrap());
    site.stop().await;
}

#[tokio::test]
async fn in_an_outage_the_waiters_fail_together_but_not_for_an_attempt_from_before_their_call() {
    let hold_max = Duration::from_secs(1);
    let site = Site::start(3, |options| NodeBuilder::from(options).hold_max(hold_max)).await;
    let client = site.client();
    join_all(site.nodes[1..].iter().map(crash)).await;
    until(async || site.nodes[0].readiness().is_err()).await;
    let (start, mut first) = (Instant::now(), pin!(client.lock("job", LONG_TTL)));
    assert!(first.as_mut().now_or_never().is_none());
    // One after the other, they would take a quarter of an hour.
    let later = completes(join_all((0..1000).map(|_| client.lock("job", LONG_TTL)))).await;
    assert!(later.iter().all(Result::is_err) && first.await.is_err());
    assert!(start.elapsed() > hold_max * 3 / 2, "they have had no attempt of their own");
    crash(&site.nodes[0]).await;
}

#[tokio::test]
async fn the_failure_of_the_first_waiter_leaves_the_next_an_attempt_of_its_own() {
    let hold_max = Duration::from_secs(5);
    let site = Site::start(3, |options| NodeBuilder::from(options).hold_max(hold_max)).await;
    let client = site.client();
    let _held = client.lock("job", SHORT_TTL).await.unwrap();
    let fail = async || client.lock("job", LONG_TTL).await.map(drop).map_err(|_| Instant::now()).unwrap_err();
    let outage = async {
        let waiting = async || run(&client, "PUBSUB CHANNELS").await.as_array().unwrap().len();
        until(async || waiting().await == 1).await;
        join_all(site.nodes[1..].iter().map(crash)).await;
    };
    let (first, second, ()) = completes(async { tokio::join!(fail(), fail(), outage) }).await;
    assert!(first.max(second) - first.min(second) > hold_max / 10, "they have failed together");
    crash(&site.nodes[0]).await;
}

#[tokio::test]
async fn a_ttl_out_of_range_is_an_error() {
    let site = Site::single().await;
    for ttl in [Duration::ZERO, Duration::MAX] {
        let error = site.client().lock("job", ttl).await.unwrap_err();
        assert!(error.to_string().starts_with("invalid lock TTL"), "{error}");
    }
    site.stop().await;
}

#[tokio::test]
async fn a_try_takes_only_a_free_lock() {
    let site = Site::single().await;
    let client = site.client();
    let first = client.try_lock("job", LONG_TTL).await.unwrap().expect("it is free");
    assert!(client.try_lock("job", LONG_TTL).await.unwrap().is_none());
    assert_eq!(first.atomic::<()>([("SET", "key", 1)]).await, Ok(()), "a failed try changes nothing");
    first.unlock().await.unwrap();
    assert!(client.try_lock("job", LONG_TTL).await.unwrap().is_some());
    site.stop().await;
}

#[tokio::test]
async fn a_holder_that_does_not_know_of_its_successor_cannot_commit() {
    let cluster = cluster(3).await;
    let (holder, other) = (cluster.node().client(), cluster.nodes()[1].client());
    let first = holder.lock("job", LONG_TTL).await.unwrap();
    // The transaction has checked the lock, and is held back before the log.
    run(&holder, "CLIENT PAUSE 86400000 WRITE").await;
    let mut late = pin!(first.atomic::<()>([("SET", "writer", "first")]));
    let is_held_back = async || holder.call::<String>(("CLIENT", "LIST")).await.unwrap().contains("flags=xb");
    tokio::select! {
        result = &mut late => panic!("{result:?}"),
        () = until(is_held_back) => {}
    }
    cluster.advance(LONG_TTL).await;
    let second = other.lock("job", LONG_TTL).await.unwrap();
    second.atomic::<()>([("SET", "writer", "second")]).await.unwrap();

    run(&holder, "CLIENT UNPAUSE").await;
    assert_eq!(completes(late).await.unwrap_err().kind(), CallErrorKind::LockLost);
    assert!(first.is_lost());
    assert_eq!(other.get("writer").await, Ok(Some("second".into())));
}

#[tokio::test]
async fn a_release_costs_one_attempt_however_many_wait() {
    const WAITERS: u64 = 100;
    let site = Site::single().await;
    let client = site.client();
    let waiters =
        (0..WAITERS).map(async |_| client.lock("job", LONG_TTL).await.unwrap().unlock().await.unwrap());
    let before = site.nodes[0].applied();
    completes(join_all(waiters)).await;
    let entries = site.nodes[0].applied() - before;
    // A failed attempt, an acquisition and a release, and one more attempt after each new subscription.
    assert!(entries <= 4 * WAITERS, "{entries} entries");
    site.stop().await;
}

#[tokio::test]
async fn a_lock_that_is_dropped_before_a_stop_is_free() {
    let site = Site::single().await;
    let lock = site.client().lock("job", LONG_TTL).await.unwrap();
    drop(lock);
    site.stop().await;
    let node = Node::open(site.dir.path()).await.unwrap();
    assert!(node.client().try_lock("job", LONG_TTL).await.unwrap().is_some());
    node.stop().await;
}

#[tokio::test]
async fn a_led_task_is_cancelled_at_a_loss_and_ends_with_its_node() {
    let cluster = cluster(1).await;
    let client = cluster.node().client();
    let (events, mut seen) = mpsc::unbounded_channel();
    let leading = tokio::spawn(async move {
        let task = |lock: std::sync::Arc<quorate::Lock>| {
            events.send(Some(lock.token())).unwrap();
            let running = DropGuard::new(events.clone(), |events| events.send(None).unwrap());
            async move {
                let _running = running;
                std::future::pending::<()>().await;
            }
        };
        client.lead("job", LONG_TTL, task).await
    });
    let first = completes(seen.recv()).await.unwrap().expect("a start");
    cluster.advance(LONG_TTL).await;
    assert_eq!(completes(seen.recv()).await, Some(None));
    assert!(completes(seen.recv()).await.unwrap().expect("a start") > first);

    cluster.node().stop().await;
    assert_eq!(completes(leading).await.unwrap().unwrap_err().kind(), CallErrorKind::Stopped);
    assert_eq!((seen.recv().await, seen.recv().await), (Some(None), None));
}

#[tokio::test]
async fn a_led_task_is_cancelled_before_its_transaction_reports_the_loss() {
    let cluster = &cluster(1).await;
    let (client, starts) = (cluster.node().client(), &std::cell::Cell::new(0));
    let task = |lock: std::sync::Arc<quorate::Lock>| async move {
        if starts.replace(starts.get() + 1) == 0 {
            cluster.advance(LONG_TTL).await;
        }
        lock.atomic::<(u32,)>([("INCR", "runs")]).await
    };
    assert_eq!(completes(client.lead("job", LONG_TTL, task)).await, Ok(Ok((1,))));
    assert_eq!(starts.get(), 2);
}

#[tokio::test]
async fn a_led_task_that_finishes_releases_its_lock() {
    let site = Site::single().await;
    let client = site.client();
    let kept = client.lead("job", LONG_TTL, async |lock| lock).await.unwrap();
    assert!(kept.is_lost());
    assert!(completes(client.lock("job", LONG_TTL)).await.unwrap().token() > kept.token());
    site.stop().await;
}
