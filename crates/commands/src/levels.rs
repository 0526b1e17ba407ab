//! The table of feature levels: every feature that older binaries cannot apply, and the level that enables it.
//!
//! Each row is a constant of [`State`], and its description is a row of the list in `docs/formats.md`, to which its links
//! are relative. `quorate-engine` raises the cluster's level.
//!
//! Invariant: a released level never changes. A new feature belongs to a level that no release has.

use crate::State;

/// A row of the table of feature levels.
#[derive(Debug, Clone, Copy)]
pub struct Feature {
    /// The level from which the cluster uses it.
    pub level: u32,
    /// What it is, in Markdown.
    pub doc: &'static str,
}

macro_rules! levels {
    ($($level:literal { $($(#[doc = $doc:literal])+ $name:ident;)+ })+) => {
        $(
            impl State {
                $($(#[doc = $doc])+ pub const $name: u32 = $level;)+
            }
        )+

        /// All features, by ascending level.
        pub const FEATURES: &[Feature] =
            &[$($(Feature { level: $level, doc: concat!($($doc),+).trim_ascii_start() },)+)+];
    };
}

/// The highest feature level that this binary supports.
pub const FEATURE_LEVEL_MAX: u32 = FEATURES[FEATURES.len() - 1].level;

levels! {
    2 {
        /// [Pending deliveries](decisions/0024-pending-deliveries.md): an element that a blocking command has popped
        /// is put back unless its client receives it.
        PENDING_DELIVERIES;
        /// Larger [script limits](decisions/0011-scripts.md).
        LONGER_SCRIPTS;
        /// [`SCAN` cursors](decisions/0004-determinism-of-maps.md) that fit in 32 bits.
        SHORT_CURSORS;
    }
    3 {
        /// Commands and options from Redis 7.4, Valkey 9 and later.
        NEWER_COMMANDS;
        /// `RESTORE` of payloads from servers newer than Redis 7.2.
        NEWER_PAYLOADS;
        /// [Expiry by log timestamps](decisions/0027-expiry-by-log-timestamps.md): a key exists until a timestamp at
        /// or after its expiry is applied. Below this level, a read uses the time that comes with its read index.
        EXPIRY_BY_LOG;
        /// [Lease reads](decisions/0028-reads-by-lease.md): every member honours lease promises.
        LEASES;
        /// [Scripts](decisions/0011-scripts.md) cannot write after `COMMAND`, `HELP` or `LOLWUT`, whose replies differ
        /// between versions.
        SAME_IN_ALL_VERSIONS;
    }
    4 {
        /// The [memory ceiling](decisions/0030-memory-ceiling.md): nodes report their memory limits, and commands are
        /// checked against it.
        MEMORY_CEILING;
    }
    5 {
        /// [Script runtime V2](decisions/0011-scripts.md#runtimes), and `INFO` and `LASTSAVE` in scripts.
        SCRIPT_RUNTIME_V2;
        /// [Rollback of aborted scripts](decisions/0036-script-rollback.md), charges for the work that their commands
        /// do, and the setting `script-max-steps`.
        SCRIPT_ROLLBACK;
        /// Reworded errors that scripts can see, of `SORT`, `ZUNION` and related commands.
        REWORDED_ERRORS;
        /// [ACL checks in scripts](decisions/0040-hash-passwords-before-the-log.md) that cover the keys of repeated
        /// options, as in `GEORADIUS`, `SORT` and `XREADGROUP`.
        PARSED_KEYS;
        /// Redis 7.4: the reported version, `CLIENT KILL MAXAGE`, its new settings, and `WAIT`, `WAITAOF` and `BLOCK` in
        /// scripts.
        REDIS_7_4;
        /// The setting `databases`.
        MORE_DATABASES;
        /// The setting `blocking-pop-delivery`.
        DELIVERY_CHOICE;
        /// The setting `declared-settings`, which records the settings that a file has declared.
        DECLARED_SETTINGS;
        /// Every member reports the fingerprints of its [declared files](security.md#declared-files).
        DECLARED_REPORTS;
        /// The setting [`undo-until`](decisions/0043-undo.md).
        UNDO_GUARD;
        /// The setting [`acknowledge`](consistency.md#durability-levels), and loss reports.
        MEMORY_COMMITS;
    }
    6 {
        /// Eviction at the [memory ceiling](decisions/0030-memory-ceiling.md), which follows memory pressure and the
        /// voters that are up. Expired keys are removed before a write is rejected, and a tick has eight rounds of
        /// expiry and eviction. A change to a string counts only its growth, also in a script's journal. The
        /// snapshot's keyspace has version 4.
        MEMORY_BUDGET;
        /// Batches with a deadline, which [bounds late writes](consistency.md#no-late-writes).
        WRITE_DEADLINES;
        /// A [loss report](disaster-recovery.md#after-a-crash-of-all-voters) keeps its earliest time until it
        /// is cleared.
        EARLIEST_LOSS;
        /// [ACL rules](migration.md#rules-for-commands-that-quorate-lacks) that name commands and categories which
        /// Quorate lacks, or deny a subcommand of `CLUSTER` or `MODULE`.
        ABSENT_ACL_NAMES;
        /// [Script runtime V3](decisions/0011-scripts.md#runtimes): sorted `pairs`, a reserve of steps, and correctly
        /// rounded powers. `XPENDING` costs fewer steps.
        SCRIPT_RUNTIME_V3;
        /// `CLUSTER KEYSLOT` in scripts.
        KEYSLOT_IN_SCRIPTS;
    }
    7 {
        /// [Script runtime V4](decisions/0011-scripts.md#runtimes): `pairs` and `next` visit the items that
        /// the loop appends to a list.
        SCRIPT_RUNTIME_V4;
        /// A script's [journal](decisions/0036-script-rollback.md) is charged once for each part of a value that it
        /// copies.
        JOURNAL_BY_PART;
        /// `volatile-ttl` [samples keys](decisions/0010-eviction-at-apply.md), as the other policies do.
        SAMPLED_TTL;
        /// An eviction run starts with twice `maxmemory-samples`.
        WARM_POOL;
        /// When an LRU or LFU policy is set, nodes report their earlier reads before old excess is evicted.
        EARLIER_READS;
        /// `RENAME` and `MOVE` keep a key's LFU counter.
        MOVED_COUNTER;
        /// Scripts of `EVAL` have a cache of their own, and do not evict those of `SCRIPT LOAD`.
        EVAL_CACHE;
        /// When a stream changes, a group without new entries runs only one blocked `XREADGROUP` again. Its other
        /// consumers just get a new seen time.
        READY_GROUPS;
        /// The memory ceiling's error, as a script gets it, advises a backup before deletions.
        BACKUP_ADVICE;
    }
    8 {
        /// `RESTORE` counts a whole stream against the memory ceiling, with its groups and producers.
        WHOLE_STREAM_GROWTH;
        /// `XREADGROUP` counts its copies of the consumer's and the group's names against the memory ceiling.
        COPIED_NAMES_GROWTH;
        /// A blocked `XREADGROUP … CLAIM` checks the size of its reply for repeated keys.
        REPEATED_CLAIMS_BUFFER;
        /// A request blocks only if its own keys fit in memory.
        BLOCKED_KEYS_GROWTH;
        /// The names and descriptions of functions count against the memory ceiling.
        FUNCTIONS_GROWTH;
        /// `ACL SETUSER` checks that its selectors and rules fit in memory before it builds them.
        SELECTORS_BUFFER;
        /// `XREADGROUP … CLAIM` does not deliver the entry with the highest possible ID as a new one again.
        HIGHEST_ID_ONCE;
        /// After `XSETID` has lowered a stream's last ID, `XADD … IDMP` deduplicates a message that was sent again after
        /// its expiry, and `DUMP` omits the deduplication records that `RESTORE` would reject.
        LOWERED_STREAM_IDS;
    }
    9 {
        /// Each script and transaction has [its own `TIME`](decisions/0025-cluster-time.md#time), in microseconds. The
        /// snapshot's settings have version 6.
        UNIQUE_TIME;
        /// A stream group's `lag` and `entries-read` account for trimmed entries, as in Redis 8.
        TRIMMED_LAG;
        /// Every member can be [fenced](two-sites.md) after a take-over. It changes nothing in the log.
        TAKE_OVER;
        /// No eviction policy removes the hash of the library's [locks](embedding.md#run-work-on-one-instance).
        KEPT_LOCKS;
    }
    10 {
        /// A snapshot stores the functions that each library has registered, so loading it runs no Lua. Its settings have
        /// version 7.
        STORED_FUNCTIONS;
        /// The library's [locks](decisions/0061-locks-outside-the-keyspace.md) are outside the keyspace. The entry that
        /// raises the level moves them there from their hash.
        LOCK_TABLE;
        /// A request is [judged at its position](decisions/0062-requests-are-judged-where-they-take-effect.md): a batch
        /// names the logins of its requests, and `CLIENT KILL USER` is logged.
        JUDGED_REQUESTS;
        /// The log and the settings hold only the hashes of `requirepass` and `masterauth`.
        HASHED_PASSWORDS;
    }
}
