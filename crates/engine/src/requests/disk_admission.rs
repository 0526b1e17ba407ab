//! Decides which requests may enter the log while disks are full.
//!
//! Only a smaller data set, or more space, ends that state. So the last space of the log goes to the requests that free
//! data, in steps. Each leaves space for the next. An application can repeat only the first two without freeing data,
//! so it cannot use up the operator's remedies.
//!
//! | [`Purpose`] | requests | leaves, of the log's low-water mark |
//! |---|---|---|
//! | change | writes that Redis allows above `maxmemory`, except scripts; changes of settings and users | a half |
//! | internal | the node's own requests | a quarter |
//! | removal | deletions of whole keys that are larger than the request | an eighth |
//! | limit | changes of `maxmemory` and its policy | a sixteenth |
//! | flush | flushes that remove keys | nothing |
//!
//! The log borrows this space from the next snapshot. So changes also leave as much as the log has taken without
//! freeing data, and internal requests half as much. A third of the space thus remains for a snapshot of the data that
//! the operator keeps.

use quorate_commands::{Args, Command, Flag, KeyFlag, State};
use quorate_keyspace::{Db, DbIndex};
use quorate_raft::FullDisk;
use quorate_resp::Request;

use crate::requests::group::Slot;
use quorate_machine::log::batch::RequestArgs;

/// The reply to a write that may add data.
pub(crate) const DISK_FULL: &str = "MISCONF The disk of this node is full; the command was not executed";
/// The reply to any other write, when the log has no space left for it.
pub(crate) const NO_SPACE_TO_DELETE: &str = "MISCONF The disk of this node is too full to log this command: free \
     disk space, or run quorate backup and then delete large keys, lower maxmemory, or flush the data; the command \
     was not executed";

/// A change or a removal may take this fraction of its spare bytes.
const GROUP_DIVISOR: u64 = 8;
/// They get this fraction of their spare bytes per update. All nodes spend them, by reports that are a second old.
const UPDATE_DIVISOR: u64 = 32;

/// Why a request may use the last space of the log, from the weakest claim to the strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    Change,
    Internal,
    Removal,
    Limit,
    Flush,
}

impl Purpose {
    const ALL: [Purpose; 5] =
        [Purpose::Change, Purpose::Internal, Purpose::Removal, Purpose::Limit, Purpose::Flush];

    /// Returns the bytes that requests of this purpose may still write to a full disk, whose log has grown by
    /// `futile_bytes` more than its data has shrunk.
    pub(crate) fn spare_bytes(self, disk: FullDisk, futile_bytes: u64) -> u64 {
        disk.spare_bytes.saturating_sub(match self {
            Purpose::Change => futile_bytes.max(disk.low_water_bytes / 2),
            Purpose::Internal => (futile_bytes / 2).max(disk.low_water_bytes / 4),
            Purpose::Removal => disk.low_water_bytes / 8,
            Purpose::Limit => disk.low_water_bytes / 16,
            Purpose::Flush => 0,
        })
    }

    /// Whether clients send many such requests.
    fn is_paced(self) -> bool {
        matches!(self, Purpose::Change | Purpose::Removal)
    }

    /// Returns the weakest claim among the slots; `None` if one of them may add data.
    fn of_group(Claim { slots, frees_data }: Claim<'_>) -> Option<Purpose> {
        let commands =
            writes(slots).map(|(_, command, request)| match Purpose::of_command(command, request) {
                Some(Purpose::Removal | Purpose::Flush) if !frees_data => Some(Purpose::Change),
                purpose => purpose,
            });
        let internal = slots.iter().filter(|slot| matches!(slot, Slot::Internal(_) | Slot::Unblock { .. }));
        commands.chain(internal.map(|_| Some(Purpose::Internal))).min().unwrap_or(Some(Purpose::Internal))
    }

    /// Returns a command's claim, if it frees what it names.
    fn of_command(command: &Command, request: &Request) -> Option<Purpose> {
        let is_limit = |arg: &[u8]| {
            arg.eq_ignore_ascii_case(b"maxmemory") || arg.eq_ignore_ascii_case(b"maxmemory-policy")
        };
        if command.flags.has(Flag::DenyOom) || command.runs_script {
            None
        } else if command.flags.has(Flag::Write) {
            Some(match command.keys {
                [] => Purpose::Flush,
                [keys] if keys.flags.has(KeyFlag::Rm) => Purpose::Removal,
                _ => Purpose::Change,
            })
        } else {
            let purpose = || if request.args().any(is_limit) { Purpose::Limit } else { Purpose::Change };
            command.changes_settings().then(purpose)
        }
    }
}

/// A group that needs space in the log.
#[derive(Clone, Copy)]
pub(crate) struct Claim<'a> {
    pub(crate) slots: &'a [Slot],
    /// See [`frees_data`].
    pub(crate) frees_data: bool,
}

/// Returns whether the keys that a group removes from `state` are at least as large as its writes.
pub(crate) fn frees_data(slots: &[Slot], state: &State) -> bool {
    let flushed = |db: &Db| if db.is_empty() { 0 } else { db.memory_bytes() };
    let (mut freed_bytes, mut logged_bytes) = (0_usize, 0_usize);
    for (db, command, request) in writes(slots) {
        let db = state.keyspace.db(db);
        logged_bytes += request.frame_bytes();
        freed_bytes += match Purpose::of_command(command, request) {
            Some(Purpose::Removal) => {
                let args: RequestArgs<'_> = request.args().collect();
                let keys = quorate_commands::keys(command, Args::new(&args)).unwrap_or_default();
                let size = |key: &[u8]| db.stored(key).map_or(0, |entry| entry.accounted_bytes(key.len()));
                // A further argument is a condition.
                if keys.len() + 1 == args.len() { request.args().skip(1).map(size).sum::<usize>() } else { 0 }
            }
            // The table does not say what a command without keys removes.
            Some(Purpose::Flush) => match command.name {
                "flushall" => state.keyspace.dbs().map(|(_, db)| flushed(db)).sum::<usize>(),
                "flushdb" => flushed(db),
                _ => 0,
            },
            _ => 0,
        };
    }
    freed_bytes >= logged_bytes
}

/// Returns the commands of a group that go through the log.
pub(crate) fn writes(slots: &[Slot]) -> impl Iterator<Item = (DbIndex, &'static Command, &Request)> {
    slots.iter().flat_map(|slot| {
        let (single, queued) = match slot {
            Slot::Write { db, command, request, .. } | Slot::Wait { db, command, request, .. } => {
                (Some((*db, *command, request)), &[][..])
            }
            Slot::Transaction(transaction) => (None, &transaction.commands[..]),
            _ => (None, &[][..]),
        };
        let queued = queued.iter().filter(|queued| queued.command.is_write());
        single.into_iter().chain(queued.map(|queued| (queued.db, queued.command, &queued.request)))
    })
}

/// The bytes that each [`Purpose`] may still write, on this node and on a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SpareBytes([u64; Purpose::ALL.len()]);

impl SpareBytes {
    pub(crate) fn from_fn(bytes: impl Fn(Purpose) -> u64) -> SpareBytes {
        SpareBytes(Purpose::ALL.map(bytes))
    }

    pub(crate) fn of(self, purpose: Purpose) -> u64 {
        self.0[purpose as usize]
    }
}

/// Admits every group until disks are full.
#[derive(Debug, Default)]
pub(crate) struct DiskAdmission {
    spare: Option<SpareBytes>,
    /// By purpose: bytes that admitted groups have spent, and that updates have not made up for.
    spent_bytes: [u64; Purpose::ALL.len()],
}

impl DiskAdmission {
    /// Takes a new measurement; `None` if the disks have space.
    pub(crate) fn update(&mut self, spare: Option<SpareBytes>) {
        self.spent_bytes = Purpose::ALL
            .map(|purpose| self.spent_bytes[purpose as usize].saturating_sub(self.bytes_per_update(purpose)));
        self.spare = spare;
    }

    /// Returns the error reply for a group that must not enter the log.
    pub(crate) fn rejection(&self, claim: Claim<'_>, bytes: usize) -> Option<&'static str> {
        let spare = self.spare?;
        let Some(purpose) = Purpose::of_group(claim) else { return Some(DISK_FULL) };
        let bytes_max = spare.of(purpose) / if purpose.is_paced() { GROUP_DIVISOR } else { 1 };
        (bytes as u64 > bytes_max).then_some(NO_SPACE_TO_DELETE)
    }

    /// Counts an admissible group. Returns false if it must wait for the next update.
    pub(crate) fn try_spend(&mut self, claim: Claim<'_>, bytes: usize) -> bool {
        let purpose = self.spare.and_then(|_| Purpose::of_group(claim));
        let Some(purpose) = purpose.filter(|purpose| purpose.is_paced()) else { return true };
        let has_credit = self.spent_bytes[purpose as usize] <= self.bytes_per_update(purpose);
        self.spent_bytes[purpose as usize] += if has_credit { bytes as u64 } else { 0 };
        has_credit
    }

    fn bytes_per_update(&self, purpose: Purpose) -> u64 {
        self.spare.map_or(u64::MAX, |spare| spare.of(purpose) / UPDATE_DIVISOR)
    }
}

#[cfg(test)]
mod tests {
    use quorate_keyspace::{Seed, Value, Version};
    use quorate_resp::Protocol;

    use super::*;
    use crate::requests::group::Style;
    use quorate_machine::state::internal;

    fn slot(line: &str) -> Slot {
        let name = line.split(' ').next().expect("a name");
        let command = quorate_commands::all_commands().find(|command| command.full_name() == name);
        let style = Style { protocol: Protocol::Resp2, silent: false };
        let request = Request::from_args(line.split([' ', '|']).map(str::as_bytes).collect::<Vec<_>>());
        Slot::Write { db: DbIndex::default(), command: command.expect(name), request, style }
    }

    fn admission(spare_bytes: u64, futile_bytes: u64) -> DiskAdmission {
        let disk = FullDisk { spare_bytes, low_water_bytes: 16_000 };
        let spare = SpareBytes::from_fn(|purpose| purpose.spare_bytes(disk, futile_bytes));
        DiskAdmission { spare: Some(spare), ..DiskAdmission::default() }
    }

    fn freeing(slots: &[Slot]) -> Claim<'_> {
        Claim { slots, frees_data: true }
    }

    fn purpose(line: &str, state: &State) -> Option<Purpose> {
        let slots = [slot(line)];
        Purpose::of_group(Claim { slots: &slots, frees_data: frees_data(&slots, state) })
    }

    #[test]
    fn only_groups_that_add_no_data_are_admitted() {
        let admission = admission(1 << 20, 0);
        for name in ["del", "unlink", "flushdb", "expire", "hdel", "ltrim", "xtrim", "blpop", "config|set"] {
            assert_eq!(admission.rejection(freeing(&[slot(name)]), 100), None, "{name}");
        }
        for name in ["set", "lmove", "eval", "fcall", "publish", "touch", "script|load", "function|load"] {
            assert_eq!(
                admission.rejection(freeing(&[slot("del"), slot(name)]), 100),
                Some(DISK_FULL),
                "{name}"
            );
            assert_eq!(DiskAdmission::default().rejection(freeing(&[slot(name)]), 100), None, "{name}");
        }
    }

    #[test]
    fn a_command_that_frees_nothing_has_the_weakest_claim() {
        let mut state = State::new(Seed([0; 16]));
        for command in quorate_commands::all_commands().filter(|command| command.is_write()) {
            let line = format!("{} key 1", command.full_name());
            assert!(purpose(&line, &state) <= Some(Purpose::Change), "{line}");
        }
        let db = state.keyspace.db_mut(DbIndex::default());
        db.set(b"key", Value::string(&[7; 100]), None, Version::default());
        let mostly_missing = format!("del key {}", "k".repeat(1000));
        for line in
            ["expire key 9", "getex key", "delifeq key other", "swapdb 0 1", "del other", &mostly_missing]
        {
            assert_eq!(purpose(line, &state), Some(Purpose::Change), "{line}");
        }
        assert_eq!(purpose("config|set notify-keyspace-events Ex", &state), Some(Purpose::Change));
        assert_eq!(purpose("config|set MAXMEMORY 1gb", &state), Some(Purpose::Limit));
        for (line, claim) in [
            ("del other key", Purpose::Removal),
            ("unlink key", Purpose::Removal),
            ("flushdb", Purpose::Flush),
            ("flushall async", Purpose::Flush),
        ] {
            assert_eq!(purpose(line, &state), Some(claim), "{line}");
        }
    }

    #[test]
    fn each_purpose_leaves_space_for_the_next() {
        let admitted = |spare_bytes, futile_bytes| {
            let internal = Slot::Internal(internal::memory_limit(None));
            let slots =
                [slot("expire"), internal, slot("del"), slot("config|set maxmemory 1"), slot("flushall")];
            let admission = admission(spare_bytes, futile_bytes);
            slots.map(|slot| u8::from(admission.rejection(freeing(&[slot]), 100).is_none()))
        };
        assert_eq!(admitted(9000, 0), [1, 1, 1, 1, 1]);
        assert_eq!(admitted(1 << 30, 1 << 30), [0, 1, 1, 1, 1]);
        assert_eq!(admitted(1 << 30, 2 << 30), [0, 0, 1, 1, 1]);
        assert_eq!(admitted(8000, 0), [0, 1, 1, 1, 1]);
        assert_eq!(admitted(4000, 0), [0, 0, 1, 1, 1]);
        assert_eq!(admitted(2000, 0), [0, 0, 0, 1, 1]);
        assert_eq!(admitted(1000, 0), [0, 0, 0, 0, 1]);
        assert_eq!(admitted(0, 0), [0, 0, 0, 0, 0]);
    }

    #[test]
    fn changes_wait_for_the_next_measurement_and_delay_no_remedy() {
        let mut admission = admission(8000 + 3200, 0);
        assert!(admission.try_spend(freeing(&[slot("expire")]), 150));
        assert!(!admission.try_spend(freeing(&[slot("expire")]), 150));
        assert!(admission.try_spend(freeing(&[slot("del")]), 150));
        assert!(admission.try_spend(freeing(&[slot("flushall")]), 150));
        admission.update(admission.spare);
        assert!(admission.try_spend(freeing(&[slot("expire")]), 150));
    }
}
