//! Observations of keys, clients and the host that explain a symptom. Some of them hold names of keys and clients.

use serde::{Deserialize, Serialize};

/// The keys that a node's clients have requested most in the last 20 seconds, estimated from a sample.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HotKeys {
    /// All requests per second, including those without a key.
    pub per_second: u64,
    /// The most requested key first.
    pub keys: Vec<HotKey>,
}

/// A script or another command that is still running.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LongCommand {
    /// Its name, such as `EVALSHA`.
    pub name: String,
    /// Whether it runs a script or a function.
    pub is_script: bool,
    /// The start of its first argument, escaped: a script's text or digest, a function's name, or usually a key.
    pub argument: String,
    /// How long it has been running.
    pub running_ms: u64,
    /// The id of the node that received it, if it runs on every node.
    pub origin: Option<u64>,
    /// The host and the name of its client, if that is connected to this node.
    pub client: Option<String>,
}

/// A key that is the first key of many requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HotKey {
    /// Its database.
    pub db: u8,
    /// Its name, or the first [`HotKey::NAME_BYTES_MAX`] bytes.
    pub name: Vec<u8>,
    /// Its requests per second.
    pub per_second: u64,
    /// The most frequent command.
    pub command: String,
    /// The host and the name of the client that sends that command most often.
    pub client: String,
}

impl HotKey {
    /// A name of this length may be truncated.
    pub const NAME_BYTES_MAX: usize = 256;
}

/// A stream's consumer group that has pending entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupBacklog {
    /// The stream's database.
    pub db: u8,
    /// The stream's name.
    pub stream: Vec<u8>,
    /// The group's name, truncated like that of a [`HotKey`].
    pub group: Vec<u8>,
    /// The number of pending entries.
    pub pending: u64,
    /// The ID of the oldest pending entry.
    pub oldest: (u64, u64),
    /// The consumer that owns the newest pending entry, truncated too.
    pub consumer: Vec<u8>,
}

/// A client that has not read its replies or messages yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UnreadOutput {
    /// The client's ID.
    pub id: u64,
    /// Its host and its name.
    pub client: String,
    /// The bytes that wait for it.
    pub bytes: u64,
    /// Whether it is a subscriber, or runs `MONITOR`.
    pub is_subscriber: bool,
    /// The time since its last request ran.
    pub idle_seconds: u64,
}

/// How the host slows down this process. An unavailable value is 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostPressure {
    /// The periods of the cgroup's CPU quota in which the cgroup has run.
    pub cpu_periods: u64,
    /// The periods in which it has used up the quota.
    pub throttled_periods: u64,
    /// The memory that is in swap now.
    pub swapped_bytes: u64,
    /// Page faults that needed a read from disk.
    pub major_faults: u64,
}
