//! The replicated state that commands operate on, and its snapshots.
//!
//! Everything here is a function of the log, so [`State::digest`] agrees between nodes at the same index. The node
//! replicates origins and membership separately. The apply task owns the [`State`], and the snapshot thread a
//! [`StateSnapshot`].

mod databases;
mod fork;
mod format;
#[cfg(test)]
pub(crate) mod released;
pub(crate) mod scripts;
pub(crate) mod subscriptions;

use quorate_keyspace::{CowTree, DrainOrder, Keyspace, Millis, Seed, Snapshot};

pub use self::format::VERSION;
pub use self::format::{DecodeError, StateDecoder, StateEncoder};
pub use self::scripts::Scripts;
use self::subscriptions::Subscriptions;
use crate::blocking::deliveries::DeliveryItem;
use crate::blocking::waiters::QueuedWaiter;
use crate::blocking::{PendingDeliveries, Waiters};
use crate::locks::LockTable;
use crate::settings::{REQUIREPASS, SettingId, check_level, password_hash};
use crate::{Error, MemoryCeiling, PasswordHash, Settings, Users};

/// Keyspace, settings, scripts, users, subscriptions, blocked clients, pending deliveries, locks and clock.
#[derive(Debug)]
pub struct State {
    /// The databases.
    pub keyspace: Keyspace,
    /// Cluster settings.
    pub settings: Settings,
    /// Scripts and libraries of functions.
    pub scripts: Scripts,
    /// The ACL users.
    pub users: Users,
    /// The Pub/Sub subscription counts of all nodes.
    pub subscriptions: Subscriptions,
    /// The blocked clients.
    pub waiters: Waiters,
    /// The pending deliveries of blocking commands.
    pub deliveries: PendingDeliveries,
    /// The library's locks.
    pub(crate) locks: LockTable,
    /// The cluster time of the last batch.
    pub clock: Millis,
    /// The last time that a script or transaction has taken, or 0: see [`crate::time`].
    pub(crate) time_micros: i64,
    /// The cluster's feature level at the last batch. It gates behaviour that older nodes do not share.
    /// [`State::begin`] sets it, and snapshots omit it.
    pub feature_level: u32,
    /// The limits on allocation. The node sets them, and snapshots omit them.
    pub memory: MemoryCeiling,
}

impl State {
    /// The accounted size of an empty state, about that of an empty Redis. It is the same on every node, and counts
    /// towards `used_memory` and the memory limit.
    pub const BASE_BYTES: usize = 1 << 20;

    /// Creates an empty state. All features are enabled until the first batch sets the feature level.
    pub fn new(seed: Seed) -> State {
        State {
            keyspace: Keyspace::new(seed),
            settings: Settings::default(),
            scripts: Scripts::default(),
            users: Users::default(),
            subscriptions: Subscriptions::default(),
            waiters: Waiters::default(),
            deliveries: PendingDeliveries::default(),
            locks: LockTable::default(),
            clock: Millis::default(),
            time_micros: 0,
            feature_level: u32::MAX,
            memory: MemoryCeiling::default(),
        }
    }

    /// Changes cluster settings as `CONFIG SET` does, all of them or none; a password becomes the default user's.
    ///
    /// # Errors
    /// A setting does not exist, needs a higher feature level, or does not take its value.
    pub fn configure(&mut self, pairs: &[(&[u8], &[u8])]) -> Result<(), Error> {
        pairs.iter().try_for_each(|(name, _)| check_level(name, self.feature_level))?;
        let mut settings = self.settings.clone();
        settings.set(pairs)?;
        self.check_databases(settings.databases())?;
        if pairs.iter().any(|(name, _)| SettingId::find(name) == Some(REQUIREPASS)) {
            self.users.set_default_password(default_password(&settings, self.feature_level));
        }
        if self.feature_level >= State::HASHED_PASSWORDS {
            settings.hash_passwords();
        }
        self.settings = settings;
        Ok(())
    }

    /// Hashes the passwords and starts to count the changes of users, when the feature level reaches
    /// [`State::JUDGED_REQUESTS`].
    pub fn upgrade_users(&mut self) {
        self.settings.hash_passwords();
        self.users.set_version(self.users.version().max(1));
    }

    /// Deletes all users and passwords. `default` needs no password until `requirepass-file` is applied.
    pub fn forget_users(&mut self) {
        let version = self.users.version();
        self.users = Users::default();
        self.users.set_version(version);
        self.settings.set(&[(b"first-auth-placed", b"no")]).expect("the setting is a boolean");
        self.set_requirepass("");
    }

    /// Resets the settings. Keeps the password of `default`, which belongs to the users, and a raised number of
    /// databases, which the data may need.
    pub fn forget_settings(&mut self) {
        let password = self.settings.text(REQUIREPASS).to_owned();
        let databases = self.settings.databases().max(quorate_keyspace::DATABASES).to_string();
        self.settings = Settings::default();
        self.settings.set(&[(b"databases", databases.as_bytes())]).expect("the value was valid before");
        self.set_requirepass(&password);
    }

    fn set_requirepass(&mut self, password: &str) {
        let set = self.settings.set(&[(b"requirepass", password.as_bytes())]);
        assert!(set.is_ok(), "restoring the previous password cannot fail: {set:?}");
    }

    /// Returns the memory that counts towards the limit: data, pending deliveries, locks and [`State::BASE_BYTES`].
    pub fn used_bytes(&self) -> usize {
        State::BASE_BYTES + self.keyspace.memory_bytes() + self.deliveries.bytes() + self.locks.bytes()
    }

    /// Takes a copy-on-write snapshot in constant time. Drop it outside the apply task.
    pub fn capture(&self) -> StateSnapshot {
        StateSnapshot {
            keyspace: self.keyspace.capture(),
            settings: self.settings.clone(),
            scripts: self.scripts.clone(),
            users: self.users.clone(),
            subscriptions: self.subscriptions.clone(),
            waiters: self.waiters.capture(),
            deliveries: self.deliveries.capture(),
            locks: self.locks.clone(),
            clock: self.clock,
            time_micros: self.time_micros,
            feature_level: self.feature_level,
        }
    }

    /// Encodes a capture of a state that keeps changing, in the order that frees memory soonest.
    pub fn encode_live(&self) -> StateEncoder {
        StateEncoder::new(self.capture(), DrainOrder::Interleaved)
    }

    /// Decodes the blocks of a [`StateEncoder`].
    ///
    /// # Errors
    /// The blocks are corrupt, incomplete, or of an unsupported version.
    pub fn decode<B: AsRef<[u8]>>(blocks: impl IntoIterator<Item = B>) -> Result<State, DecodeError> {
        let mut decoder = StateDecoder::new();
        for block in blocks {
            decoder.push(block.as_ref())?;
        }
        decoder.finish()
    }

    /// Computes a checksum over the whole state. See [`StateSnapshot::digest`].
    pub fn digest(&self) -> u64 {
        self.capture().into_digest()
    }
}

/// Returns the password that `requirepass` gives the default user at a feature level.
fn default_password(settings: &Settings, level: u32) -> Option<PasswordHash> {
    match settings.text(REQUIREPASS).as_bytes() {
        text if level >= State::HASHED_PASSWORDS => password_hash(text),
        text => (!text.is_empty()).then(|| PasswordHash::of(text)),
    }
}

/// A state as it was at [`State::capture`].
#[derive(Debug, Clone)]
pub struct StateSnapshot {
    keyspace: Snapshot,
    settings: Settings,
    scripts: Scripts,
    users: Users,
    subscriptions: Subscriptions,
    waiters: CowTree<QueuedWaiter>,
    deliveries: CowTree<DeliveryItem>,
    locks: LockTable,
    clock: Millis,
    time_micros: i64,
    /// It selects the version of the format.
    feature_level: u32,
}

impl StateSnapshot {
    /// Encodes the snapshot as blocks of at most 64 KiB. The last block is marked.
    pub fn encode(self) -> StateEncoder {
        StateEncoder::new(self, DrainOrder::Sequential)
    }

    /// How many keys are stored, expired ones included.
    pub fn len(&self) -> usize {
        self.keyspace.len()
    }

    /// Whether no key is stored.
    pub fn is_empty(&self) -> bool {
        self.keyspace.is_empty()
    }

    /// Computes a checksum over the whole snapshot. It is equal on nodes that applied the same log, even if some
    /// started from a snapshot.
    pub fn digest(&self) -> u64 {
        self.clone().into_digest()
    }

    /// Computes [`StateSnapshot::digest`], and releases the keys as it goes: later writes to them then copy nothing.
    pub fn into_digest(self) -> u64 {
        // Any fixed seed will do: this is a checksum, not a hash table.
        let seed = Seed(*b"quorate settings");
        let rest = format::head_blocks(&self).into_iter().map(|block| seed.hash(&block));
        rest.fold(self.keyspace.into_digest(), u64::wrapping_add)
    }
}
