//! Estimates of which steps of an entry may take long, by the commands' table rows and the size of their values.
//!
//! They decide only on which thread a step runs. The state never depends on them.

use quorate_commands::{Args, SHORT_WORK_BYTES_MAX, State, later_work_bytes, work_bytes};

use super::expiry;
use crate::log::batch::{BatchItem, BatchRequest};

/// A larger batch may take long whatever its commands, because one command may have very many arguments.
pub const LARGE_BATCH_BYTES: usize = 256 << 10;
const WAITERS_MAX: usize = 1000;
const EVICTED_BYTES_MAX: usize = 256 << 10;
/// A key or a value that takes more than a few milliseconds to hash or to free.
const HUGE_ENTRY_BYTES: usize = 32 << 20;

/// Whether a part of a batch may take long on this state.
pub fn item_takes_long(state: &State, item: &BatchItem<'_>) -> bool {
    let estimate = if matches!(item, BatchItem::Request(..)) { work_bytes } else { later_work_bytes };
    let work = |request: &BatchRequest<'_>| {
        request.command.map_or(0, |command| estimate(state, request.db, command, Args::new(&request.args)))
    };
    match item {
        BatchItem::Request(request, _) => work(request) > SHORT_WORK_BYTES_MAX,
        BatchItem::Transaction { requests, .. } => is_long(requests.iter().map(work)),
        BatchItem::Unblock { .. } | BatchItem::Internal(_) => false,
    }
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
    has_huge_entry(state) && expiry::is_due(state)
}

fn has_huge_entry(state: &State) -> bool {
    state.keyspace.dbs().any(|(_, db)| db.largest_entry_bytes() > HUGE_ENTRY_BYTES)
}

pub fn is_long(work: impl Iterator<Item = usize>) -> bool {
    work.fold(0, usize::saturating_add) > SHORT_WORK_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use quorate_keyspace::{DbIndex, Seed, Value, Version};
    use quorate_raft_types::NodeId;

    use super::*;
    use crate::log::batch::{BatchBuilder, EntryData, Origin};

    type Words<'a> = &'a [&'a str];

    fn takes_long(fill: impl FnOnce(&mut BatchBuilder)) -> bool {
        let mut state = State::new(Seed([0; 16]));
        let large = Value::string(&vec![b'x'; SHORT_WORK_BYTES_MAX]);
        state.keyspace.db_mut(DbIndex::ZERO).set(b"large", large, None, Version(1));
        let bitmap = Value::string(&vec![0; SHORT_WORK_BYTES_MAX / 4]);
        state.keyspace.db_mut(DbIndex::ZERO).set(b"bitmap", bitmap, None, Version(1));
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
        batch.push(DbIndex::ZERO, None, request.iter().map(|arg| arg.as_bytes()));
    }

    #[test]
    fn commands_bounded_by_their_arguments_or_values_stay_on_the_consensus_thread() {
        let bounded: [Words<'_>; 14] = [
            &["SETBIT", "bitmap", "8000000", "1"],
            &["SETRANGE", "bitmap", "1000000", "x"],
            &["LPOP", "l", "100"],
            &["LTRIM", "l", "1", "2"],
            &["SUNIONSTORE", "d", "a", "b"],
            &["RESTORE", "k", "0", "payload"],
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
            &["BITOP", "OR", "d", "bitmap", "large"],
            &["SRANDMEMBER", "s", "-100000000"],
            &["LCS", "bitmap", "bitmap"],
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
    fn a_transaction_may_visit_a_value_that_it_has_just_renamed() {
        let requests: [Words<'_>; 2] = [&["RENAME", "set", "new"], &["SUNIONSTORE", "d", "new"]];
        let requests = requests.map(|words| (DbIndex::ZERO, None, words.iter().map(|w| w.as_bytes())));
        assert!(takes_long(|batch| batch.push_transaction(&[], requests.into_iter())));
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
}
