//! Keeps long commands from blocking the consensus thread.
//!
//! The consensus tasks, including apply, share one thread because they constantly pass work to each other. A long
//! command there would delay heartbeats and cost the leader its leadership. So before the first long command of a
//! batch, the other tasks are moved to another thread (`block_in_place`). That costs a wake-up, so it is skipped for
//! commands that are short by their table row and their values' size ([`work_bytes`]), unless they add up. Eviction,
//! expiry and serving blocked clients are estimated in the same way.
//!
//! Nothing on that thread blocks on the state lock either: a task that needs to read retries later, and apply gives up
//! the thread before it waits for a long read ([`crate::apply::shared`]).
//!
//! These estimates decide only where a batch runs. The state never depends on them.

use std::iter;
use std::time::{Duration, Instant};

use quorate_commands::{Args, SHORT_WORK_BYTES_MAX, State, work_bytes};
use quorate_resp::Request;
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::log::batch::{BatchItem, BatchRequest, RequestArgs};
use crate::requests::group::{RequestGroup, Slot};

/// A larger batch may take long whatever its commands, because one command may have very many arguments.
pub(crate) const LARGE_BATCH_BYTES: usize = 256 << 10;
/// How long short steps may together hold the consensus thread.
const INLINE_TIMEOUT: Duration = Duration::from_millis(5);
const WAITERS_MAX: usize = 1000;
const EVICTED_BYTES_MAX: usize = 256 << 10;
/// A key or a value that takes more than a few milliseconds to hash or to free.
const HUGE_ENTRY_BYTES: usize = 32 << 20;

/// Runs a blocking closure, and moves this thread's other tasks to another thread if the runtime has any.
pub(crate) fn run_blocking<R>(run: impl FnOnce() -> R) -> R {
    let has_threads = |handle: Handle| handle.runtime_flavor() == RuntimeFlavor::MultiThread;
    if Handle::try_current().is_ok_and(has_threads) { tokio::task::block_in_place(run) } else { run() }
}

/// Runs a closure, through [`run_blocking`] if it may take long.
pub(crate) fn run_blocking_if<R>(takes_long: bool, run: impl FnOnce() -> R) -> R {
    if takes_long { run_blocking(run) } else { run() }
}

/// Runs the steps in order, up to the first error. Switches to [`run_blocking`] at the first step that may take long,
/// or once the earlier ones have together taken [`INLINE_TIMEOUT`].
pub(crate) fn run_each<C, T, E>(
    context: &mut C,
    mut all: impl Iterator<Item = T>,
    takes_long: impl Fn(&C, &T) -> bool,
    mut run: impl FnMut(&mut C, T) -> Result<(), E>,
) -> Result<(), E> {
    let mut began: Option<Instant> = None;
    while let Some(next) = all.next() {
        let is_late = began.is_some_and(|began| began.elapsed() > INLINE_TIMEOUT);
        if is_late || takes_long(context, &next) {
            return run_blocking(|| iter::once(next).chain(all).try_for_each(|next| run(context, next)));
        }
        began.get_or_insert_with(Instant::now);
        run(context, next)?;
    }
    Ok(())
}

/// Whether a part of a batch may take long on this state.
pub(crate) fn item_takes_long(state: &State, item: &BatchItem<'_>) -> bool {
    let work = |request: &BatchRequest<'_>| {
        request.command.map_or(0, |command| work_bytes(state, request.db, command, Args::new(&request.args)))
    };
    match item {
        BatchItem::Request(request, _) => work(request) > SHORT_WORK_BYTES_MAX,
        BatchItem::Transaction { requests, .. } => is_long(requests.iter().map(work)),
        BatchItem::Unblock { .. } | BatchItem::Internal(_) => false,
    }
}

/// The same for a group on its origin, where its reads run as well.
pub(crate) fn group_takes_long(state: &State, group: &RequestGroup) -> bool {
    let work = |db, command, request: &Request| {
        let args: RequestArgs<'_> = request.args().collect();
        work_bytes(state, db, command, Args::new(&args))
    };
    is_long(group.slots.iter().map(|slot| match slot {
        Slot::Write { db, command, request, .. }
        | Slot::Wait { db, command, request, .. }
        | Slot::Read { db, command, request, .. } => work(*db, *command, request),
        Slot::Transaction(transaction) => {
            let each =
                transaction.commands.iter().map(|queued| work(queued.db, queued.command, &queued.request));
            each.fold(0, usize::saturating_add)
        }
        Slot::Unblock { .. } | Slot::Internal(_) | Slot::Act(_) | Slot::Ready(_) => 0,
    }))
}

/// Returns whether serving or removing waiters may take long: one key may wake all of them.
pub(crate) fn has_many_waiters(state: &State) -> bool {
    state.waiters.len() > WAITERS_MAX
}

/// Returns whether eviction may take long. It frees as much as the entry has added, however many keys that takes.
pub(crate) fn evicts_much(state: &State, before_bytes: usize) -> bool {
    state.is_over_limit() && (state.used_bytes() > before_bytes + EVICTED_BYTES_MAX || has_huge_entry(state))
}

/// Whether expiry may take long. It removes few keys and fields with each entry, but one of them may be huge.
pub(crate) fn expires_much(state: &State) -> bool {
    has_huge_entry(state) && state.keyspace.next_expiry().is_some_and(|next| next <= state.clock)
}

fn has_huge_entry(state: &State) -> bool {
    state.keyspace.dbs().any(|(_, db)| db.largest_entry_bytes() > HUGE_ENTRY_BYTES)
}

fn is_long(work: impl Iterator<Item = usize>) -> bool {
    work.fold(0, usize::saturating_add) > SHORT_WORK_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use quorate_keyspace::{DbIndex, Seed, Value, Version};
    use quorate_raft::NodeId;
    use quorate_storage::disk::sim::SimDisk;
    use tokio::runtime::Runtime;

    use super::*;
    use crate::log::batch::{BatchBuilder, EntryData, Origin};
    use crate::{Components, Membership, Node, NodeOptions};

    type Words<'a> = &'a [&'a str];

    fn takes_long(fill: impl FnOnce(&mut BatchBuilder)) -> bool {
        let mut state = State::new(Seed([0; 16]));
        let large = Value::string(&vec![b'x'; SHORT_WORK_BYTES_MAX]);
        state.keyspace.db_mut(DbIndex::ZERO).set(b"large", large, None, Version(1));
        let mut batch = BatchBuilder::with_capacity(0);
        fill(&mut batch);
        let data = batch.seal(Origin { node: NodeId(2), incarnation: 1 }, 1);
        let Ok(EntryData::Batch { mut requests, .. }) = EntryData::decode(&data) else {
            panic!("a batch was sealed")
        };
        data.len() > LARGE_BATCH_BYTES
            || requests.any(|item| item_takes_long(&state, &item.expect("a whole batch")))
    }

    fn push(batch: &mut BatchBuilder, request: Words<'_>) {
        batch.push(DbIndex::ZERO, request.iter().map(|arg| arg.as_bytes()));
    }

    #[test]
    fn commands_bounded_by_their_arguments_stay_on_the_consensus_thread() {
        let bounded: [Words<'_>; 8] = [
            &["SETBIT", "k", "1000", "1"],
            &["XADD", "s", "MAXLEN", "10", "*", "f", "v"],
            &["SET", "k", "v"],
            &["INCR", "k"],
            &["HSET", "h", "f", "v"],
            &["ZADD", "z", "1", "m"],
            &["XADD", "s", "*", "f", "v"],
            &["NOSUCH", "k"],
        ];
        for request in bounded {
            assert!(!takes_long(|batch| push(batch, request)), "{request:?}");
        }
    }

    #[test]
    fn one_command_that_may_take_long_makes_the_batch_long() {
        let long: [Words<'_>; 13] = [
            &["SETBIT", "k", "4000000000", "1"],
            &["BITFIELD", "k", "SET", "i64", "#60000000", "1"],
            &["SETRANGE", "k", "500000000", "x"],
            &["SETBIT", "large", "0", "1"],
            &["GETSET", "large", "v"],
            &["FUNCTION", "LOAD", "code"],
            &["RESTORE-ASKING", "k", "0", "payload"],
            &["EVAL", "while true do end", "0"],
            &["FCALL", "f", "0"],
            &["SORT", "l", "STORE", "d"],
            &["SUNIONSTORE", "d", "a", "b"],
            &["LTRIM", "l", "1", "2"],
            &["SDIFFSTORE", "d", "a", "b"],
        ];
        for request in long {
            assert!(takes_long(|batch| push(batch, request)), "{request:?}");
            let beside = |batch: &mut BatchBuilder| {
                push(batch, &["SET", "k", "v"]);
                push(batch, request);
            };
            assert!(takes_long(beside), "{request:?} beside a SET");
            let in_transaction = |batch: &mut BatchBuilder| {
                let requests: [Words<'_>; 2] = [&["SET", "k", "v"], request];
                let requests = requests
                    .into_iter()
                    .map(|words| (DbIndex::ZERO, None, words.iter().map(|w| w.as_bytes())));
                batch.push_transaction(&[], requests);
            };
            assert!(takes_long(in_transaction), "{request:?} in a transaction");
        }
    }

    #[test]
    fn very_many_bounded_commands_take_long_together() {
        let fill = |commands: usize| {
            move |batch: &mut BatchBuilder| {
                let words = ["SET", "k", "v"];
                let requests =
                    (0..commands).map(|_| (DbIndex::ZERO, None, words.iter().map(|w| w.as_bytes())));
                batch.push_transaction(&[], requests);
            }
        };
        assert!(!takes_long(fill(1000)));
        assert!(takes_long(fill(200_000)));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_of_the_thread_go_on_from_the_first_long_one_on() {
        let run = tokio::spawn(async {
            let (done, told) = std::sync::mpsc::channel();
            tokio::spawn(async move { done.send(()) });
            let mut ran = Vec::new();
            let run = |(): &mut (), number| {
                // Only another thread can have done it by now.
                ran.push((number, number > 2 && told.recv_timeout(Duration::from_secs(20)).is_ok()));
                if number < 4 { Ok(()) } else { Err(number) }
            };
            (run_each(&mut (), 1..9, |(), number| *number == 3, run), ran)
        });
        let (outcome, ran) = run.await.expect("it ends");
        assert_eq!((outcome, ran), (Err(4), vec![(1, false), (2, false), (3, true), (4, false)]));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn short_steps_that_add_up_give_the_thread_away() {
        let run = tokio::spawn(async {
            let (done, told) = std::sync::mpsc::channel();
            tokio::spawn(async move { done.send(()) });
            let step = |(): &mut (), number| match number {
                0 => {
                    std::thread::sleep(2 * INLINE_TIMEOUT);
                    Ok(())
                }
                _ => told.recv_timeout(Duration::from_secs(20)),
            };
            run_each(&mut (), 0..2, |(), _| false, step)
        });
        assert_eq!(run.await.expect("it ends"), Ok(()));
    }

    /// Returns whether the consensus thread stays responsive for long enough that each periodic task has run.
    fn is_responsive(node: &Node) -> bool {
        let (done, told) = std::sync::mpsc::channel();
        node.inner.spawn(async move {
            tokio::time::sleep(Duration::from_millis(1500)).await;
            let _late = done.send(());
        });
        told.recv_timeout(Duration::from_secs(20)).is_ok()
    }

    #[test]
    fn consensus_goes_on_while_a_long_command_is_applied_or_a_long_read_runs() {
        let runtime = Runtime::new().expect("threads");
        let peers = BTreeMap::from([(1, "127.0.0.1:1".to_owned())]);
        let options = NodeOptions::new("", Membership::Static { number: 1, peers }, "127.0.0.1:0");
        let components = Components { disk: Some(Arc::new(SimDisk::new(1))), ..Components::real() };
        let node = runtime.block_on(async {
            let node = Node::start(options, components).await.expect("a node");
            node.serving().await.expect("it serves");
            node
        });
        let command = node.inner.shared.write();
        assert!(is_responsive(&node), "a command is applied");
        drop(command);
        assert!(node.inner.shared.read(|_| is_responsive(&node)), "a client reads");
        runtime.block_on(node.kill());
    }
}
