//! The counts that `INFO` shows of the replicated state. They are plain values, so a copy can stand in for the state
//! while a long command holds its lock.

use quorate_commands::{State, SubscriptionKind};
use quorate_keyspace::{Db, DbIndex, Millis, Rng};

/// The keys from which `avg_ttl` is estimated. Redis samples too.
const EXPIRY_SAMPLES: usize = 32;

/// The size of the replicated state at one moment.
#[derive(Debug, Clone, Default)]
pub struct DataSummary {
    pub(crate) data_bytes: u64,
    /// The cluster's memory ceiling, once one is replicated.
    pub(crate) ceiling_bytes: Option<usize>,
    /// Blocked clients of all nodes.
    pub(crate) blocked_clients: usize,
    pub(crate) pending_deliveries: usize,
    /// Keys that clients are blocked on.
    pub(crate) awaited_keys: usize,
    /// Keys, keys that expire, hashes with a field that expires, and the mean expiry, by database.
    pub(crate) databases: Vec<(DbIndex, [usize; 3], Option<Millis>)>,
    pub(crate) clock: Millis,
    /// Channels, patterns and shard channels that any client in the cluster is subscribed to.
    pub(crate) subscriptions: [usize; 3],
    pub(crate) scripts: usize,
    pub(crate) scripts_bytes: u64,
    pub(crate) functions: usize,
    pub(crate) functions_bytes: u64,
    pub(crate) libraries: usize,
}

impl DataSummary {
    pub(crate) fn of(state: &State) -> DataSummary {
        let State { keyspace, scripts, .. } = state;
        let sizes = |index| {
            let db = keyspace.db(index);
            (index, [db.len(), db.expiring_len(), db.expiring_fields_len()], mean_expiry(db))
        };
        DataSummary {
            data_bytes: keyspace.memory_bytes() as u64,
            ceiling_bytes: state.memory.ceiling(),
            blocked_clients: state.waiters.len(),
            pending_deliveries: state.deliveries.len(),
            awaited_keys: keyspace.indexes().map(|db| keyspace.db(db).awaited_len()).sum(),
            databases: keyspace.indexes().map(sizes).filter(|(_, [keys, ..], _)| *keys > 0).collect(),
            clock: state.clock,
            subscriptions: SubscriptionKind::ALL.map(|kind| state.subscriptions.len(kind)),
            scripts: scripts.scripts_count(),
            scripts_bytes: scripts.scripts_bytes() as u64,
            functions: scripts.functions_count(),
            functions_bytes: scripts.functions_bytes() as u64,
            libraries: scripts.libraries_count(),
        }
    }
}

fn mean_expiry(db: &Db) -> Option<Millis> {
    let rng = &mut Rng::from_u64(0);
    let samples = (0..EXPIRY_SAMPLES).map(|_| Some(i128::from(db.sample_expiring(rng)?.1.expires()?.0)));
    Some(Millis((samples.sum::<Option<i128>>()? / EXPIRY_SAMPLES as i128) as i64))
}
