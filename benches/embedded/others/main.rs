//! One of three processes that embed hiqlite, or a client of Redis.

#[path = "../workload.rs"]
mod workload;

use hiqlite::{CacheVariants, LogSync, NodeConfig};
use redis::aio::MultiplexedConnection;
use redis::{AsyncCommands, AsyncConnectionConfig};
use workload::{Result, Store};

const USAGE: &str = "usage: other-stores hiqlite NUMBER BASE_PORT DIRECTORY | redis CONTROL_PORT URL";
const SECRET: &str = "the secret of the benchmark";

/// hiqlite's key-value store. Like Quorate, it has its data in memory and its Raft log on disk.
#[derive(Debug)]
struct Cache;

impl CacheVariants for Cache {
    fn hiqlite_cache_index(&self) -> usize {
        0
    }

    fn hiqlite_cache_variants() -> &'static [(usize, &'static str)] {
        &[(0, "Cache")]
    }
}

impl Store for hiqlite::Client {
    /// The first node leads alone until the others have joined, which does not count.
    async fn leads(&self) -> Result<bool> {
        let metrics = self.metrics_cache().await?;
        Ok(metrics.current_leader == Some(metrics.id) && metrics.membership_config.voter_ids().count() == 3)
    }

    async fn read(&mut self, key: &'static str) -> Result<Option<impl AsRef<[u8]>>> {
        Ok(self.get_bytes(Cache, key).await?)
    }

    async fn write(&mut self, key: &'static str, value: &[u8]) -> Result<()> {
        Ok(self.put_bytes(Cache, key, value.to_vec(), None).await?)
    }
}

/// Clones share one connection, which pipelines their commands.
impl Store for MultiplexedConnection {
    async fn leads(&self) -> Result<bool> {
        let info: String = redis::cmd("INFO").arg("replication").query_async(&mut self.clone()).await?;
        Ok(info.contains("role:master"))
    }

    async fn read(&mut self, key: &'static str) -> Result<Option<impl AsRef<[u8]>>> {
        Ok(self.get::<_, Option<Vec<u8>>>(key).await?)
    }

    async fn write(&mut self, key: &'static str, value: &[u8]) -> Result<()> {
        Ok(self.set(key, value).await?)
    }
}

async fn serve_hiqlite(number: u16, base_port: u16, directory: &str) -> Result<()> {
    let member = |number: u16| hiqlite::Node {
        id: number.into(),
        addr_raft: format!("127.0.0.1:{}", base_port + 3 + number),
        addr_api: format!("127.0.0.1:{}", base_port + 6 + number),
    };
    let config = NodeConfig {
        node_id: number.into(),
        nodes: (1..=3).map(member).collect(),
        listen_addr_api: "127.0.0.1".into(),
        listen_addr_raft: "127.0.0.1".into(),
        data_dir: directory.to_owned().into(),
        secret_raft: SECRET.into(),
        secret_api: SECRET.into(),
        // The default acknowledges a write before it is on disk, and flushes every 200 ms.
        wal_sync: LogSync::Immediate,
        ..NodeConfig::default()
    };
    let client = hiqlite::start_node_with_cache::<Cache>(config).await?;
    client.wait_until_healthy_cache().await;
    workload::serve(base_port + number, client).await
}

#[tokio::main]
async fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["hiqlite", number, base_port, directory] => {
            serve_hiqlite(number.parse()?, base_port.parse()?, directory).await
        }
        ["redis", port, url] => {
            // The default would cost a timer for each command.
            let config = AsyncConnectionConfig::new().set_response_timeout(None);
            let connection =
                redis::Client::open(url)?.get_multiplexed_async_connection_with_config(&config).await?;
            workload::serve(port.parse()?, connection).await
        }
        _ => Err(USAGE.into()),
    }
}
