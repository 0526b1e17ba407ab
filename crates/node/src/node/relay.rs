//! What clients of other nodes are to be told, on its way.
//!
//! For: sending them, one call under way per node, and what becomes of those that do not arrive. Leaves to others: the
//! outboxes (`clients::notifications::outbox`), what the other node does with them (`session::elsewhere`).
//! Invariant: a client that keeps keys is told of a change, or is disconnected: it never goes on with an old value
//! because another node could not be reached.
//!
//! Called by: the node's start.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep, timeout};

use crate::clients::notifications::outbox::Outgoing;
use crate::clients::notifications::tracking::redirect_broke;
use crate::membership::rules;
use crate::node::Inner;
use crate::session::{OutputLimits, remote_clients};

/// How long messages are tried to be sent.
const SEND_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// How often other nodes hear that somebody watches their clients.
const MONITOR_ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);

/// Sends what there is, for as long as the node runs.
pub(crate) async fn run(inner: Arc<Inner>) {
    tokio::select! {
        () = inner.stop.cancelled() => {}
        () = relay_messages(&inner) => {}
        () = announce_monitors(&inner) => {}
    }
}

async fn relay_messages(inner: &Inner) {
    let relay = &inner.context.clients.relay;
    let mut in_flight = FuturesUnordered::new();
    loop {
        let messages = relay.take();
        in_flight.extend(messages.into_iter().map(|(number, messages)| deliver(inner, number, messages)));
        tokio::select! {
            _arrived = timeout(MONITOR_ANNOUNCE_INTERVAL, relay.arrived()) => {}
            Some(()) = in_flight.next() => {}
        }
    }
}

/// Tells other nodes that somebody watches, for as long as somebody does.
async fn announce_monitors(inner: &Inner) {
    loop {
        sleep(MONITOR_ANNOUNCE_INTERVAL).await;
        if inner.context.notifications.monitors.has_local() {
            let watches = remote_clients::encode_monitor_announcement(inner.context.clients.number());
            let calls =
                inner.reachable_peers().into_iter().map(|node| inner.peers.client_ops(node, watches.clone()));
            // Who has not heard is told again.
            let _heard = futures_util::future::join_all(calls).await;
        }
    }
}

/// Sends messages to a node, and all that come meanwhile.
async fn deliver(inner: &Inner, number: u32, messages: Vec<Outgoing>) {
    let mut next = Some(messages);
    while let Some(messages) = next {
        let answers = send(inner, number, &messages).await;
        handle_undelivered(messages, answers.as_deref(), &inner.context.tunables().output_limits);
        next = inner.context.clients.relay.next(number);
    }
}

async fn send(inner: &Inner, number: u32, messages: &[Outgoing]) -> Option<Vec<i64>> {
    let (body, deadline) = (remote_clients::encode_outgoing(messages), Instant::now() + SEND_TIMEOUT);
    loop {
        let node = inner.reachable_peers().into_iter().rfind(|node| rules::number_of(*node) == number);
        if let Some(node) = node
            && let Some(answers) = inner.peers.client_ops(node, body.clone()).await
        {
            return Some(answers);
        }
        if Instant::now() >= deadline {
            return None;
        }
        sleep(RETRY_BACKOFF).await;
    }
}

/// Sees to what did not reach its clients.
fn handle_undelivered(messages: Vec<Outgoing>, answers: Option<&[i64]>, limits: &OutputLimits) {
    let answers = answers.filter(|answers| answers.len() == messages.len());
    for (i, message) in messages.into_iter().enumerate() {
        let Outgoing::Invalidation { tracker: keeper, to, .. } = message else { continue };
        match answers.map(|answers| answers[i]) {
            Some(0) => redirect_broke(&keeper, to, limits),
            Some(_) => {}
            None => keeper.kill(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::{ClientOrigin, ClientRegistry, ServerContext};

    #[test]
    fn a_tracking_client_gets_its_invalidation_or_is_disconnected() {
        let limits = ServerContext::new(quorate_commands::Settings::default()).tunables().output_limits;
        let registry = Arc::new(ClientRegistry::default());
        // What the other node has answered, if it has; whether the client is ended, and whether it hears that nobody is
        // told.
        for (answers, is_ended, is_broken) in [
            (Some(&[1][..]), false, false),
            (Some(&[0]), false, true),
            (None, true, false),
            (Some(&[]), true, false),
        ] {
            let keeper = registry.register(ClientOrigin::default());
            let message = Outgoing::Invalidation { tracker: keeper.handle(), to: 7, keys: None };
            handle_undelivered(vec![message], answers, &limits);
            let shown = keeper.line(&Default::default()).to_string();
            assert_eq!((keeper.is_killed(), shown.contains("flags=R")), (is_ended, is_broken), "{answers:?}");
        }
    }
}
