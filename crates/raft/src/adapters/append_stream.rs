//! The leader's pipelined AppendEntries stream to one peer, and the acknowledgements that it reports to openraft.
//!
//! openraft takes every acknowledgement for a durable one, and commits when a majority has given one. The stream changes
//! when it learns of them:
//!
//! - Later, while a [lease holder](crate::protocol::lease_holders) lacks the entry.
//! - Earlier, when the [memory rule](crate::protocol::memory_rule) has released the entry.
//!
//! Responses arrive in order. A message stays in the [window](super::window) until it is durable, so the window also
//! bounds the entries that are only in memory.

use std::{collections::VecDeque, future::Future, sync::Arc};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use quorate_storage::{LogId, Vote};
use tokio::time::Instant;

use super::{
    commit_notices::NoticeTimer,
    durability::Release,
    network::{Client, RpcError, format_error, rpc_error},
    peer_traffic::InFlight,
    runtime,
    window::{Message, Window},
};
use crate::{
    CallError, Error,
    protocol::memory_rule::Confirmation,
    types::{self, OLogId, TypeConfig},
    wire::{
        frame::{Class, Frame, Received},
        message,
    },
};

/// Messages that openraft sends its core for one response: the match index, and the time of contact.
pub(super) const CORE_MESSAGES_PER_RESPONSE: u8 = 2;

type Request = AppendEntriesRequest<TypeConfig>;
type StreamItem = Result<AppendResult<TypeConfig>, RpcError>;

pub(super) struct AppendStream<'s, S> {
    client: &'s mut Client,
    notices: NoticeTimer,
    /// The request that was polled before connecting.
    first: Option<Request>,
    input: Option<S>,
    stream: u32,
    sent: u32,
    /// The last entry that was sent, or that the follower has for certain.
    last_sent: Option<OLogId>,
    /// When the last request was polled from openraft.
    polled_at: Instant,
    window: Window,
    /// Set while any message has no reply.
    in_flight: Option<InFlight>,
    /// The leader's vote in these requests.
    vote: Vote,
    /// The last entry that the follower has acknowledged on this stream.
    acknowledged: Option<OLogId>,
    /// The last entry for which the follower has given a receipt that counts.
    held: u64,
    /// The last entry that was reported to openraft as acknowledged. It accepts none before the start of the stream.
    reported: u64,
    /// An acknowledged index whose local fsync completion is still to be delivered. tokio runs the task woken last
    /// first, so delivering it after the response lets the core handle both in one wake-up.
    unreleased: Option<u64>,
    /// A release that this stream has reported first. Waking the other streams afterwards runs them before the core,
    /// which then handles all reports in one wake-up.
    release: Option<Release>,
    /// Acknowledgements withheld from openraft until every lease holder has the entry too.
    withheld: VecDeque<OLogId>,
    /// A commit to send to a learner once it is durable.
    unsent_commit: Option<OLogId>,
    is_finished: bool,
}

impl<'s, S: Stream<Item = Request> + Unpin> AppendStream<'s, S> {
    /// Starts the stream with this number on the client's append connection.
    pub(super) fn new(client: &'s mut Client, stream: u32, first: Request, input: S) -> Self {
        Self {
            notices: client.network.replication.commit_notices.timer_for(client.target),
            window: Window::new(&client.network.options),
            client,
            vote: types::vote(&first.vote),
            reported: first.prev_log_id.map_or(0, |id| id.index),
            first: Some(first),
            input: Some(input),
            stream,
            sent: 0,
            last_sent: None,
            polled_at: Instant::now(),
            in_flight: None,
            acknowledged: None,
            held: 0,
            unreleased: None,
            release: None,
            withheld: VecDeque::new(),
            unsent_commit: None,
            is_finished: false,
        }
    }

    /// Sends requests until there is a result for openraft.
    pub(super) async fn next(&mut self) -> Option<StreamItem> {
        runtime::defer_wakeup(0);
        self.release = None;
        let replication = Arc::clone(&self.client.network.replication);
        while !self.is_finished {
            if let Some(index) = self.unreleased.take() {
                replication.completions.acknowledged(index);
            }
            if self.input.is_none() && self.window.is_empty() && self.withheld.is_empty() {
                return None;
            }
            let is_window_open = self.window.is_open();
            let index = |id: Option<&OLogId>| id.map_or(0, |id| id.index);
            let (leader, activity) = (self.vote.leader, &self.client.activity);
            let due =
                self.notices.due(&replication.commit_notices, self.polled_at, index(self.last_sent.as_ref()));
            let due = async {
                due.await;
                replication.traffic.open(activity).await;
            };
            let unsent_commit = index(self.unsent_commit.as_ref());
            let is_durable = async {
                replication.durability.wait_durable(unsent_commit).await;
                replication.traffic.open(activity).await;
            };
            let (_, responses) = self.client.appending.as_mut()?;
            let request = tokio::select! {
                biased;
                released = replication.durability.released_after(leader, self.reported), if self.held > self.reported => {
                    return Some(self.report_release(released));
                }
                () = replication.countable(index(self.withheld.front())), if !self.withheld.is_empty() => {
                    match self.withheld.pop_front().and_then(|has| self.report(has)) {
                        Some(item) => return Some(item),
                        None => continue,
                    }
                }
                received = responses.recv() => {
                    match self.on_frame(received) {
                        Some(item) => return Some(item),
                        None => continue,
                    }
                }
                request = next_request(&mut self.first, &mut self.input, due), if is_window_open && self.input.is_some() => {
                    self.polled_at = Instant::now();
                    request
                }
                () = is_durable, if is_window_open && self.unsent_commit.is_some() => Some(Request {
                    vote: types::o_vote(self.vote),
                    prev_log_id: self.last_sent,
                    entries: Vec::new(),
                    leader_commit: self.unsent_commit,
                }),
            };
            match request {
                None => self.input = None,
                Some(request) => {
                    if let Err(error) = self.send(request).await {
                        return Some(self.broken(error));
                    }
                }
            }
        }
        None
    }

    async fn send(&mut self, mut request: Request) -> Result<(), CallError> {
        assert_eq!(types::vote(&request.vote), self.vote, "a stream serves one leader");
        assert!(self.vote.committed, "only an elected leader replicates");
        assert!(self.window.is_open(), "the window bounds the entries that are only in memory");
        let Client { network, target, activity, appending, .. } = &*self.client;
        self.last_sent = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        let id = u64::from(self.stream) << 32 | u64::from(self.sent);
        self.sent = self.sent.wrapping_add(1);
        let committed = request.leader_commit;
        let mut options = network.replication.prepare(&network.storage.log, *target, &mut request);
        options.is_lazy = options.is_lazy && self.window.may_delay_fsync();
        let starts_fsync = !options.is_lazy && !request.entries.is_empty();
        self.unsent_commit = committed.filter(|_| request.leader_commit != committed);
        let body = message::encode_append(request, options);
        let frame = Frame { class: Class::Request, kind: message::APPEND, id, body };
        self.window.push(Message { id, bytes: frame.body_bytes(), starts_fsync });
        self.in_flight.get_or_insert_with(|| activity.in_flight());
        match appending {
            // Never waits for long: the queue holds more frames than the window.
            Some((link, _)) => link.send(frame).await,
            None => Err(CallError::Broken(format!("node {target}"))),
        }
    }

    /// Handles a response or a receipt, and drops those of earlier streams.
    fn on_frame(&mut self, received: Option<Received>) -> Option<StreamItem> {
        let peer = || format!("node {}", self.client.target);
        let Some(received) = received else { return Some(self.broken(CallError::Broken(peer()))) };
        if (received.id >> 32) as u32 != self.stream {
            return None;
        }
        let (is_response, body) = (received.class == Class::Response, received.body.freeze());
        if is_response && received.kind == message::RECEIPT {
            return self.on_receipt(body).unwrap_or_else(|error| Some(self.malformed(error)));
        }
        if !is_response || !self.window.acknowledge(received.id) {
            return Some(self.broken(CallError::Broken(peer())));
        }
        if self.window.is_empty() {
            self.in_flight = None;
        }
        self.on_response(body).unwrap_or_else(|error| Some(self.malformed(error)))
    }

    /// Records a receipt. If it is the last one that an entry lacked, reports the release.
    fn on_receipt(&mut self, body: Bytes) -> Result<Option<StreamItem>, Error> {
        let (last, what) = message::decode_receipt(body)?;
        let Client { network, target, .. } = &*self.client;
        if what == Confirmation::Held {
            self.held = last.index;
        }
        network.replication.acknowledge(self.vote, *target, last.index);
        let release = network.replication.durability.confirm(self.vote.leader, *target, last, what);
        self.release = release.filter(|release| release.index.min(self.held) > self.reported);
        let released = self.release.as_ref().map(|release| release.index);
        Ok(released.map(|index| self.report_release(index)))
    }

    /// Reports the released entries that the follower holds as acknowledged.
    fn report_release(&mut self, released: u64) -> StreamItem {
        let index = released.min(self.held);
        assert!(index > self.reported, "reports to openraft advance");
        self.client.network.replication.durability.assert_knows_release(index);
        self.reported = index;
        Ok(Ok(Some(types::o_log_id(LogId { leader: self.vote.leader, index: self.reported }))))
    }

    /// Converts a response for openraft. Drops a repeated one if more will follow.
    fn on_response(&mut self, body: Bytes) -> Result<Option<StreamItem>, Error> {
        let (result, disk_full) = message::decode_append_response(body)?;
        let (replication, target) = (&self.client.network.replication, self.client.target);
        // Only heartbeats clear the flag: responses from the follower's log thread never set it.
        if disk_full {
            replication.record_peer_disk(target, true);
        }
        self.is_finished = result.is_err();
        let Ok(Some(has)) = result else {
            replication.completions.acknowledged(0);
            return Ok(Some(Ok(result)));
        };
        self.unreleased = Some(has.index);
        if self.acknowledged.replace(has) == Some(has) && !self.window.is_empty() {
            return Ok(None);
        }
        let may_count = replication.acknowledge(self.vote, target, has.index);
        replication.durability.confirm(self.vote.leader, target, types::log_id(&has), Confirmation::Durable);
        if !may_count || !self.withheld.is_empty() {
            self.withheld.push_back(has);
            return Ok(None);
        }
        let item = self.report(has);
        if item.is_some() && self.is_for_metrics_only(has.index) {
            runtime::defer_wakeup(CORE_MESSAGES_PER_RESPONSE);
        }
        Ok(item)
    }

    /// Passes an acknowledgement on, unless the memory rule has overtaken it.
    fn report(&mut self, has: OLogId) -> Option<StreamItem> {
        if has.index < self.reported {
            return None;
        }
        self.reported = has.index;
        Some(Ok(Ok(Some(has))))
    }

    /// Returns whether an acknowledgement only updates metrics: the entry is already committed and the stream
    /// continues. A stream of one message may be a probe, after which the core must decide what to send.
    fn is_for_metrics_only(&self, index: u64) -> bool {
        self.sent > 1 && self.input.is_some() && index == self.client.network.replication.committed_index()
    }

    fn malformed(&mut self, error: Error) -> StreamItem {
        self.client.appending = None;
        self.is_finished = true;
        Err(format_error(error))
    }

    fn broken(&mut self, error: CallError) -> StreamItem {
        if let Some(in_flight) = self.in_flight.take() {
            in_flight.broke();
        }
        self.client.appending = None;
        self.is_finished = true;
        Err(rpc_error(error))
    }
}

async fn next_request<S: Stream + Unpin>(
    first: &mut Option<S::Item>,
    input: &mut Option<S>,
    due: impl Future<Output = ()>,
) -> Option<S::Item> {
    if first.is_some() {
        return first.take();
    }
    due.await;
    match input {
        Some(input) => input.next().await,
        None => None,
    }
}
