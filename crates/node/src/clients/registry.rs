//! The open connections of a node.
//!
//! For: `CLIENT LIST|INFO|KILL`, the limit on connections, and their figures in `INFO`.
//! Leaves to others: the sockets (`quorate-server`), what the commands say (`client`).
//!
//! Invariants: an entry lives as long as its [`Registration`]; ids are never used twice in a cluster, as the node's
//! number stands above their lowest [`NODE_SHIFT`] bits; a connection's own task writes its entry, everybody reads it.
//! Killing only asks: the task that owns the socket ends it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{
    AtomicBool, AtomicI64, AtomicU8, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed, Ordering::SeqCst,
};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use parking_lot::Mutex;
use quorate_commands::{Ticket, Unblock, User, Users};
use quorate_resp::Protocol;
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

use super::buffer_limits::LimitDisconnections;
use super::push_queue::{OUTPUT_BYTES_UNCOUNTED, PushQueue};
use super::stats::{Stats, StatsIndex};
use crate::clients::notifications::outbox::Relay;
use crate::clients::replicas::Replica;

/// Where a client's id says which node it is connected to.
const NODE_SHIFT: u32 = 40;

/// All open connections, by id.
#[derive(Debug, Default)]
pub struct ClientRegistry {
    last_id: AtomicU64,
    /// The node's number in its cluster, once it has one.
    number: AtomicU32,
    /// What clients of other nodes are to be told.
    pub(crate) relay: Relay,
    clients: Mutex<BTreeMap<u64, Arc<ConnectedClient>>>,
    open: AtomicUsize,
    pub(crate) limit_disconnections: LimitDisconnections,
}

/// Where a connection comes from.
#[derive(Debug, Clone, Default)]
pub struct ClientOrigin {
    /// The client's address, `host:port`; `path:0` of a Unix socket; empty inside the process.
    pub addr: String,
    /// This end's address.
    pub laddr: String,
    /// The socket's file descriptor; -1 without one.
    pub fd: i32,
    /// Whether it comes through a Unix socket.
    pub unix: bool,
    /// Whether it comes from this machine.
    pub local: bool,
}

/// One connection as others see it.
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
    user: Mutex<Arc<User>>,
    /// Somebody has changed what its user may do: what it waits for may not be allowed any more.
    pub(crate) permissions_changed: Notify,
    /// Its requests are being executed.
    executing: AtomicBool,
    /// Its user is gone, or may not listen to what it listens to: it ends with what is being executed.
    revoked: AtomicBool,
    /// The last command, as one more than its place in the counters; 0 before the first.
    last_command: AtomicU32,
    kill: CancellationToken,
    pub(crate) db: AtomicU8,
    pub(crate) resp: AtomicU8,
    pub(crate) no_evict: AtomicBool,
    pub(crate) no_touch: AtomicBool,
    pub(crate) closing: AtomicBool,
    pub(crate) blocked: AtomicBool,
    /// What it waits for comes from the log, which may have given it something that is on its way.
    pub(crate) is_blocked_in_log: AtomicBool,
    /// A request of it waits, all replies before that one are taken, and its own is not there yet: it can be told
    /// things meanwhile. Its own task's alone.
    pub(crate) is_between_replies: AtomicBool,
    /// The ticket that it waits under; 0 else.
    pub(crate) ticket: AtomicU64,
    /// The ticket under which it was given something, until its session has taken that over; 0 else.
    pub(crate) served_ticket: AtomicU64,
    /// The tickets of what it was given and is being written.
    pub(crate) unwritten: Mutex<Vec<Ticket>>,
    /// Whether there are any.
    pub(crate) has_unwritten: AtomicBool,
    /// It had to wait for the last of them.
    pub(crate) has_waited: AtomicBool,
    /// Ends a wait that only this node knows of.
    pub(crate) unblock: Mutex<Option<oneshot::Sender<Unblock>>>,
    /// The client has sent its last byte, which to one that waits means that it is gone.
    pub input_ended: AtomicBool,
    /// It has left more unread than it may, and is being disconnected for it.
    pub(crate) over_output_limit: AtomicBool,
    /// It is being disconnected for exceeding `client-query-buffer-limit`.
    pub(crate) over_input_limit: AtomicBool,
    /// What waits for it besides replies.
    pub(crate) push_queue: PushQueue,
    /// How it tracks keys: one more than the client that is told instead, or 0 if it does not track.
    pub(crate) tracking: AtomicU64,
    pub(crate) tracks_by_prefix: AtomicBool,
    pub(crate) broken_redirect: AtomicBool,
    /// What the script under way reads is remembered for it.
    pub(crate) tracks_script_reads: AtomicBool,
    pub(crate) monitoring: AtomicBool,
    /// The stock replica that it is, if it is one.
    pub(crate) replica: OnceLock<Arc<Replica>>,
    /// Channels, patterns and shard channels that it is subscribed to.
    pub(crate) subscriptions: [AtomicUsize; 3],
    /// Commands that a transaction has queued; -1 without one.
    pub(crate) queued: AtomicI64,
    /// The number of keys that it watches.
    pub(crate) watched_keys: AtomicUsize,
    /// Bytes of what it has queued and watches.
    pub(crate) queued_bytes: AtomicUsize,
    /// Bytes of requests that wait in the input buffer.
    pub input_bytes: AtomicUsize,
    /// Bytes of room in the input buffer.
    pub input_free_bytes: AtomicUsize,
    /// Bytes of replies and mail that wait to be written.
    pub output_bytes: AtomicUsize,
    /// The pieces that they are in.
    pub output_pieces: AtomicUsize,
    /// Bytes of room for requests and replies besides the input buffer.
    pub room_bytes: AtomicUsize,
    /// The request that arrives or is executed, in bytes.
    pub request_bytes: AtomicI64,
}

/// A client's id as all nodes know it.
pub(crate) fn cluster_wide_id(id: u64, number: u32) -> u64 {
    id | u64::from(number) << NODE_SHIFT
}

fn node_of(id: u64) -> u32 {
    u32::try_from(id >> NODE_SHIFT).unwrap_or(0)
}

/// Redis' classes of clients, as far as there are any here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    Normal,
    /// A stock Redis follows this node through it.
    Replica,
    /// It has subscriptions.
    Pubsub,
}

/// What a client says of itself.
#[derive(Debug, Clone, Default)]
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

impl ClientRegistry {
    /// Enters a connection.
    pub fn register(self: &Arc<Self>, origin: ClientOrigin) -> Registration {
        let id = self.last_id.fetch_add(1, Relaxed) + 1;
        let client = Arc::new(ConnectedClient {
            id,
            origin,
            created: Instant::now(),
            active_millis: AtomicU64::new(0),
            names: Mutex::default(),
            user: Mutex::new(Arc::clone(Users::default().default_user())),
            permissions_changed: Notify::new(),
            executing: AtomicBool::new(false),
            revoked: AtomicBool::new(false),
            last_command: AtomicU32::new(0),
            kill: CancellationToken::new(),
            db: AtomicU8::new(0),
            resp: AtomicU8::new(2),
            no_evict: AtomicBool::new(false),
            no_touch: AtomicBool::new(false),
            closing: AtomicBool::new(false),
            blocked: AtomicBool::new(false),
            is_blocked_in_log: AtomicBool::new(false),
            is_between_replies: AtomicBool::new(false),
            ticket: AtomicU64::new(0),
            served_ticket: AtomicU64::new(0),
            unwritten: Mutex::default(),
            has_unwritten: AtomicBool::new(false),
            has_waited: AtomicBool::new(false),
            unblock: Mutex::default(),
            input_ended: AtomicBool::new(false),
            over_output_limit: AtomicBool::new(false),
            over_input_limit: AtomicBool::new(false),
            push_queue: PushQueue::default(),
            tracking: AtomicU64::new(0),
            tracks_by_prefix: AtomicBool::new(false),
            broken_redirect: AtomicBool::new(false),
            tracks_script_reads: AtomicBool::new(false),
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

    /// The connection of that id.
    pub fn get(&self, id: u64) -> Option<Arc<ConnectedClient>> {
        let clients = self.clients.lock();
        // Who came before the node had a number is known to others with it.
        let early = (node_of(id) == self.number()).then_some(id & ((1 << NODE_SHIFT) - 1));
        clients.get(&id).or_else(|| clients.get(&early?)).cloned()
    }

    /// The node's number in its cluster; 0 before it has one.
    pub(crate) fn number(&self) -> u32 {
        self.number.load(Relaxed)
    }

    /// The node has a number, which the ids of new connections say.
    pub(crate) fn set_number(&self, number: u32) {
        self.number.store(number, Relaxed);
        self.last_id.fetch_or(cluster_wide_id(0, number), Relaxed);
    }

    /// The number of the node that a client of that id is connected to, if it is another one.
    pub(crate) fn remote_node_of(&self, id: u64) -> Option<u32> {
        Some(node_of(id)).filter(|number| *number != 0 && *number != self.number())
    }

    /// All connections in the order of their ids.
    pub fn all(&self) -> Vec<Arc<ConnectedClient>> {
        self.clients.lock().values().cloned().collect()
    }
}

impl Registration {
    /// The entry, which outlives its place in the registry.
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
        self.registry.limit_disconnections.count(&self.client);
        if self.registry.clients.lock().remove(&self.client.id).is_some() {
            self.registry.open.fetch_sub(1, Relaxed);
        }
        self.client.push_queue.close();
    }
}

impl ConnectedClient {
    /// Asks the connection's task to close it.
    pub fn kill(&self) {
        self.kill.cancel();
    }

    /// The user that it acts for.
    pub fn user(&self) -> Arc<User> {
        Arc::clone(&self.user.lock())
    }

    pub(crate) fn set_user(&self, user: Arc<User>) {
        *self.user.lock() = user;
    }

    /// Ends the connection as soon as what it is executing is answered; at once where it only waits.
    pub(crate) fn revoke(&self) {
        self.revoked.store(true, SeqCst);
        if !self.executing.load(SeqCst) || self.is_blocked() {
            self.kill();
        }
    }

    /// Whether it is to end.
    pub(crate) fn is_revoked(&self) -> bool {
        self.revoked.load(SeqCst)
    }

    /// Notes whether its requests are being executed.
    pub(crate) fn set_executing(&self, executing: bool) {
        self.executing.store(executing, SeqCst);
    }

    /// Notes that a request waits, or does not any longer.
    pub(crate) fn set_blocked(&self, blocked: bool) {
        self.blocked.store(blocked, SeqCst);
        if blocked && self.is_revoked() {
            self.kill();
        }
    }

    /// Whether somebody has asked for its end.
    pub fn is_killed(&self) -> bool {
        self.kill.is_cancelled()
    }

    /// Resolves when somebody asks for its end.
    pub fn killed(&self) -> WaitForCancellationFuture<'_> {
        self.kill.cancelled()
    }

    /// Bytes that wait for it: mail and unwritten replies.
    pub(crate) fn unread_bytes(&self) -> usize {
        self.push_queue.bytes() + self.output_bytes.load(Relaxed)
    }

    /// Whether it takes no mail any more: it is gone, or is being disconnected for what it leaves unread.
    pub(crate) fn is_push_queue_closed(&self) -> bool {
        self.push_queue.is_closed()
    }

    /// The version of the protocol that it has asked for.
    pub(crate) fn protocol(&self) -> Protocol {
        if self.resp.load(Relaxed) == 3 { Protocol::Resp3 } else { Protocol::Resp2 }
    }

    /// Shows how many channels, patterns and shard channels it is subscribed to.
    pub(crate) fn set_subscription_counts(&self, counts: [usize; 3]) {
        for (shown, count) in self.subscriptions.iter().zip(counts) {
            shown.store(count, Relaxed);
        }
    }

    /// Shows the client that is told of changed keys in its place, 0 for none, and whether it tracks by prefix; or
    /// that it does not track.
    pub(crate) fn set_tracking_mode(&self, mode: Option<(u64, bool)>) {
        self.tracking.store(mode.map_or(0, |(redirect, _)| redirect.saturating_add(1)), Relaxed);
        self.tracks_by_prefix.store(mode.is_some_and(|(_, bcast)| bcast), Relaxed);
        self.broken_redirect.store(false, Relaxed);
    }

    /// The client that is to be told in its place is gone.
    pub(crate) fn set_broken_redirect(&self) {
        self.broken_redirect.store(true, Relaxed);
    }

    pub(crate) fn has_broken_redirect(&self) -> bool {
        self.broken_redirect.load(Relaxed)
    }

    /// Shows whether it watches commands.
    pub(crate) fn set_monitoring(&self, on: bool) {
        self.monitoring.store(on, Relaxed);
    }

    /// Redis' class of the connection.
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

    /// Whether it may be silent for as long as it likes, as in Redis: what it has asked for comes when there is some.
    pub fn may_idle(&self) -> bool {
        self.is_subscribed() || self.monitoring.load(Relaxed) || self.replica.get().is_some()
    }

    /// Whether a request of it waits, or is held up by a pause.
    pub fn is_blocked(&self) -> bool {
        self.blocked.load(SeqCst)
    }

    /// Whether it waits for something that only this node knows of, so that nothing is lost if its connection ends.
    pub fn is_blocked_locally(&self) -> bool {
        self.is_blocked() && !self.is_blocked_in_log.load(Relaxed)
    }

    /// What the client says of itself.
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

    /// Notes a request.
    pub(crate) fn touch(&self, now: Instant, command: StatsIndex) {
        let millis = now.saturating_duration_since(self.created).as_millis();
        self.active_millis.store(u64::try_from(millis).unwrap_or(u64::MAX), Relaxed);
        self.last_command.store(command.get() + 1, Relaxed);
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

    /// Redis' letters for the connection's condition.
    fn flags(&self) -> String {
        let mut flags = String::new();
        for (set, letter) in [
            (self.replica.get().is_some(), 'S'),
            (self.monitoring.load(Relaxed), 'O'),
            (self.is_subscribed(), 'P'),
            (self.queued.load(Relaxed) >= 0, 'x'),
            (self.blocked.load(Relaxed), 'b'),
            (self.tracking.load(Relaxed) > 0, 't'),
            (self.has_broken_redirect(), 'R'),
            (self.tracks_by_prefix.load(Relaxed), 'B'),
            (self.closing.load(Relaxed), 'c'),
            (self.is_killed(), 'A'),
            (self.origin.unix, 'U'),
            (self.no_evict.load(Relaxed), 'e'),
            (self.no_touch.load(Relaxed), 'T'),
        ] {
            if set {
                flags.push(letter);
            }
        }
        if flags.is_empty() {
            flags.push('N');
        }
        flags
    }

    /// The connection's line of `CLIENT LIST`, without a line end, as Redis 7.4 writes it.
    pub fn line<'a>(&'a self, stats: &'a Stats) -> impl fmt::Display + 'a {
        Line { client: self, stats }
    }
}

struct Line<'a> {
    client: &'a ConnectedClient,
    stats: &'a Stats,
}

impl fmt::Display for Line<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let client = self.client;
        let names = client.names();
        let input = client.input_bytes.load(Relaxed);
        let free = client.input_free_bytes.load(Relaxed);
        let output = client.output_bytes.load(Relaxed);
        let request = client.request_bytes.load(Relaxed);
        let queued = client.queued.load(Relaxed);
        let queued_bytes = client.queued_bytes.load(Relaxed);
        let command = match client.last_command.load(Relaxed).checked_sub(1) {
            Some(place) => self.stats.command(StatsIndex::at(place)).full_name(),
            None => "NULL".to_owned(),
        };
        write!(f, "id={} addr={} laddr={}", client.id, client.origin.addr, client.origin.laddr)?;
        write!(f, " fd={} name={}", client.origin.fd, names.name)?;
        write!(f, " age={} idle={}", client.age_seconds(), client.idle_seconds())?;
        write!(f, " flags={} db={}", client.flags(), client.db.load(Relaxed))?;
        let [sub, psub, ssub] = client.subscriptions.each_ref().map(|count| count.load(Relaxed));
        write!(f, " sub={sub} psub={psub} ssub={ssub} multi={queued}")?;
        write!(f, " watch={} qbuf={input} qbuf-free={free}", client.watched_keys.load(Relaxed))?;
        write!(f, " argv-mem={request} multi-mem={queued_bytes} rbs={output} rbp={output}")?;
        // What Redis keeps in a client's own buffer, and the pieces in its list behind that.
        let static_bytes = output.min(OUTPUT_BYTES_UNCOUNTED);
        let list_bytes = output - static_bytes + client.push_queue.bytes();
        let pieces = if list_bytes == 0 {
            0
        } else {
            client.output_pieces.load(Relaxed).max(1) + client.push_queue.chunk_count()
        };
        write!(f, " obl={static_bytes} oll={pieces} omem={list_bytes}")?;
        let capacity = client.room_bytes.load(Relaxed);
        write!(
            f,
            " tot-mem={}",
            input + free + capacity + static_bytes + list_bytes + queued_bytes + size_of::<ConnectedClient>()
        )?;
        let redirect = i64::try_from(client.tracking.load(Relaxed)).map_or(i64::MAX, |redirect| redirect - 1);
        let resp = client.resp.load(Relaxed);
        let user = client.user();
        let user = String::from_utf8_lossy(user.name());
        write!(f, " events=r cmd={command} user={user} redir={redirect} resp={resp}")?;
        write!(f, " lib-name={} lib-ver={}", names.lib_name, names.lib_ver)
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

    #[test]
    fn the_line_has_the_fields_of_redis_in_order() {
        let registry = Arc::new(ClientRegistry::default());
        let origin = ClientOrigin {
            addr: "1.2.3.4:5".to_owned(),
            laddr: "6.7.8.9:10".to_owned(),
            fd: 8,
            ..ClientOrigin::default()
        };
        let client = registry.register(origin);
        client.set_names(|names| names.name = "me".to_owned());
        let line = client.line(&Stats::default()).to_string();
        assert!(
            line.starts_with("id=1 addr=1.2.3.4:5 laddr=6.7.8.9:10 fd=8 name=me age=0 idle=0 flags=N db=0 ")
        );
        let fields: Vec<_> = line.split(' ').filter_map(|field| field.split_once('=')).map(|f| f.0).collect();
        let expected = "id addr laddr fd name age idle flags db sub psub ssub multi watch qbuf qbuf-free argv-mem \
                        multi-mem rbs rbp obl oll omem tot-mem events cmd user redir resp lib-name lib-ver";
        assert_eq!(fields.join(" "), expected);
    }
}
