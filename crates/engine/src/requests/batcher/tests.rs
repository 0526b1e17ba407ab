//! The batcher against a leader that records the batches that it receives.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_commands::{Ticket, Unblock};
use quorate_keyspace::DbIndex;
use quorate_raft::NodeId;
use quorate_resp::{Protocol, Request};

use super::*;
use crate::clients::late_writes::rule::Arrival;
use crate::requests::chain::ChainLink;
use crate::requests::group::{RequestGroup, Slot, Style};
use crate::requests::pacing::{CONCURRENT_GROUPS_MIN, STREAK_MIN};
use quorate_machine::log::batch::{EntryData, REQUESTS_MAX};
use quorate_machine::state::internal;

mod chains;
mod late_writes;

#[derive(Clone, Default)]
struct RecordingLeader {
    sent: Arc<Mutex<Vec<BytesMut>>>,
    closed: Arc<AtomicBool>,
}

impl RecordingLeader {
    fn sequences(&self) -> Vec<u64> {
        let sequence = |data: &BytesMut| match EntryData::decode(data) {
            Ok(EntryData::Batch { sequence, .. }) => sequence,
            other => panic!("{other:?} is not a batch"),
        };
        self.sent.lock().iter().map(sequence).collect()
    }

    fn requests(&self, i: usize) -> usize {
        match EntryData::decode(&self.sent.lock()[i]) {
            Ok(EntryData::Batch { requests, .. }) => requests.filter(|request| request.is_ok()).count(),
            other => panic!("{other:?} is no batch"),
        }
    }
}

impl LeaderLink for RecordingLeader {
    fn send(&mut self, data: BytesMut) -> bool {
        if self.closed.load(Ordering::Relaxed) {
            return false;
        }
        self.sent.lock().push(data);
        true
    }

    fn time(&self) -> Option<Millis> {
        Some(Millis(0))
    }
}

fn batcher(limits: Limits) -> Arc<Batcher> {
    Batcher::new(Origin { node: NodeId(1), incarnation: 1 }, limits, Arc::default(), Duration::from_secs(2))
}

fn group(bytes: usize) -> RequestGroup {
    let command = quorate_commands::lookup(b"set").expect("SET is in the table");
    let style = Style { protocol: Protocol::Resp2, silent: false };
    let value = vec![b'x'; bytes];
    let request = Request::from_args([&b"SET"[..], b"key", &value]);
    vec![Slot::Write { db: DbIndex::default(), command, request, style }].into()
}

type Task = tokio::task::JoinHandle<Result<Bytes, Failure>>;

fn begin(batcher: &Arc<Batcher>, bytes: usize) -> Task {
    let batcher = batcher.clone();
    tokio::spawn(async move {
        let receipt =
            batcher.submit(group(bytes), ChainLink::default(), Arrival::at(Instant::now()), false).await?;
        batcher.send_submitted().await;
        receipt.await.unwrap_or(Err(Failure::Unknown))
    })
}

/// Submits one group, and waits until it is queued or sent.
async fn write(batcher: &Arc<Batcher>, bytes: usize) -> Task {
    let before = batcher.gauges();
    let task = begin(batcher, bytes);
    while (batcher.gauges() == before || batcher.lock().is_coalescing) && !task.is_finished() {
        tokio::task::yield_now().await;
    }
    task
}

fn apply(batcher: &Batcher, sequence: u64) -> usize {
    let groups = batcher.applied(sequence, usize::MAX);
    let count = groups.len();
    for group in groups {
        group.reply.send(Ok(Bytes::from_static(b"+OK\r\n"))).expect("the connection waits");
    }
    count
}

async fn all_replied(tasks: impl IntoIterator<Item = Task>) {
    for task in tasks {
        task.await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn eight_writers_do_not_wait_for_each_other_when_rounds_are_slow() {
    let batcher = batcher(Limits::default());
    batcher.connect(Some(Box::new(RecordingLeader::default())));
    let rounds = u64::from(STREAK_MIN);
    for sequence in 1..=rounds {
        let task = write(&batcher, 8).await;
        tokio::time::advance(Duration::from_millis(3)).await;
        assert_eq!(apply(&batcher, sequence), 1);
        all_replied([task]).await;
    }
    let mut tasks = Vec::new();
    for _ in 0..8 {
        tasks.push(write(&batcher, 8).await);
    }
    assert_eq!(batcher.gauges(), Gauges { waiting: 0, waiting_bytes: 0, open: 8 });
    for sequence in rounds + 1..=rounds + 8 {
        assert_eq!(apply(&batcher, sequence), 1);
    }
    all_replied(tasks).await;
}

#[tokio::test]
async fn the_next_batch_fills_while_one_is_in_flight() {
    let batcher = batcher(Limits::default());
    let leader = RecordingLeader::default();
    batcher.connect(Some(Box::new(leader.clone())));
    let first = write(&batcher, 8).await;
    let mut others = Vec::new();
    for _ in 0..3 {
        others.push(write(&batcher, 8).await);
    }
    assert_eq!((leader.sequences(), leader.requests(0)), (vec![1], 1));
    assert_eq!(apply(&batcher, 1), 1);
    assert_eq!(first.await.unwrap().unwrap(), "+OK\r\n");
    assert_eq!((leader.sequences(), leader.requests(1)), (vec![1, 2], 3));
    assert_eq!(apply(&batcher, 2), 3);
    all_replied(others).await;
    assert!(batcher.idle());
}

#[tokio::test]
async fn a_shutdown_waits_for_writes_but_not_for_reports() {
    let batcher = batcher(Limits::default());
    let reporter = batcher.clone();
    tokio::spawn(async move { reporter.write_internal(internal::voter_down(NodeId(2))).await });
    while batcher.idle() || batcher.lock().is_coalescing {
        tokio::task::yield_now().await;
    }
    assert!(batcher.is_drained(), "a queued report");
    batcher.connect(Some(Box::new(RecordingLeader::default())));
    assert!(batcher.is_drained() && batcher.gauges().open == 1, "a report in flight");
    let task = write(&batcher, 8).await;
    assert!(!batcher.is_drained());
    apply(&batcher, 1);
    assert!(!batcher.is_drained());
    apply(&batcher, 2);
    all_replied([task]).await;
    assert!(batcher.is_drained());
}

#[tokio::test]
async fn connections_that_are_ready_together_share_a_batch() {
    let batcher = batcher(Limits::default());
    let leader = RecordingLeader::default();
    batcher.connect(Some(Box::new(leader.clone())));
    let mut tasks: Vec<_> = (0..5).map(|_| begin(&batcher, 8)).collect();
    tokio::task::yield_now().await;
    assert_eq!(batcher.gauges().waiting, 5);
    // The connection that yielded may be dropped before it resumes.
    tasks.remove(0).abort();
    tokio::task::yield_now().await;
    assert_eq!((leader.sequences(), leader.requests(0)), (vec![1], 5));
    batcher.applied(1, 5).into_iter().for_each(|group| drop(group.reply.send(Ok(Bytes::new()))));
    all_replied(tasks).await;
}

#[tokio::test]
async fn a_batch_as_large_as_those_in_flight_is_sent_at_once() {
    let batcher = batcher(Limits::default());
    let leader = RecordingLeader::default();
    let mut tasks = Vec::new();
    for _ in 0..6 {
        tasks.push(write(&batcher, 8).await);
    }
    batcher.connect(Some(Box::new(leader.clone())));
    for _ in 0..5 {
        tasks.push(write(&batcher, 8).await);
    }
    assert_eq!(leader.sequences(), [1]);
    tasks.push(write(&batcher, 8).await);
    assert_eq!((leader.sequences(), leader.requests(1)), (vec![1, 2], 6));
    for _ in 0..11 {
        tasks.push(write(&batcher, 8).await);
    }
    assert_eq!(leader.sequences(), [1, 2]);
    // Now only 6 are in flight.
    apply(&batcher, 1);
    assert_eq!((leader.sequences(), leader.requests(2)), (vec![1, 2, 3], 11));
    apply(&batcher, 2);
    apply(&batcher, 3);
    all_replied(tasks).await;
}

#[tokio::test]
async fn a_small_batch_waits_for_the_one_in_flight() {
    let batcher = batcher(Limits::default());
    let leader = RecordingLeader::default();
    batcher.connect(Some(Box::new(leader.clone())));
    let mut tasks = Vec::new();
    for _ in 0..CONCURRENT_GROUPS_MIN {
        tasks.push(write(&batcher, 8).await);
    }
    assert_eq!(leader.sequences(), [1]);
    tasks.push(write(&batcher, 8).await);
    assert_eq!((leader.sequences(), leader.requests(1)), (vec![1, 2], CONCURRENT_GROUPS_MIN));
    apply(&batcher, 1);
    apply(&batcher, 2);
    all_replied(tasks).await;
}

#[tokio::test]
async fn full_batches_are_sent_concurrently_up_to_the_limit() {
    let limits = Limits { batches_in_flight_max: 2, batch_bytes_eager: 100, ..Limits::default() };
    let batcher = batcher(limits);
    let leader = RecordingLeader::default();
    batcher.connect(Some(Box::new(leader.clone())));
    let mut tasks = Vec::new();
    for _ in 0..4 {
        tasks.push(write(&batcher, 200).await);
    }
    assert_eq!(leader.sequences(), [1, 2]);
    apply(&batcher, 1);
    assert_eq!((leader.sequences(), leader.requests(2)), (vec![1, 2, 3], 2));
    apply(&batcher, 2);
    apply(&batcher, 3);
    all_replied(tasks).await;
}

#[tokio::test(start_paused = true)]
async fn a_batch_has_no_more_requests_than_versions() {
    let limits = Limits { batch_bytes_eager: 1, batch_bytes_max: MESSAGE_BYTES_MAX, ..Limits::default() };
    let batcher = batcher(limits);
    let style = Style { protocol: Protocol::Resp2, silent: true };
    let end = || Slot::Unblock { ticket: Ticket(1), how: Unblock::Gone, style };
    let group =
        |requests: usize| RequestGroup::from(std::iter::repeat_with(end).take(requests).collect::<Vec<_>>());
    // One version is reserved for the delivery acks.
    let groups = [REQUESTS_MAX - 3, 1, 1, 1].map(|requests| {
        let (batcher, group) = (batcher.clone(), group(requests));
        tokio::spawn(async move { batcher.write(group).await })
    });
    while batcher.gauges().waiting < groups.len() {
        tokio::task::yield_now().await;
    }
    let leader = RecordingLeader::default();
    batcher.connect(Some(Box::new(leader.clone())));
    assert_eq!((leader.requests(0), leader.requests(1)), (REQUESTS_MAX - 1, 1));
    assert_eq!((apply(&batcher, 1), apply(&batcher, 2)), (3, 1));
    all_replied(groups).await;
}

#[tokio::test]
async fn batches_in_flight_are_resent_to_a_new_leader_in_order() {
    let limits = Limits { batch_bytes_eager: 1, ..Limits::default() };
    let batcher = batcher(limits);
    let (old, new) = (RecordingLeader::default(), RecordingLeader::default());
    batcher.connect(Some(Box::new(old.clone())));
    let tasks = [write(&batcher, 1).await, write(&batcher, 1).await, write(&batcher, 1).await];
    assert_eq!(old.sequences(), [1, 2, 3]);
    apply(&batcher, 1);
    batcher.connect(None);
    let waiting = write(&batcher, 1).await;
    batcher.connect(Some(Box::new(new.clone())));
    assert_eq!(new.sequences(), [2, 3, 4]);
    for sequence in 2..=4 {
        assert_eq!(apply(&batcher, sequence), 1);
    }
    // A duplicate has no groups.
    assert_eq!(apply(&batcher, 2), 0);
    all_replied(tasks.into_iter().chain([waiting])).await;
}

#[tokio::test(start_paused = true)]
async fn unsent_writes_are_rejected_and_sent_ones_have_an_unknown_outcome() {
    let batcher = batcher(Limits::default());
    let leader = RecordingLeader::default();
    batcher.connect(Some(Box::new(leader.clone())));
    let sent = write(&batcher, 1).await;
    batcher.connect(None);
    let never_sent = write(&batcher, 1).await;
    tokio::time::advance(Duration::from_secs(11)).await;
    batcher.expire(Instant::now());
    assert_eq!(sent.await.unwrap(), Err(Failure::Unknown));
    assert_eq!(never_sent.await.unwrap(), Err(Failure::Refused(NO_LEADER.into())));
    // The batch stays in flight, so that its number is not missing.
    batcher.connect(Some(Box::new(leader.clone())));
    assert_eq!((leader.sequences(), leader.requests(1)), (vec![1, 1], 0));
    assert_eq!(apply(&batcher, 1), 0);
    let next = write(&batcher, 1).await;
    assert_eq!(leader.sequences(), [1, 1, 2]);
    apply(&batcher, 2);
    next.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn time_spent_on_a_long_entry_does_not_make_an_outcome_unknown() {
    for (busy_seconds, is_awaited) in [(25, true), (15, false)] {
        let batcher = batcher(Limits::default());
        batcher.connect(Some(Box::new(RecordingLeader::default())));
        let sent = write(&batcher, 1).await;
        tokio::time::advance(Duration::from_secs(30)).await;
        batcher.note_busy(Duration::from_secs(busy_seconds));
        batcher.expire(Instant::now());
        apply(&batcher, 1);
        assert_eq!(sent.await.unwrap().is_ok(), is_awaited, "busy for {busy_seconds} of 30 s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_resent_after_a_broken_link_but_not_for_being_slow() {
    let batcher = batcher(Limits::default());
    let leader = RecordingLeader::default();
    batcher.connect(Some(Box::new(leader.clone())));
    let _waiting = write(&batcher, 1).await;
    for _ in 0..10 {
        tokio::time::advance(Duration::from_secs(3)).await;
        batcher.expire(Instant::now());
    }
    let trouble = tokio::time::timeout(Duration::from_secs(1), batcher.resend_needed()).await;
    assert!(trouble.is_err(), "its bytes may still be on their way");
    leader.closed.store(true, Ordering::Relaxed);
    batcher.connect(Some(Box::new(leader.clone())));
    batcher.resend_needed().await;
    assert!(batcher.disconnected());
}

#[tokio::test]
async fn a_snapshot_that_contains_a_batch_closes_its_connections() {
    let limits = Limits { batch_bytes_eager: 1, ..Limits::default() };
    let batcher = batcher(limits);
    batcher.connect(Some(Box::new(RecordingLeader::default())));
    let (first, second) = (write(&batcher, 1).await, write(&batcher, 1).await);
    batcher.on_snapshot_installed(1);
    assert_eq!(first.await.unwrap(), Err(Failure::Unknown));
    assert_eq!(apply(&batcher, 2), 1);
    second.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn waiting_bytes_are_bounded() {
    let batcher = batcher(Limits { waiting_bytes_max: 1000, ..Limits::default() });
    let first = write(&batcher, 900).await;
    let late = begin(&batcher, 900);
    assert_eq!(late.await.unwrap(), Err(Failure::Refused(OVERLOADED.into())));
    assert_eq!(batcher.gauges().waiting, 1);
    drop(first);
}

#[tokio::test]
async fn an_oversized_group_is_rejected_and_delays_no_other() {
    let batcher = batcher(Limits { group_bytes_max: 1000, ..Limits::default() });
    batcher.connect(Some(Box::new(RecordingLeader::default())));
    assert_eq!(batcher.write(group(1000)).await, Err(Failure::Refused(TOO_LARGE.into())));
    let next = write(&batcher, 800).await;
    assert_eq!(apply(&batcher, 1), 1);
    next.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_stopping_node_rejects_queued_writes() {
    let batcher = batcher(Limits::default());
    let waiting = write(&batcher, 1).await;
    batcher.connect(Some(Box::new(RecordingLeader::default())));
    batcher.close();
    let outcome = waiting.await.unwrap();
    assert_eq!(outcome, Err(Failure::Unknown), "it was sent when the way opened");
    assert_eq!(batcher.write(group(1)).await, Err(Failure::Refused(STOPPING.into())));
}

#[tokio::test]
async fn a_failed_assertion_reaches_the_critical_task() {
    let batcher = batcher(Limits::default());
    batcher.connect(Some(Box::new(RecordingLeader::default())));
    let waiting = write(&batcher, 1).await;
    batcher.lock().sequence = 7;
    let looks = async |batcher: Arc<Batcher>| {
        let look = tokio::spawn(async move { batcher.expire(Instant::now()) });
        look.await.is_err_and(|error| error.is_panic())
    };
    assert!(!looks(batcher.clone()).await);
    // It fails on a connection's task, which ends alone.
    let failing: Vec<_> = (0..=CONCURRENT_GROUPS_MIN).map(|_| begin(&batcher, 1)).collect();
    let mut has_failed = false;
    for task in failing {
        match task.await {
            Ok(outcome) => assert_eq!(outcome, Err(Failure::Unknown)),
            Err(error) => has_failed |= error.is_panic(),
        }
    }
    assert!(has_failed);
    assert!(looks(batcher.clone()).await);
    batcher.close();
    assert_eq!(waiting.await.unwrap(), Err(Failure::Unknown), "waiting clients are notified");
}

#[tokio::test(start_paused = true)]
async fn groups_wait_while_the_bytes_in_flight_are_at_their_limit() {
    let (batcher, leader) = (batcher(Limits::default()), RecordingLeader::default());
    batcher.set_in_flight_bytes_max(150_000);
    batcher.connect(Some(Box::new(leader.clone())));
    let mut tasks = Vec::new();
    for bytes in [100_000, 100_000, 900_000] {
        tasks.push(write(&batcher, bytes).await);
    }
    assert_eq!(leader.sequences(), [1, 2]);
    apply(&batcher, 1);
    assert_eq!(leader.sequences(), [1, 2, 3], "a batch above the limit passes");
    apply(&batcher, 2);
    apply(&batcher, 3);
    all_replied(tasks).await;
}
