//! Pub/Sub for the in-process client: a session of its own, whose push queue is read as a stream.
//!
//! The node disconnects a subscriber that has missed messages. Invariant: no message from after that gap is returned.

use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt};
use quorate_engine::session::{Flow, Session};
use quorate_engine::{Node, STOPPED, Stage};
use quorate_resp::{Request, Value};

use super::{Client, ClientError};

/// A message that was published to a channel.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
    /// The channel.
    pub channel: Bytes,
    /// The published bytes.
    pub payload: Bytes,
    /// The pattern that matches the channel, for [`Client::psubscribe`].
    pub pattern: Option<Bytes>,
}

/// Why a [`Subscription`] has ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SubscriptionError {
    /// Messages may have been missed: the unread ones exceeded `client-output-buffer-limit` or the clients' memory, the
    /// node caught up from a snapshot, or `CLIENT KILL` ended the subscription.
    #[error(
        "the subscription may have missed messages; subscribe again, then reload the data that they describe"
    )]
    Gap,
    /// The node has stopped, has failed, or was removed from its cluster.
    #[error("the subscription has ended, because its node has stopped")]
    Stopped,
}

/// A `Stream` of the messages that are published through any node.
///
/// Each arrives once, in the order of the log. The last item is always an error, so no message is missed silently.
/// Dropping it unsubscribes.
///
/// Messages are buffered while it is not polled, and delay no publisher. On a node that is partitioned from the leader,
/// they arrive after the partition.
///
/// ```no_run
/// # async fn run(client: quorate::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let mut orders = client.subscribe(&["orders"]).await?;
/// loop {
///     let message = orders.recv().await?;
///     println!("{:?}", message.payload);
/// }
/// # }
/// ```
#[must_use = "dropping a subscription unsubscribes"]
pub struct Subscription(Result<Box<Subscriber>, SubscriptionError>);

struct Subscriber {
    session: Session<Node>,
    /// Whole pushes that were taken from the session.
    pushes: BytesMut,
    /// Resolves when the node stops, or disconnects the session.
    ended: Pin<Box<dyn Future<Output = SubscriptionError> + Send + Sync>>,
}

impl Client {
    /// Subscribes to channels (`SUBSCRIBE`) on a new connection. The subscription has every message that is published
    /// after this call returns. Dropping the future leaves no subscription.
    ///
    /// # Errors
    /// There is no channel, or the node cannot reach a quorum. A retry is safe after any error.
    pub async fn subscribe(&self, channels: &[impl AsRef<[u8]>]) -> Result<Subscription, ClientError> {
        self.open_subscription(request("SUBSCRIBE", channels)).await
    }

    /// Like [`Client::subscribe`], for the channels that match glob-style patterns (`PSUBSCRIBE`). A message arrives once
    /// for each pattern that it matches.
    ///
    /// # Errors
    /// There is no pattern, or the node cannot reach a quorum. A retry is safe after any error.
    pub async fn psubscribe(&self, patterns: &[impl AsRef<[u8]>]) -> Result<Subscription, ClientError> {
        self.open_subscription(request("PSUBSCRIBE", patterns)).await
    }

    async fn open_subscription(&self, request: Request) -> Result<Subscription, ClientError> {
        let node = &self.connection.node;
        let (mut session, mut pushes) =
            (Session::in_process(node.clone(), self.connection.read_mode), BytesMut::new());
        let flow = Box::pin(session.execute_all(&mut VecDeque::from([request]), &mut pushes)).await;
        if session.client().is_killed() {
            pushes.clear();
        } else if let Ok(Some(Value::Error(text))) = Value::decode(&mut pushes) {
            return Err(ClientError::reply(&node.error_text(text)));
        }
        if flow == Flow::Close && node.stage() == Stage::Ended {
            return Err(ClientError::Reply(STOPPED.into()));
        }
        if flow == Flow::Close {
            let cause = node.readiness().err().map_or_else(String::new, |cause| format!(": {cause}"));
            return Err(ClientError::Reply(format!(
                "CLUSTERDOWN The node cannot replicate the subscription{cause}"
            )));
        }
        let (client, stop) = (session.client_handle(), node.stop_signal());
        let ended = Box::pin(async move {
            stop.run_until_cancelled(client.killed()).await;
            if stop.is_cancelled() { SubscriptionError::Stopped } else { SubscriptionError::Gap }
        });
        Ok(Subscription(Ok(Box::new(Subscriber { session, pushes, ended }))))
    }
}

fn request(command: &str, names: &[impl AsRef<[u8]>]) -> Request {
    Request::from_args(std::iter::once(command.as_bytes()).chain(names.iter().map(AsRef::as_ref)))
}

impl Subscription {
    /// Waits for the next message. Dropping the future loses none.
    ///
    /// # Errors
    /// The subscription has ended. Later calls return the same error.
    pub async fn recv(&mut self) -> Result<Message, SubscriptionError> {
        if let Err(error) = &self.0 {
            return Err(error.clone());
        }
        self.next().await.expect("an error precedes the end of the stream")
    }
}

impl Stream for Subscription {
    type Item = Result<Message, SubscriptionError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Ok(subscriber) = &mut self.0 else { return Poll::Ready(None) };
        // A busy channel must not starve the application's other tasks.
        let budget = ready!(tokio::task::coop::poll_proceed(context));
        let item = ready!(subscriber.poll_message(context));
        budget.made_progress();
        if let Err(error) = &item {
            self.0 = Err(error.clone());
        }
        Poll::Ready(Some(item))
    }
}

impl std::fmt::Debug for Subscription {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Subscription").finish_non_exhaustive()
    }
}

impl Subscriber {
    fn poll_message(&mut self, context: &mut Context<'_>) -> Poll<Result<Message, SubscriptionError>> {
        loop {
            while let Some(push) = Value::decode(&mut self.pushes).map_err(|_| SubscriptionError::Gap)? {
                if let Some(message) = message(&push) {
                    return Poll::Ready(Ok(message));
                }
            }
            if pin!(self.session.client().pushes_ready()).poll(context).is_pending() {
                break;
            }
            self.session.take_some_pushes();
            let chunks = self.session.take_output();
            // Checked after taking them, because the queue of a disconnected client still receives later messages.
            if self.session.client().is_killed() {
                break;
            }
            chunks.iter().for_each(|chunk| self.pushes.extend_from_slice(chunk));
        }
        self.ended.as_mut().poll(context).map(Err)
    }
}

/// Returns `None` for the confirmation of a subscription.
fn message(push: &Value) -> Option<Message> {
    let Value::Push(parts) = push else { return None };
    let (pattern, channel, payload) = match &parts[..] {
        [_, Value::Bulk(channel), Value::Bulk(payload)] => (None, channel, payload),
        [_, Value::Bulk(pattern), Value::Bulk(channel), Value::Bulk(payload)] => {
            (Some(pattern), channel, payload)
        }
        _ => return None,
    };
    Some(Message { channel: channel.clone(), payload: payload.clone(), pattern: pattern.cloned() })
}
