//! Feature levels: what a mixed-version cluster may write into its log.
//!
//! A binary supports the features up to its own level. A feature is used only once the *cluster's* level has reached
//! it, because an entry that a member cannot apply would stop that member. The leader raises the cluster's level, with
//! a log entry, to the lowest level that the members have just reported; an unreachable member holds it back. An older
//! binary stops with an error at that entry, or at a later snapshot.
//!
//! ```text
//! level  adds
//!    0  (a cluster that has just formed)
//!    1  the entry that raises the level
//!    2  pending deliveries: an element popped by a blocking command is put back unless its client receives it
//!       more script features; SCAN cursors that fit into 32 bits
//!    3  commands and options of Redis since 7.4 and Valkey since 9; DUMP payloads newer than Redis 7.2
//!       read leases, with their messages and promises
//!       expiry follows the log's timestamps alone
//!       scripts do not write after COMMAND, HELP or LOLWUT
//!    4  the replicated memory ceiling
//!    5  script runtime V2, with garbage collection; INFO and LASTSAVE in scripts
//!       rollback of aborted scripts, charges for the work of their commands, the setting script-max-steps
//!       reworded errors that scripts can see (SORT, ZUNION and related commands)
//!       Redis 7.4: the reported version, CLIENT KILL MAXAGE, blocking commands in scripts
//!       the settings databases, blocking-pop-delivery and undo-until
//!       the setting acknowledge, and the entry that reports a loss
//!       ACL checks in scripts cover the keys of repeated options (GEORADIUS, SORT, XREADGROUP)
//!    6  the memory ceiling evicts, follows the voters that are up, and falls under memory pressure; keyspace version 4
//!       expired keys go before a write is rejected, and a tick removes more of them
//!       changing a string in place counts only its growth
//! ```
//!
//! To add a feature that older binaries cannot apply: add a row here, increment [`LEVEL`], and check the replicated
//! level where the feature is first used. Commands find it in [`quorate_commands::State`], and a new command's table
//! row states its level.
//!
//! Invariants: the level is a function of the log and never falls. No member is sent an entry above its reported level.

/// The highest feature level that this binary supports.
pub const LEVEL: u32 = 6;

/// The level of a cluster whose members have not all reported theirs yet.
pub(crate) const NEW: u32 = 0;

/// From this level on, every member honours lease promises.
pub(crate) const LEASES: u32 = 3;

/// From this level on, a key exists until a timestamp at or after its expiry has been applied. Below it, a read uses
/// the time that comes with its read index, as older nodes do.
pub(crate) const EXPIRY_BY_LOG: u32 = 3;

/// From this level on nodes report their memory limits, and commands are checked against the ceiling.
pub(crate) const MEMORY_CEILING: u32 = 4;

/// Returns the level to raise the cluster to, if any: the lowest of the leader's own and the members'. A member that
/// has not replied is `None`.
pub(crate) fn raised(current: u32, own: u32, members: impl IntoIterator<Item = Option<u32>>) -> Option<u32> {
    let lowest = members.into_iter().try_fold(own, |lowest, known| Some(lowest.min(known?)))?;
    (lowest > current).then_some(lowest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_member_decides_and_a_silent_one_holds_it_back() {
        let cases = [
            // Current level, the leader's own, the others', what it becomes.
            (0, 1, vec![Some(1), Some(1)], Some(1)),
            (0, 1, vec![], Some(1)),
            (1, 1, vec![Some(1)], None),
            (0, 2, vec![Some(2), Some(1)], Some(1)),
            (1, 2, vec![Some(2), Some(1)], None),
            (1, 3, vec![Some(5), Some(4)], Some(3)),
            (1, 3, vec![Some(3), None], None),
            (0, 1, vec![Some(0), Some(1)], None),
            // An older binary does not lower the level.
            (2, 1, vec![Some(1)], None),
        ];
        for (current, own, members, expected) in cases {
            assert_eq!(raised(current, own, members.clone()), expected, "{current} {own} {members:?}");
        }
    }
}
