//! Feature levels: what a cluster of programs of different ages may write into its log.
//!
//! A program knows the features up to its own level. What a level brings is used only once the *cluster's* level is
//! there, because an entry that one member cannot apply would stop it. The leader raises the cluster's level, by an
//! entry of the log, to what every member has just said that its program knows; a member that says nothing holds it
//! back. It never falls: a program that is older than the cluster's level stops at that entry, or at a snapshot from
//! after it, and says so.
//!
//! | level | brings |
//! |---:|---|
//! | 0 | a cluster that has just formed |
//! | 1 | the entry that raises the level itself |
//! | 2 | hand-overs: what commands that may wait have taken goes back if nobody gets it |
//! | 2 | scripts that do more, and cursors of `SCAN` that fit into 32 bits |
//! | 3 | commands and options that Redis has since 7.4 and Valkey since 9 |
//! | 3 | payloads of `DUMP` from servers that are newer than Redis 7.2 |
//! | 3 | leases for reads, with their messages and promises |
//! | 3 | what exists follows from the stamps of the log alone |
//! | 3 | scripts that do not write after `COMMAND`, `HELP` or `LOLWUT` |
//! | 4 | the replicated memory ceiling |
//! | 5 | script runtime V2, with garbage collection; `INFO` and `LASTSAVE` in scripts |
//! | 5 | rollback of aborted scripts, charges for the work of their commands, the setting `script-max-steps` |
//! | 5 | reworded errors that scripts can see (`SORT`, `ZUNION` and related commands) |
//! | 5 | Redis 7.4: the reported version, `CLIENT KILL MAXAGE`, blocking commands in scripts |
//! | 5 | the settings `databases` and `blocking-pop-delivery` |
//! | 5 | ACL checks in scripts cover the keys of repeated options (`GEORADIUS`, `SORT`, `XREADGROUP`) |
//!
//! To add a feature that older programs cannot apply: a row here, one more in [`LEVEL`], and a look at
//! the replicated level where the feature would first be used: commands find it in [`quorate_commands::State`], and the
//! row of a new command says its level.
//!
//! What it leaves to others: asking the members (`cluster::administration`), the entry (`log::batch`), its effect
//! (`state::machine`).
//!
//! Invariants: the level is a function of the log; it never falls; no member is ever given an entry of a level above
//! what it said that it knows.
//!
//! Called by: the leader's look after the membership.

/// The highest level that this program knows.
pub const LEVEL: u32 = 5;

/// That of a cluster whose members have not all said yet what they know.
pub(crate) const NEW: u32 = 0;

/// From here on every member keeps the promises behind a lease.
pub(crate) const LEASES: u32 = 3;

/// From this level on a key exists until a stamp that is at or after its expiry has been applied. Before, a read goes by
/// what its barrier tells, because older nodes do.
pub(crate) const EXPIRY_BY_LOG: u32 = 3;

/// From this level on nodes report their memory limits, and commands are checked against the ceiling.
pub(crate) const MEMORY_CEILING: u32 = 4;

/// The level to raise the cluster to, if it can be raised: the lowest that any member says that it knows, and no higher
/// than the leader's own. `None` among the members is one that has not answered.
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
            // What is older than the level is no reason for it to fall.
            (2, 1, vec![Some(1)], None),
        ];
        for (current, own, members, expected) in cases {
            assert_eq!(raised(current, own, members.clone()), expected, "{current} {own} {members:?}");
        }
    }
}
