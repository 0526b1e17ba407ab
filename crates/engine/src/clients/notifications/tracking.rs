//! The invalidation table of client-side caching (`CLIENT TRACKING`): tracked keys and broadcast prefixes.
//!
//! `session::tracking` decides which reads count, and the keyspace's journal reports changes at apply. Invariants:
//! - On the read path, a key is remembered before it is read, under a lock that apply respects, so no change is missed.
//!   An earlier change may cause a spurious invalidation.
//! - A read in a group is remembered in log order with the changes. So an earlier change does not end its tracking, and
//!   that change's invalidation may precede the value.
//! - A key is invalidated once per read. At most `tracking-table-max-keys` keys are remembered, in a part of the
//!   clients' share of memory; a key that is evicted from the table is invalidated.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_commands::{Args, Command, Flag};
use quorate_keyspace::Changes;
use quorate_resp::{Protocol, Reply};

use super::outbox::Outgoing;
use crate::clients::memory::Charge;
use crate::clients::push_queue::OutputLimits;
use crate::clients::registry::{ClientRegistry, ConnectedClient};

/// The invalidation channel for RESP2 clients.
const CHANNEL: &[u8] = b"__redis__:invalidate";

/// The memory of a remembered key without its name, and of each of its readers.
const KEY_BYTES: usize = 192;
const READER_BYTES: usize = 16;

/// The most memory for the keys that one script reads, until its entry is applied.
const SCRIPT_READS_BYTES_MAX: usize = 16 << 20;

/// This node's tracking clients.
#[derive(Debug, Default)]
pub(crate) struct Tracking {
    len: AtomicUsize,
    table: Mutex<Table>,
    clients: Arc<ClientRegistry>,
}

#[derive(Debug, Default)]
struct Table {
    trackers: HashMap<u64, Tracker>,
    /// The clients that have read each key.
    keys: HashMap<Bytes, BTreeSet<u64>>,
    /// The total number of (key, client) pairs.
    items: usize,
    /// The memory of `keys`.
    bytes: Charge,
    prefixes: BTreeMap<Bytes, BTreeSet<u64>>,
}

/// A client's tracking options.
#[derive(Debug)]
pub(crate) struct Tracker {
    pub(crate) client: Arc<ConnectedClient>,
    /// The client that receives the invalidations; 0 for itself.
    pub(crate) redirect: u64,
    /// Invalidate all keys with the client's prefixes, instead of the keys that it has read.
    pub(crate) bcast: bool,
    /// Do not invalidate keys that the client changes itself.
    pub(crate) noloop: bool,
}

/// The keys that one request of a tracking client has read.
#[derive(Debug)]
pub(crate) struct TrackedRead {
    client: u64,
    /// `None` if they did not fit into memory.
    keys: Option<Vec<Bytes>>,
    bytes: usize,
    keys_max: usize,
    limits: OutputLimits,
}

/// A client with `NOLOOP`, whose request causes the following changes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Author {
    pub(crate) client: u64,
    /// The request may read a key after it has changed it, so its changes must not end the tracking.
    pub(crate) reads_afterwards: bool,
}

impl TrackedRead {
    pub(crate) fn new(client: u64, keys: Vec<Bytes>, keys_max: usize, limits: OutputLimits) -> TrackedRead {
        TrackedRead { client, bytes: bytes_of(&keys), keys: Some(keys), keys_max, limits }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds the keys of a script's command. Once they exceed `bytes_max`, the client gets an invalidation of all keys.
    pub(crate) fn extend(&mut self, more: Vec<Bytes>, bytes_max: usize) {
        let Some(keys) = &mut self.keys else { return };
        self.bytes += bytes_of(&more);
        keys.extend(more);
        if self.bytes > bytes_max.min(SCRIPT_READS_BYTES_MAX) {
            (self.keys, self.bytes) = (None, 0);
        }
    }
}

fn bytes_of(keys: &[Bytes]) -> usize {
    keys.iter().map(|key| KEY_BYTES + key.len()).sum()
}

/// Tracking statistics for `INFO`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct TrackingStats {
    pub(crate) clients: usize,
    pub(crate) keys: usize,
    pub(crate) items: usize,
    pub(crate) prefixes: usize,
}

impl Tracking {
    pub(crate) fn new(clients: Arc<ClientRegistry>) -> Tracking {
        let table = Mutex::new(Table { bytes: clients.memory.charge_common(0), ..Table::default() });
        Tracking { len: AtomicUsize::new(0), table, clients }
    }

    /// Returns whether any client tracks. Called at apply, with the state locked.
    pub(crate) fn is_on(&self) -> bool {
        self.len.load(Ordering::Acquire) > 0
    }

    /// Enables tracking for a client, or changes its options. The prefixes are added to its existing ones.
    pub(crate) fn enable(&self, tracker: Tracker, prefixes: impl IntoIterator<Item = Bytes>) {
        let mut table = self.table.lock();
        let id = tracker.client.id;
        for prefix in prefixes {
            table.prefixes.entry(prefix).or_default().insert(id);
        }
        if table.trackers.insert(id, tracker).is_none() {
            self.len.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Disables tracking for a client. Its keys stay in the table until they change.
    pub(crate) fn disable(&self, id: u64) {
        let mut table = self.table.lock();
        if table.trackers.remove(&id).is_none() {
            return;
        }
        table.prefixes.retain(|_, clients| {
            clients.remove(&id);
            !clients.is_empty()
        });
        if self.len.fetch_sub(1, Ordering::AcqRel) == 1 {
            table.forget_keys();
        }
    }

    /// Records that a client reads these keys.
    pub(crate) fn remember(&self, id: u64, keys: &[Bytes], keys_max: usize, limits: &OutputLimits) {
        let mut table = self.table.lock();
        if !table.trackers.contains_key(&id) {
            return;
        }
        let mut bytes = table.bytes.get();
        for key in keys {
            let readers = table.keys.entry(key.clone()).or_default();
            if readers.is_empty() {
                bytes += KEY_BYTES + key.len();
            }
            if readers.insert(id) {
                bytes += READER_BYTES;
                table.items += 1;
            }
        }
        table.bytes.set(bytes);
        table.shrink(keys_max, keys, &self.clients, limits);
    }

    /// Remembers the keys of a read, or invalidates the client's whole cache if they are unknown.
    pub(crate) fn record(&self, read: &TrackedRead) {
        let TrackedRead { client, keys, keys_max, limits, .. } = read;
        if let Some(keys) = keys {
            self.remember(*client, keys, *keys_max, limits);
        } else if let Some(tracker) = self.table.lock().trackers.get(client) {
            tracker.notify(None, &self.clients, limits);
        }
    }

    /// Shrinks the table to a new limit.
    pub(crate) fn limit(&self, keys_max: usize, limits: &OutputLimits) {
        if self.is_on() {
            self.table.lock().shrink(keys_max, &[], &self.clients, limits);
        }
    }

    /// Invalidates changed keys. `author` is the local `NOLOOP` client that changed them, if any.
    pub(crate) fn changed(&self, changes: &Changes, author: Option<Author>, limits: &OutputLimits) {
        let mut table = self.table.lock();
        if changes.all {
            return table.invalidate_all(&self.clients, limits);
        }
        for key in &changes.keys {
            table.invalidate(key, author, &self.clients, limits);
        }
        table.broadcast(&changes.keys, author, &self.clients, limits);
    }

    pub(crate) fn stats(&self) -> TrackingStats {
        let table = self.table.lock();
        TrackingStats {
            clients: table.trackers.len(),
            keys: table.keys.len(),
            items: table.items,
            prefixes: table.prefixes.len(),
        }
    }
}

impl Table {
    fn forget_keys(&mut self) {
        self.keys = HashMap::new();
        self.items = 0;
        self.bytes.set(0);
    }

    /// Evicts keys beyond `keys_max` (0: unlimited) or beyond the table's memory, except for the `new` ones.
    fn shrink(&mut self, keys_max: usize, new: &[Bytes], clients: &ClientRegistry, limits: &OutputLimits) {
        let surplus = if keys_max == 0 { 0 } else { self.keys.len().saturating_sub(keys_max) };
        // Evict a sixteenth more than needed, so that the search is rare.
        let (bytes, bytes_max) = (self.bytes.get(), clients.memory.common_bytes_max());
        let surplus = if bytes > bytes_max {
            let average = bytes / self.keys.len().max(1);
            surplus.max((bytes - bytes_max + bytes_max / 16).div_ceil(average))
        } else {
            surplus
        };
        if surplus == 0 {
            return;
        }
        let new: HashSet<&Bytes> = new.iter().collect();
        let old = self.keys.keys().filter(|key| !new.contains(key));
        for key in old.take(surplus).cloned().collect::<Vec<_>>() {
            self.invalidate(&key, None, clients, limits);
        }
    }

    fn invalidate(
        &mut self,
        key: &[u8],
        author: Option<Author>,
        clients: &ClientRegistry,
        limits: &OutputLimits,
    ) {
        let Some((key, mut readers)) = self.keys.remove_entry(key) else { return };
        let count = readers.len();
        readers.retain(|id| {
            let Some(tracker) = self.trackers.get(id).filter(|tracker| !tracker.bcast) else { return false };
            let own = author.filter(|author| tracker.noloop && author.client == *id);
            if own.is_none() {
                tracker.notify(Some(&[&key]), clients, limits);
            }
            own.is_some_and(|author| author.reads_afterwards)
        });
        let removed = count - readers.len();
        let key_bytes = if readers.is_empty() { KEY_BYTES + key.len() } else { 0 };
        self.items -= removed;
        self.bytes.set(self.bytes.get() - key_bytes - removed * READER_BYTES);
        if !readers.is_empty() {
            self.keys.insert(key, readers);
        }
    }

    fn broadcast(
        &self,
        keys: &[Box<[u8]>],
        author: Option<Author>,
        clients: &ClientRegistry,
        limits: &OutputLimits,
    ) {
        for (prefix, readers) in &self.prefixes {
            let found: BTreeSet<&[u8]> =
                keys.iter().map(|key| &**key).filter(|key| key.starts_with(prefix)).collect();
            if found.is_empty() {
                continue;
            }
            let found: Vec<&[u8]> = found.into_iter().collect();
            for id in readers {
                let Some(tracker) = self.trackers.get(id) else { continue };
                if !(tracker.noloop && author.is_some_and(|author| author.client == *id)) {
                    tracker.notify(Some(&found), clients, limits);
                }
            }
        }
    }

    fn invalidate_all(&mut self, clients: &ClientRegistry, limits: &OutputLimits) {
        self.forget_keys();
        self.trackers.values().for_each(|tracker| tracker.notify(None, clients, limits));
    }
}

impl Tracker {
    /// Sends an invalidation of these keys, or of all keys, following the redirect.
    fn notify(&self, keys: Option<&[&[u8]]>, clients: &ClientRegistry, limits: &OutputLimits) {
        if self.redirect == 0 {
            invalidate(&self.client, keys, false, limits);
        } else if let Some(number) = clients.remote_node_of(self.redirect) {
            let keys = keys.map(|keys| keys.iter().copied().map(Box::from).collect());
            let keeper = Arc::clone(&self.client);
            clients.relay.send(number, Outgoing::Invalidation { tracker: keeper, to: self.redirect, keys });
        } else if !notify_redirect_target(clients, self.redirect, keys, limits) {
            redirect_broke(&self.client, self.redirect, limits);
        }
    }
}

/// Sends a redirected invalidation to a local client. Returns false if the client is gone.
pub(crate) fn notify_redirect_target(
    clients: &ClientRegistry,
    id: u64,
    keys: Option<&[&[u8]]>,
    limits: &OutputLimits,
) -> bool {
    // A closing client is still registered for a moment, but takes no pushes.
    let Some(other) = clients.get(id).filter(|other| !other.is_push_queue_closed()) else { return false };
    invalidate(&other, keys, true, limits);
    true
}

/// Notifies a tracking client that its redirect target is gone.
pub(crate) fn redirect_broke(tracker: &ConnectedClient, redirect: u64, limits: &OutputLimits) {
    tracker.set_broken_redirect();
    if tracker.protocol() == Protocol::Resp3 {
        let mut push = Reply::new(Protocol::Resp3);
        push.push(2);
        push.bulk(b"tracking-redir-broken");
        push.integer(i64::try_from(redirect).unwrap_or(i64::MAX));
        let _ = tracker.send(push.take(), limits);
    }
}

/// Pushes an invalidation of these keys, or of all keys.
fn invalidate(target: &ConnectedClient, keys: Option<&[&[u8]]>, is_redirected: bool, limits: &OutputLimits) {
    let protocol = target.protocol();
    let mut message = Reply::new(protocol);
    if protocol == Protocol::Resp3 {
        message.push(2);
        message.bulk(b"invalidate");
    } else if is_redirected && target.is_subscribed() {
        message.array(3);
        message.bulk(b"message");
        message.bulk(CHANNEL);
    } else {
        // A RESP2 client can receive invalidations only as a subscribed redirect target.
        return;
    }
    match keys {
        Some(keys) => {
            message.array(keys.len());
            keys.iter().for_each(|key| message.bulk(key));
        }
        None => message.null(),
    }
    // A client that is disconnected stops tracking.
    let _ = target.send(message.take(), limits);
}

/// Returns the keys of a request that its client may cache.
pub(crate) fn read_keys(command: &Command, args: Args<'_>) -> Vec<Bytes> {
    // A script's reads are unknown before it runs, whatever keys it declares. Its commands are tracked one by one.
    if !command.flags.has(Flag::Readonly) || command.runs_script || command.flags.has(Flag::Pubsub) {
        return Vec::new();
    }
    let positions = quorate_commands::keys(command, args).unwrap_or_default();
    positions.into_iter().map(|key| Bytes::copy_from_slice(&args[key.index])).collect()
}
