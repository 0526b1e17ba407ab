//! Calls that share a client do not share their failures, memory or waits.

use std::assert_matches;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use quorate::{CallError, CallErrorKind, Client, NodeBuilder, Value};

use crate::site::{Site, completes, crash, queued, run};

/// Runs commands as if tasks had sent them at once, after `meanwhile`.
async fn together(client: &Client, lines: &[&str], meanwhile: impl Future) -> Vec<Result<Value, CallError>> {
    let commands: Vec<Vec<&str>> = lines.iter().map(|line| line.split(' ').collect()).collect();
    completes(join_all(queued(client, commands.iter().map(|args| client.execute(args)), meanwhile).await))
        .await
}

#[tokio::test]
async fn a_reply_does_not_keep_those_of_other_calls() {
    let site = Site::start(1, NodeBuilder::from).await;
    run(&site.client(), "MSET a 1 b 2").await;
    let replies = together(&site.client(), &["GET a", "MGET a b"], async {}).await;
    assert_matches!(&replies[0], Ok(Value::Bulk(text)) if text.is_unique());
    let items = replies[1].as_ref().unwrap().as_array().unwrap();
    assert_matches!(&items[1], Value::Bulk(text) if text.is_unique());
    site.stop().await;
}

#[tokio::test]
async fn the_size_limit_applies_to_each_call() {
    let site = Site::start(1, |mut options| {
        options.limits.group_bytes_max = 256 << 10;
        NodeBuilder::from(options)
    })
    .await;
    let [fits, too_large] = [200 << 10, 300 << 10].map(|bytes| format!("SET key {}", "x".repeat(bytes)));
    let replies = together(&site.client(), &[&fits, &fits, &too_large, "GET n", "INCR n"], async {}).await;
    assert_eq!(Vec::from_iter(replies.iter().map(Result::is_ok)), [true, true, false, true, true]);
    site.stop().await;
}

#[tokio::test]
async fn a_read_does_not_share_the_unknown_outcome_of_a_write() {
    let site = Site::start(3, |mut options| {
        options.limits.hold = Duration::from_secs(5);
        NodeBuilder::from(options)
    })
    .await;
    let mut nodes = Vec::from_iter(&site.nodes);
    nodes.sort_by_cached_key(|node| node.report().leader != node.id().map(|id| id.0));
    let outage = async { join_all(nodes[1..].iter().map(|node| crash(node))).await };
    let replies = together(&nodes[0].client(), &["INCR n", "GET a", "INCR n", "GET b"], outage).await;
    for read in [&replies[1], &replies[3]] {
        assert!(read.as_ref().is_err_and(|error| error.kind() == CallErrorKind::Retry), "{replies:?}");
    }
    crash(nodes[0]).await;
}

#[tokio::test]
async fn a_failed_read_is_not_repeated_behind_a_successful_write() {
    let site = Site::start(1, NodeBuilder::from).await;
    let lines = ["MSET a 1 b 2", "LLEN a", "DEL a", "LLEN b", "LPOP b", "LLEN b", "GET b"];
    let replies = together(&site.client(), &lines, async {}).await;
    let codes = Vec::from_iter(replies.iter().map(|reply| reply.as_ref().err().map(CallError::code)));
    let wrong = Some(Some("WRONGTYPE"));
    assert_eq!(codes, [None, wrong, None, wrong, wrong, wrong, None]);
    site.stop().await;
}

#[tokio::test]
async fn mixed_reads_and_writes_share_log_entries() {
    let site = Site::start(1, NodeBuilder::from).await;
    let before = site.nodes[0].applied();
    let replies = together(&site.client(), &["INCR n", "GET n"].repeat(500), async {}).await;
    for (count, pair) in (1_i64..).zip(replies.chunks(2)) {
        assert_eq!(pair, [Ok(Value::Integer(count)), Ok(Value::Bulk(count.to_string().into()))]);
    }
    let entries = site.nodes[0].applied() - before;
    assert!(entries < 200, "{entries} entries");
    site.stop().await;
}

#[tokio::test]
async fn a_watch_does_not_wake_all_others() {
    const TASKS: usize = 300;
    let site = Site::start(1, NodeBuilder::from).await;
    let client = Arc::new(site.client());
    let tasks = (0..TASKS).map(|_| {
        let (client, mut polls) = (client.clone(), 0_usize);
        let mut call = Box::pin(async move {
            let watch = client.watch(&["n"]).await.unwrap();
            tokio::task::yield_now().await;
            drop(watch);
        });
        tokio::spawn(poll_fn(move |context| {
            polls += 1;
            call.poll_unpin(context).map(|()| polls)
        }))
    });
    let polls: usize = completes(join_all(tasks)).await.into_iter().map(Result::unwrap).sum();
    assert!(polls < 30 * TASKS, "{polls} polls");
    site.stop().await;
}

#[tokio::test]
async fn calls_behind_cancelled_blocking_calls_run() {
    let site = Site::start(1, NodeBuilder::from).await;
    let client = site.client();
    for order in [[0, 1, 2], [2, 1, 0], [1, 0, 2]] {
        let pop = || client.execute(&["BLPOP", "empty", "0"]);
        let calls = (0..3).flat_map(|_| [pop(), client.execute(&["GET", "key"])]);
        let mut calls = Vec::from_iter(queued(&client, calls, async {}).await.into_iter().map(Some));
        for index in order {
            calls[2 * index] = None;
        }
        assert_eq!(completes(join_all(calls.into_iter().flatten())).await, vec![Ok(Value::Null); 3]);
    }
    site.stop().await;
}

#[tokio::test]
async fn reads_of_unpredictable_size_do_not_share_the_memory_of_a_group() {
    let site = Site::start(1, NodeBuilder::from).await;
    let before = site.nodes[0].applied();
    let replies = together(&site.client(), &["INCR n", "EVAL_RO return(1) 0"].repeat(10), async {}).await;
    assert!(replies.iter().all(Result::is_ok), "{replies:?}");
    assert!(site.nodes[0].applied() - before >= 9);
    site.stop().await;
}
