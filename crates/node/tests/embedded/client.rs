//! The replies of the in-process client, also when tasks share it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join_all, join4};
use quorate::CallErrorKind::{HasWritten, Rejected, Stopped};
use quorate::{NodeBuilder, ReadMode, Value};

use crate::site::{Site, completes, exchange, queued, run};

#[tokio::test]
async fn only_a_script_that_has_written_is_unsafe_to_retry() {
    let site = Site::single().await;
    let client = site.client();
    run(&client, "CONFIG SET script-max-steps 1000000").await;
    let scripts = [
        ("redis.call('INCR', 'n') return redis.call('LPOP', 'n')", "WRONGTYPE", false),
        ("return redis.call('RPUSH', 'n', 'x')", "WRONGTYPE", true),
        ("redis.call('INCR', 'n') error(redis.error_reply('MINE late'))", "MINE", false),
        ("redis.call('GET', 'n') return redis.error_reply('MINE early')", "MINE", true),
        ("redis.call('PUBLISH', 'news', 'x') error('failed')", "ERR", false),
        ("redis.call('INCR', 'n') while true do end", "ERR", true),
        ("not Lua", "ERR", true),
    ];
    let check = async |(script, code, is_safe): (&str, &str, bool)| {
        let error = client.execute(&["EVAL", script, "0"]).await.unwrap_err();
        assert_eq!(
            (error.code(), error.kind()),
            (Some(code), if is_safe { Rejected } else { HasWritten }),
            "{error}"
        );
    };
    for script in scripts {
        check(script).await;
    }
    // In a pipeline too.
    join_all(scripts.map(|script| check(script).boxed_local())).await;
    assert_eq!(client.get("n").await, Ok(Some("4".into())));

    for (script, _, is_safe) in scripts {
        let error = client.atomic::<()>((("GET", "n"), ("EVAL", script, 0))).await.unwrap_err();
        assert_eq!(error.kind(), if is_safe { Rejected } else { HasWritten }, "{error}");
    }
    site.stop().await;
}

#[tokio::test]
async fn a_push_is_no_reply() {
    let site = Site::single().await;
    let (client, other) = (site.client(), site.client());
    let (id, mut tracker) = (run(&client, "CLIENT ID").await.as_integer().unwrap(), site.nodes[0].connect());
    assert_eq!(exchange(&mut tracker, &format!("CLIENT TRACKING ON BCAST REDIRECT {id}")).await, "+OK");
    for count in 1..=20 {
        other.incr("n", 1).await.unwrap();
        assert_eq!(client.get("n").await, Ok(Some(count.to_string().into())));
    }
    site.stop().await;
}

#[tokio::test]
async fn a_stopped_node_is_not_loading() {
    let site = Site::single().await;
    let client = site.client();
    site.stop().await;
    for error in [
        client.get("key").await.unwrap_err(),
        client.set("key", "value").await.unwrap_err(),
        client.transaction([["INCR", "n"]]).await.unwrap_err(),
        client.subscribe(&["news"]).await.unwrap_err(),
        client.lock("name", Duration::from_secs(10)).await.unwrap_err(),
    ] {
        assert_eq!((error.code(), error.kind()), (Some("CLUSTERDOWN"), Stopped), "{error}");
    }
}

#[tokio::test]
async fn concurrent_calls_share_log_entries_and_keep_their_order() {
    let site = Site::start(1, NodeBuilder::from).await;
    let client = site.client();
    let before = site.nodes[0].applied();
    let mut calls = queued(&client, (0..2000).map(|_| client.incr("n", 1)), async {}).await;
    calls.reverse();
    assert_eq!(completes(join_all(calls)).await, Vec::from_iter((1..=2000).rev().map(Ok)));
    let entries = site.nodes[0].applied() - before;
    assert!(entries < 200, "{entries} entries");

    let (_, set, _, other) =
        join4(client.set("key", "0"), client.get("key"), client.execute(&["SELECT", "1"]), client.get("key"))
            .await;
    assert_eq!((set, other), (Ok(Some("0".into())), Ok(None)));
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn tasks_that_share_a_client_get_their_own_replies() {
    let site = Site::start(1, |options| NodeBuilder::from(options).read_mode(ReadMode::Lease)).await;
    let client = Arc::new(site.client());
    let tasks = (1..=32).map(|task: i64| {
        let (client, key) = (client.clone(), task.to_string());
        tokio::spawn(async move {
            for round in 1..=50 {
                assert_eq!(client.incr(&key, task).await, Ok(task * round));
                let _ = client.incr("cancelled", 1).now_or_never();
                assert_eq!(client.get(&key).await, Ok(Some((task * round).to_string().into())));
                assert_eq!(client.execute(&["LPOP", &key]).await.unwrap_err().code(), Some("WRONGTYPE"));
                if round == task {
                    let watch = client.watch(&[&key]).await.unwrap();
                    assert_eq!(watch.commit([["EXISTS", &key]]).await, Ok(Some(vec![Value::Integer(1)])));
                }
            }
        })
    });
    completes(join_all(tasks)).await.into_iter().for_each(Result::unwrap);
    site.stop().await;
}

#[tokio::test]
async fn a_command_without_a_name_gets_an_error() {
    let (site, empty): (_, [&str; 0]) = (Site::single().await, []);
    assert_eq!(site.client().execute(&empty).await.unwrap_err().code(), Some("ERR"));
    assert_eq!(site.client().transaction([empty]).await.unwrap_err().code(), Some("ERR"));
}

#[tokio::test]
async fn an_error_that_a_script_returns_keeps_its_text() {
    let site = Site::single().await;
    for (script, text) in [
        ("return redis.error_reply('LIMITED ' .. redis.call('INCR', 'n'))", "LIMITED 1"),
        (
            "return redis.call('SET', 'n', 'me', 'NX') or redis.error_reply('LOCKED try again')",
            "LOCKED try again",
        ),
        ("redis.call('INCR', 'n') return redis.pcall('RENAME', 'missing', 'n')", "ERR no such key"),
    ] {
        let error = site.client().execute(&["EVAL", script, "0"]).await.unwrap_err();
        assert_eq!(error.reply(), Some(&Value::Error(text.into())));
    }
    site.stop().await;
}
