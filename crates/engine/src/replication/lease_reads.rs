//! Lease reads by key: a follower serves a read ahead of its pending entries if none of them can change its keys.
//!
//! A *pending* entry is in this node's log but not applied. Any of them may have been acknowledged already. If none can
//! change what a read returns, the applied state gives the same reply as the state after them.
//! `crates/raft/src/protocol/lease.rs` has the full argument.
//!
//! The first read that meets an entry derives its [footprint](quorate_machine::state::footprint) and caches it, so a node without
//! lease reads does no work for them. If the footprints are inconclusive, the first such read makes a
//! [dry run](quorate_machine::state::dry_run), and caches that too.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use quorate_commands::Command;
use quorate_keyspace::DbIndex;
use quorate_raft::{LeaderId, LogId, Payload, Raft};
use quorate_resp::Request;
use smallvec::SmallVec;

use crate::apply::shared::SharedState;
use crate::host::sharded::Sharded;
use crate::requests::group::Slot;
use quorate_machine::log::batch::RequestArgs;
use quorate_machine::state::dry_run;
use quorate_machine::state::footprint::{self, Exposure, Footprint};
use quorate_machine::state::machine::Replicated;

/// Beyond these bounds on the pending entries and on the keys of a pipeline, reads request a read index.
const ENTRIES_MAX: usize = 128;
const BYTES_MAX: usize = 256 * 1024;
const KEYS_MAX: usize = 1024;

type Keys<'a> = SmallVec<(DbIndex, &'a [u8]), 4>;

/// The state of this node's lease reads. The reads of one pipeline count as one.
#[derive(Default)]
pub(crate) struct LeaseReads {
    pending: Mutex<PendingEntries>,
    /// Locked after the state.
    dry_run: Mutex<Option<DryRun>>,
    /// Reads that needed no read index.
    pub(crate) local: Sharded<AtomicU64>,
    /// Reads that requested one.
    pub(crate) fallback: AtomicU64,
}

/// The last dry run.
struct DryRun {
    last: LogId,
    /// The keys that the entries up to `last` change, or `None` if that is unknown.
    changed: Option<Vec<u64>>,
}

impl LeaseReads {
    /// Returns whether no pending entry up to `index` can change the replies to `reads`.
    pub(crate) fn are_unaffected(
        &self,
        raft: &Raft,
        shared: &SharedState,
        index: u64,
        reads: &[Slot],
    ) -> bool {
        let Some(keys) = keys_of(reads) else { return false };
        let Some(last) = raft.entry_of_current_leader(index) else { return false };
        let hashes: SmallVec<u64, 4> = keys.iter().map(|(_, key)| footprint::hash(key)).collect();
        // Loaded before the state is read, so that every entry that the state lacks has a footprint.
        let applied = shared.applied();
        let effects = self
            .pending
            .lock()
            .footprints(applied, last, |range, bytes_max| raft.recent_entries(range, bytes_max))
            .and_then(|footprints| footprint::side_effects_if_disjoint(footprints, &hashes));
        let Some(effects) = effects else { return false };
        // Behind a long command, a read index waits without blocking a thread, and has a timeout.
        if shared.is_busy() || shared.is_loading() {
            return false;
        }
        shared.read(|replicated| {
            let exposures =
                keys.iter().map(|(db, key)| footprint::exposure(&replicated.state, *db, key, effects));
            match exposures.max().unwrap_or(Exposure::Unaffected) {
                Exposure::Unaffected => true,
                Exposure::Unknown => self.survive_dry_run(raft, replicated, applied, last, &hashes),
                Exposure::Expires => false,
            }
        })
    }

    /// Returns whether a dry run of the entries up to `last` changes none of these keys. The state includes `applied`.
    fn survive_dry_run(
        &self,
        raft: &Raft,
        replicated: &Replicated,
        applied: u64,
        last: LogId,
        keys: &[u64],
    ) -> bool {
        let next = applied.max(replicated.index) + 1;
        if next > last.index {
            return true;
        }
        let mut cached = self.dry_run.lock();
        // An earlier run began at an earlier state, so it covers all entries that are still pending.
        let covers = |run: &DryRun| run.last.leader == last.leader && run.last.index >= last.index;
        let run = cached.take().filter(covers).unwrap_or_else(|| {
            let entries = raft.recent_entries(next..last.index + 1, dry_run::BYTES_MAX);
            let is_complete = entries.first().map(|(id, _)| id.index) == Some(next)
                && entries.last().map(|(id, _)| *id) == Some(last);
            DryRun {
                last,
                changed: is_complete.then(|| dry_run::changed_keys(replicated, &entries)).flatten(),
            }
        });
        cached.insert(run).changed.as_ref().is_some_and(|changed| !footprint::includes_any(changed, keys))
    }
}

/// Returns the keys on which the replies depend, or `None` if they are unknown or too many.
fn keys_of(reads: &[Slot]) -> Option<Keys<'_>> {
    let mut keys = Keys::new();
    for slot in reads {
        match slot {
            Slot::Read { db, command, request, .. } | Slot::Write { db, command, request, .. } => {
                add_keys(*db, command, request, &mut keys)?
            }
            Slot::Transaction(transaction) => {
                keys.extend(transaction.watched().map(|(db, _, key)| (db, key)));
                for queued in &transaction.commands {
                    add_keys(queued.db, queued.command, &queued.request, &mut keys)?;
                }
            }
            Slot::Ready(_) | Slot::Act(_) => {}
            Slot::Wait { .. } | Slot::Unblock { .. } | Slot::Internal(_) => return None,
        }
        if keys.len() > KEYS_MAX {
            return None;
        }
    }
    Some(keys)
}

fn add_keys<'a>(db: DbIndex, command: &Command, request: &'a Request, keys: &mut Keys<'a>) -> Option<()> {
    if !command.stateless {
        let args: RequestArgs<'a> = request.args().collect();
        keys.extend(footprint::named_keys(command, &args)?.iter().map(|key| (db, args[key.index])));
    }
    Some(())
}

/// The cached footprints of consecutive entries of one leader's log.
///
/// A leader never replaces its own entries, so the cache is valid for as long as the log ends with an entry of that
/// leader.
#[derive(Default)]
struct PendingEntries {
    leader: LeaderId,
    /// The highest index that a read has seen applied. The first footprint is that of the next entry.
    applied: u64,
    /// Each entry's footprint and size in bytes.
    entries: VecDeque<(Footprint, usize)>,
}

impl PendingEntries {
    /// Returns the footprints of the unapplied entries up to `last`, or `None` if they exceed the bounds or are not all
    /// available. `read` supplies those that are not cached, like [`Raft::recent_entries`].
    fn footprints(
        &mut self,
        applied: u64,
        last: LogId,
        read: impl FnOnce(Range<u64>, usize) -> Vec<(LogId, Payload)>,
    ) -> Option<impl Iterator<Item = &Footprint>> {
        if std::mem::replace(&mut self.leader, last.leader) != last.leader {
            self.entries.clear();
        }
        let newly_applied = applied.saturating_sub(self.applied).min(self.entries.len() as u64);
        self.entries.drain(..newly_applied as usize);
        self.applied = self.applied.max(applied);
        let count = usize::try_from(last.index.saturating_sub(self.applied)).ok()?;
        if count > ENTRIES_MAX {
            return None;
        }
        if self.entries.len() < count {
            let bytes_left = BYTES_MAX - self.entries.iter().map(|(_, bytes)| bytes).sum::<usize>();
            let next = self.applied + 1 + self.entries.len() as u64;
            let new = read(next..last.index + 1, bytes_left);
            let bytes: usize = new.iter().map(|(_, payload)| payload_bytes(payload)).sum();
            // Entries that end with `last` are from its leader's log (Raft's Log Matching Property).
            if new.last().map(|(id, _)| *id) != Some(last) || bytes > bytes_left {
                return None;
            }
            self.entries
                .extend(new.iter().map(|(_, payload)| (Footprint::of(payload), payload_bytes(payload))));
        }
        Some(self.entries.iter().take(count).map(|(footprint, _)| footprint))
    }
}

fn payload_bytes(payload: &Payload) -> usize {
    match payload {
        Payload::Data(data) => data.len(),
        Payload::Blank | Payload::Members(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_commands::{Args, lookup, resolve};
    use quorate_keyspace::Version;
    use quorate_resp::Protocol;

    use super::*;
    use crate::requests::group::{Queued, Style, Transaction, Watched};

    const STYLE: Style = Style { protocol: Protocol::Resp2, silent: false };

    fn parse(line: &str) -> (&'static Command, Request) {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        (resolve(Args::new(&args)).unwrap(), Request::from_args(&args))
    }

    fn read(line: &str) -> Slot {
        let (command, request) = parse(line);
        Slot::Read { db: DbIndex::ZERO, command, request, style: STYLE }
    }

    fn names(reads: &[Slot]) -> Option<String> {
        Some(keys_of(reads)?.iter().map(|(_, key)| String::from_utf8_lossy(key)).collect())
    }

    #[test]
    fn a_pipeline_depends_on_the_keys_of_all_its_reads() {
        let (command, request) = parse("HGET e field");
        let transaction = Transaction {
            command: lookup(b"EXEC").unwrap(),
            watched: vec![Watched { db: DbIndex::ZERO, key: Bytes::from_static(b"d"), version: Version(0) }],
            commands: vec![Queued { db: DbIndex::ZERO, command, request, protocol: Protocol::Resp2 }],
            elements: 1,
            style: STYLE,
        };
        let reads =
            [read("GET a"), read("LOLWUT"), read("MGET b c"), Slot::Transaction(Box::new(transaction))];
        assert_eq!(names(&reads).as_deref(), Some("abcde"));
    }

    #[test]
    fn a_read_with_unknown_or_too_many_keys_depends_on_everything() {
        let many = format!("MGET{}", " k".repeat(KEYS_MAX));
        for line in ["DBSIZE", "SCAN 0", "KEYS a", "SORT_RO a BY *", "EVAL_RO return 1 a", many.as_str()] {
            assert_eq!(names(&[read("GET a"), read(line)]), None, "{line}");
        }
    }

    /// Returns the number of footprints up to `last` and the indexes that were read, from a log that ends with `end`.
    fn cover(cache: &mut PendingEntries, applied: u64, last: LogId, end: LogId) -> (Option<usize>, Vec<u64>) {
        let mut indexes = Vec::new();
        let footprints = cache.footprints(applied, last, |range, _| {
            indexes.extend(range.filter(|index| *index <= end.index));
            indexes.iter().map(|index| (LogId { index: *index, ..end }, Payload::Blank)).collect()
        });
        (footprints.map(Iterator::count), indexes)
    }

    #[test]
    fn an_entry_is_read_once_unless_another_leader_may_have_replaced_it() {
        let (mut cache, id) = (PendingEntries::default(), |term, index| LogId::new(term, 1, index));
        assert_eq!(cover(&mut cache, 4, id(1, 6), id(1, 9)), (Some(2), vec![5, 6]));
        assert_eq!(cover(&mut cache, 5, id(1, 8), id(1, 9)), (Some(3), vec![7, 8]));
        assert_eq!(cover(&mut cache, 4, id(1, 7), id(1, 9)), (Some(2), vec![]), "a slower read");
        assert_eq!(cover(&mut cache, 5, id(2, 7), id(2, 7)), (Some(2), vec![6, 7]));
        assert_eq!(cover(&mut cache, 20, id(2, 21), id(2, 21)), (Some(1), vec![21]));
    }

    #[test]
    fn entries_that_are_missing_replaced_or_beyond_the_bounds_have_no_footprints() {
        let (mut cache, id) = (PendingEntries::default(), |term, index| LogId::new(term, 1, index));
        assert_eq!(cover(&mut cache, 4, id(1, 6), id(1, 5)).0, None, "missing");
        assert_eq!(cover(&mut cache, 4, id(1, 6), id(2, 6)).0, None, "replaced");
        let far = id(1, 5 + ENTRIES_MAX as u64);
        assert_eq!(cover(&mut cache, 4, far, far), (None, vec![]));
        let large = |index| vec![(id(1, index), Payload::Data(vec![0_u8; BYTES_MAX / 2 + 1].into()))];
        assert!(cache.footprints(4, id(1, 5), |_, _| large(5)).is_some());
        assert!(cache.footprints(4, id(1, 6), |_, _| large(6)).is_none());
        assert!(cache.footprints(5, id(1, 6), |_, _| large(6)).is_some());
    }
}
