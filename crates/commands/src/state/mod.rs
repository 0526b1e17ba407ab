//! The replicated state that commands see.
//!
//! For: holding keyspace, settings, scripts, users, subscriptions, waiters, hand-overs and clock together, capturing them
//! for a snapshot, and telling two nodes' states apart. Leaves to others: origins and membership (the node's part of the
//! replicated state); framing and checksums of snapshot blocks (storage).
//! Invariants: everything here is a function of the log; [`State::digest`] of two nodes agrees at the same index.
//! Called by: the apply task; the snapshot thread owns a [`StateSnapshot`].

mod databases;
mod format;
#[cfg(test)]
pub(crate) mod released;
pub(crate) mod scripts;
pub(crate) mod subscriptions;

use quorate_keyspace::{CowTree, Keyspace, Millis, Seed, Snapshot};

pub use self::format::VERSION;
pub use self::format::{DecodeError, StateDecoder, StateEncoder};
pub use self::scripts::Scripts;
use self::subscriptions::Subscriptions;
use crate::blocking::deliveries::DeliveryItem;
use crate::blocking::waiters::QueuedWaiter;
use crate::blocking::{PendingDeliveries, Waiters};
use crate::settings::{SettingId, check_level};
use crate::{Error, MemoryCeiling, Settings, Users};

const REQUIREPASS: SettingId = SettingId::of("requirepass");

/// Keyspace, settings, scripts, users, subscriptions, waiters, hand-overs and clock.
#[derive(Debug)]
pub struct State {
    /// The databases.
    pub keyspace: Keyspace,
    /// Cluster settings.
    pub settings: Settings,
    /// Scripts and libraries of functions.
    pub scripts: Scripts,
    /// Who may do what.
    pub users: Users,
    /// Who listens to messages, over all nodes.
    pub subscriptions: Subscriptions,
    /// Requests that wait.
    pub waiters: Waiters,
    /// What those who may wait were given, and may not have got.
    pub hand_overs: PendingDeliveries,
    /// Agreed time of the last batch.
    pub clock: Millis,
    /// The cluster's feature level at the last batch. What a node of an older program would do otherwise waits for its
    /// level. It is the node's, and no part of a capture: [`State::begin`] says it.
    pub feature_level: u32,
    /// How much commands may allocate. Like the feature level it is the node's, and no part of a capture.
    pub memory: MemoryCeiling,
}

impl State {
    /// The feature level from which on hand-overs are noted.
    pub const HAND_OVERS: u32 = 2;
    /// The feature level from which on the cursors of `SCAN` and its kind fit into 32 bits.
    pub const SHORT_CURSORS: u32 = 2;
    /// The feature level from which on scripts may do more.
    pub const LONGER_SCRIPTS: u32 = 2;
    /// The feature level from which on commands, and options of them, run that Redis has since 7.4 and Valkey since 9.
    pub const NEWER_COMMANDS: u32 = 3;
    /// The feature level from which on payloads of `DUMP` are restored that have a newer version than that of Redis 7.2.
    pub const NEWER_PAYLOADS: u32 = 3;
    /// The feature level from which on a script cannot write what only this version of the program answers.
    pub const SAME_IN_ALL_VERSIONS: u32 = 3;
    /// The feature level from which an aborted script is rolled back, its commands are charged for the work that they do,
    /// and its budget is a setting.
    pub const SCRIPT_ROLLBACK: u32 = 5;

    /// What an empty state counts as, as an empty Redis counts its own tables and buffers: a share of `used_memory`
    /// and of the memory limit that is the same on every node, and about what it is in Redis.
    pub const BASE_BYTES: usize = 1 << 20;

    /// An empty state, which does all that this program knows until a batch begins.
    pub fn new(seed: Seed) -> State {
        State {
            keyspace: Keyspace::new(seed),
            settings: Settings::default(),
            scripts: Scripts::default(),
            users: Users::default(),
            subscriptions: Subscriptions::default(),
            waiters: Waiters::default(),
            hand_overs: PendingDeliveries::default(),
            clock: Millis::default(),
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
        self.settings = settings;
        if pairs.iter().any(|(name, _)| SettingId::find(name) == Some(REQUIREPASS)) {
            self.users.set_default_password(self.settings.text(REQUIREPASS).as_bytes());
        }
        Ok(())
    }

    /// Forgets users and passwords: everybody is `default` again, and needs none until `requirepass-file` is applied.
    pub fn forget_users(&mut self) {
        self.users = Users::default();
        self.settings.set(&[(b"first-auth-placed", b"no")]).expect("the setting is a boolean");
        self.set_requirepass("");
    }

    /// Forgets what was configured. The password of `default` is kept: it belongs to the users. So is a raised
    /// number of databases, which the data may need.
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

    /// What the memory limit is compared with: the data, as accounted, what is on its way to clients, and
    /// [`State::BASE_BYTES`].
    pub fn used_bytes(&self) -> usize {
        State::BASE_BYTES + self.keyspace.memory_bytes() + self.hand_overs.bytes()
    }

    /// The state as it is now, in constant time; it stays so while this one changes. Drop it off the apply task.
    pub fn capture(&self) -> StateSnapshot {
        StateSnapshot {
            keyspace: self.keyspace.capture(),
            settings: self.settings.clone(),
            scripts: self.scripts.clone(),
            users: self.users.clone(),
            subscriptions: self.subscriptions.clone(),
            waiters: self.waiters.capture(),
            deliveries: self.hand_overs.capture(),
            clock: self.clock,
        }
    }

    /// The state that the blocks of a [`StateEncoder`] hold.
    ///
    /// # Errors
    /// The blocks are damaged, incomplete, or of a version that we do not read.
    pub fn decode<B: AsRef<[u8]>>(blocks: impl IntoIterator<Item = B>) -> Result<State, DecodeError> {
        let mut decoder = StateDecoder::new();
        for block in blocks {
            decoder.push(block.as_ref())?;
        }
        decoder.finish()
    }

    /// A checksum of all of it; it walks everything. See [`StateSnapshot::digest`].
    pub fn digest(&self) -> u64 {
        self.capture().digest()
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
    clock: Millis,
}

impl StateSnapshot {
    /// The snapshot as blocks of at most 64 KiB, the last of which says that it is the last.
    pub fn encode(self) -> StateEncoder {
        StateEncoder::new(self)
    }

    /// How many keys are stored, expired ones included.
    pub fn len(&self) -> usize {
        self.keyspace.len()
    }

    /// Whether no key is stored.
    pub fn is_empty(&self) -> bool {
        self.keyspace.is_empty()
    }

    /// A checksum of keys, settings, scripts, users, subscriptions, waiters, hand-overs and clock: equal on nodes that applied the same log, whatever came by snapshot.
    pub fn digest(&self) -> u64 {
        // Any fixed seed will do: this is a checksum, not a hash table.
        let seed = Seed(*b"quorate settings");
        let rest = format::head_blocks(self).into_iter().map(|block| seed.hash(&block));
        rest.fold(self.keyspace.digest(), u64::wrapping_add)
    }
}
