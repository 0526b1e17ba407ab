//! One of three processes that embed Quorate, with default settings except for the read mode.

#[path = "../workload.rs"]
mod workload;

use quorate::{Client, Components, Membership, Node, NodeBuilder, ReadMode};
use workload::{Result, Store};

const USAGE: &str = "usage: embedded-bench index|lease NUMBER BASE_PORT DIRECTORY";

#[derive(Clone)]
struct Quorate {
    node: Node,
    client: Client,
}

impl Store for Quorate {
    async fn leads(&self) -> Result<bool> {
        Ok(self.node.id().is_some_and(|id| self.node.report().leader == Some(id.0)))
    }

    async fn read(&mut self, key: &'static str) -> Result<Option<impl AsRef<[u8]>>> {
        Ok(self.client.get(key).await?)
    }

    async fn write(&mut self, key: &'static str, value: &[u8]) -> Result<()> {
        Ok(self.client.set(key, value).await?)
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [_, read_mode, number, base_port, directory] = &args[..] else { return Err(USAGE.into()) };
    let (number, base_port): (u16, u16) = (number.parse()?, base_port.parse()?);
    let read_mode = match read_mode.as_str() {
        "index" => ReadMode::Index,
        "lease" => ReadMode::Lease,
        _ => return Err(USAGE.into()),
    };
    let address = |number: u16| format!("127.0.0.1:{}", base_port + 3 + number);
    let peers = (1..=3).map(|number: u16| (number.into(), address(number))).collect();
    let node =
        NodeBuilder::new(directory, Membership::Static { number: number.into(), peers }, address(number))
            .secret("the secret of the benchmark")
            .read_mode(read_mode)
            .start(Components::real())
            .await?;
    node.serving().await?;
    workload::serve(base_port + number, Quorate { client: node.client(), node }).await
}
