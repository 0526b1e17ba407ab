//! Tests of the storage adapters: openraft's own suite, and the cases that it omits.

use std::{
    assert_matches,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use openraft::{
    EntryPayload, OptionalSend, RaftLogReader, RaftSnapshotBuilder, StorageError,
    storage::{IOFlushed, RaftLogStorage, RaftStateMachine},
    testing::log::{StoreBuilder, Suite},
    type_config::TypeConfigExt,
};
use parking_lot::Mutex;
use quorate_storage::{
    Executor, LeaderId, Log, LogEngineKind, LogId, LogOptions, NodeId, SnapshotStore, Vote, WhenFull,
    disk::sim::{Operation, SimDisk},
};
use tokio::sync::oneshot;

use super::{Elections, Replication, Storage, log::LogStore, machine::MachineStore, now};
use crate::{
    Capture, Committed, Fault, Members, Payload, RaftOptions, StateMachine,
    protocol::votes::Votes,
    types::{self, Data, OEntry, TypeConfig},
};

/// A state machine that keeps the entries of each call.
#[derive(Default)]
struct Steps(Vec<Vec<Committed>>);

impl StateMachine for Steps {
    fn apply(&mut self, entries: Vec<Committed>) -> Result<(), Fault> {
        self.0.push(entries);
        Ok(())
    }

    fn capture(&mut self) -> Box<dyn Capture> {
        Box::new(Empty)
    }

    fn install(
        &mut self,
        _: LogId,
        _: &Members,
        _: &mut dyn Iterator<Item = Result<Bytes, Fault>>,
    ) -> Result<(), Fault> {
        unreachable!("no test has a snapshot")
    }
}

/// A state machine that only counts entries.
#[derive(Clone, Default)]
pub(super) struct Tally(Arc<AtomicUsize>);

/// At this count the state machine faults.
const BROKEN: usize = usize::MAX;

struct Empty;

impl Capture for Empty {
    fn next_block(&mut self) -> Option<Bytes> {
        None
    }
}

impl StateMachine for Tally {
    fn apply(&mut self, entries: Vec<Committed>) -> Result<(), Fault> {
        match self.0.fetch_add(entries.len(), Ordering::SeqCst) {
            BROKEN => Err(Fault::new("the machine is broken")),
            _ => Ok(()),
        }
    }

    fn capture(&mut self) -> Box<dyn Capture> {
        Box::new(Empty)
    }

    fn install(
        &mut self,
        _last: LogId,
        _members: &Members,
        mut blocks: &mut dyn Iterator<Item = Result<Bytes, Fault>>,
    ) -> Result<(), Fault> {
        (&mut blocks).try_for_each(|block| block.map(drop))
    }
}

fn open(disk: &SimDisk, executor: Executor) -> LogStore {
    let disk = Arc::new(disk.clone());
    let options = LogOptions { segment_bytes: 64 << 10, when_full: WhenFull::Wait, ..LogOptions::default() };
    let (log, _) =
        Log::open(disk.clone(), options, LogEngineKind::Segments, executor).expect("a simulated disk opens");
    let snapshots = SnapshotStore::open(disk).expect("a simulated disk opens");
    let (state, options) = (log.state(), RaftOptions::default());
    LogStore {
        elections: Arc::new(Elections::new(options.clone(), Votes::new(state.vote, None, None, now()))),
        replication: Arc::new(Replication::new(NodeId(1), state.last, Default::default())),
        storage: Arc::new(Storage::new(options, log, snapshots, executor)),
    }
}

pub(super) fn stores(disk: &SimDisk, executor: Executor) -> (LogStore, MachineStore, Tally) {
    let (log, tally) = (open(disk, executor), Tally::default());
    let machine = MachineStore::new(&log.storage, &log.replication, Arc::new(Mutex::new(tally.clone())));
    (log, machine, tally)
}

struct Builder(Executor);

impl StoreBuilder<TypeConfig, LogStore, MachineStore> for Builder {
    async fn build(&self) -> Result<((), LogStore, MachineStore), StorageError<TypeConfig>> {
        let (log, mut machine, _) = stores(&SimDisk::new(1), self.0);
        machine.rejects_gaps = false;
        Ok(((), log, machine))
    }
}

#[tokio::test]
async fn openrafts_suite_passes_with_a_writer_thread() {
    Suite::test_all(Builder(Executor::Thread)).await.expect("all of it");
}

#[tokio::test]
async fn openrafts_suite_passes_inline() {
    Suite::test_all(Builder(Executor::Inline)).await.expect("all of it");
}

fn entry(index: u64, bytes: usize) -> OEntry {
    let log_id = types::o_log_id(LogId::new(1, 1, index));
    OEntry { log_id, payload: EntryPayload::Normal(Data(vec![index as u8; bytes].into())) }
}

async fn append(log: &mut LogStore, entries: Vec<OEntry>) -> oneshot::Receiver<Result<(), std::io::Error>> {
    let (sender, done) = TypeConfig::oneshot();
    log.append(entries, IOFlushed::signal(sender)).await.expect("append gives to the log");
    done
}

#[tokio::test]
async fn an_append_is_readable_at_once_and_complete_only_after_the_sync() {
    let disk = SimDisk::new(1);
    let (mut log, _, _) = stores(&disk, Executor::Inline);
    for index in 0..20 {
        let syncs = disk.counters().file_syncs;
        let mut done = append(&mut log, vec![entry(index, 100)]).await;
        // Inline, the write and its sync come before the callback, which has been called by now.
        assert!(disk.counters().file_syncs > syncs);
        assert_matches!(done.try_recv(), Ok(Ok(())));
        assert_eq!(log.try_get_log_entries(index..).await.expect("readable"), [entry(index, 100)]);
    }
    // Completed appends survive a power cut.
    disk.cut_power();
    disk.restart();
    let (mut log, _, _) = stores(&disk, Executor::Inline);
    let entries = log.try_get_log_entries(..).await.expect("readable");
    assert_eq!(entries, (0..20).map(|index| entry(index, 100)).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_failed_sync_is_reported_and_never_retried() {
    let disk = SimDisk::new(1);
    let (mut log, _, _) = stores(&disk, Executor::Thread);
    assert!(append(&mut log, vec![entry(0, 10)]).await.await.expect("called").is_ok());
    disk.fail(Operation::Append, 0, std::io::ErrorKind::Other);
    assert!(append(&mut log, vec![entry(1, 10)]).await.await.expect("called").is_err());
    assert!(append(&mut log, vec![entry(2, 10)]).await.await.expect("called").is_err());
    let vote = types::o_vote(Vote::default());
    assert!(log.save_vote(&vote).await.is_err());
    let reason = log.storage.fault.lock().clone().expect("it is kept for the metrics");
    assert!(reason.to_string().contains("sync"), "the first reason: {reason}");
}

#[tokio::test]
async fn a_saved_vote_implies_that_earlier_appends_are_durable() {
    let disk = SimDisk::new(1);
    let (mut log, _, _) = stores(&disk, Executor::Thread);
    let vote = Vote { leader: quorate_storage::LeaderId { term: 7, node: 1 }, committed: true };
    let mut done = append(&mut log, (0..100).map(|index| entry(index, 1000)).collect()).await;
    log.save_vote(&types::o_vote(vote)).await.expect("saved");
    assert_matches!(done.try_recv(), Ok(Ok(())));
    assert_eq!(log.elections.settled_vote(), Some(vote));
    disk.cut_power();
    disk.restart();
    let state = open(&disk, Executor::Inline).storage.log.state();
    assert_eq!((state.vote, state.last.map(|id| id.index)), (Some(vote), Some(99)));
}

/// The read index relies on both properties.
#[tokio::test]
async fn a_pending_vote_confirms_no_leader_and_the_commit_index_is_monotonic() {
    let (mut log, _, _) = stores(&SimDisk::new(1), Executor::Thread);
    let vote = |node| Vote { leader: quorate_storage::LeaderId { term: 7, node }, committed: true };
    log.save_vote(&types::o_vote(vote(1))).await.expect("saved");
    assert_eq!(log.elections.settled_vote(), Some(vote(1)));
    // The same term, another leader: whole votes are compared.
    let _ = log.elections.votes.lock().submit(vote(2));
    assert_eq!(log.elections.settled_vote(), None);

    let id = |index| Some(quorate_storage::LogId::new(7, 1, index));
    for committed in [id(5), id(3), None] {
        log.replication.record_committed(committed);
        assert_eq!(log.replication.committed(), id(5), "after {committed:?}");
    }
}

#[tokio::test]
async fn reads_are_bounded_by_bytes() {
    let (mut log, _, _) = stores(&SimDisk::new(1), Executor::Inline);
    let entries: Vec<_> = (0..20).map(|index| entry(index, 1 << 20)).collect();
    append(&mut log, entries.clone()).await.await.expect("called").expect("written");
    let some = log.limited_get_log_entries(0, 20).await.expect("readable");
    assert!((3..=5).contains(&some.len()), "{} entries of 1 MiB in 4 MiB", some.len());
}

/// Collects the whole stream before it applies any entry, as openraft does.
#[tokio::test]
async fn a_backlog_stays_in_the_log_until_it_is_applied() {
    let mut log = open(&SimDisk::new(1), Executor::Inline);
    let steps = Arc::new(Mutex::new(Steps::default()));
    let mut machine = MachineStore::new(&log.storage, &log.replication, steps.clone());
    let mut entries: Vec<_> = (0..30).map(|index| entry(index, 1 << 20)).collect();
    entries[2].payload = EntryPayload::Blank;
    entries[6].payload =
        EntryPayload::Membership(types::OMembership::new_with_defaults(vec![[1].into()], []));
    entries[7] = entry(7, 0);
    append(&mut log, entries.clone()).await.await.expect("called").expect("written");
    log.storage.log.evict(15);

    let collected: Vec<_> =
        log.entries_stream(0..25).await.map(|entry| entry.expect("readable")).collect().await;
    let has_data =
        |entry: &OEntry| matches!(&entry.payload, EntryPayload::Normal(Data(data)) if !data.is_empty());
    assert!(!collected.iter().any(has_data));
    assert_eq!(collected[6], entries[6], "openraft replies with the membership");

    machine.apply(applied(collected)).await.expect("applied");
    let steps = std::mem::take(&mut steps.lock().0);
    let bytes = |entry: &Committed| if let Payload::Data(data) = &entry.payload { data.len() } else { 0 };
    assert!(
        steps
            .iter()
            .all(|step| step.iter().map(bytes).sum::<usize>() <= log.storage.options.append_bytes_max)
    );
    let payload = |entry: &OEntry| Payload::try_from(types::stored_entry(entry.clone())).expect("valid");
    assert!(steps.into_iter().flatten().map(|entry| entry.payload).eq(entries[..25].iter().map(payload)));
}

#[tokio::test]
async fn an_entry_that_has_left_the_log_is_never_applied_without_its_data() {
    let (mut log, mut machine, tally) = stores(&SimDisk::new(1), Executor::Inline);
    append(&mut log, vec![entry(0, 10), entry(1, 10)]).await.await.expect("called").expect("written");
    let collected: Vec<_> =
        log.entries_stream(0..2).await.map(|entry| entry.expect("readable")).collect().await;
    log.purge(collected[0].log_id).await.expect("purged");
    assert!(machine.apply(applied(collected)).await.is_err());
    assert_eq!(tally.0.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn a_gap_is_never_applied() {
    let (log, mut machine, tally) = stores(&SimDisk::new(1), Executor::Inline);
    machine.apply(applied(vec![entry(0, 10), entry(1, 10)])).await.expect("applied");
    assert!(machine.apply(applied(vec![entry(3, 10)])).await.is_err());
    assert_eq!(tally.0.load(Ordering::SeqCst), 2);
    assert!(log.storage.fault.lock().is_some());
}

fn applied(entries: Vec<OEntry>) -> impl futures_util::Stream<Item = Item> + Unpin + OptionalSend {
    stream::iter(entries.into_iter().map(|entry| Ok((entry, None))))
}

type Item = Result<openraft::storage::EntryResponder<TypeConfig>, std::io::Error>;

#[tokio::test]
async fn a_snapshot_on_a_full_disk_is_not_a_fault_and_a_reported_one_is_durable() {
    let disk = SimDisk::new(1);
    let (log, mut machine, tally) = stores(&disk, Executor::Inline);
    machine.apply(applied(vec![entry(0, 10), entry(1, 10)])).await.expect("applied");
    assert_eq!(tally.0.load(Ordering::SeqCst), 2);

    disk.set_capacity(Some(disk.used_bytes()));
    let mut failures = log.storage.snapshot_failed.subscribe();
    let mut builder = machine.try_create_snapshot_builder(true).await.expect("a builder");
    let nothing = builder.build_snapshot().await.expect("no fault");
    assert_eq!(nothing.meta.last_log_id, None);
    assert!(failures.has_changed().expect("still there"));
    assert!(failures.borrow_and_update().1.contains("not enough disk space"));
    assert_eq!(*log.storage.fault.lock(), None);

    disk.set_capacity(None);
    let mut builder = machine.try_create_snapshot_builder(true).await.expect("a builder");
    let snapshot = builder.build_snapshot().await.expect("there is room");
    assert_eq!(snapshot.meta.last_log_id.map(|id| id.index), Some(1));
    disk.cut_power();
    disk.restart();
    let (_log, mut machine, _) = stores(&disk, Executor::Inline);
    let found = machine.get_current_snapshot().await.expect("readable").expect("it was reported");
    assert_eq!(found.meta, snapshot.meta);
}

#[tokio::test]
async fn a_state_machine_fault_is_recorded() {
    let (log, mut machine, tally) = stores(&SimDisk::new(1), Executor::Inline);
    tally.0.store(BROKEN, Ordering::SeqCst);
    assert!(machine.apply(applied(vec![entry(0, 10)])).await.is_err());
    let fault = log.storage.fault.lock().clone().expect("it is kept for the metrics");
    assert_eq!(fault.to_string(), "the machine is broken");
}

#[tokio::test]
async fn a_full_disk_holds_an_append_until_there_is_space() {
    let disk = SimDisk::new(1);
    let (mut log, _, _) = stores(&disk, Executor::Thread);
    append(&mut log, vec![entry(0, 10)]).await.await.expect("called").expect("written");
    disk.set_capacity(Some(disk.used_bytes()));
    let mut held = Vec::new();
    for index in 1..50 {
        held.push(append(&mut log, vec![entry(index, 32 << 10)]).await);
    }
    let deadline = tokio::time::Instant::now() + Duration::from_secs(20);
    while !log.storage.log.state().disk_full {
        assert!(tokio::time::Instant::now() < deadline, "the log does not notice");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(
        log.try_get_log_entries(..).await.expect("readable").len(),
        50,
        "all of it can be read meanwhile"
    );
    disk.set_capacity(None);
    for done in held {
        done.await.expect("called").expect("written in the end");
    }
    assert!(!log.storage.log.state().disk_full);
    assert_eq!(*log.storage.fault.lock(), None);
}

#[tokio::test]
async fn a_heartbeat_clears_the_suspicion() {
    let elections = Elections::default();
    let vote = |node| Vote { leader: LeaderId { term: 3, node }, committed: true };
    elections.down_leader.send_replace(Some(vote(2)));
    assert!(elections.is_leader_down(vote(2)).await);
    assert!(!elections.is_leader_down(vote(3)).await, "another leader");
    elections.record_heartbeat(vote(2));
    assert!(!elections.is_leader_down(vote(2)).await);
}
