//! The server context: the clients, statistics and applied settings that all sessions and listeners of a node share.
//!
//! [`Tunables`] is this node's latest copy of the replicated settings and users. A change applies to every request that
//! the node accepts after applying it, and always to the next request of the session that made it.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use quorate_commands::settings::{SettingId, Value};
use quorate_commands::{Command, Settings, State, Users};

use super::host_hooks::HostHooks;
use super::key_access::KeyAccesses;
use super::key_sampler::KeySampler;
use super::latency::LatencyMonitor;
use super::long_commands::LongCommands;
use super::node_memory::NodeMemory;
use super::outage::OutageState;
use super::passwords::KnownPasswords;
use super::pause::Pause;
use super::permissions::Denials;
use super::push_queue::OutputLimits;
use super::registry::{ClientRegistry, ConnectedClient};
use super::reported_time::ReportedTime;
use super::request_stats::RequestStats;
use super::saves::SaveStatus;
use super::script_threads::ScriptThreads;
use super::slowlog::Slowlog;
use super::stats::Stats;
use super::unknown_commands::UnknownCommands;
use crate::clients::notifications::Notifications;
use crate::clients::replicas::RedisReplicas;

const REPL_BACKLOG_SIZE: SettingId = SettingId::of("repl-backlog-size");
const REPL_BACKLOG_TTL: SettingId = SettingId::of("repl-backlog-ttl");
const ACLLOG_MAX_LEN: SettingId = SettingId::of("acllog-max-len");
const CLIENT_OUTPUT_BUFFER_LIMIT: SettingId = SettingId::of("client-output-buffer-limit");
const CLIENT_QUERY_BUFFER_LIMIT: SettingId = SettingId::of("client-query-buffer-limit");
const ENABLE_DEBUG_COMMAND: SettingId = SettingId::of("enable-debug-command");
const LATENCY_MONITOR_THRESHOLD: SettingId = SettingId::of("latency-monitor-threshold");
const LATENCY_TRACKING: SettingId = SettingId::of("latency-tracking");
const LATENCY_TRACKING_INFO_PERCENTILES: SettingId = SettingId::of("latency-tracking-info-percentiles");
const MAXCLIENTS: SettingId = SettingId::of("maxclients");
const MAXMEMORY: SettingId = SettingId::of("maxmemory");
const MAXMEMORY_CLIENTS: SettingId = SettingId::of("maxmemory-clients");
const PROTECTED_MODE: SettingId = SettingId::of("protected-mode");
const SLOWLOG_MAX_LEN: SettingId = SettingId::of("slowlog-max-len");
const SLOWLOG_LOG_SLOWER_THAN: SettingId = SettingId::of("slowlog-log-slower-than");
const TCP_BACKLOG: SettingId = SettingId::of("tcp-backlog");
const TCP_KEEPALIVE: SettingId = SettingId::of("tcp-keepalive");
const TRACKING_TABLE_MAX_KEYS: SettingId = SettingId::of("tracking-table-max-keys");
const TIMEOUT: SettingId = SettingId::of("timeout");

/// Buffer peaks are reset with this period.
const PEAK_SECONDS: u64 = 10;

/// The state that all sessions of a node share.
#[derive(Debug)]
pub struct ServerContext {
    /// The open connections.
    pub clients: Arc<ClientRegistry>,
    /// Command and traffic statistics.
    pub stats: Stats,
    /// `CLIENT PAUSE`.
    pub pause: Pause,
    /// The slow log.
    pub slowlog: Slowlog,
    /// The latency monitor.
    pub latency_monitor: LatencyMonitor,
    /// The node's own settings, fixed at start.
    pub node_settings: Settings,
    /// When the node started.
    pub started: Instant,
    /// Pub/Sub messages and invalidations that await delivery.
    pub(crate) notifications: Arc<Notifications>,
    /// Redis replicas of this node.
    pub(crate) replicas: Arc<RedisReplicas>,
    /// Memory that only this node holds.
    pub(crate) memory: NodeMemory,
    /// The latency of requests, and the slowest ones.
    pub(crate) requests: RequestStats,
    /// The scripts and other long commands that are running.
    pub(crate) long_commands: LongCommands,
    /// The limit on long read-only scripts.
    pub(crate) script_threads: ScriptThreads,
    /// The state of `BGSAVE`.
    pub(crate) saves: SaveStatus,
    /// Key reads to report to the eviction policy.
    pub(crate) key_accesses: KeyAccesses,
    /// The replies to `TIME`.
    pub(crate) time: ReportedTime,
    /// Whether the node's clients must use another one.
    pub(crate) outage: OutageState,
    /// A sample of the requested keys.
    pub(crate) key_sampler: KeySampler,
    /// Calls of commands that Redis does not have.
    pub(crate) unknown_commands: UnknownCommands,
    /// ACL denials.
    pub(crate) denials: Denials,
    pub(crate) passwords: KnownPasswords,
    /// Hooks that the host application has installed.
    pub(crate) hooks: HostHooks,
    tunables: RwLock<Arc<Tunables>>,
    version: AtomicU64,
    peak_bytes: AtomicU64,
    output_bytes: AtomicUsize,
    /// The [`PEAK_SECONDS`] period since startup that the buffer peaks belong to.
    peak_period: AtomicU64,
    /// The lower of the slow log's and the latency monitor's thresholds.
    slow_threshold_micros: AtomicU64,
    /// The most connections that this node can hold, regardless of `maxclients`.
    client_capacity: AtomicUsize,
}

/// The replicated settings and users, decoded for sessions and listeners.
#[derive(Debug, Clone)]
pub struct Tunables {
    settings: Settings,
    /// The ACL users.
    pub users: Users,
    /// Whether new connections are authenticated as the default user.
    pub default_is_open: bool,
    /// Whether the default user has a password.
    pub has_password: bool,
    /// Whether remote clients are refused while there is no password.
    pub protected_mode: bool,
    /// `maxclients`. See [`ServerContext::clients_max`] for the effective limit.
    pub(crate) clients_max: usize,
    /// Idle time after which a connection is closed.
    pub idle_max: Option<Duration>,
    /// Time between keep-alive probes.
    pub keepalive: Option<Duration>,
    /// Longest request in bytes.
    pub request_bytes_max: usize,
    /// Longest argument in bytes.
    pub bulk_bytes_max: usize,
    /// `client-output-buffer-limit`.
    pub output_limits: OutputLimits,
    /// `tracking-table-max-keys`; 0 means unlimited.
    pub(crate) tracked_keys_max: usize,
    /// The slow log's threshold.
    pub slow: Option<Duration>,
    /// The latency monitor's threshold.
    pub latency_threshold: Option<Duration>,
    /// Whether latency histograms are collected.
    pub tracks_latency: bool,
    /// `slowlog-max-len`.
    pub slow_entries_max: usize,
    /// `repl-backlog-size`.
    pub(crate) replica_backlog_bytes: usize,
    /// `repl-backlog-ttl`; `None` means unlimited.
    pub(crate) replica_backlog_ttl: Option<Duration>,
    /// `acllog-max-len`.
    pub(crate) denials_max: usize,
}

impl ServerContext {
    /// Creates the context of a node with these node settings.
    pub fn new(node_settings: Settings) -> ServerContext {
        let clients = Arc::<ClientRegistry>::default();
        let tunables = Tunables::of(&Settings::default(), &Users::default());
        ServerContext {
            notifications: Arc::new(Notifications::new(Arc::clone(&clients))),
            replicas: Arc::new(RedisReplicas::new(Arc::clone(&clients.memory))),
            stats: Stats::new(Arc::clone(&clients.incidents)),
            clients,
            pause: Pause::default(),
            slowlog: Slowlog::default(),
            latency_monitor: LatencyMonitor::default(),
            node_settings,
            started: Instant::now(),
            memory: NodeMemory::default(),
            requests: RequestStats::default(),
            saves: SaveStatus::default(),
            key_accesses: KeyAccesses::default(),
            time: ReportedTime::default(),
            outage: OutageState::default(),
            key_sampler: KeySampler::default(),
            unknown_commands: UnknownCommands::default(),
            denials: Denials::default(),
            passwords: KnownPasswords::default(),
            hooks: HostHooks::default(),
            long_commands: LongCommands::default(),
            script_threads: ScriptThreads::default(),
            slow_threshold_micros: AtomicU64::new(tunables.slow_threshold_micros()),
            tunables: RwLock::new(Arc::new(tunables)),
            version: AtomicU64::new(0),
            peak_bytes: AtomicU64::new(0),
            output_bytes: AtomicUsize::new(0),
            peak_period: AtomicU64::new(0),
            client_capacity: AtomicUsize::new(usize::MAX),
        }
    }

    /// Sets the RDB file that `BGSAVE` writes.
    #[must_use]
    pub fn with_rdb_file(self, file: Option<PathBuf>) -> ServerContext {
        ServerContext { saves: SaveStatus::new(file), ..self }
    }

    /// Copies the replicated settings and users if they have changed. Cheap if they have not.
    pub fn refresh(&self, state: &State) {
        self.key_accesses.note_scripts(state);
        let is_current =
            |known: &Tunables| known.settings == state.settings && known.users.is_same(&state.users);
        if is_current(&self.tunables.read()) {
            return;
        }
        let mut tunables = self.tunables.write();
        if is_current(&tunables) {
            return;
        }
        self.key_accesses.refresh(state);
        let next = Arc::new(Tunables::of(&state.settings, &state.users));
        self.stats.track_latency(next.tracks_latency);
        self.slow_threshold_micros.store(next.slow_threshold_micros(), Ordering::Relaxed);
        self.notifications.tracking.limit(next.tracked_keys_max, &next.output_limits);
        self.clients.memory.set_maxmemory_clients(next.maxmemory_clients());
        let before = std::mem::replace(&mut *tunables, next);
        self.version.fetch_add(1, Ordering::Release);
        drop(tunables);
        self.clients.memory.check_all();
        if !before.users.is_same(&state.users) {
            self.apply_user_changes(&before.users, &state.users);
        }
    }

    /// Caps the number of connections at the node's capacity.
    pub fn limit_clients(&self, max: usize) {
        self.client_capacity.store(max, Ordering::Relaxed);
    }

    /// Counts a connection that was rejected at a limit, which `cause` names.
    pub fn note_connection_limit(&self, cause: &str) {
        self.stats.connections_rejected.fetch_add(1, Ordering::Relaxed);
        self.clients.incidents.record(crate::metrics::IncidentKind::ConnectionRejected, cause, "");
    }

    /// Counts a client on `host` that was turned away before its first request. `cause` must name no client.
    pub fn note_failed_connection(&self, cause: &str, host: &str) {
        self.clients.outcomes.record_attempt(cause, host);
    }

    /// Counts an error reply to a client's request, given without its `-`.
    pub(crate) fn count_error(&self, client: &ConnectedClient, command: &Command, reply: &[u8]) {
        self.stats.error(reply);
        self.clients.outcomes.record_error(client, command, reply);
    }

    /// Returns the connection limit: the lower of `maxclients` and the node's capacity.
    pub fn clients_max(&self, tunables: &Tunables) -> usize {
        tunables.clients_max.min(self.client_capacity())
    }

    pub(crate) fn client_capacity(&self) -> usize {
        self.client_capacity.load(Ordering::Relaxed)
    }

    /// Returns whether a duration reaches the threshold of the slow log or the latency monitor.
    #[inline]
    pub(super) fn is_slow(&self, took: Duration) -> bool {
        took.as_micros() >= u128::from(self.slow_threshold_micros.load(Ordering::Relaxed))
    }

    /// Returns the memory ceiling and `maxmemory`, in bytes; 0 for none.
    pub(crate) fn data_limits(&self) -> (u64, u64) {
        let maxmemory = self.tunables().settings.number(MAXMEMORY);
        (self.memory.ceiling_bytes.load(Ordering::Relaxed) as u64, maxmemory.cast_unsigned())
    }

    /// Returns the current settings.
    pub fn tunables(&self) -> Arc<Tunables> {
        Arc::clone(&self.tunables.read())
    }

    /// Changes whenever the tunables do.
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Returns the memory of all clients: connections, buffers, queued messages and replication streams.
    pub fn client_bytes(&self) -> usize {
        self.clients.memory.total_bytes()
    }

    /// Returns whether there is memory for a connection that costs `fixed_bytes`.
    pub fn fits_connection(&self, fixed_bytes: usize) -> bool {
        self.clients.memory.set_share(self.memory.clients_bytes_max());
        self.clients.memory.fits_connection(fixed_bytes, self.memory.budget().connections_bytes())
    }

    /// Adopts the current share of the clients, and evicts some if a limit is exceeded. Cheap if none is.
    pub(crate) fn limit_client_memory(&self) {
        self.clients.memory.set_share(self.memory.clients_bytes_max());
        self.clients.memory.check();
    }

    /// Disconnects the Redis replicas that keep a capture of the keyspace alive: those in a full resync, and those that
    /// stall in a round of changes. Returns whether there were any.
    pub(crate) fn abort_full_syncs(&self) -> bool {
        self.replicas.streams.disconnect_capture_holders()
    }

    /// Samples rates, resets old buffer peaks and enforces the limits on client memory. Call it about every 100 ms.
    pub fn tick(&self, now: Instant) {
        self.clients.memory.set_share(self.memory.clients_bytes_max());
        if self.clients.memory.is_common_excessive() {
            self.replicas.streams.remove_detached();
        }
        self.clients.memory.check_all();
        self.stats.sample(now);
        let period = now.saturating_duration_since(self.started).as_secs() / PEAK_SECONDS;
        if self.peak_period.swap(period, Ordering::Relaxed) != period {
            self.stats.input_buffer_bytes_peak.store(0, Ordering::Relaxed);
            self.stats.output_buffer_bytes_peak.store(0, Ordering::Relaxed);
        }
    }

    /// Returns the unwritten reply bytes of all connections.
    pub fn output_bytes(&self) -> usize {
        self.output_bytes.load(Ordering::Relaxed)
    }

    /// Records a change in one connection's unwritten reply bytes.
    pub fn change_output_bytes(&self, before: usize, after: usize) {
        if after > before {
            self.output_bytes.fetch_add(after - before, Ordering::Relaxed);
            self.stats.output_buffer_bytes_peak.fetch_max(after as u64, Ordering::Relaxed);
        } else if before > after {
            self.output_bytes.fetch_sub(before - after, Ordering::Relaxed);
        }
    }

    /// Delivers push messages to connections until the future is dropped. Run it on the runtime of the connections,
    /// since it wakes their tasks.
    pub async fn deliver_pushes(&self) {
        loop {
            self.notifications.arrived().await;
            let limits = self.tunables().output_limits;
            self.limit_client_memory();
            while self.notifications.deliver_batch(&limits) {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Returns `tcp-backlog`.
    pub fn backlog(&self) -> i32 {
        i32::try_from(self.node_settings.number(TCP_BACKLOG)).unwrap_or(i32::MAX)
    }

    /// Returns whether a local or remote client may use `DEBUG`.
    pub(crate) fn debug_allowed(&self, local: bool) -> bool {
        match self.node_settings.choice(ENABLE_DEBUG_COMMAND) {
            "yes" => true,
            "local" => local,
            _ => false,
        }
    }

    /// Records the memory in use, and returns the peak.
    pub(crate) fn peak_bytes(&self, used: u64) -> u64 {
        self.peak_bytes.fetch_max(used, Ordering::Relaxed).max(used)
    }
}

impl Tunables {
    fn of(settings: &Settings, users: &Users) -> Tunables {
        let default = users.default_user();
        let size = |id| usize::try_from(settings.number(id)).unwrap_or(usize::MAX);
        let seconds = |id| u64::try_from(settings.number(id)).ok().filter(|&seconds| seconds > 0);
        let output_limits = match settings.value(CLIENT_OUTPUT_BUFFER_LIMIT) {
            Value::OutputLimits(limits) => OutputLimits::new(*limits),
            _ => OutputLimits::new(Default::default()),
        };
        Tunables {
            users: users.clone(),
            default_is_open: default.needs_no_password() && default.is_enabled(),
            has_password: !default.needs_no_password(),
            protected_mode: settings.switch(PROTECTED_MODE),
            clients_max: size(MAXCLIENTS),
            idle_max: seconds(TIMEOUT).map(Duration::from_secs),
            keepalive: seconds(TCP_KEEPALIVE).map(Duration::from_secs),
            request_bytes_max: size(CLIENT_QUERY_BUFFER_LIMIT),
            bulk_bytes_max: settings.proto_max_bulk_len(),
            output_limits,
            tracked_keys_max: size(TRACKING_TABLE_MAX_KEYS),
            slow: u64::try_from(settings.number(SLOWLOG_LOG_SLOWER_THAN)).ok().map(Duration::from_micros),
            latency_threshold: u64::try_from(settings.number(LATENCY_MONITOR_THRESHOLD))
                .ok()
                .filter(|millis| *millis > 0)
                .map(Duration::from_millis),
            tracks_latency: settings.switch(LATENCY_TRACKING),
            slow_entries_max: size(SLOWLOG_MAX_LEN),
            replica_backlog_bytes: size(REPL_BACKLOG_SIZE),
            replica_backlog_ttl: seconds(REPL_BACKLOG_TTL).map(Duration::from_secs),
            denials_max: size(ACLLOG_MAX_LEN),
            settings: settings.clone(),
        }
    }

    /// Returns `maxmemory-clients` in bytes; 0 means unlimited.
    fn maxmemory_clients(&self) -> usize {
        let bytes = match self.settings.value(MAXMEMORY_CLIENTS) {
            Value::Percent(percent) => self.maxmemory() as u128 * u128::from(percent.unsigned_abs()) / 100,
            _ => u128::from(self.settings.number(MAXMEMORY_CLIENTS).cast_unsigned()),
        };
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    fn slow_threshold_micros(&self) -> u64 {
        let least = [self.slow, self.latency_threshold].into_iter().flatten().min();
        least.map_or(u64::MAX, |least| u64::try_from(least.as_micros()).unwrap_or(u64::MAX))
    }

    /// Returns the latency percentiles that `INFO` shows, as configured text and as numbers.
    pub(crate) fn percentiles(&self) -> impl Iterator<Item = (&str, f64)> {
        let words = self.settings.text(LATENCY_TRACKING_INFO_PERCENTILES).split_ascii_whitespace();
        words.filter_map(|word| Some((word, word.parse().ok()?)))
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns `maxmemory` in bytes; 0 means unlimited.
    pub fn maxmemory(&self) -> usize {
        self.settings.maxmemory()
    }

    /// Whether `protected-mode` rejects clients of other hosts, on a port that has it enabled.
    pub fn rejects_remote_clients(&self) -> bool {
        self.protected_mode && !self.has_password
    }

    /// Returns `maxmemory-policy`.
    pub fn maxmemory_policy(&self) -> &'static str {
        self.settings.maxmemory_policy()
    }
}
