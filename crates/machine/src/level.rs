//! Feature levels: what a mixed-version cluster may write into its log.
//!
//! A binary supports the features up to its own level. A feature is used only once the *cluster's* level has reached
//! it, because an entry that a member cannot apply would stop that member. The leader raises the cluster's level, with
//! a log entry, to the lowest level that the members have just reported; an unreachable member holds it back. An older
//! binary stops with an error at that entry, or at a later snapshot.
//!
//! A node serves no client below [`MIN`]. A cluster that is new, or has opened older data, rises to it as soon as it has a
//! quorum. Lower levels thus matter only to the replay of old logs.
//!
//! The features and their levels are in [`quorate_commands::FEATURES`].
//!
//! Invariants: the level is a function of the log and never falls. No member that runs is sent an entry above its level.

/// The highest feature level that this binary supports.
pub const LEVEL: u32 = quorate_commands::FEATURE_LEVEL_MAX;

/// The only earlier release with which this one shares a cluster.
pub const PREVIOUS_RELEASE: &str = "0.7.0";

/// The highest level of that release, and the lowest at which a node serves.
pub const MIN: u32 = 9;

/// Returns the level to raise the cluster to, if any: the lowest of the leader's own and the members'. A member that
/// has not replied is `None`. It holds back only the levels above [`MIN`], provided that the others are a quorum.
pub fn raised(current: u32, own: u32, members: &[Option<u32>], is_quorum: bool) -> Option<u32> {
    let lowest = members.iter().map(|known| known.unwrap_or(MIN)).fold(own, u32::min);
    (is_quorum && lowest >= MIN && lowest > current).then_some(lowest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_level_follows_the_oldest_member_and_waits_for_unreachable_ones() {
        let next = MIN + 1;
        let cases = [
            // Current level, the leader's own, the others', what it becomes.
            (0, next, vec![Some(next), Some(next)], Some(next)),
            (0, next, vec![], Some(next)),
            (MIN, MIN, vec![Some(next)], None),
            (0, next, vec![Some(next), Some(MIN)], Some(MIN)),
            (MIN, next, vec![Some(next), Some(MIN)], None),
            (MIN, next, vec![Some(next), None], None),
            // No client is served below `MIN`, so that level does not wait.
            (0, next, vec![Some(next), None], Some(MIN)),
            (3, next, vec![Some(next), None], Some(MIN)),
            // It would stop a member that runs.
            (3, next, vec![Some(next), Some(MIN - 1)], None),
            // An older binary does not lower the level.
            (next, MIN, vec![Some(MIN)], None),
        ];
        for (current, own, members, expected) in cases {
            assert_eq!(raised(current, own, &members, true), expected, "{current} {own} {members:?}");
            assert_eq!(raised(current, own, &members, false), None);
        }
    }
}
