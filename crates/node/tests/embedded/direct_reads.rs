//! In-process reads that skip the queue.

use quorate::{NodeOptions, ReadMode, Value};

use crate::{serving, single_node};

#[tokio::test]
async fn a_direct_read_has_the_reply_of_a_queued_one_and_does_not_overtake_a_write() {
    let node = serving(NodeOptions { read_mode: ReadMode::Lease, ..single_node("direct-order") }).await;
    let (direct, queued) = (node.client(), node.client());
    queued.execute(&["CLIENT", "READMODE", "INDEX"]).await.unwrap();
    let data =
        [&["HSET", "h", "f", "1"][..], &["ZADD", "z", "1.5", "m"], &["SET", "s", ""], &["SADD", "t", "m"]];
    direct.transaction(data).await.unwrap();
    for read in
        ["HGETALL h", "ZSCORE z m", "GET s", "GET no", "TTL no", "SMEMBERS t", "GET h", "TYPE s", "PING"]
    {
        let args = Vec::from_iter(read.split(' '));
        assert_eq!(direct.execute(&args).await, queued.execute(&args).await, "{read}");
    }
    let (written, read) = tokio::join!(biased; direct.set("s", "new"), direct.execute(&["GET", "s"]));
    assert_eq!((written, read), (Ok(()), Ok(Value::Bulk("new".into()))));

    // This runtime has one thread.
    let other = tokio::spawn(async {});
    while !other.is_finished() {
        direct.get("s").await.unwrap();
    }
    node.stop().await;
    assert!(direct.get("s").await.is_err());
}
