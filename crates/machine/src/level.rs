//! Feature levels: what a mixed-version cluster may write into its log.
//!
//! A binary supports the features up to its own level. A feature is used only once the *cluster's* level has reached
//! it, because an entry that a member cannot apply would stop that member. The leader raises the cluster's level, with
//! a log entry, to the lowest level that the members have just reported; an unreachable member holds it back. An older
//! binary stops with an error at that entry, or at a later snapshot.
//!
//! The features and their levels are in [`quorate_commands::FEATURES`].
//!
//! Invariants: the level is a function of the log and never falls. No member is sent an entry above its reported level.

/// The highest feature level that this binary supports.
pub const LEVEL: u32 = quorate_commands::FEATURE_LEVEL_MAX;

/// The level of a cluster whose members have not all reported theirs yet.
pub const NEW: u32 = 0;

/// Returns the level to raise the cluster to, if any: the lowest of the leader's own and the members'. A member that
/// has not replied is `None`.
pub fn raised(current: u32, own: u32, members: impl IntoIterator<Item = Option<u32>>) -> Option<u32> {
    let lowest = members.into_iter().try_fold(own, |lowest, known| Some(lowest.min(known?)))?;
    (lowest > current).then_some(lowest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_level_follows_the_oldest_member_and_waits_for_unreachable_ones() {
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
