//! Handles fsync completions of log appends with as few wake-ups as possible.
//!
//! The log reports a completion on its own thread. Passing it to openraft wakes the consensus thread and many tasks,
//! and usually nothing depends on that:
//!
//! - A follower only owes the leader an AppendEntries response, which is sent directly from here.
//! - A leader cannot commit the entry until a follower has acknowledged it too.
//!
//! So the completion is deferred until something else reaches openraft; the newest one implies all earlier ones.
//! Likewise, the response to a message that only advances the commit index goes out with the next response or
//! heartbeat.
//!
//! Invariants:
//! - A response sent from here equals openraft's. The message's last entry is durable. So is this node's vote for the
//!   leader that proposed and sent it, and no other vote is pending. By log matching (Raft paper, section 5.3) the log
//!   equals the leader's up to that entry. The core saw the entry before it was written, so its later votes take it
//!   into account.
//! - Each message of a stream gets one response, in order. If the leader wants receipts, one response may stand for
//!   those before it.
//! - A receipt has the same conditions, except that the entry is only queued in the log.
//! - A failed write is reported immediately.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use openraft::{raft::AppendResult, storage::IOFlushed};
use parking_lot::Mutex;
use quorate_storage::{LogId, NodeId, Vote};

use crate::{
    protocol::memory_rule::Confirmation,
    transport::AppendResponder,
    types::{self, TypeConfig},
    wire::message::{self, AppendOptions},
};

/// The most completions that are deferred in a row, and the most messages that they may cover. openraft stops reading a
/// stream when it has not responded to 64 messages.
const DEFERRED_MAX: usize = 16;

/// Completions that are delivered immediately after a request that may wait for one has reached openraft.
const EAGER_COMPLETIONS: usize = 64;

/// The fsync completions that openraft has not seen yet.
#[derive(Default)]
pub(crate) struct Completions {
    node: NodeId,
    state: Mutex<State>,
    /// The current leader's AppendEntries stream.
    stream: Mutex<Option<Arc<PendingAppends>>>,
    /// Whether a commit needs acknowledgements from other nodes.
    needs_others: AtomicBool,
}

/// Proof of a call to [`Completions::deliver_eagerly`]. [`super::Consensus`] demands it where openraft waits for its log.
pub(crate) struct Delivered(());

#[derive(Default)]
struct State {
    deferred: Option<IOFlushed<TypeConfig>>,
    count: usize,
    /// The last entry that a follower has acknowledged to this node.
    acknowledged: u64,
    /// How many of the next completions are delivered immediately.
    eager: usize,
}

impl Completions {
    pub(crate) fn new(node: NodeId) -> Self {
        Self { node, ..Self::default() }
    }

    /// Handles the fsync of entries up to `last`: responds to the leader, and defers or delivers the completion.
    pub(crate) fn synced(&self, last: LogId, vote: Option<Vote>, completion: IOFlushed<TypeConfig>) {
        let stream = self.stream.lock().clone();
        let ahead = stream.and_then(|stream| stream.durable(last, vote));
        let is_own = last.leader.node == self.node.0 && vote.is_some_and(|vote| vote.leader == last.leader);
        let needs_others = is_own && self.needs_others.load(Ordering::Acquire);
        let mut state = self.state.lock();
        let may_wait = ahead.is_some_and(|ahead| ahead <= DEFERRED_MAX)
            || needs_others && state.acknowledged < last.index;
        if may_wait && state.eager == 0 && state.count < DEFERRED_MAX {
            state.deferred = Some(completion);
            state.count += 1;
            return;
        }
        state.eager = state.eager.saturating_sub(1);
        (state.deferred, state.count) = (None, 0);
        drop(state);
        completion.io_completed(Ok(()));
    }

    /// Returns the receipt that the leader with this node's settled `vote` wants for the entries up to `last`, if any.
    pub(crate) fn wanted_receipt(&self, last: LogId, vote: Vote) -> Option<Receipt> {
        let stream = self.stream.lock().clone()?;
        let queue = stream.queue.lock();
        // The first match has the entries. Later ones only advance the commit index.
        let message =
            queue.messages.iter().find(|message| message.last == Some(last) && message.vote == vote)?;
        let (id, options) = (message.id, message.options);
        drop(queue);
        options.wants_receipt.then_some(Receipt { stream, id, options })
    }

    /// Records that a follower has the entries up to `index`, and delivers the deferred completion.
    pub(crate) fn acknowledged(&self, index: u64) {
        self.release(|state| state.acknowledged = state.acknowledged.max(index));
    }

    /// Delivers the deferred completion and the next ones, because openraft is about to wait for durability.
    pub(crate) fn deliver_eagerly(&self) -> Delivered {
        self.release(|state| state.eager = EAGER_COMPLETIONS);
        Delivered(())
    }

    fn release(&self, update: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        update(&mut state);
        assert_eq!(state.deferred.is_some(), state.count > 0, "deferred completions are counted");
        state.count = 0;
        let deferred = state.deferred.take();
        drop(state);
        if let Some(deferred) = deferred {
            deferred.io_completed(Ok(()));
        }
    }

    /// Sets whether the current membership needs other nodes to commit.
    pub(crate) fn set_needs_others(&self, needs_others: bool) {
        if self.needs_others.swap(needs_others, Ordering::AcqRel) != needs_others {
            self.deliver_eagerly();
        }
    }

    /// Sends the deferred response, if there is one.
    pub(crate) fn flush_responses(&self) {
        if let Some(stream) = &*self.stream.lock() {
            stream.responder.flush();
        }
    }

    /// Starts a new AppendEntries stream, which replaces the previous one.
    pub(crate) fn start_stream(&self, responder: AppendResponder) -> Arc<PendingAppends> {
        let stream = Arc::new(PendingAppends { responder, queue: Mutex::default() });
        *self.stream.lock() = Some(Arc::clone(&stream));
        stream
    }
}

/// A receipt that is still to be sent.
pub(crate) struct Receipt {
    stream: Arc<PendingAppends>,
    id: u64,
    pub(crate) options: AppendOptions,
}

impl Receipt {
    pub(crate) fn send(self, last: LogId, what: Confirmation) {
        self.stream.responder.send_receipt(self.id, message::encode_receipt(last, what));
    }
}

/// The messages of one AppendEntries stream that have no response yet.
pub(crate) struct PendingAppends {
    responder: AppendResponder,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    messages: VecDeque<Message>,
    /// Messages that got their response from here, and for which openraft's own is still to come.
    ahead: usize,
    /// The last entry that a response has acknowledged.
    acknowledged: Option<types::OLogId>,
}

struct Message {
    id: u64,
    vote: Vote,
    /// Its last entry, or `prev_log_id` if it has none.
    last: Option<LogId>,
    options: AppendOptions,
}

impl PendingAppends {
    /// Registers a message before it reaches openraft.
    pub(crate) fn arrived(&self, id: u64, vote: Vote, last: Option<LogId>, options: AppendOptions) {
        self.queue.lock().messages.push_back(Message { id, vote, last, options });
    }

    /// Responds to the messages whose entries are now durable. If there were any, returns how many responses
    /// openraft is behind.
    fn durable(&self, durable: LogId, vote: Option<Vote>) -> Option<usize> {
        let mut queue = self.queue.lock();
        let is_complete = |message: &Message| {
            let is_there = message.last.is_some_and(|last| last.index <= durable.index);
            is_there && vote == Some(message.vote) && message.vote.leader == durable.leader
        };
        let mut any = false;
        while let Some(message) = queue.messages.pop_front_if(|message| is_complete(message)) {
            queue.ahead += 1;
            any = true;
            if message.options.wants_receipt && queue.messages.front().is_some_and(is_complete) {
                continue;
            }
            self.respond(&mut queue, message.id, &Ok(message.last.map(types::o_log_id)), false);
        }
        any.then_some(queue.ahead)
    }

    /// Takes openraft's response to the next message, and sends it unless that message already has one.
    pub(crate) fn responded(&self, result: &AppendResult<TypeConfig>, disk_full: bool) {
        let mut queue = self.queue.lock();
        if queue.ahead > 0 {
            queue.ahead -= 1;
        } else if let Some(message) = queue.messages.pop_front() {
            self.respond(&mut queue, message.id, result, disk_full);
        }
    }

    fn respond(&self, queue: &mut Queue, id: u64, result: &AppendResult<TypeConfig>, disk_full: bool) {
        let reply = message::encode_append_response(result, disk_full);
        match result {
            Ok(Some(has)) if queue.acknowledged.replace(*has) == Some(*has) && !disk_full => {
                self.responder.send_later(id, reply);
            }
            _ => self.responder.send(id, reply),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{io, time::Duration};

    use openraft::{AsyncRuntime, RaftTypeConfig, async_runtime::Oneshot};
    use quorate_storage::LeaderId;
    use tokio::io::DuplexStream;

    use super::*;
    use crate::wire::frame::FrameReader;

    const ME: NodeId = NodeId(1);
    const SILENCE_MAX: Duration = Duration::from_secs(20);

    type Channels = <<TypeConfig as RaftTypeConfig>::AsyncRuntime as AsyncRuntime>::Oneshot;

    fn vote(node: u64) -> Vote {
        Vote { leader: LeaderId { term: 3, node }, committed: true }
    }

    fn id(leader: u64, index: u64) -> LogId {
        LogId { leader: vote(leader).leader, index }
    }

    /// Completes entries of `leader` up to `index`, with a durable vote for `voted`. Returns whether openraft is
    /// notified.
    fn is_delivered(completions: &Completions, leader: u64, index: u64, voted: u64) -> bool {
        let (sender, mut delivered) = Channels::channel::<Result<(), io::Error>>();
        completions.synced(id(leader, index), Some(vote(voted)), IOFlushed::signal(sender));
        delivered.try_recv().is_ok()
    }

    async fn reply(reader: &mut FrameReader<DuplexStream>) -> (u64, Option<u64>) {
        let received = reader.next().await.expect("valid").expect("not the end");
        let (result, _) = message::decode_append_response(received.body.freeze()).expect("a reply");
        (received.id, result.expect("no refusal").map(|id| id.index))
    }

    #[tokio::test]
    async fn a_follower_acknowledges_durable_entries_before_openraft_is_notified() {
        let (near, far) = tokio::io::duplex(1 << 16);
        let mut reader = FrameReader::new(far, 1 << 16, SILENCE_MAX);
        let completions = Completions::new(ME);
        let stream = completions.start_stream(AppendResponder::to(Box::new(near)));
        for (message, last) in [(11, 5), (12, 5), (13, 6), (14, 7)] {
            stream.arrived(message, vote(2), Some(id(2, last)), AppendOptions::default());
        }
        assert!(is_delivered(&completions, 2, 5, 3), "another vote is on the disk");
        assert!(!is_delivered(&completions, 2, 6, 2));
        let replies = [reply(&mut reader).await, reply(&mut reader).await, reply(&mut reader).await];
        assert_eq!(replies, [(11, Some(5)), (12, Some(5)), (13, Some(6))]);
        // openraft's responses to the first three are dropped; the fourth is sent.
        for last in [5, 5, 6, 7] {
            stream.responded(&Ok(Some(types::o_log_id(id(2, last)))), false);
        }
        assert_eq!(reply(&mut reader).await, (14, Some(7)));

        completions.deliver_eagerly();
        stream.arrived(15, vote(2), Some(id(2, 8)), AppendOptions::default());
        assert!(is_delivered(&completions, 2, 8, 2), "somebody may wait for it");
    }

    #[tokio::test]
    async fn receipts_precede_one_response_for_each_fsync() {
        let (near, far) = tokio::io::duplex(1 << 16);
        let mut reader = FrameReader::new(far, 1 << 16, SILENCE_MAX);
        let completions = Completions::new(ME);
        let stream = completions.start_stream(AppendResponder::to(Box::new(near)));
        let options = AppendOptions { wants_receipt: true, ..AppendOptions::default() };
        stream.arrived(11, vote(2), Some(id(2, 5)), options);
        stream.arrived(12, vote(2), Some(id(2, 6)), options);
        stream.arrived(13, vote(2), Some(id(2, 7)), AppendOptions::default());
        assert!(completions.wanted_receipt(id(2, 6), vote(3)).is_none(), "another vote is on the disk");
        assert!(completions.wanted_receipt(id(2, 7), vote(2)).is_none());
        completions.wanted_receipt(id(2, 6), vote(2)).expect("wanted").send(id(2, 6), Confirmation::Held);
        let receipt = reader.next().await.expect("valid").expect("not the end");
        assert_eq!((receipt.kind, receipt.id), (message::RECEIPT, 12));
        assert!(!is_delivered(&completions, 2, 6, 2));
        assert_eq!(reply(&mut reader).await, (12, Some(6)));
    }

    #[tokio::test]
    async fn a_commit_notice_does_not_replace_the_options_of_the_entries_before_it() {
        let (near, _far) = tokio::io::duplex(1 << 16);
        let completions = Completions::new(ME);
        let stream = completions.start_stream(AppendResponder::to(Box::new(near)));
        let options = AppendOptions { wants_receipt: true, ..AppendOptions::default() };
        stream.arrived(11, vote(2), Some(id(2, 5)), options);
        stream.arrived(12, vote(2), Some(id(2, 5)), AppendOptions { is_lazy: true, ..options });
        assert!(!completions.wanted_receipt(id(2, 5), vote(2)).expect("wanted").options.is_lazy);
    }

    #[tokio::test]
    async fn an_fsync_of_many_messages_is_delivered_before_openraft_stops_reading() {
        let (near, _far) = tokio::io::duplex(1 << 16);
        let completions = Completions::new(ME);
        let stream = completions.start_stream(AppendResponder::to(Box::new(near)));
        (1..=24)
            .for_each(|index| stream.arrived(index, vote(2), Some(id(2, index)), AppendOptions::default()));
        assert_eq!([8, 16, 24].map(|index| is_delivered(&completions, 2, index, 2)), [false, false, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_repeated_acknowledgement_is_sent_with_the_next_one() {
        let (near, far) = tokio::io::duplex(1 << 16);
        let mut reader = FrameReader::new(far, 1 << 16, SILENCE_MAX);
        let stream = Completions::new(ME).start_stream(AppendResponder::to(Box::new(near)));
        let take = |message, last| {
            stream.arrived(message, vote(2), Some(id(2, last)), AppendOptions::default());
            stream.responded(&Ok(Some(types::o_log_id(id(2, last)))), false);
        };
        take(11, 5);
        take(12, 5);
        assert_eq!(reply(&mut reader).await, (11, Some(5)), "the first of a stream is news");
        assert!(tokio::time::timeout(Duration::from_secs(1), reader.next()).await.is_err());
        take(13, 6);
        assert_eq!([reply(&mut reader).await, reply(&mut reader).await], [(12, Some(5)), (13, Some(6))]);
    }

    #[test]
    fn a_leader_defers_its_completion_until_a_follower_acknowledges() {
        let completions = Completions::new(ME);
        assert!(is_delivered(&completions, 1, 5, 1), "it is alone");
        completions.needs_others.store(true, Ordering::Release);
        let (sender, mut delivered) = Channels::channel();
        completions.synced(id(1, 6), Some(vote(1)), IOFlushed::signal(sender));
        assert!(delivered.try_recv().is_err());
        completions.acknowledged(7);
        assert!(delivered.try_recv().is_ok());
        assert!(is_delivered(&completions, 1, 7, 1), "the reply was there before");
        let is_delivered = (8..100).map(|index| is_delivered(&completions, 1, index, 1));
        assert_eq!(is_delivered.take_while(|is_delivered| !is_delivered).count(), DEFERRED_MAX);
    }
}
