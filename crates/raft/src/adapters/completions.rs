//! What follows when entries have become durable, for as few wake-ups as it takes.
//!
//! The log tells of it on its own thread. To tell openraft wakes the thread of consensus, and what openraft makes of it
//! passes through many tasks. Mostly nobody waits for that:
//!
//! - On a follower it is the leader who waits, for the answer to its message. It gets it from right here.
//! - On the leader an entry needs another node's answer as well. Until one has come, nothing follows from its own disk.
//!
//! So openraft hears of it with the next thing that reaches it anyway: the newest completion stands for all before it.
//!
//! In the same way nobody waits for the answer to a message that only tells what is committed. It goes with the next answer, or
//! at the next heartbeat, and wakes the leader no more than that.
//!
//! Invariants:
//! - An answer given here is the one that openraft would give. The entry at the end of the message is durable, and so is
//!   this node's vote for the leader that proposed it and sent it, with no other vote on its way: so the log is the
//!   leader's up to there (log matching, section 5.3 of the Raft paper), and the core knew the entry before it was
//!   written, and with it whom it may vote for.
//! - Messages of a stream are answered in their order, each once.
//! - A failure is told at once.
//!
//! Called by: the log's thread, the streams of append messages on both ends, and whatever else reaches openraft.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use openraft::{raft::StreamAppendResult, storage::IOFlushed};
use parking_lot::Mutex;
use quorate_storage::{LogId, NodeId, Vote};

use crate::{
    transport::AppendResponder,
    types::{self, TypeConfig},
    wire::message,
};

/// Completions that are held at most. openraft takes no more than 64 messages without having answered any.
const DEFERRED_MAX: usize = 16;

/// So many completions are told at once after something has reached openraft that may wait for one.
const EAGER_COMPLETIONS: usize = 64;

/// What openraft has not been told yet.
pub(crate) struct Completions {
    node: NodeId,
    state: Mutex<State>,
    /// The append messages of the present leader.
    stream: Mutex<Option<Arc<PendingAppends>>>,
    /// Whether an entry is committed only with the help of other nodes.
    needs_others: AtomicBool,
}

#[derive(Default)]
struct State {
    deferred: Option<IOFlushed<TypeConfig>>,
    count: usize,
    /// The last entry that another node has confirmed to this one.
    acknowledged: u64,
    /// Completions that are to be told at once.
    eager: usize,
}

impl Completions {
    pub(crate) fn new(node: NodeId) -> Self {
        let (state, stream) = (Mutex::default(), Mutex::default());
        Self { node, state, stream, needs_others: AtomicBool::new(false) }
    }

    /// Entries up to `last` are durable. Tells whom that concerns.
    pub(crate) fn synced(&self, last: LogId, vote: Option<Vote>, completion: IOFlushed<TypeConfig>) {
        let stream = self.stream.lock().clone();
        let is_answered = stream.is_some_and(|stream| stream.durable(last, vote));
        let is_own = last.leader.node == self.node.0 && vote.is_some_and(|vote| vote.leader == last.leader);
        let needs_others = is_own && self.needs_others.load(Ordering::Acquire);
        let mut state = self.state.lock();
        let may_wait = is_answered || needs_others && state.acknowledged < last.index;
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

    /// Another node has the entries up to `index`.
    pub(crate) fn acknowledged(&self, index: u64) {
        self.release(|state| state.acknowledged = state.acknowledged.max(index));
    }

    /// Something reaches openraft that may wait for what is durable.
    pub(crate) fn deliver_eagerly(&self) {
        self.release(|state| state.eager = EAGER_COMPLETIONS);
    }

    fn release(&self, note: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        note(&mut state);
        state.count = 0;
        let held = state.deferred.take();
        drop(state);
        if let Some(held) = held {
            held.io_completed(Ok(()));
        }
    }

    /// Whether entries are committed only with the help of other nodes, as far as the present membership says.
    pub(crate) fn set_needs_others(&self, needs_others: bool) {
        if self.needs_others.swap(needs_others, Ordering::AcqRel) != needs_others {
            self.deliver_eagerly();
        }
    }

    /// Sends the answer that has waited for company.
    pub(crate) fn flush_responses(&self) {
        if let Some(stream) = &*self.stream.lock() {
            stream.answers.flush();
        }
    }

    /// A stream of append messages begins, and the one before it is over.
    pub(crate) fn start_stream(&self, answers: AppendResponder) -> Arc<PendingAppends> {
        let stream = Arc::new(PendingAppends { answers, queue: Mutex::default() });
        *self.stream.lock() = Some(Arc::clone(&stream));
        stream
    }
}

/// The messages of one stream that have no answer yet.
pub(crate) struct PendingAppends {
    answers: AppendResponder,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    messages: VecDeque<Message>,
    /// Messages that were answered before openraft did.
    ahead: usize,
    /// The last entry that an answer has confirmed.
    acknowledged: Option<types::OLogId>,
}

struct Message {
    id: u64,
    vote: Vote,
    /// The last entry in it, or the one before if it has none.
    last: Option<LogId>,
}

impl PendingAppends {
    /// A message is about to reach openraft, with this entry at its end, or after this one if it has none.
    pub(crate) fn arrived(&self, id: u64, vote: Vote, last: Option<LogId>) {
        self.queue.lock().messages.push_back(Message { id, vote, last });
    }

    /// Answers what entries up to `durable` complete. Whether there was anything.
    fn durable(&self, durable: LogId, vote: Option<Vote>) -> bool {
        let mut queue = self.queue.lock();
        let is_complete = |message: &mut Message| {
            let is_there = message.last.is_some_and(|last| last.index <= durable.index);
            is_there && vote == Some(message.vote) && message.vote.leader == durable.leader
        };
        let mut any = false;
        while let Some(message) = queue.messages.pop_front_if(is_complete) {
            queue.ahead += 1;
            any = true;
            self.respond(&mut queue, message.id, &Ok(message.last.map(types::o_log_id)), false);
        }
        any
    }

    /// openraft's own answer to the next message in order.
    pub(crate) fn responded(&self, result: &StreamAppendResult<TypeConfig>, disk_full: bool) {
        let mut queue = self.queue.lock();
        if queue.ahead > 0 {
            queue.ahead -= 1;
        } else if let Some(message) = queue.messages.pop_front() {
            self.respond(&mut queue, message.id, result, disk_full);
        }
    }

    fn respond(&self, queue: &mut Queue, id: u64, result: &StreamAppendResult<TypeConfig>, disk_full: bool) {
        let answer = message::encode_append_response(result, disk_full);
        match result {
            Ok(Some(has)) if queue.acknowledged.replace(*has) == Some(*has) && !disk_full => {
                self.answers.send_later(id, answer);
            }
            _ => self.answers.send(id, answer),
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

    /// Entries up to `index` of a leader are durable, as is a vote for `voted`. Whether openraft is told of it at once.
    fn is_delivered(completions: &Completions, leader: u64, index: u64, voted: u64) -> bool {
        let (sender, mut told) = Channels::channel::<Result<(), io::Error>>();
        completions.synced(id(leader, index), Some(vote(voted)), IOFlushed::signal(sender));
        told.try_recv().is_ok()
    }

    async fn answer(reader: &mut FrameReader<DuplexStream>) -> (u64, Option<u64>) {
        let received = reader.next().await.expect("valid").expect("not the end");
        let (result, _) = message::decode_append_response(received.body.freeze()).expect("an answer");
        (received.id, result.expect("no refusal").map(|id| id.index))
    }

    #[tokio::test]
    async fn a_follower_acknowledges_durable_entries_before_openraft_is_notified() {
        let (near, far) = tokio::io::duplex(1 << 16);
        let mut reader = FrameReader::new(far, 1 << 16, SILENCE_MAX);
        let completions = Completions::new(ME);
        let stream = completions.start_stream(AppendResponder::to(Box::new(near)));
        for (message, last) in [(11, 5), (12, 5), (13, 6), (14, 7)] {
            stream.arrived(message, vote(2), Some(id(2, last)));
        }
        assert!(is_delivered(&completions, 2, 5, 3), "another vote is on the disk");
        assert!(!is_delivered(&completions, 2, 6, 2));
        let answers = [answer(&mut reader).await, answer(&mut reader).await, answer(&mut reader).await];
        assert_eq!(answers, [(11, Some(5)), (12, Some(5)), (13, Some(6))]);
        // openraft's own answers to these are left out; the next one is not.
        for last in [5, 5, 6, 7] {
            stream.responded(&Ok(Some(types::o_log_id(id(2, last)))), false);
        }
        assert_eq!(answer(&mut reader).await, (14, Some(7)));

        completions.deliver_eagerly();
        stream.arrived(15, vote(2), Some(id(2, 8)));
        assert!(is_delivered(&completions, 2, 8, 2), "somebody may wait for it");
    }

    #[tokio::test(start_paused = true)]
    async fn a_repeated_acknowledgement_is_sent_with_the_next_one() {
        let (near, far) = tokio::io::duplex(1 << 16);
        let mut reader = FrameReader::new(far, 1 << 16, SILENCE_MAX);
        let stream = Completions::new(ME).start_stream(AppendResponder::to(Box::new(near)));
        let take = |message, last| {
            stream.arrived(message, vote(2), Some(id(2, last)));
            stream.responded(&Ok(Some(types::o_log_id(id(2, last)))), false);
        };
        take(11, 5);
        take(12, 5);
        assert_eq!(answer(&mut reader).await, (11, Some(5)), "the first of a stream is news");
        assert!(tokio::time::timeout(Duration::from_secs(1), reader.next()).await.is_err());
        take(13, 6);
        assert_eq!([answer(&mut reader).await, answer(&mut reader).await], [(12, Some(5)), (13, Some(6))]);
    }

    #[test]
    fn a_leader_defers_its_completion_until_a_follower_acknowledges() {
        let completions = Completions::new(ME);
        assert!(is_delivered(&completions, 1, 5, 1), "it is alone");
        completions.needs_others.store(true, Ordering::Release);
        let (sender, mut told) = Channels::channel();
        completions.synced(id(1, 6), Some(vote(1)), IOFlushed::signal(sender));
        assert!(told.try_recv().is_err());
        completions.acknowledged(7);
        assert!(told.try_recv().is_ok());
        assert!(is_delivered(&completions, 1, 7, 1), "the answer was there before");
        let is_told = (8..100).map(|index| is_delivered(&completions, 1, index, 1));
        assert_eq!(is_told.take_while(|is_told| !is_told).count(), DEFERRED_MAX);
    }
}
