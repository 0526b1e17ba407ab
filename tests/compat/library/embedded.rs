//! Runs a three-node cluster in one process, without client sockets:
//!
//! ```text
//! cargo run -p quorate-node --example embedded
//! ```

use std::collections::BTreeMap;
use std::time::Instant;

use quorate::{Components, Membership, Node, NodeOptions};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = std::env::temp_dir().join(format!("quorate-embedded-{}", std::process::id()));
    let peers = free_addresses(3)?;

    // Every node gets the same peers. They form the cluster on their first start.
    let mut nodes = Vec::new();
    for (&number, address) in &peers {
        let membership = Membership::Static { number, peers: peers.clone() };
        let options = NodeOptions::new(dir.join(format!("node-{number}")), membership, address);
        nodes.push(Node::start(options, Components::real()).await?);
    }
    for node in &nodes {
        node.serving().await?;
    }

    // Any node accepts writes, and every other node sees them at once.
    let (first, second, third) = (nodes[0].client(), nodes[1].client(), nodes[2].client());
    let () = first.call(("SET", "greeting", "hello")).await?;
    let seen: String = second.call(("GET", "greeting")).await?;
    println!("written on node 1, read on node 2: {seen}");

    let started = Instant::now();
    for client in [&first, &second, &third].into_iter().cycle().take(300) {
        let () = client.call(("INCR", "counter")).await?;
    }
    let counter: u64 = third.call(("GET", "counter")).await?;
    println!("{counter} increments on three nodes in {:?}", started.elapsed());

    // A transaction runs only if no client of any node has modified the watched keys.
    let mut watch = first.watch(&["greeting"]).await?;
    let seen: String = watch.call(("GET", "greeting")).await?;
    let () = second.call(("SET", "greeting", "changed meanwhile")).await?;
    let done: Option<()> = watch.atomic([("SET", "greeting", seen.to_uppercase())]).await?;
    println!("seen {seen}, then {}", if done.is_some() { "written" } else { "nothing was written" });

    // The cluster survives the loss of any one node.
    nodes[0].stop().await;
    let () = second.call(("SET", "greeting", "still here")).await?;
    let seen: String = third.call(("GET", "greeting")).await?;
    println!("with node 1 stopped: {seen}");

    for node in &nodes[1..] {
        node.stop().await;
    }
    std::fs::remove_dir_all(&dir)?;
    Ok(())
}

fn free_addresses(count: u32) -> std::io::Result<BTreeMap<u32, String>> {
    let listeners: Vec<_> =
        (0..count).map(|_| std::net::TcpListener::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
    (1..).zip(&listeners).map(|(number, listener)| Ok((number, listener.local_addr()?.to_string()))).collect()
}
