//! The registry of a node's open connections, for `CLIENT LIST|INFO|KILL`, `maxclients` and `INFO`.
//!
//! An entry lives as long as its [`Registration`]. Client ids are unique in the cluster, because the node number is
//! stored above their lowest [`NODE_SHIFT`] bits. The connection's own task writes its entry, and any task may read it.
//! A kill is only a request: the task that owns the socket closes it.

use std::collections::BTreeMap;
use std::sync::atomic::{
    AtomicBool, AtomicI64, AtomicU8, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed, Ordering::SeqCst,
};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use quorate_commands::{User, Users};
use quorate_resp::Protocol;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

use super::blocked::{Blocked, BlockingState};
use super::buffer_limits::LimitDisconnections;
use super::identity::Identity;
use super::key_sampler::SampleRng;
use super::late_writes::presence::Presence;
use super::late_writes::stalls::Stalls;
use super::memory::{ClientMemory, ClientUsage};
use super::outcomes::{ClientOutcomes, OutcomeLog};
use super::partial_scripts::PartialScripts;
use super::push_queue::PushQueue;
use super::stats::StatsIndex;
use crate::clients::incidents::IncidentLog;
use crate::clients::notifications::outbox::Relay;
use crate::clients::replicas::Replica;

/// The position of the node number within a client id.
const NODE_SHIFT: u32 = 40;

/// All open connections, by id.
#[derive(Debug)]
pub struct ClientRegistry {
    last_id: AtomicU64,
    /// The node's number in its cluster, once it has one.
    number: AtomicU32,
    /// Pushes for clients of other nodes.
    pub(crate) relay: Relay,
    clients: Mutex<BTreeMap<u64, Arc<ConnectedClient>>>,
    open: AtomicUsize,
    is_closing: AtomicBool,
    pub(crate) limit_disconnections: LimitDisconnections,
    pub(crate) incidents: Arc<IncidentLog>,
    pub(crate) outcomes: OutcomeLog,
    /// The periods in which this node could not get writes into the log.
    pub stalls: Arc<Stalls>,
    pub(crate) memory: Arc<ClientMemory>,
}

/// Where a connection comes from.
#[derive(Debug, Clone, Default)]
pub struct ClientOrigin {
    /// The client's address, `host:port`; `path:0` of a Unix socket; empty inside the process.
    pub addr: String,
    /// The local address.
    pub laddr: String,
    /// The socket's file descriptor; -1 without one.
    pub fd: i32,
    /// Whether it comes through a Unix socket.
    pub unix: bool,
    /// Whether it comes from this machine.
    pub local: bool,
}

/// The state of one connection that is visible to other tasks.
#[derive(Debug)]
pub struct ConnectedClient {
    /// Its id.
    pub id: u64,
    /// Where it comes from.
    pub origin: ClientOrigin,
    created: Instant,
    /// Milliseconds from `created` to the last request.
    active_millis: AtomicU64,
    names: Mutex<Names>,
    /// `None` if it is exempt from ACLs.
    identity: Mutex<Option<Arc<Identity>>>,
    /// Its own `CLIENT KILL USER`, which spares it, is on its way through the log. Its session checks the login afterwards.
    pub(crate) ends_own_logins: AtomicBool,
    /// The default user has needed a password at some time since the client's anonymous login.
    pub(crate) has_needed_login: AtomicBool,
    /// Signals that its user's permissions changed, so that a blocked request is checked again.
    pub(crate) permissions_changed: Notify,
    /// The application calls its session directly, without a connection.
    is_direct_caller: AtomicBool,
    /// Its requests are being executed.
    executing: AtomicBool,
    /// It closes after the current requests, for example because its user was deleted.
    revoked: AtomicBool,
    /// The last command's statistics index plus one; 0 before the first command.
    pub(super) last_command: AtomicU32,
    pub(super) outcomes: ClientOutcomes,
    pub(crate) partial_scripts: PartialScripts,
    pub(super) sample_rng: SampleRng,
    kill: CancellationToken,
    pub(crate) db: AtomicU8,
    pub(crate) resp: AtomicU8,
    pub(crate) no_evict: AtomicBool,
    pub(crate) no_touch: AtomicBool,
    pub(crate) closing: AtomicBool,
    /// It was last told that this node is a replica, only because of an outage.
    pub(crate) has_outage_role: AtomicBool,
    pub(crate) blocking: BlockingState,
    /// The client has closed its sending side. A blocked client then counts as disconnected.
    pub input_ended: AtomicBool,
    /// Whether it still waits for its writes.
    pub presence: Presence,
    /// It is being disconnected for exceeding `client-output-buffer-limit`.
    pub(crate) over_output_limit: AtomicBool,
    /// It is being disconnected for exceeding `client-query-buffer-limit`.
    pub(crate) over_input_limit: AtomicBool,
    pub(crate) push_queue: PushQueue,
    pub(crate) memory: ClientUsage,
    /// The id of its tracking redirect plus one, or 0 if tracking is off.
    pub(crate) tracking: AtomicU64,
    pub(crate) tracks_by_prefix: AtomicBool,
    pub(crate) broken_redirect: AtomicBool,
    /// Whether keys that the running script reads are tracked for it.
    pub(crate) tracks_script_reads: AtomicBool,
    /// Its session waits because it has the most requests outstanding.
    pub(crate) is_backlogged: AtomicBool,
    pub(crate) monitoring: AtomicBool,
    /// Set if the client is a Redis replica.
    pub(crate) replica: OnceLock<Arc<Replica>>,
    /// Channels, patterns and shard channels that it is subscribed to.
    pub(crate) subscriptions: [AtomicUsize; 3],
    /// Commands that a transaction has queued; -1 without one.
    pub(crate) queued: AtomicI64,
    /// The number of keys that it watches.
    pub(crate) watched_keys: AtomicUsize,
    /// Bytes of its queued commands and watched keys.
    pub(crate) queued_bytes: AtomicUsize,
    /// Bytes of requests that wait in the input buffer.
    pub input_bytes: AtomicUsize,
    /// Free bytes in the input buffer.
    pub input_free_bytes: AtomicUsize,
    /// Bytes of replies and pushes that wait to be written.
    pub output_bytes: AtomicUsize,
    /// The number of chunks that hold those bytes.
    pub output_pieces: AtomicUsize,
    /// Capacity of its other request and reply buffers, in bytes.
    pub room_bytes: AtomicUsize,
    /// Bytes of the request that is being received or executed.
    pub request_bytes: AtomicI64,
}

/// Returns the cluster-wide form of a client id.
pub(crate) fn cluster_wide_id(id: u64, number: u32) -> u64 {
    id | u64::from(number) << NODE_SHIFT
}

fn node_of(id: u64) -> u32 {
    u32::try_from(id >> NODE_SHIFT).unwrap_or(0)
}

/// Redis' client classes, except for `master`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    Normal,
    /// A Redis replica.
    Replica,
    /// It has subscriptions.
    Pubsub,
}

/// The names that a client has set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Names {
    /// `CLIENT SETNAME`.
    pub name: String,
    /// `CLIENT SETINFO LIB-NAME`.
    pub lib_name: String,
    /// `CLIENT SETINFO LIB-VER`.
    pub lib_ver: String,
}

/// Keeps a connection in the registry.
#[derive(Debug)]
pub struct Registration {
    registry: Arc<ClientRegistry>,
    client: Arc<ConnectedClient>,
}

impl Default for ClientRegistry {
    fn default() -> ClientRegistry {
        let memory = Arc::<ClientMemory>::default();
        ClientRegistry {
            last_id: AtomicU64::new(0),
            number: AtomicU32::new(0),
            relay: Relay::new(Arc::clone(&memory)),
            clients: Mutex::default(),
            open: AtomicUsize::new(0),
            is_closing: AtomicBool::new(false),
            limit_disconnections: LimitDisconnections::default(),
            incidents: Arc::default(),
            outcomes: OutcomeLog::default(),
            stalls: Arc::default(),
            memory,
        }
    }
}

impl ClientRegistry {
    /// Takes no further write from any client, at the end of a graceful shutdown. Each connection closes after the replies
    /// to its submitted writes.
    pub(crate) fn close(&self) {
        self.is_closing.store(true, SeqCst);
    }

    #[inline]
    pub(crate) fn is_closing(&self) -> bool {
        self.is_closing.load(Relaxed)
    }

    /// Registers a connection.
    pub fn register(self: &Arc<Self>, origin: ClientOrigin) -> Registration {
        self.memory.attach(self);
        let id = self.last_id.fetch_add(1, Relaxed) + 1;
        let client = Arc::new(ConnectedClient {
            id,
            origin,
            created: Instant::now(),
            active_millis: AtomicU64::new(0),
            names: Mutex::default(),
            identity: Mutex::default(),
            has_needed_login: AtomicBool::new(false),
            ends_own_logins: AtomicBool::new(false),
            permissions_changed: Notify::new(),
            is_direct_caller: AtomicBool::new(false),
            executing: AtomicBool::new(false),
            revoked: AtomicBool::new(false),
            last_command: AtomicU32::new(0),
            outcomes: ClientOutcomes::default(),
            partial_scripts: PartialScripts::default(),
            sample_rng: SampleRng::new(id),
            kill: CancellationToken::new(),
            db: AtomicU8::new(0),
            resp: AtomicU8::new(2),
            no_evict: AtomicBool::new(false),
            no_touch: AtomicBool::new(false),
            closing: AtomicBool::new(false),
            has_outage_role: AtomicBool::new(false),
            blocking: BlockingState::default(),
            input_ended: AtomicBool::new(false),
            presence: Presence::new(Arc::clone(&self.stalls)),
            over_output_limit: AtomicBool::new(false),
            over_input_limit: AtomicBool::new(false),
            push_queue: PushQueue::new(&self.memory),
            memory: ClientUsage::new(Arc::clone(&self.memory)),
            tracking: AtomicU64::new(0),
            tracks_by_prefix: AtomicBool::new(false),
            broken_redirect: AtomicBool::new(false),
            tracks_script_reads: AtomicBool::new(false),
            is_backlogged: AtomicBool::new(false),
            monitoring: AtomicBool::new(false),
            replica: OnceLock::new(),
            subscriptions: Default::default(),
            queued: AtomicI64::new(-1),
            watched_keys: AtomicUsize::new(0),
            queued_bytes: AtomicUsize::new(0),
            input_bytes: AtomicUsize::new(0),
            input_free_bytes: AtomicUsize::new(0),
            output_bytes: AtomicUsize::new(0),
            output_pieces: AtomicUsize::new(0),
            room_bytes: AtomicUsize::new(0),
            request_bytes: AtomicI64::new(0),
        });
        self.clients.lock().insert(id, Arc::clone(&client));
        self.open.fetch_add(1, Relaxed);
        Registration { registry: Arc::clone(self), client }
    }

    /// The number of open connections.
    pub fn len(&self) -> usize {
        self.open.load(Relaxed)
    }

    /// True without connections.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the connection with this id.
    pub fn get(&self, id: u64) -> Option<Arc<ConnectedClient>> {
        let clients = self.clients.lock();
        // A client that connected before the node had a number is known to other nodes by its cluster-wide id.
        let early = (node_of(id) == self.number()).then_some(id & ((1 << NODE_SHIFT) - 1));
        clients.get(&id).or_else(|| clients.get(&early?)).cloned()
    }

    /// The node's number in its cluster; 0 before it has one.
    pub(crate) fn number(&self) -> u32 {
        self.number.load(Relaxed)
    }

    /// Sets the node number, which becomes part of new client ids.
    pub(crate) fn set_number(&self, number: u32) {
        self.number.store(number, Relaxed);
        self.last_id.fetch_or(cluster_wide_id(0, number), Relaxed);
    }

    /// Returns the number of the client's node, unless that is this node.
    pub(crate) fn remote_node_of(&self, id: u64) -> Option<u32> {
        Some(node_of(id)).filter(|number| *number != 0 && *number != self.number())
    }

    /// All connections in the order of their ids.
    pub fn all(&self) -> Vec<Arc<ConnectedClient>> {
        self.clients.lock().values().cloned().collect()
    }

    /// Counts the blocked clients and the subscribers.
    pub(crate) fn count_blocked_and_subscribed(&self) -> (u64, u64) {
        self.clients.lock().values().fold((0, 0), |(blocked, subscribed), client| {
            (blocked + u64::from(client.is_blocked()), subscribed + u64::from(client.is_subscribed()))
        })
    }
}

impl Registration {
    /// Returns the entry, which may outlive the registration.
    pub fn handle(&self) -> Arc<ConnectedClient> {
        Arc::clone(&self.client)
    }
}

impl std::ops::Deref for Registration {
    type Target = ConnectedClient;

    fn deref(&self) -> &ConnectedClient {
        &self.client
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.registry.outcomes.record_disconnection(&self.client);
        self.registry.limit_disconnections.count(&self.client, &self.registry.incidents);
        if self.registry.clients.lock().remove(&self.client.id).is_some() {
            self.registry.open.fetch_sub(1, Relaxed);
        }
        self.client.push_queue.close();
    }
}

impl ConnectedClient {
    /// Records that the client has closed its sending side.
    pub fn note_input_ended(&self) {
        self.input_ended.store(true, Relaxed);
        self.presence.note_left();
    }

    /// Returns whether further requests wait because too many are outstanding. For the connection's own task.
    pub fn is_backlogged(&self) -> bool {
        self.is_backlogged.load(Relaxed)
    }

    /// Signals the connection's task to close it.
    pub fn kill(&self) {
        self.kill.cancel();
    }

    /// Returns the connection's ACL user.
    pub fn user(&self) -> Arc<User> {
        self.identity()
            .map_or_else(|| Arc::clone(Users::default().default_user()), |own| Arc::clone(&own.user))
    }

    pub(super) fn identity(&self) -> Option<Arc<Identity>> {
        self.identity.lock().clone()
    }

    pub(crate) fn set_identity(&self, identity: Option<Arc<Identity>>) {
        *self.identity.lock() = identity;
    }

    /// Closes the connection after the running requests have their replies, or at once if it is idle or blocked.
    pub(crate) fn revoke(&self) {
        self.revoked.store(true, SeqCst);
        if !self.executing.load(SeqCst) || self.is_blocked() {
            self.kill();
        }
    }

    pub(crate) fn is_revoked(&self) -> bool {
        self.revoked.load(SeqCst)
    }

    pub(crate) fn set_direct_caller(&self, is_direct: bool) {
        self.is_direct_caller.store(is_direct, Relaxed);
    }

    pub(crate) fn is_direct_caller(&self) -> bool {
        self.is_direct_caller.load(Relaxed)
    }

    pub(super) fn is_executing(&self) -> bool {
        self.executing.load(SeqCst)
    }

    pub(crate) fn set_executing(&self, executing: bool) {
        self.executing.store(executing, SeqCst);
    }

    /// Marks the client as blocked. A client whose access was revoked is closed instead of waiting.
    pub(crate) fn begin_blocking(&self, how: Blocked) {
        self.blocking.begin(how);
        if self.is_revoked() {
            self.kill();
        }
    }

    pub(crate) fn end_blocking(&self) {
        self.blocking.end();
        // The client has requested this wait, so the requests behind it are not late.
        self.presence.renew();
    }

    /// Returns whether [`ConnectedClient::kill`] was called.
    pub fn is_killed(&self) -> bool {
        self.kill.is_cancelled()
    }

    /// Resolves when [`ConnectedClient::kill`] is called.
    pub fn killed(&self) -> WaitForCancellationFuture<'_> {
        self.kill.cancelled()
    }

    /// Returns the bytes of queued pushes and unwritten replies.
    pub fn unread_bytes(&self) -> usize {
        self.push_queue.bytes() + self.output_bytes.load(Relaxed)
    }

    /// Returns whether the client rejects pushes, because it is closed or has exceeded its output buffer limit.
    pub(crate) fn is_push_queue_closed(&self) -> bool {
        self.push_queue.is_closed()
    }

    pub(crate) fn protocol(&self) -> Protocol {
        if self.resp.load(Relaxed) == 3 { Protocol::Resp3 } else { Protocol::Resp2 }
    }

    /// Publishes the numbers of subscribed channels, patterns and shard channels.
    pub(crate) fn set_subscription_counts(&self, counts: [usize; 3]) {
        for (shown, count) in self.subscriptions.iter().zip(counts) {
            shown.store(count, Relaxed);
        }
    }

    /// Publishes the tracking mode: the redirect id (0 for none) and whether it is `BCAST`, or `None` if tracking is
    /// off.
    pub(crate) fn set_tracking_mode(&self, mode: Option<(u64, bool)>) {
        self.tracking.store(mode.map_or(0, |(redirect, _)| redirect.saturating_add(1)), Relaxed);
        self.tracks_by_prefix.store(mode.is_some_and(|(_, bcast)| bcast), Relaxed);
        self.broken_redirect.store(false, Relaxed);
        if mode.is_none() {
            self.memory.prefix_bytes.store(0, Relaxed);
        }
    }

    /// Records that the target of its tracking redirect has disconnected.
    pub(crate) fn set_broken_redirect(&self) {
        self.broken_redirect.store(true, Relaxed);
    }

    pub(crate) fn has_broken_redirect(&self) -> bool {
        self.broken_redirect.load(Relaxed)
    }

    pub(crate) fn set_monitoring(&self, on: bool) {
        self.monitoring.store(on, Relaxed);
    }

    pub(crate) fn class(&self) -> Class {
        match () {
            () if self.replica.get().is_some() => Class::Replica,
            () if self.is_subscribed() => Class::Pubsub,
            () => Class::Normal,
        }
    }

    /// Whether it has subscriptions of any kind.
    pub fn is_subscribed(&self) -> bool {
        self.subscriptions.iter().any(|count| count.load(Relaxed) > 0)
    }

    /// Returns whether it is exempt from the idle timeout: a subscriber, monitor or replica, as in Redis.
    pub fn may_idle(&self) -> bool {
        self.is_subscribed() || self.monitoring.load(Relaxed) || self.replica.get().is_some()
    }

    /// Returns whether a request is blocked or paused.
    pub fn is_blocked(&self) -> bool {
        self.blocking.is_blocked()
    }

    /// Returns whether it is blocked only on this node, so that closing the connection loses nothing.
    pub fn is_blocked_locally(&self) -> bool {
        self.blocking.is_blocked_locally()
    }

    /// Returns the names that the client has set.
    pub fn names(&self) -> Names {
        self.names.lock().clone()
    }

    /// The name that the client gave itself; empty without one.
    pub fn name(&self) -> String {
        self.names.lock().name.clone()
    }

    pub(crate) fn set_names(&self, change: impl FnOnce(&mut Names)) {
        change(&mut self.names.lock());
    }

    /// Records the time of its latest requests.
    pub(crate) fn touch(&self, now: Instant) {
        let millis = now.saturating_duration_since(self.created).as_millis();
        self.active_millis.store(u64::try_from(millis).unwrap_or(u64::MAX), Relaxed);
    }

    #[inline]
    pub(crate) fn set_last_command(&self, command: Option<StatsIndex>) {
        self.last_command.store(command.map_or(0, |command| command.get() + 1), Relaxed);
    }

    /// Seconds since the connection was made.
    pub fn age_seconds(&self) -> u64 {
        self.created.elapsed().as_secs()
    }

    /// Seconds since the last request.
    pub fn idle_seconds(&self) -> u64 {
        let millis = u64::try_from(self.created.elapsed().as_millis()).unwrap_or(u64::MAX);
        millis.saturating_sub(self.active_millis.load(Relaxed)) / 1000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_lives_as_long_as_its_registration() {
        let registry = Arc::new(ClientRegistry::default());
        let one = registry.register(ClientOrigin::default());
        let two = registry.register(ClientOrigin::default());
        assert_eq!((one.id, two.id, registry.len()), (1, 2, 2));
        drop(one);
        assert_eq!((registry.len(), registry.get(1).is_none()), (1, true));
        assert_eq!(registry.register(ClientOrigin::default()).id, 3, "an id is never used twice");
    }

    #[test]
    fn ids_say_which_node_a_client_is_connected_to() {
        let registry = Arc::new(ClientRegistry::default());
        let early = registry.register(ClientOrigin::default());
        registry.set_number(5);
        let late = registry.register(ClientOrigin::default());
        assert_eq!((early.id, late.id), (1, (5 << NODE_SHIFT) + 2));
        let found = |id| registry.get(id).map(|client| client.id);
        assert_eq!(found(late.id), Some(late.id));
        assert_eq!([1, cluster_wide_id(1, 5), cluster_wide_id(1, 6)].map(found), [Some(1), Some(1), None]);
        assert_eq!(
            [1, late.id, cluster_wide_id(1, 6)].map(|id| registry.remote_node_of(id)),
            [None, None, Some(6)]
        );
    }
}
