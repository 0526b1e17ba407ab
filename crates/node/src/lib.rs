//! Embed Quorate, a highly available, Redis-compatible in-memory store, in a Rust application.
//!
//! Each instance of the application runs a [`Node`], and the nodes replicate their data with Raft. Any node accepts reads
//! and writes. By default, a write is acknowledged once a majority has it on disk, and every read sees it from then on.
//!
//! # Start a node
//! [`Node::open`] starts a single node, and [`Node::client`] returns an in-process [`Client`].
//!
//! ```no_run
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let node = quorate::Node::open("data").await?;
//!     let visits: u64 = node.client().call(("INCR", "visits")).await?;
//!     println!("visit {visits}");
//!     node.stop().await;
//!     Ok(())
//! }
//! ```
//!
//! # Run commands
//! [`Client::call`] runs any Redis command. Its arguments are a tuple of [Rust values](ToArgs), and its reply converts to
//! the [type that you name](FromReply). [`Json`] carries your own types.
//!
//! ```no_run
//! use quorate::Json;
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Job {
//!     user: String,
//! }
//!
//! # async fn run(client: quorate::Client) -> Result<(), quorate::CallError> {
//! let () = client.call(("RPUSH", "jobs", Json(Job { user: "ada".into() }))).await?;
//! let next: Option<(String, Json<Job>)> = client.call(("BLPOP", "jobs", 5)).await?;
//! # Ok(()) }
//! ```
//!
//! A script, a scan and a pipeline are ordinary calls:
//!
//! ```no_run
//! use futures_util::future::try_join_all;
//!
//! # async fn run(client: quorate::Client) -> Result<(), quorate::CallError> {
//! let limit = "return redis.call('INCR', KEYS[1]) <= tonumber(ARGV[1])";
//! let is_allowed: bool = client.call(("EVAL", limit, 1, "rate:ada", 100)).await?;
//!
//! let mut cursor = 0;
//! loop {
//!     let (next, keys): (u64, Vec<String>) = client.call(("SCAN", cursor, "MATCH", "cache:*")).await?;
//!     // Concurrent calls of one client are pipelined.
//!     try_join_all(keys.iter().map(|key| client.call::<()>(("EXPIRE", key, 60)))).await?;
//!     cursor = next;
//!     if cursor == 0 {
//!         break;
//!     }
//! }
//! # Ok(()) }
//! ```
//!
//! Blocking commands deliver at least once: if a node fails just after a reply, another consumer may get the same element.
//!
//! Tasks can share a client, or have cheap clones of it. After an error, [`CallError::kind`] says whether to retry.
//!
//! # Use transactions
//! [`Client::atomic`] runs commands as one transaction: a tuple of them, or a `Vec` of [`Command`]. If the writes depend on
//! what you have read, use [`Client::optimistic`].
//!
//! ```no_run
//! # async fn run(client: quorate::Client) -> Result<(), quorate::CallError> {
//! let (requests, ()): (u32, ()) = client.atomic((("INCR", "rate:ada"), ("EXPIRE", "rate:ada", 60, "NX"))).await?;
//! # Ok(()) }
//! ```
//!
//! # Run work on one instance
//! [`Client::lead`] runs a task on one instance at a time, and moves it if that instance fails. [`Client::lock`] and
//! [`Client::try_lock`] return the [`Lock`] itself, and [`Client::subscribe`] receives Pub/Sub messages.
//!
//! ```no_run
//! # async fn run(client: quorate::Client) -> Result<(), quorate::CallError> {
//! let ttl = std::time::Duration::from_secs(10);
//! if let Some(lock) = client.try_lock("nightly", ttl).await? {
//!     let () = lock.atomic([("SET", "report", "done")]).await?;
//! }
//! # Ok(()) }
//! ```
//!
//! # Replicate
//! A [`NodeBuilder`] starts a member of a cluster. Three nodes survive the loss of one. [`admin`] changes the membership, and
//! [`backup`] saves and restores the data.
//!
//! ```no_run
//! use quorate::{Components, Membership, NodeBuilder};
//!
//! # async fn run() -> Result<(), quorate::Error> {
//! let peers = (1..=3).map(|number| (number, format!("10.0.0.{number}:16379"))).collect();
//! let builder = NodeBuilder::new("data", Membership::Static { number: 2, peers }, "10.0.0.2:16379");
//! let node = builder.secret("the same on all nodes").start(Components::real()).await?;
//! node.serving().await?;
//! # Ok(()) }
//! ```
//!
//! # Test
//! [`testing::cluster`] starts temporary nodes, which stop when they are dropped. A test can advance their time, and crash
//! and restart them.
//!
//! # Features
//! - `testing` enables the module [`testing`]. Put it in `[dev-dependencies]`.
//! - `server` adds `serve` and its documentation. It runs a node with the Redis port, the admin API and continuous backup.
//!   Without it, [`Node::connect`] still serves a Redis client library from memory.
//! - `ring` (default) selects that provider of rustls. Without it, TLS uses the provider that the application has installed.

pub mod admin;
pub mod backup;
mod builder;
mod client;
mod connection;
mod node;
mod open;
mod options;
mod owner;
#[cfg(feature = "server")]
mod server;
// rustdoc shows it in any case, because an application cannot document the features of its dev-dependencies.
#[cfg(any(feature = "testing", doc))]
pub mod testing;
#[cfg(test)]
mod tests;

#[doc(inline)]
pub use quorate_engine::{
    Bottleneck, Error, FirstPassword, Limits, Membership, NotReady, Phase, belongs_to_cluster,
};
#[doc(inline)]
pub use quorate_raft::{NodeId, Secrets};
#[doc(inline)]
pub use quorate_resp::Value;
pub use quorate_settings::ReadMode;
pub use quorate_storage::LogEngineKind;

pub use self::builder::NodeBuilder;
pub use self::client::{
    CallError, CallErrorKind, Client, Command, FromReply, Json, Lock, Message, Subscription, ToArgs,
    ToCommands, Watch,
};
pub use self::connection::Connection;
pub use self::node::Node;
pub use self::options::{Components, NodeOptions};
#[cfg(feature = "server")]
pub use self::server::{ServeError, Server, serve};
