//! Pub/Sub for the in-process client: a session of its own, whose push queue is read as a stream.
//!
//! The node disconnects a subscriber that has missed messages. Invariant: no message from after that gap is returned.

use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt};
use quorate_engine::Node;
use quorate_engine::session::{Flow, Profile, Session};
use quorate_resp::{Request, Value};

use super::{CallError, CallErrorKind, Client};
use crate::owner::Owner;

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

const GAP: &str =
    "the subscription may have missed messages; subscribe again, then reload the data that they describe";
const ENDED: &str = "the subscription has ended, because its node has stopped";

/// A `Stream` of the messages that are published through any node.
///
/// Each arrives once, in the order of the log. The last item is always an error, [`CallErrorKind::Gap`] or
/// [`CallErrorKind::Stopped`], so no message is missed silently. Dropping it unsubscribes.
///
/// Messages are buffered while it is not polled, and delay no publisher. On a node that is partitioned from the leader,
/// they arrive after the partition.
///
/// ```no_run
/// # async fn run(client: quorate::Client) -> Result<(), quorate::CallError> {
/// let mut orders = client.subscribe(&["orders"]).await?;
/// loop {
///     let message = orders.recv().await?;
///     println!("{:?}", message.payload);
/// }
/// # }
/// ```
#[must_use = "dropping a subscription unsubscribes"]
pub struct Subscription(Result<Box<Subscriber>, CallError>);

struct Subscriber {
    session: Session<Node>,
    /// Whole pushes that were taken from the session.
    pushes: BytesMut,
    /// Resolves when the node stops, or disconnects the session.
    ended: Pin<Box<dyn Future<Output = CallError> + Send + Sync>>,
    /// `None` in a task of the node.
    _owner: Option<Owner>,
}

impl Client {
    /// Subscribes to channels (`SUBSCRIBE`) on a new connection. The subscription has every message that is published
    /// after this call returns. Dropping the future leaves no subscription.
    ///
    /// # Errors
    /// There is no channel, or the node cannot reach a quorum. A retry is safe after any error.
    pub async fn subscribe(&self, channels: &[impl AsRef<[u8]>]) -> Result<Subscription, CallError> {
        self.open_subscription("SUBSCRIBE", channels).await
    }

    /// Like [`Client::subscribe`], for the channels that match glob-style patterns (`PSUBSCRIBE`). A message arrives once
    /// for each pattern that it matches.
    ///
    /// # Errors
    /// There is no pattern, or the node cannot reach a quorum. A retry is safe after any error.
    pub async fn psubscribe(&self, patterns: &[impl AsRef<[u8]>]) -> Result<Subscription, CallError> {
        self.open_subscription("PSUBSCRIBE", patterns).await
    }

    async fn open_subscription(
        &self,
        command: &str,
        names: &[impl AsRef<[u8]>],
    ) -> Result<Subscription, CallError> {
        let (node, owner) = (&self.connection.node, self.connection.owner.clone());
        let opened = Subscription::open(node, self.profile_for_clone(), Some(owner), command, names).await;
        opened.map_err(|error| error.in_command(Some(command.as_bytes())))
    }
}

impl Subscription {
    pub(super) async fn open(
        node: &Arc<Node>,
        profile: Profile,
        owner: Option<Owner>,
        command: &str,
        names: &[impl AsRef<[u8]>],
    ) -> Result<Subscription, CallError> {
        let request =
            Request::from_args(std::iter::once(command.as_bytes()).chain(names.iter().map(AsRef::as_ref)));
        let (mut session, mut pushes) = (Session::in_process(node.clone(), profile), BytesMut::new());
        let flow = Box::pin(session.execute_all(&mut VecDeque::from([request]), &mut pushes)).await;
        if session.client().is_killed() {
            pushes.clear();
        } else if let Ok(Some(Value::Error(text))) = Value::decode(&mut pushes) {
            return Err(CallError::of_reply(node, node.error_text(text), false));
        }
        if flow == Flow::Close {
            let cause = node.readiness().err().map_or_else(String::new, |cause| format!(": {cause}"));
            let text = format!("CLUSTERDOWN The node cannot replicate the subscription{cause}");
            return Err(CallError::of_reply(node, text.into(), false));
        }
        let (client, stop, leave) =
            (session.client_handle(), node.stop_signal(), node.leave_signal().clone());
        let ended = Box::pin(async move {
            stop.run_until_cancelled(client.killed()).await;
            match leave.is_cancelled() {
                true => CallError::new(CallErrorKind::Stopped, ENDED),
                false => CallError::new(CallErrorKind::Gap, GAP),
            }
        });
        Ok(Subscription(Ok(Box::new(Subscriber { session, pushes, ended, _owner: owner }))))
    }

    /// Waits for the next message. Dropping the future loses none.
    ///
    /// # Errors
    /// The subscription has ended. Later calls return the same error.
    pub async fn recv(&mut self) -> Result<Message, CallError> {
        if let Err(error) = &self.0 {
            return Err(error.clone());
        }
        self.next().await.expect("an error precedes the end of the stream")
    }
}

impl Stream for Subscription {
    type Item = Result<Message, CallError>;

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
    fn poll_message(&mut self, context: &mut Context<'_>) -> Poll<Result<Message, CallError>> {
        loop {
            while let Some(push) =
                Value::decode(&mut self.pushes).map_err(|_| CallError::new(CallErrorKind::Gap, GAP))?
            {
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
