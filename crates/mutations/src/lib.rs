//! Deliberate bugs for mutation testing: each one checks that the tests would find such a bug.
//!
//! ```text
//! if Mutation::StaleRead.is_on() { … }      one or two lines where a programmer could err
//! QUORATE_MUTATION=stale-read …             enables that bug for a whole process
//! ```
//!
//! The test that hunts them is `crates/testkit/tests/simulation/mutations.rs`. Without the feature `mutations`, and in
//! every optimised build, `is_on` is a constant `false` and the bugs are compiled out. With it, a bug is active only if
//! the variable names it.

/// The environment variable that selects the mutation of a process.
pub const VARIABLE: &str = "QUORATE_MUTATION";

/// Whether mutations are compiled into this build.
pub const ARE_BUILT: bool = cfg!(all(feature = "mutations", debug_assertions));

macro_rules! mutations {
    ($($mutation:ident $name:literal $what:literal)*) => {
        /// A bug that can be switched on.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Mutation {
            $(#[doc = $what] $mutation,)*
        }

        impl Mutation {
            /// All mutations.
            pub const ALL: &[Mutation] = &[$(Mutation::$mutation,)*];

            /// Returns the name that selects it in [`VARIABLE`].
            pub const fn name(self) -> &'static str {
                match self { $(Mutation::$mutation => $name,)* }
            }

            /// Describes the bug.
            pub const fn what(self) -> &'static str {
                match self { $(Mutation::$mutation => $what,)* }
            }
        }
    };
}

mutations! {
    // Reads.
    StaleRead "stale-read" "a leader answers reads without asking a quorum"
    ReadAhead "read-ahead" "a read does not wait until its node has applied the read index"
    DirectReadAhead "direct-read-ahead" "a direct read overlooks the entries that its node has not applied"
    JoinedReadIndex "joined-read-index" "a read uses a read index that was requested before it began"
    EarlierTerm "earlier-term" "a new leader serves reads from a commit index of an earlier term"
    ConfirmedAnybody "confirmed-anybody" "a follower confirms any node that claims to be the leader"

    PromiseBroken "promise-broken" "a node votes for a candidate during the vote embargo"
    ReaderOverlooked "reader-overlooked" "a write is acknowledged before a lease holder has received it"
    PendingWriteIgnored "pending-write-ignored" "a lease read does not wait for a received write to its key"
    DryRunIgnored "dry-run-ignored" "a lease read does not wait for a received script that writes its key"
    NoOpUnconfirmed "no-op-unconfirmed" "a write that changes nothing in the local state is answered without a read index"

    // Votes and the log.
    VoteUnsaved "vote-unsaved" "a vote is granted without being written to disk"
    VoteNotNoted "vote-not-noted" "a node grants every vote request, and keeps following its leader"
    ShorterLog "shorter-log" "a candidate wins whose log is shorter than those of its voters"
    Unsynced "unsynced" "entries are acknowledged without an fsync"
    ConfirmedEarly "confirmed-early" "entries are acknowledged before they are written"
    ConflictKept "conflict-kept" "a follower keeps entries that its leader replaces"
    LogCut "log-cut" "a restart truncates the log after the stored commit index"
    TornRecord "torn-record" "recovery accepts a torn record"

    OldDisk "old-disk" "a node keeps running on a disk that was rolled back"
    RememberedIgnored "remembered-ignored" "a node whose log has lost committed entries elects a leader without them"

    // Commits in memory.
    LossUnreported "loss-unreported" "a leader that may have lost acknowledged writes does not report it"
    ForcedElectionForgotten "forced-election-forgotten" "only the winner of a forced election reports its loss"
    WaitaofCountsReceipts "waitaof-counts-receipts" "WAITAOF takes every committed write for fsynced on a majority"
    DoubtEndsAtStart "doubt-ends-at-start" "a node that crashed with unsynced entries trusts its log at once"
    MajorityOfReceipts "majority-of-receipts" "an entry commits when a majority has it in memory"
    MarkerSkipped "marker-skipped" "receipts count although no marker is on disk"
    MarkerRemovedInDoubt "marker-removed-in-doubt" "a node in doubt removes its marker"
    DoubtIgnored "doubt-ignored" "a majority of nodes in doubt elects a leader"
    BoundIgnored "bound-ignored" "entries commit in memory however far the disks lag"
    LostEntriesRead "lost-entries-read" "a voter that ran through an accepted loss serves reads from the lost entries"
    MembershipInMemory "membership-in-memory" "a membership entry commits in memory"
    LearnerAhead "learner-ahead" "a learner applies entries that are committed only in memory"

    // Snapshots.
    SnapshotAhead "snapshot-ahead" "a snapshot claims entries that were applied after its capture"
    OldSnapshot "old-snapshot" "the oldest snapshot is taken for the newest"
    SnapshotWithoutOrigins "snapshot-without-origins" "a snapshot forgets which batches have been applied"

    // Batches.
    BatchTwice "batch-twice" "a batch that was sent again is applied again"
    BatchSkipped "batch-skipped" "a batch is applied although an earlier one of its node is missing"
    MembersForgotten "members-forgotten" "a change of membership forgets which batches have been applied"
    StartOverlooked "start-overlooked" "the first batches after a restart are taken for duplicates"
    LateWrite "late-write" "a request is resent however long ago its client gave up"
    DeadlineIgnored "deadline-ignored" "a batch takes effect however long it was in transit"
    RepliesSwapped "replies-swapped" "clients whose requests share a batch get each other's replies"
    FalseRefusal "false-refusal" "a request is rejected although it may take effect"

    // Users.
    UnjudgedWrite "unjudged-write" "a write is checked only against the users that its node has applied"
    UnjudgedRead "unjudged-read" "a read is checked only against the users from before its read index"
    OutdatedLogin "outdated-login" "a login is final although its node may have outdated users"

    // Connections.
    SetupRejected "setup-rejected" "a node that cannot serve rejects WATCH or a login, and keeps the connection"
    SilentRejected "silent-rejected" "a write without a reply is rejected, and its connection stays open"
    SubscriberKept "subscriber-kept" "a node that is out keeps its subscribers"
    SwapGroups "swap-groups" "a connection's group is queued before its previous one"
    RunBehindDroppedGroup "run-behind-dropped-group" "a group runs although an earlier one of its connection was dropped"
    InvalidationDelayed "invalidation-delayed" "the invalidation of a client's own write waits for later replies"
    TrackedEarly "tracked-early" "a read in a group is tracked before earlier changes of its key are delivered"

    // Transactions.
    WatchBlind "watch-blind" "a transaction runs although a watched key has changed"
    WriteDropped "write-dropped" "some transactions get a reply, but their writes are dropped"

    // Time.
    EarlyExpiry "early-expiry" "reads use a cluster time in the future"
    LocalExpiry "local-expiry" "a node that is busy leaves expired keys for later, and others do not"
    TimeLost "time-lost" "cluster time skips half of each gap between two timestamps"
    TimeBackwards "time-backwards" "reads use their node's clock, so that an expired key can reappear"

    // Blocked clients and Pub/Sub.
    ServedTwice "served-twice" "an element that was delivered returns to its list"
    LostDeliveryKept "lost-delivery-kept" "an element that could not be delivered does not return to its list"
    MessageTwice "message-twice" "a message reaches its subscribers twice"
    MessagesReversed "messages-reversed" "messages of one entry arrive in the wrong order"

    // Divergence.
    GivenUpElsewhere "given-up-elsewhere" "a transaction that its own node has given up runs on the others"

    // Services.
    OnePeerRemoves "one-peer-removes" "a node gives up its data because one peer does not list it"
    OldVoterServes "old-voter-serves" "a sole voter on an old disk image keeps serving after it has met its peers"
    SourceErrorIsEmpty "source-error-is-empty" "a cluster forms empty when its restore source cannot be read"
    LatestRelativeWins "latest-relative-wins" "a restore selects the cluster with the latest timestamp, even a drill"
    RollbackForgotten "rollback-forgotten" "a cluster that was rolled back continues its archive after a gap"
    EntryNotArchived "entry-not-archived" "the last entry of an archived segment repeats the one before it"
    RangeWithoutSnapshot "range-without-snapshot" "the log before the oldest snapshot counts as restorable"

    // Take-overs.
    LiveQuorumIgnored "live-quorum-ignored" "a take-over is planned although the old quorum is reachable"
    OwnCopyChosen "own-copy-chosen" "a take-over starts from the copy of the node that planned it"
    ArchiveOverlooked "archive-overlooked" "a take-over ignores an archive that is ahead of the survivors"
    EverySurvivorFounds "every-survivor-founds" "each survivor starts the successor from its own copy"
    ReturnOverlooked "return-overlooked" "a take-over is committed although the old quorum has returned"
    AbortForgotten "abort-forgotten" "a survivor that has aborted a take-over is frozen for it again"
    FenceUnsaved "fence-unsaved" "a fenced node forgets its fence at a restart"
    FenceNotPassedOn "fence-not-passed-on" "a node ignores the fence of its peers"
    ServesBeforeMeeting "serves-before-meeting" "a starting node serves before it has looked for a successor"
    LineageFences "lineage-fences" "an ordinary restore fences the cluster that it came from"

    // Availability.
    GrowthUnchecked "growth-unchecked" "a command allocates memory without checking the cluster's memory ceiling"
    FreeSpaceIgnored "free-space-ignored" "snapshots and log purges ignore the free space of the volume"
    AddressForgotten "address-forgotten" "every connection to a peer waits for a name lookup"
    StalledLeaderStays "stalled-leader-stays" "a leader that cannot commit keeps its leadership"
    NoElectionBackoff "no-election-backoff" "election timeouts do not grow after failed elections"
    ReadyWithoutQuorum "ready-without-quorum" "a follower reports ready as long as it receives heartbeats"
    CorruptAsTorn "corrupt-as-torn" "recovery takes a corrupt, acknowledged record for a torn write"
}

impl Mutation {
    /// Returns whether this mutation is enabled.
    #[cfg(not(all(feature = "mutations", debug_assertions)))]
    #[inline(always)]
    pub const fn is_on(self) -> bool {
        false
    }

    /// Returns whether this mutation is enabled.
    ///
    /// # Panics
    /// If [`VARIABLE`] names no mutation. Otherwise a typo would look like a bug that the tests missed.
    #[cfg(all(feature = "mutations", debug_assertions))]
    pub fn is_on(self) -> bool {
        static CHOSEN: std::sync::LazyLock<Option<Mutation>> = std::sync::LazyLock::new(|| {
            let name = std::env::var(VARIABLE).ok()?;
            let named = Mutation::ALL.iter().copied().find(|mutation| mutation.name() == name);
            Some(named.unwrap_or_else(|| panic!("{VARIABLE}={name} names no mutation")))
        });
        *CHOSEN == Some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_mutation_is_enabled_by_default() {
        assert!(
            std::env::var_os(VARIABLE).is_some() || Mutation::ALL.iter().all(|mutation| !mutation.is_on())
        );
    }

    #[test]
    fn names_are_unique() {
        let mut names: Vec<_> = Mutation::ALL.iter().map(|mutation| mutation.name()).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), Mutation::ALL.len());
    }
}
