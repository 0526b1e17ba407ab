//! Typed calls, and the kinds of their errors.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use quorate::CallErrorKind::{Conversion, HasWritten, Rejected, Retry, Stopped, UnknownOutcome};
use quorate::{CallError, CallErrorKind, Json, NodeBuilder, Value};
use serde::{Deserialize, Serialize};

use crate::site::{Site, completes, crash, queued, run, until, until_blocked};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Session {
    user: String,
}

fn kind(result: Result<(), CallError>) -> CallErrorKind {
    result.unwrap_err().kind()
}

#[tokio::test]
async fn the_replies_of_every_data_type_convert() -> Result<(), CallError> {
    let site = Site::single().await;
    let client = site.client();
    let session = Session { user: "ada".into() };
    assert!(client.call::<bool>(("SET", "session", Json(&session), "NX")).await?);
    assert!(!client.call::<bool>(("SET", "session", "", "NX")).await?);
    assert_eq!(client.call(("MGET", ["session", "none"])).await, Ok(vec![Some(Json(session)), None]));

    let fields = BTreeMap::from([("a".to_owned(), 1_u64), ("b".to_owned(), u64::MAX)]);
    assert_eq!(client.call(("HSET", "hash", &fields)).await, Ok(2));
    assert_eq!(client.call(("HGETALL", "hash")).await, Ok(fields.clone()));
    assert_eq!(client.call(("HSCAN", "hash", 0)).await, Ok((0, fields.clone())));

    let () = client.call(("SADD", "set", vec![2, 1])).await?;
    assert_eq!(client.call(("SMEMBERS", "set")).await, Ok(BTreeSet::from([1, 2])));

    let scores = vec![("low".to_owned(), f64::NEG_INFINITY), ("high".to_owned(), 7.5)];
    let () = client.call(("ZADD", "scores", [(f64::NEG_INFINITY, "low"), (7.5, "high")])).await?;
    assert_eq!(client.call(("ZRANGE", "scores", 0, -1, "WITHSCORES")).await, Ok(scores.clone()));
    assert_eq!(client.call(("ZPOPMIN", "scores")).await, Ok(scores[..1].to_vec()));

    let () = client.call(("RPUSH", "list", b"\xff")).await?;
    assert_eq!(client.call(("BLPOP", "list", 1)).await, Ok(Some(("list".to_owned(), vec![0xff_u8]))));

    let id: String = client.call(("XADD", "stream", "*", &fields)).await?;
    let streams = HashMap::from([("stream".to_owned(), vec![(id, fields)])]);
    assert_eq!(client.call(("XREAD", "STREAMS", "stream", 0)).await, Ok(streams));
    assert_eq!(client.call("PING").await, Ok("PONG".to_owned()));
    site.stop().await;
    Ok(())
}

#[tokio::test]
async fn a_wrong_type_names_the_command_and_both_types() {
    let site = Site::single().await;
    let client = site.client();
    let error = client.call::<Vec<String>>(("incr", "visits")).await.unwrap_err();
    assert_eq!(error.to_string(), "INCR: cannot convert the reply: expected Vec<String>, found an integer");
    assert_eq!((error.kind(), client.call(("GET", "visits")).await), (Conversion, Ok(1)));

    let error = client.atomic::<(u64, String)>((("INCR", "visits"), ("GET", "none"))).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "GET: cannot convert the reply: expected String, found null; use an Option"
    );
    site.stop().await;
}

#[tokio::test]
async fn a_failed_conversion_keeps_the_reply_and_shows_none_of_it() {
    let site = Site::single().await;
    let client = site.client();
    let () = client.call(("RPUSH", "jobs", Json(7), Json("private"))).await.unwrap();
    let error = client.call::<Vec<Json<u32>>>(("LPOP", "jobs", 10)).await.unwrap_err();
    let popped = Value::Array(vec![Value::Bulk("7".into()), Value::Bulk(r#""private""#.into())]);
    assert_eq!((error.kind(), error.reply()), (Conversion, Some(&popped)));
    assert!(!format!("{error} {error:?}").contains("private"), "{error:?}");
    site.stop().await;
}

#[tokio::test]
async fn the_type_of_a_full_queue_works_for_an_empty_one() -> Result<(), CallError> {
    let site = Site::single().await;
    let client = site.client();
    let () = client.call(("XGROUP", "CREATE", "stream", "workers", 0, "MKSTREAM")).await?;
    assert_eq!(client.call(("LPOP", "list", 10)).await, Ok(Vec::<String>::new()));
    assert_eq!(client.call(("ZPOPMIN", "schedule")).await, Ok(None::<(String, f64)>));
    let streams: HashMap<String, Value> =
        client.call(("XREADGROUP", "GROUP", "workers", "a", "STREAMS", "stream", ">")).await?;
    assert!(streams.is_empty());
    // These still tell a missing value from an empty one.
    assert_eq!(client.call(("LPOP", "list", 10)).await, Ok(None::<Vec<String>>));
    assert_eq!(client.call(("LRANGE", "list", 0, -1)).await, Ok(Some(Vec::<String>::new())));
    assert_eq!(client.call::<String>(("GET", "none")).await.unwrap_err().kind(), Conversion);
    site.stop().await;
    Ok(())
}

#[tokio::test]
async fn only_real_pairs_convert_to_pairs() -> Result<(), CallError> {
    type Map = BTreeMap<u32, u32>;
    let site = Site::single().await;
    let client = site.client();
    for line in
        ["HSET hash 1 2 3 4", "ZADD scores 1 10 2 20", "SADD set 1 01", "MSET a 1 b 2", "RPUSH list 1 2 3 4"]
    {
        run(&client, line).await;
    }
    for error in [
        client.call::<Map>(("HMGET", "hash", 1, 3)).await.unwrap_err(),
        client.call::<Option<Vec<(u32, f64)>>>(("ZRANGE", "scores", 0, -1)).await.unwrap_err(),
        client.atomic::<((), Map)>((("PING",), ("MGET", "a", "b"))).await.unwrap_err(),
        client.atomic::<Vec<Map>>([("HVALS", "hash")]).await.unwrap_err(),
        client.call::<BTreeSet<u32>>(("SMEMBERS", "set")).await.unwrap_err(),
    ] {
        assert_eq!(error.kind(), Conversion, "{error}");
    }

    let pairs = Map::from([(1, 2), (3, 4)]);
    assert_eq!(client.call::<Map>(("EVAL", "return redis.call('HGETALL', 'hash')", 0)).await?, pairs);
    assert_eq!(client.call::<Map>(("HRANDFIELD", "hash", 2, "WITHVALUES")).await?, pairs);
    assert_eq!(client.call::<Map>(("LRANGE", "list", 0, -1)).await?, pairs);
    assert_eq!(client.call(("HMGET", "hash", 1, 3)).await, Ok((2, 4)));
    assert_eq!(client.call(("BZPOPMIN", "scores", 1)).await, Ok(vec![("scores".to_owned(), 10, 1.0)]));
    assert_eq!(client.atomic([("GET", "a"), ("TTL", "a")]).await, Ok(vec![(1, -1)]));
    site.stop().await;
    Ok(())
}

#[tokio::test]
async fn the_shortest_and_the_longest_duration_are_valid() {
    let site = Site::single().await;
    let client = site.client();
    assert_eq!(client.set_for("key", "value", Duration::from_micros(10)).await, Ok(()));
    run(&client, "RPUSH jobs first").await;
    assert_eq!(client.blpop(&["jobs"], Some(Duration::MAX)).await, Ok(Some(("jobs".into(), "first".into()))));
    site.stop().await;
}

#[tokio::test]
async fn in_an_outage_a_blocked_call_waits_on_only_without_a_timeout() {
    let site = Site::start(3, |options| NodeBuilder::from(options).hold_max(Duration::from_secs(1))).await;
    let client = site.client();
    let outage = async {
        until_blocked(&client, 2).await;
        join_all(site.nodes[1..].iter().map(crash)).await;
    };
    let limited = async { tokio::join!(client.blpop(&["jobs"], Some(Duration::from_secs(15))), outage).0 };
    tokio::select! {
        result = client.blpop(&["jobs"], None) => panic!("{result:?}"),
        result = completes(limited) => assert_eq!(result.unwrap_err().kind(), UnknownOutcome),
    }
    crash(&site.nodes[0]).await;
}

#[tokio::test]
async fn a_transaction_that_finds_the_memory_full_may_be_retried() {
    let site = Site::start(1, NodeBuilder::from).await;
    let client = site.client();
    run(&client, "CONFIG SET maxmemory 2mb").await;
    // Both are admitted while there is room.
    let transactions = (0..2).map(|_| client.atomic::<()>([("SETBIT", "large", 32_000_000, 1)]));
    let mut results = completes(join_all(queued(&client, transactions, async {}).await)).await;
    let error = results.pop().unwrap().unwrap_err();
    assert!(error.reply().unwrap().as_error().unwrap().starts_with(b"EXECABORT"), "{error}");
    assert_eq!((error.kind(), error.code(), results.pop()), (Retry, Some("OOM"), Some(Ok(()))));
    site.stop().await;
}

#[tokio::test]
async fn an_error_tells_whether_the_call_has_written() {
    let site = Site::single().await;
    let client = site.client();
    let returned = "redis.call('INCR', 'runs') return redis.error_reply('MINE too late')";
    let error = client.call::<()>(("EVAL", returned, 0)).await.unwrap_err();
    assert_eq!((error.kind(), error.code()), (HasWritten, Some("MINE")));
    assert_eq!(client.execute(&["EVAL", returned, "0"]).await, Err(error));

    for (script, expected) in [
        ("redis.call('INCR', 'runs') error('raised')", HasWritten),
        // The code of a temporary error must not invite a retry.
        ("redis.call('INCR', 'runs') return redis.error_reply('OOM of my own')", HasWritten),
        ("return redis.error_reply('MINE too late')", Rejected),
        ("return redis.error_reply('BUSY as behind a long script')", Retry),
    ] {
        assert_eq!(kind(client.call(("EVAL", script, 0)).await), expected, "{script}");
    }
    assert_eq!(kind(client.call(("LLEN", "runs")).await), Rejected);
    assert_eq!(kind(client.call(Vec::<String>::new()).await), Rejected);

    let error = client.atomic::<()>((("INCR", "runs"), ("LLEN", "runs"))).await.unwrap_err();
    assert_eq!(
        (error.kind(), &error.reply().unwrap().as_array().unwrap()[0]),
        (HasWritten, &Value::Integer(5))
    );
    assert_eq!(kind(client.atomic((("GET", "runs"), ("LLEN", "runs"), ("LPOP", "runs"))).await), Rejected);
    assert_eq!(kind(client.atomic((("INCR", "runs"), ("LLEN",))).await), Rejected);
    assert_eq!(kind(client.atomic((("INCR", "runs"), ("exec",))).await), Rejected);
    assert_eq!(client.call(("GET", "runs")).await, Ok(5));
    assert_eq!(kind(client.atomic((("LLEN", "runs"), ("SELECT", 1))).await), HasWritten);
    site.stop().await;
}

#[tokio::test]
async fn an_error_tells_an_outage_from_a_stop() {
    let site = Site::start(3, |options| NodeBuilder::from(options).hold_max(Duration::from_secs(1))).await;
    let client = site.client();
    run(&client, "CONFIG SET maxmemory 1").await;
    assert_eq!(kind(client.call(("SET", "key", 1)).await), Retry);
    assert_eq!(kind(client.atomic([("SET", "key", 1)]).await), Retry);
    run(&client, "CONFIG SET maxmemory 0").await;

    join_all(site.nodes[1..].iter().map(crash)).await;
    until(async || site.nodes[0].readiness().is_err()).await;
    assert_eq!(kind(client.call(("GET", "key")).await), Retry);
    assert_eq!(kind(client.atomic([("SET", "key", 1)]).await), Retry);

    crash(&site.nodes[0]).await;
    assert_eq!(kind(client.call(("GET", "key")).await), Stopped);
    assert_eq!(kind(client.atomic([("SET", "key", 1)]).await), Stopped);
    assert_eq!(kind(client.subscribe(&["news"]).await.map(drop)), Stopped);
}

#[tokio::test]
async fn an_optimistic_attempt_without_a_conflict_is_not_repeated() {
    let site = Site::single().await;
    let client = site.client();
    assert_eq!(kind(completes(client.optimistic(&["sum"], async |_| Ok(None))).await), Rejected);
    assert_eq!(client.optimistic(&["sum"], async |_| Ok::<_, CallError>(Some(7))).await, Ok(7));

    let written =
        client.optimistic(&["sum"], async |mut watch| watch.call(("INCR", "other")).await.map(|()| None));
    assert_eq!(kind(completes(written).await), HasWritten);

    let popped = client.optimistic(&["jobs"], async |watch| {
        let committed = watch.atomic::<(Option<()>, u64)>((("LPOP", "jobs"), ("INCR", "polls"))).await?;
        Ok(committed.and_then(|(job, _)| job))
    });
    assert_eq!((kind(completes(popped).await), client.call(("GET", "polls")).await), (HasWritten, Ok(1)));

    let abandoned = client.optimistic(&["jobs"], async |watch| {
        run(&client, "CLIENT PAUSE 60000 WRITE").await;
        assert!(watch.atomic::<()>([("INCR", "polls")]).now_or_never().is_none());
        run(&client, "CLIENT UNPAUSE").await;
        Ok(None)
    });
    assert_eq!(kind(completes(abandoned).await), UnknownOutcome);
    site.stop().await;
}

#[tokio::test]
async fn no_command_runs_without_its_multi() {
    let site = Site::single().await;
    let client = site.client();
    run(&client, "ACL SETUSER plain on nopass ~counter +@all -multi").await;
    run(&client, "AUTH plain any").await;
    assert_eq!(kind(client.atomic([("INCR", "forbidden")]).await), Rejected);
    assert_eq!(kind(client.atomic([("INCR", "counter")]).await), Rejected);
    assert_eq!(client.transaction([["INCR", "counter"]]).await.unwrap_err().code(), Some("NOPERM"));
    assert_eq!(client.call(("INCR", "counter")).await, Ok(1));
    site.stop().await;
}

#[tokio::test]
async fn optimistic_transactions_lose_no_update() {
    let site = Site::start(3, NodeBuilder::from).await;
    let adders = site.nodes.iter().cycle().take(6).map(async |node| {
        let client = node.client();
        run(&client, "SELECT 3").await;
        for _ in 0..5 {
            let added = client.optimistic(&["sum"], async |mut watch| {
                let sum: Option<u32> = watch.call(("GET", "sum")).await?;
                // The client stays usable during an attempt.
                let () = client.call("PING").await?;
                watch.atomic::<()>([("SET", "sum", sum.unwrap_or(0) + 1)]).await
            });
            added.await.unwrap();
        }
    });
    completes(join_all(adders)).await;
    let client = site.client();
    run(&client, "SELECT 3").await;
    assert_eq!(run(&client, "GET sum").await, Value::Bulk("30".into()));
    site.stop().await;
}
