//! Pub/Sub as a stream.

use futures_util::{FutureExt, StreamExt};
use quorate::CallErrorKind::{Gap, Stopped};
use quorate::NodeBuilder;

use crate::site::{Site, completes, run, until_subscribers};

#[tokio::test]
async fn messages_of_all_nodes_arrive_in_order() {
    let site = Site::start(3, NodeBuilder::from).await;
    let client = site.client();
    let mut channels = client.subscribe(&["news", "sport"]).await.unwrap();
    let mut patterns = client.psubscribe(&["n*"]).await.unwrap();
    assert!(channels.recv().now_or_never().is_none());
    for number in 0..30 {
        run(&site.nodes[number % 3].client(), &format!("PUBLISH news {number}")).await;
    }
    for number in 0..30 {
        for (subscription, pattern) in [(&mut channels, None), (&mut patterns, Some("n*".into()))] {
            let message = completes(subscription.recv()).await.unwrap();
            assert_eq!((message.channel, message.pattern), ("news".into(), pattern));
            assert_eq!(message.payload, number.to_string());
        }
    }
    drop(channels);
    until_subscribers(&site.nodes[1].client(), "news", 0).await;
    assert_eq!(client.subscribe(&[""; 0]).await.unwrap_err().code(), Some("ERR"));

    let (rest, ()) = tokio::join!(completes(patterns.collect::<Vec<_>>()), site.stop());
    assert!(matches!(&rest[..], [Err(error)] if error.kind() == Stopped), "{rest:?}");
}

#[tokio::test]
async fn an_expiry_wakes_a_subscriber() {
    let site = Site::single().await;
    let client = site.client();
    run(&client, "CONFIG SET notify-keyspace-events Ex").await;
    let mut expired = client.subscribe(&["__keyevent@0__:expired"]).await.unwrap();
    run(&client, "SET session value PX 50").await;
    assert_eq!(completes(expired.recv()).await.unwrap().payload, "session");
    site.stop().await;
}

#[tokio::test]
async fn only_a_subscriber_that_falls_behind_has_a_gap() {
    let site = Site::single().await;
    let client = site.client();
    client.execute(&["CONFIG", "SET", "client-output-buffer-limit", "pubsub 256kb 0 0"]).await.unwrap();
    let mut slow = client.subscribe(&["news"]).await.unwrap();
    let mut fast = client.subscribe(&["news"]).await.unwrap();
    let payload = "x".repeat(32 << 10);
    for _ in 0..30 {
        client.execute(&["PUBLISH", "news", &payload]).await.unwrap();
        assert_eq!(completes(fast.recv()).await.unwrap().payload, payload);
    }
    assert_eq!(slow.next().await.unwrap().unwrap_err().kind(), Gap);
    assert_eq!((slow.next().await, slow.recv().await.unwrap_err().kind()), (None, Gap));
    until_subscribers(&client, "news", 1).await;
    site.stop().await;
}

/// A node that installs a snapshot disconnects its subscribers as `CLIENT KILL` does.
#[tokio::test]
async fn no_message_follows_a_gap() {
    let site = Site::single().await;
    let client = site.client();
    let mut old = client.subscribe(&["news"]).await.unwrap();
    assert_eq!(run(&client, "CLIENT KILL TYPE pubsub").await.as_integer(), Some(1));
    let mut new = client.subscribe(&["news"]).await.unwrap();
    run(&client, "PUBLISH news later").await;
    assert_eq!(completes(new.recv()).await.unwrap().payload, "later");
    assert_eq!(completes(old.recv()).await.unwrap_err().kind(), Gap);
    site.stop().await;
}
