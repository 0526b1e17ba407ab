//! Decides which requests may enter the log while disks are full.
//!
//! Only a smaller data set, or more space, ends that state. So the last space of the log goes to the requests that free
//! data, in three steps. Each leaves space for the next, so a flush still fits after deletions that freed too little.
//!
//! | [`Purpose`] | requests | leaves, of the log's low-water mark |
//! |---|---|---|
//! | deletion | writes that Redis allows above `maxmemory`, except scripts; changes of settings and users | a half |
//! | internal | the node's own requests | a quarter |
//! | flush | those writes, if they name no key | nothing |

use quorate_commands::{Command, Flag};
use quorate_raft::FullDisk;

use crate::requests::group::Slot;

/// The reply to a write that may add data.
pub(crate) const DISK_FULL: &str = "MISCONF The disk of this node is full; the command was not executed";
/// The reply to a deletion, when the log has no space left for it.
pub(crate) const NO_SPACE_TO_DELETE: &str = "MISCONF The disk of this node is too full to log this command: free \
     disk space, delete in smaller steps, or flush the data; the command was not executed";

/// A deletion may take this fraction of the spare bytes.
const GROUP_DIVISOR: u64 = 8;
/// Deletions get this fraction of the spare bytes per update. All nodes spend them, by reports that are a second old.
const UPDATE_DIVISOR: u64 = 32;

/// Why a request may use the last space of the log, from the weakest claim to the strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    Deletion,
    Internal,
    Flush,
}

impl Purpose {
    /// Returns the bytes that requests of this purpose may still write to a full disk.
    pub(crate) fn spare_bytes(self, disk: FullDisk) -> u64 {
        disk.spare_bytes.saturating_sub(match self {
            Purpose::Deletion => disk.low_water_bytes / 2,
            Purpose::Internal => disk.low_water_bytes / 4,
            Purpose::Flush => 0,
        })
    }

    /// Returns the weakest claim among the slots; `None` if one of them may add data.
    fn of_slots(slots: &[Slot]) -> Option<Purpose> {
        let purposes = slots.iter().filter(|slot| slot.is_logged()).map(|slot| match slot {
            Slot::Transaction(transaction) => {
                let writes = transaction.commands.iter().filter(|queued| queued.command.is_write());
                writes.map(|queued| Purpose::of_command(queued.command)).min().flatten()
            }
            Slot::Write { command, .. } | Slot::Wait { command, .. } => Purpose::of_command(command),
            _ => Some(Purpose::Internal),
        });
        purposes.min().unwrap_or(Some(Purpose::Internal))
    }

    fn of_command(command: &Command) -> Option<Purpose> {
        if command.flags.has(Flag::DenyOom) || command.runs_script {
            None
        } else if command.flags.has(Flag::Write) {
            Some(if command.keys.is_empty() { Purpose::Flush } else { Purpose::Deletion })
        } else {
            command.changes_settings().then_some(Purpose::Deletion)
        }
    }
}

/// The bytes that each [`Purpose`] may still write, on this node and on a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SpareBytes([u64; 3]);

impl SpareBytes {
    pub(crate) fn from_fn(bytes: impl Fn(Purpose) -> u64) -> SpareBytes {
        SpareBytes([Purpose::Deletion, Purpose::Internal, Purpose::Flush].map(bytes))
    }

    pub(crate) fn of(self, purpose: Purpose) -> u64 {
        self.0[purpose as usize]
    }
}

/// Admits every group until disks are full.
#[derive(Debug, Default)]
pub(crate) struct DiskAdmission {
    spare: Option<SpareBytes>,
    /// Bytes that admitted groups have spent, and that updates have not made up for.
    spent_bytes: u64,
}

impl DiskAdmission {
    /// Takes a new measurement; `None` if the disks have space.
    pub(crate) fn update(&mut self, spare: Option<SpareBytes>) {
        self.spent_bytes = self.spent_bytes.saturating_sub(self.bytes_per_update());
        self.spare = spare;
    }

    /// Returns the error reply for a group that must not enter the log.
    pub(crate) fn rejection(&self, slots: &[Slot], bytes: usize) -> Option<&'static str> {
        let spare = self.spare?;
        let bytes_max = match Purpose::of_slots(slots) {
            None => return Some(DISK_FULL),
            Some(Purpose::Deletion) => spare.of(Purpose::Deletion) / GROUP_DIVISOR,
            Some(purpose) => spare.of(purpose),
        };
        (bytes as u64 > bytes_max).then_some(NO_SPACE_TO_DELETE)
    }

    /// Counts an admissible group. Returns false if it is a deletion that must wait for the next update.
    pub(crate) fn try_spend(&mut self, slots: &[Slot], bytes: usize) -> bool {
        if self.spare.is_none() || Purpose::of_slots(slots) != Some(Purpose::Deletion) {
            return true;
        }
        let has_credit = self.spent_bytes <= self.bytes_per_update();
        self.spent_bytes += if has_credit { bytes as u64 } else { 0 };
        has_credit
    }

    fn bytes_per_update(&self) -> u64 {
        self.spare.map_or(u64::MAX, |spare| spare.of(Purpose::Deletion) / UPDATE_DIVISOR)
    }
}

#[cfg(test)]
mod tests {
    use quorate_keyspace::DbIndex;
    use quorate_resp::{Protocol, Request};

    use super::*;
    use crate::requests::group::Style;
    use quorate_machine::state::internal;

    fn slot(name: &str) -> Slot {
        let command = quorate_commands::all_commands().find(|command| command.full_name() == name);
        let style = Style { protocol: Protocol::Resp2, silent: false };
        let request = Request::from_args([name.as_bytes()]);
        Slot::Write { db: DbIndex::default(), command: command.expect(name), request, style, caller: None }
    }

    fn admission(spare_bytes: u64) -> DiskAdmission {
        let disk = FullDisk { spare_bytes, low_water_bytes: 4000 };
        DiskAdmission {
            spare: Some(SpareBytes::from_fn(|purpose| purpose.spare_bytes(disk))),
            spent_bytes: 0,
        }
    }

    #[test]
    fn only_groups_that_add_no_data_are_admitted() {
        let admission = admission(1 << 20);
        for name in ["del", "unlink", "flushdb", "expire", "hdel", "ltrim", "xtrim", "blpop", "config|set"] {
            assert_eq!(admission.rejection(&[slot(name)], 100), None, "{name}");
        }
        for name in ["set", "lmove", "eval", "fcall", "publish", "touch", "script|load", "function|load"] {
            assert_eq!(admission.rejection(&[slot("del"), slot(name)], 100), Some(DISK_FULL), "{name}");
            assert_eq!(DiskAdmission::default().rejection(&[slot(name)], 100), None, "{name}");
        }
    }

    #[test]
    fn the_last_space_is_for_a_flush() {
        let admitted = |spare_bytes| {
            [slot("del"), Slot::Internal(internal::memory_limit(None)), slot("flushall")]
                .map(|slot| admission(spare_bytes).rejection(&[slot], 100).is_none())
        };
        assert_eq!(admitted(3000), [true, true, true]);
        assert_eq!(admitted(2000), [false, true, true]);
        assert_eq!(admitted(1000), [false, false, true]);
        assert_eq!(admitted(0), [false, false, false]);
    }

    #[test]
    fn deletions_wait_for_the_next_measurement() {
        let mut admission = admission(2000 + 3200);
        assert!(admission.try_spend(&[slot("del")], 150));
        assert!(!admission.try_spend(&[slot("del")], 150));
        assert!(admission.try_spend(&[slot("flushall")], 150));
        admission.update(admission.spare);
        assert!(admission.try_spend(&[slot("del")], 150));
    }
}
