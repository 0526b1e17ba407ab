//! openraft's log store over `storage::Log`. Votes are fsynced in `save_vote`, entries in `append`.
//!
//! Durability: the log's writer reports an append after its fsync ([`super::completions`]); the entries are readable as
//! soon as `append` returns. A vote is fsynced before `save_vote` returns. Truncations and purges are queued in order
//! and not awaited: one writer handles everything, so any later completion implies them. The commit index is written
//! lazily. A receipt, if one is wanted, is sent once the entries are queued in the log.
//!
//! Full disk: the log (opened with `WhenFull::Wait`) holds an append until there is space and keeps its entries
//! readable, so openraft sees a slow disk, not a failed one. Meanwhile the policy task frees space or has writes
//! rejected, and [`super::backlog`] bounds the held entries. A vote overtakes such appends, because
//! openraft's core waits for the vote, and only the core can start the snapshot and the purge that free space. openraft
//! then considers those appends durable, so its responses to a leader pass through [`may_acknowledge`].
//!
//! Any other failure poisons the log. The callback passes the error to openraft, whose core stops with it.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, Range, RangeBounds},
    sync::{Arc, atomic::Ordering::Relaxed},
};

use futures_util::{Stream, StreamExt, stream};
use openraft::{
    LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use quorate_mutations::Mutation;
use quorate_storage::{Entry, LogId, Vote};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until},
};

use super::{Elections, Replication, Storage, completions::Receipt, now, payloads};
use crate::{
    Fault,
    protocol::memory_rule::Confirmation,
    types::{self, OEntry, OLogId, OVote, TypeConfig},
};

/// The log as openraft sees it; clones serve as its readers.
#[derive(Clone)]
pub(crate) struct LogStore {
    pub(super) storage: Arc<Storage>,
    pub(super) elections: Arc<Elections>,
    pub(super) replication: Arc<Replication>,
}

fn bounded(range: impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end.max(start)
}

impl LogStore {
    fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<OEntry>> {
        let entries = self.storage.log.read(range, bytes_max).map_err(io::Error::other)?;
        entries.into_iter().map(|entry| types::o_entry(entry).map_err(io::Error::other)).collect()
    }

    /// Returns the recipient of the receipt for the entries up to `last`. It can only be the leader that has this
    /// node's settled vote.
    fn recipient(&self, last: LogId) -> Option<Recipient> {
        let Replication { durability, completions, .. } = &*self.replication;
        let vote = self.elections.settled_vote().filter(|vote| vote.leader == last.leader)?;
        if is_own(&self.replication, last, Some(vote)) {
            let rule = durability.is_enabled().then(|| durability.rule.lock())?;
            rule.is_wanted(last.leader, now())
                .then(|| Recipient::OwnRule { is_lazy: self.replication.may_delay_fsyncs(&rule) })
        } else {
            completions.wanted_receipt(last, vote).map(Recipient::Leader)
        }
    }

    /// Confirms entries that are queued in the log.
    fn confirm(&self, recipient: Recipient, last: LogId) {
        let Replication { durability, node, .. } = &*self.replication;
        let what = if recipient.wants_memory() { durability.hold() } else { Confirmation::Received };
        match recipient {
            Recipient::OwnRule { .. } => drop(durability.confirm(last.leader, *node, last, what)),
            Recipient::Leader(receipt) => receipt.send(last, what),
        }
    }
}

/// The recipient of a confirmation that precedes the fsync.
enum Recipient {
    /// This node leads, and uses the memory rule.
    OwnRule {
        is_lazy: bool,
    },
    Leader(Receipt),
}

impl Recipient {
    fn wants_memory(&self) -> bool {
        match self {
            Self::OwnRule { .. } => true,
            Self::Leader(receipt) => receipt.options.wants_memory,
        }
    }

    fn is_lazy(&self) -> bool {
        match self {
            Self::OwnRule { is_lazy } => *is_lazy,
            Self::Leader(receipt) => receipt.options.is_lazy,
        }
    }
}

/// Returns whether this node has proposed the entry, and has voted for no later leader.
fn is_own(replication: &Replication, id: LogId, vote: Option<Vote>) -> bool {
    id.leader.node == replication.node.0 && vote.is_some_and(|vote| vote.leader == id.leader)
}

/// In the callback of an append: returns whether the same fsync covered a later append, whose callback stands for both.
fn is_followed_in_commit_group(storage: &Storage, last: LogId) -> bool {
    let log = storage.log.state();
    log.durable > Some(last) && log.durable > log.purged
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<OEntry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.read(bounded(range), usize::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<OEntry>, io::Error> {
        self.read(start..end, self.storage.options.append_bytes_max)
    }

    /// Returns the entries to apply without their [data](payloads), because openraft collects the whole stream.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<OEntry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let range = bounded(range);
        let reader = self.clone();
        stream::unfold((reader, range), |(reader, mut range)| async move {
            if range.is_empty() {
                return None;
            }
            let end = range.end.min(range.start.saturating_add(payloads::READ_ENTRIES_MAX));
            let items: Vec<_> = match reader.read(range.start..end, reader.storage.options.append_bytes_max) {
                // End of the log. `MachineStore` detects missing entries.
                Ok(entries) if entries.is_empty() => return None,
                Ok(entries) => {
                    range.start += entries.len() as u64;
                    entries.into_iter().map(payloads::strip).map(Ok).collect()
                }
                Err(error) => {
                    range.start = range.end;
                    vec![Err(error)]
                }
            };
            Some((stream::iter(items), (reader, range)))
        })
        .flatten()
    }

    async fn read_vote(&mut self) -> Result<Option<OVote>, io::Error> {
        Ok(self.storage.log.state().vote.map(types::o_vote))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let state = self.storage.log.state();
        Ok(LogState {
            last_purged_log_id: state.purged.map(types::o_log_id),
            last_log_id: state.last.map(types::o_log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &OVote) -> Result<(), io::Error> {
        let vote = types::vote(vote);
        self.replication.completions.deliver_eagerly();
        // Whatever this node has led is over.
        self.replication.traffic.close_streams(|_| true);
        let embargo_end = self.elections.votes.lock().submit(vote);
        if Mutation::VoteUnsaved.is_on() {
            self.elections.votes.lock().synced(vote);
            return Ok(());
        }
        self.elections.backoff.lock().saving();
        // Every vote passes through here, so this wait is what makes leases safe (`protocol::lease`).
        if let Some(end) = embargo_end {
            sleep_until(end.into()).await;
        }
        let (sender, saved) = oneshot::channel();
        let began = Instant::now();
        self.storage.log.save_vote(vote, move |result| {
            let _ = sender.send(result);
        });
        let saved = saved.await.map_err(|_| io::Error::other("the log was closed"))?;
        saved.map_err(|error| self.storage.fail(Fault::new(error)))?;
        assert!(
            vote.committed || self.elections.votes.lock().embargo_end() == embargo_end,
            "no promise is made while a vote for a candidate is pending"
        );
        self.elections.vote_synced(vote, began.elapsed());
        self.storage.written.notify_waiters();
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<OLogId>) -> Result<(), io::Error> {
        if let Some(committed) = committed {
            self.storage.instruments.committed.record(committed.index, now());
            self.replication.save_committed(&self.storage.log, Some(types::log_id(&committed)));
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<OLogId>, io::Error> {
        Ok(self.storage.log.state().committed.map(types::o_log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = OEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().map(types::stored_entry).collect();
        if let Some(membership) = entries.iter().rfind(|entry| types::is_membership(entry)) {
            // The new membership decides whose acknowledgements the next entries need.
            self.replication.completions.set_needs_others(false);
            self.replication.durability.rule.lock().appended_membership(membership.id);
        }
        self.storage.space.appended(entries.iter().map(|entry| entry.bytes() as u64).sum());
        let last = entries.last().map(|entry| entry.id);
        if let Some(last) = last {
            // Must precede the acknowledgement: a lease read on this node waits for every entry that it has received.
            self.replication.commit_notices.appended(last.index);
            self.storage.instruments.appended.record(last.index, now());
        }
        let Self { storage, elections, replication } = self.clone();
        if Mutation::ConfirmedEarly.is_on() {
            callback.io_completed(Ok(()));
            self.storage.log.append(entries, |_| {});
            return Ok(());
        }
        let recipient = last.and_then(|last| self.recipient(last));
        let is_lazy = recipient.as_ref().is_some_and(Recipient::is_lazy);
        let done = move |result: Result<(), Arc<quorate_storage::Error>>| {
            match (result, last) {
                (Ok(()), Some(last)) if is_lazy && is_followed_in_commit_group(&storage, last) => return,
                (Ok(()), Some(last)) => {
                    storage.instruments.synced.record(last.index, now());
                    let vote = elections.settled_vote();
                    if is_own(&replication, last, vote) {
                        replication.durability.confirm(
                            last.leader,
                            replication.node,
                            last,
                            Confirmation::Durable,
                        );
                    }
                    replication.completions.synced(last, vote, callback)
                }
                (result, _) => callback.io_completed(result.map_err(|error| storage.fail(Fault::new(error)))),
            }
            storage.written.notify_waiters();
        };
        if is_lazy {
            self.storage.log.append_lazily(entries, done);
        } else {
            self.storage.log.append(entries, done);
        }
        if let Some((recipient, last)) = recipient.zip(last) {
            self.confirm(recipient, last);
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<OLogId>) -> Result<(), io::Error> {
        self.replication.completions.deliver_eagerly();
        if Mutation::ConflictKept.is_on() {
            return Ok(());
        }
        let last = last.as_ref().map(types::log_id);
        self.replication.commit_notices.appended(last.map_or(0, |id| id.index));
        let storage = Arc::clone(&self.storage);
        self.storage.log.truncate_after(last, move |result| {
            if let Err(error) = result {
                storage.fail(Fault::new(error));
            }
        });
        Ok(())
    }

    async fn purge(&mut self, upto: OLogId) -> Result<(), io::Error> {
        let storage = Arc::clone(&self.storage);
        self.storage.space.pending_purges.fetch_add(1, Relaxed);
        self.storage.log.purge(types::log_id(&upto), move |result| {
            let pending = storage.space.pending_purges.fetch_sub(1, Relaxed);
            assert!(pending > 0, "a purge completes once");
            if let Err(error) = result {
                storage.fail(Fault::new(error));
            }
        });
        // The snapshot has made entries durable that were waiting for disk space.
        self.storage.written.notify_waiters();
        Ok(())
    }
}

/// Waits until an entry that openraft has acknowledged to a leader is durable. `overtaking_votes` is the log's count from
/// when the leader's stream began. False if a vote has overtaken appends since: they may be replaced before they are
/// written, so the stream must end without a reply.
pub(crate) async fn may_acknowledge(storage: &Storage, entry: Option<OLogId>, overtaking_votes: u64) -> bool {
    loop {
        let written = storage.written.notified();
        let log = storage.log.state();
        if log.overtaking_votes != overtaking_votes {
            return false;
        }
        if overtaking_votes == 0 || log.durable.map(|id| id.index) >= entry.map(|id| id.index) {
            return true;
        }
        written.await;
    }
}
