//! Familiar failures: while a connection is open, its state is what a client library believes it to be.
//!
//! The client here behaves like such a library. It takes for granted whatever Redis never rejects, and keeps its
//! connection after an error. It stays with one node, so that it meets that node's starts and outages.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_chaos::{RequestError, Transport};
use quorate_resp::Value;
use tokio::time::{sleep, timeout};

use crate::clients::{Clients, SimConnection, connect};

/// Longer than any `hold-max`.
const STEP_TIMEOUT: Duration = Duration::from_secs(12);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// Why the use of a connection ends.
enum End {
    Closed,
    Misled(String),
}

/// A connection, and what its client believes.
struct Library {
    connection: SimConnection,
    db: u64,
    is_subscribed: bool,
    /// The databases in which it watches a key.
    watched: BTreeSet<u64>,
    is_tracking: bool,
}

/// Uses one node until the workload ends, and reports the first wrong belief. `checks_writes` says that the run neither
/// loses acknowledged writes nor reaches a memory limit, at which Redis drops silent writes too.
pub(crate) async fn run(load: Arc<Clients>, checks_writes: bool) {
    let node = 1 + load.seeds.below(u64::from(load.nodes)) as u32;
    let is_over = || load.should_stop.load(Ordering::Relaxed);
    while !is_over() {
        sleep(RETRY_BACKOFF).await;
        let Ok(connection) = connect(node).await else { continue };
        let mut library =
            Library { connection, db: 0, is_subscribed: false, watched: BTreeSet::new(), is_tracking: false };
        let mut result = library.send(&[&["HELLO", "3"]], 1).await.map(drop);
        while result.is_ok() && !is_over() {
            result = library.step(&load, checks_writes).await;
            load.pause(200).await;
        }
        if let Err(End::Misled(belief)) = result {
            return *load.misled.lock() = Some(format!("node {node} has misled a client: {belief}"));
        }
    }
}

impl Library {
    /// Sends requests, and returns this many replies. An error reply is `None`.
    async fn send(&mut self, requests: &[&[&str]], count: usize) -> Result<Vec<Option<Value>>, End> {
        self.connection.send(requests).await.map_err(|_| End::Closed)?;
        let mut replies = Vec::new();
        while replies.len() < count {
            match timeout(STEP_TIMEOUT, self.connection.reply()).await {
                // A node that has loaded a snapshot invalidates all keys.
                Ok(Ok(Value::Push(items))) if items[0].as_str() == Some("invalidate") => {}
                Ok(Ok(value)) => replies.push(Some(value)),
                Ok(Err(RequestError::Rejected(_))) => replies.push(None),
                Ok(Err(RequestError::Lost(_))) | Err(_) => return Err(End::Closed),
            }
        }
        Ok(replies)
    }

    /// Changes the connection's state, and compares it with the node's.
    async fn step(&mut self, load: &Clients, checks_writes: bool) -> Result<(), End> {
        match load.seeds.below(7) {
            0 => {
                self.db = load.seeds.below(3);
                self.send(&[&["SELECT", &self.db.to_string()]], 1).await?;
            }
            1 => {
                self.is_subscribed = !self.is_subscribed;
                self.send(&[&[if self.is_subscribed { "SUBSCRIBE" } else { "UNSUBSCRIBE" }, "belief"]], 1)
                    .await?;
            }
            2 => {
                self.is_tracking = !self.is_tracking;
                let on: &[&str] = &["CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "unused"];
                self.send(&[if self.is_tracking { on } else { &["CLIENT", "TRACKING", "OFF"] }], 1).await?;
            }
            3 => {
                self.watched.insert(self.db);
                self.send(&[&["WATCH", "belief"]], 1).await?;
            }
            4 => self.transaction(load).await?,
            _ => self.write_silently(load, checks_writes).await?,
        }
        self.compare().await
    }

    /// Sends a transaction in two parts, between which the node's state may change.
    async fn transaction(&mut self, load: &Clients) -> Result<(), End> {
        self.watched.clear();
        let first = self.send(&[&["MULTI"], &["INCR", "belief"]], 2).await?;
        load.pause(200).await;
        let second = self.send(&[&["INCR", "belief"], &["EXEC"]], 2).await?;
        let queued = [&first[1], &second[0]];
        if queued.iter().any(|reply| matches!(reply, Some(Value::Integer(_)))) {
            return Err(End::Misled("a command has run outside its transaction".into()));
        }
        if queued.iter().any(|reply| reply.is_none()) && second[1].is_some() {
            return Err(End::Misled("a transaction has run without one of its commands".into()));
        }
        Ok(())
    }

    async fn write_silently(&mut self, load: &Clients, checks_writes: bool) -> Result<(), End> {
        // A write of an earlier connection may still be on its way, so each has a value of its own.
        let value = load.common.unique().to_string();
        self.send(&[&["CLIENT", "REPLY", "OFF"], &["SADD", "silent", &value], &["CLIENT", "REPLY", "ON"]], 1)
            .await?;
        match self.send(&[&["SREM", "silent", &value]], 1).await?[..] {
            [Some(Value::Integer(0))] if checks_writes => {
                Err(End::Misled("a write without a reply has vanished".into()))
            }
            _ => Ok(()),
        }
    }

    async fn compare(&mut self) -> Result<(), End> {
        let reply = self.send(&[&["CLIENT", "INFO"]], 1).await?.remove(0);
        let line = reply.as_ref().and_then(Value::as_str).unwrap_or_default();
        let fields = [
            format!("db={}", self.db),
            format!("sub={}", u8::from(self.is_subscribed)),
            format!("watch={}", self.watched.len()),
            format!("redir={}", if self.is_tracking { 0 } else { -1 }),
            "multi=-1".to_owned(),
            "resp=3".to_owned(),
        ];
        match fields.iter().find(|field| !line.split_whitespace().any(|known| known == *field)) {
            Some(field) => Err(End::Misled(format!("it believes {field}, but CLIENT INFO says {line:?}"))),
            None => Ok(()),
        }
    }
}
