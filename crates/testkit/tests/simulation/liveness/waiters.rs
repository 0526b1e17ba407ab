//! While a quorum serves, every client of every node is served or disconnected within a bound.
//!
//! Each node gets one client of each [`Role`] before the faults begin. None has a timeout, so only the node can end its
//! wait. Once the majority serves, it gives each of them a reason to be served.

use std::sync::Arc;
use std::time::Duration;

use quorate_chaos::{RequestError, Transport};
use quorate_resp::Value;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::clients::Progress;
use crate::clients::{HOST, SimConnection, connect};
use crate::run::Run;
use crate::sim::{self, network};
use crate::waiting::TaskResult;

/// The default `hold-max`, and the time in which a node notices that it is out.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(12);
/// Between two connections of a client, and between two rounds of events.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// The channel, and the cached key.
const NEWS: &str = "news-for-waiters";

#[derive(Debug, Clone, Copy)]
enum Role {
    Subscriber,
    Worker,
    Cache,
    /// It repeats a read after each error, on the same connection.
    Reader,
}

const ROLES: [Role; 4] = [Role::Subscriber, Role::Worker, Role::Cache, Role::Reader];

/// The waiting clients of a run.
pub(super) struct Waiters {
    /// The majority serves.
    has_quorum: CancellationToken,
    is_over: CancellationToken,
    clients: Vec<(u32, Role, TaskResult<Option<()>>)>,
}

impl Run {
    pub(super) fn start_waiters(&self) -> Waiters {
        let (has_quorum, is_over) = (CancellationToken::new(), CancellationToken::new());
        let start = |(node, role)| {
            let waiting = is_over.clone().run_until_cancelled_owned(wait(node, role, has_quorum.clone()));
            (node, role, self.spawn_task(HOST, waiting))
        };
        let clients = (1..=self.nodes).flat_map(|node| ROLES.map(|role| (node, role))).map(start).collect();
        Waiters { has_quorum, is_over, clients }
    }

    /// Runs until each client is served or disconnected. `serving` is a node that serves a request within `timeout`.
    pub(super) fn require_release(
        &mut self,
        waiters: Waiters,
        serving: u32,
        timeout: Duration,
    ) -> Result<(), String> {
        let Waiters { has_quorum, is_over, clients } = waiters;
        let _end = is_over.clone().drop_guard();
        has_quorum.cancel();
        let (mut source, nodes) = (Arc::new(Progress::default()).client(serving), self.nodes);
        let events = async move {
            loop {
                source.require(&["PUBLISH", NEWS, "new"]).await;
                source.require(&["INCR", NEWS]).await;
                for node in 1..=nodes {
                    source.require(&["RPUSH", &jobs(node), "job"]).await;
                }
                sleep(RETRY_BACKOFF).await;
            }
        };
        self.spawn_task::<Option<()>>(HOST, is_over.run_until_cancelled_owned(events));
        let deadline = sim::now() + timeout + DISCONNECT_TIMEOUT;
        while let Some((node, role, _)) =
            clients.iter().find(|(node, _, end)| end.lock().is_none() && self.can_reach_clients(*node))
        {
            if sim::now() > deadline {
                let nodes = self.describe_nodes();
                return Err(format!("node {node} has neither served nor disconnected its {role:?}{nodes}"));
            }
            self.step()?;
        }
        Ok(())
    }

    fn can_reach_clients(&self, node: u32) -> bool {
        let is_cut = network::with(|network| network.link(node, HOST).cut_until > sim::now());
        self.hosts[&node].node.lock().is_some() && !self.sim.is_paused(node) && !is_cut
    }
}

fn jobs(node: u32) -> String {
    format!("jobs-for-waiter-{node}")
}

/// Reconnects until the majority serves. Returns once the client is then served or disconnected.
async fn wait(node: u32, role: Role, has_quorum: CancellationToken) {
    while !has_quorum.is_cancelled() {
        if let Ok(mut line) = connect(node).await {
            // After an error in its set-up, a library gives the connection up.
            let _ = role.be_served(node, &mut line, &has_quorum).await;
        }
        has_quorum.run_until_cancelled(sleep(RETRY_BACKOFF)).await;
    }
}

impl Role {
    async fn be_served(
        self,
        node: u32,
        line: &mut SimConnection,
        has_quorum: &CancellationToken,
    ) -> Result<(), RequestError> {
        let jobs = jobs(node);
        let requests: &[&[&str]] = match self {
            Role::Subscriber => &[&["SUBSCRIBE", NEWS]],
            Role::Worker => &[&["BLPOP", &jobs, "0"]],
            Role::Cache => &[&["HELLO", "3"], &["CLIENT", "TRACKING", "ON"], &["GET", NEWS]],
            Role::Reader => &[],
        };
        line.send(requests).await?;
        while let Some(reply) = has_quorum.run_until_cancelled(line.reply()).await {
            reply?;
        }
        // As a keep-alive probe would, this reveals a connection to a host that has restarted.
        line.send(&[&["PING"]]).await?;
        loop {
            let reply = line.reply().await;
            match (self, reply) {
                (Role::Reader, Ok(Value::Integer(_))) => return Ok(()),
                (Role::Reader, Ok(_) | Err(RequestError::Rejected(_))) => {
                    sleep(RETRY_BACKOFF).await;
                    line.send(&[&["EXISTS", NEWS]]).await?;
                }
                (_, Ok(Value::Array(parts) | Value::Push(parts))) if is_event(&parts, &jobs) => return Ok(()),
                (_, reply) => drop(reply?),
            }
        }
    }
}

fn is_event(parts: &[Value], jobs: &str) -> bool {
    parts.first().and_then(Value::as_str).is_some_and(|kind| ["message", "invalidate", jobs].contains(&kind))
}
