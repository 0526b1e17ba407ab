//! The library's examples in the rustdoc of 0.7.0, which include those of its manual. `tests/compat/renew-library`
//! generates this file. Edit it only by the upgrade step of a break that `CHANGELOG.md` lists.

#![allow(unused, reason = "the examples only have to compile")]

mod embedded;

// crates/engine/src/node/client.rs
fn example_1() {
    async fn run(node: quorate::Node) -> Result<(), quorate::CallError> {
        let client = node.client();
        let visits: u64 = client.call(("INCR", "visits")).await?;
        let fields: std::collections::HashMap<String, String> = client.call(("HGETALL", "user:7")).await?;
        Ok(())
    }
}

// crates/engine/src/node/client/lock.rs
fn example_2() {
    async fn send_invoices(token: u64) {}
    async fn run(client: quorate::Client) -> Result<(), quorate::CallError> {
        let lock = client.lock("invoices", std::time::Duration::from_secs(10)).await?;
        tokio::select! {
            biased;
            () = lock.lost() => eprintln!("another instance takes over"),
            () = send_invoices(lock.token()) => {}
        }
        lock.unlock().await?;
        Ok(())
    }
}

// crates/engine/src/node/client/lock/leading.rs
fn example_3() {
    use std::time::Duration;

    async fn run(client: quorate::Client) -> Result<(), quorate::CallError> {
        client
            .lead("ticker", Duration::from_secs(10), |lock| async move {
                loop {
                    if let Err(error) = lock.atomic::<()>([("INCR", "ticks")]).await {
                        eprintln!("{error}");
                    }
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            })
            .await
    }
}

// crates/engine/src/node/client/subscription.rs
fn example_4() {
    async fn run(client: quorate::Client) -> Result<(), Box<dyn std::error::Error>> {
        let mut orders = client.subscribe(&["orders"]).await?;
        loop {
            let message = orders.recv().await?;
            println!("{:?}", message.payload);
        }
    }
}

// crates/engine/src/node/client/typed.rs
fn example_5() {
    use quorate::Json;

    #[derive(serde::Serialize, serde::Deserialize)]
    struct Session {
        user: String,
    }

    async fn run(client: quorate::Client) -> Result<(), quorate::CallError> {
        let session = Session { user: "ada".into() };
        let () = client.call(("SET", "session:7", Json(&session), "EX", 3600)).await?;
        let found: Option<Json<Session>> = client.call(("GET", "session:7")).await?;
        Ok(())
    }
}

// crates/engine/src/node/client/typed.rs
fn example_6() {
    async fn run(client: quorate::Client) -> Result<(), quorate::CallError> {
        let () = client.call(("ZADD", "scores", 7.5, "ada")).await?;
        let best: Vec<(String, f64)> = client.call(("ZRANGE", "scores", 0, 9, "REV", "WITHSCORES")).await?;
        let is_new: bool = client.call(("SET", "owner", "ada", "NX")).await?;
        Ok(())
    }
}

// crates/engine/src/node/client/typed.rs
fn example_7() {
    async fn run(client: quorate::Client) -> Result<(), quorate::CallError> {
        let (visits, ()): (u64, ()) = client.atomic((("INCR", "visits"), ("EXPIRE", "visits", 60))).await?;
        Ok(())
    }
}

// crates/engine/src/node/client/typed.rs
fn example_8() {
    async fn run(client: quorate::Client) -> Result<(), quorate::CallError> {
        let doubled: i64 = client
            .optimistic(&["balance"], |mut watch| async move {
                let Some(balance): Option<i64> = watch.call(("GET", "balance")).await? else {
                    return Ok(Some(0));
                };
                let committed = watch.atomic::<()>([("SET", "balance", balance * 2)]).await;
                committed.map(|committed| committed.map(|()| balance * 2))
            })
            .await?;
        Ok(())
    }
}

// crates/engine/src/node/client/typed/error.rs
fn example_9() {
    use quorate::CallErrorKind;

    async fn run(client: quorate::Client) -> Result<u64, quorate::CallError> {
        loop {
            match client.call(("INCR", "orders")).await {
                Err(error) if error.kind() == CallErrorKind::Retry => {
                    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
                }
                result => return result,
            }
        }
    }
}

// crates/engine/src/parts/config.rs
fn example_10() {
    use quorate::{Membership, NodeOptions, ReadMode};

    let peers = (1..=3).map(|number| (number, format!("10.0.0.{number}:16379"))).collect();
    let mut options = NodeOptions::new("data", Membership::Static { number: 2, peers }, "10.0.0.2:16379");
    options.secret = Some(b"the same on all nodes".to_vec());
    options.read_mode = ReadMode::Lease;
}

// crates/node/src/admin.rs
fn example_11() {
    async fn run(node: quorate::Node) -> Result<(), quorate::admin::Refusal> {
        let learners = node.status().await.unpromoted();
        let done = node.admin(quorate::admin::Call::Promote { nodes: learners, force: false }).await?;
        println!("{}", done.message);
        Ok(())
    }
}

// crates/node/src/backup.rs
fn example_12() {
    async fn run(node: quorate::Node) -> Result<(), Box<dyn std::error::Error>> {
        use std::io::Write;

        let source = node.open_backup(&node.backup().await?.id)?;
        let mut file = std::fs::File::create("quorate.backup")?;
        for offset in (0..source.bytes()).step_by(1 << 20) {
            file.write_all(&source.read_at(offset, 1 << 20)?)?;
        }
        file.sync_all()?;
        println!("{:?}", quorate::backup::verify("quorate.backup".as_ref(), false)?);
        Ok(())
    }
}

// crates/node/src/builder.rs
fn example_13() {
    use quorate::{Components, Membership, NodeBuilder, ReadMode};
    use std::time::Duration;

    async fn run() -> Result<(), quorate::Error> {
        let peers = (1..=3).map(|number| (number, format!("10.0.0.{number}:16379"))).collect();
        let node = NodeBuilder::new("data", Membership::Static { number: 2, peers }, "10.0.0.2:16379")
            .secret("the same on all nodes")
            .peer_tls("node.crt", "node.key", "ca.crt")
            .read_mode(ReadMode::Lease)
            .election(Duration::from_secs(1))
            .leader_priority(50)
            .start(Components::real())
            .await?;
        Ok(())
    }
}

// crates/node/src/connection.rs
fn example_14() {
    use redis::aio::MultiplexedConnection;
    use redis::{AsyncConnectionConfig, AsyncTypedCommands};

    async fn run(node: quorate::Node) -> redis::RedisResult<()> {
        // The default timeout is shorter than a failover.
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let (mut redis, driver) =
            MultiplexedConnection::new_with_config(&Default::default(), node.connect(), config).await?;
        tokio::spawn(driver);
        redis.zadd("scores", "ada", 7).await?;
        Ok(())
    }
}

// crates/node/src/lib.rs
fn example_15() {
    #[tokio::main]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let node = quorate::Node::open("data").await?;
        let visits: u64 = node.client().call(("INCR", "visits")).await?;
        println!("visit {visits}");
        node.stop().await;
        Ok(())
    }
}

// crates/node/src/lib.rs
fn example_16() {
    use quorate::Json;

    #[derive(serde::Serialize, serde::Deserialize)]
    struct Job {
        user: String,
    }

    async fn run(client: quorate::Client) -> Result<(), quorate::CallError> {
        let () = client.call(("RPUSH", "jobs", Json(Job { user: "ada".into() }))).await?;
        let next: Option<(String, Json<Job>)> = client.call(("BLPOP", "jobs", 5)).await?;
        Ok(())
    }
}

// crates/node/src/lib.rs
fn example_17() {
    async fn run(client: quorate::Client) -> Result<(), quorate::CallError> {
        let (requests, ()): (u32, ()) =
            client.atomic((("INCR", "rate:ada"), ("EXPIRE", "rate:ada", 60, "NX"))).await?;
        Ok(())
    }
}

// crates/node/src/lib.rs
fn example_18() {
    async fn run(client: quorate::Client) -> Result<(), quorate::CallError> {
        let ttl = std::time::Duration::from_secs(10);
        if let Some(lock) = client.try_lock("nightly", ttl).await? {
            let () = lock.atomic([("SET", "report", "done")]).await?;
        }
        Ok(())
    }
}

// crates/node/src/lib.rs
fn example_19() {
    use quorate::{Components, Membership, NodeBuilder};

    async fn run() -> Result<(), quorate::Error> {
        let peers = (1..=3).map(|number| (number, format!("10.0.0.{number}:16379"))).collect();
        let builder = NodeBuilder::new("data", Membership::Static { number: 2, peers }, "10.0.0.2:16379");
        let node = builder.secret("the same on all nodes").start(Components::real()).await?;
        node.serving().await?;
        Ok(())
    }
}

// crates/node/src/node.rs
fn example_20() {
    use quorate::{Components, Node, NodeOptions, Phase};
    async fn run(options: NodeOptions) -> Result<(), Box<dyn std::error::Error>> {
        let node = Node::start(options, Components::real()).await?;
        node.serving().await?;
        if let Phase::Failed(error) =
            &*node.phase().wait_for(|phase| !matches!(phase, Phase::Serving)).await?
        {
            eprintln!("the node has failed: {error}");
        }
        node.stop().await;
        Ok(())
    }
}

// crates/node/src/server.rs
fn example_21() {
    async fn run() -> Result<(), Box<dyn std::error::Error>> {
        let server = quorate::serve(&std::fs::read_to_string("quorate.toml")?).await?;
        server.node().serving().await?;
        server.node().client().set("greeting", "hello").await?;
        tokio::select! {
            ended = server.stopped() => ended?,
            _ = tokio::signal::ctrl_c() => server.stop().await?,
        }
        Ok(())
    }
}

// crates/node/src/server.rs
fn example_22() {
    async fn run() -> Result<(), Box<dyn std::error::Error>> {
        let server = quorate::serve(
            "data-dir = 'data'
         node = 1
         peers = '1=127.0.0.1:0'
         peer-bind = '127.0.0.1:0'
         resp-bind = '127.0.0.1:0'
         admin-bind = '127.0.0.1:0'",
        )
        .await?;
        server.node().serving().await?;
        let url = format!("redis://{}", server.resp_addr().ok_or("no Redis port")?);
        Ok(())
    }
}

// crates/node/src/testing.rs
fn example_23() {
    use std::time::Duration;

    #[tokio::main]
    async fn main() -> Result<(), quorate::CallError> {
        let cluster = quorate::testing::cluster(3).await;
        let client = cluster.node().client();
        let () = client.call(("SET", "session", "ada", "EX", 3600)).await?;

        cluster.crash_leader().await;
        assert!(client.call::<bool>(("EXISTS", "session")).await?);

        cluster.advance(Duration::from_secs(3600)).await;
        assert!(!client.call::<bool>(("EXISTS", "session")).await?);
        Ok(())
    }
}
