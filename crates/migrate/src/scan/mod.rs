//! Live import by `SCAN`, for managed servers that reject `PSYNC` and `CONFIG`.
//!
//! ```text
//!  SCAN ──► copy each key ──► repeat, or follow keyspace events ──(cut over)──► until nothing differs ──► fence ──► done
//! ```
//!
//! This module sequences the steps. Submodules: reading keys (`fetch`, `pieces`), writing them (`mirror`, `write`),
//! parallel connections (`workers`), keyspace notifications (`events`), and the cutover (`cut_over`).
//! Invariants: a key in the target equals the source's key at some moment, or will be compared again before the end; a
//! key that the target had before and that the source lacks is never touched.
//!
//! Keys are not ordered relative to each other: before the cutover, some are staler than others.

mod cut_over;
mod events;
mod fetch;
mod functions;
mod mirror;
mod pass;
mod pieces;
mod reconnecting;
#[cfg(test)]
mod tests;
mod workers;
mod write;

use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

use self::events::Events;
use self::fetch::Capabilities;
use self::functions::Functions;
pub(crate) use self::functions::libraries;
use self::mirror::{Job, Mirror, SyncMode};
use self::reconnecting::Reconnecting;
use self::workers::{WorkerConfig, Workers};
use self::write::{GUARD_KEY, Writer};
use crate::check::require_databases;
use crate::command_stats::CommandStats;
use crate::connection::field;
use crate::deferral::{ADVICE, Deferral};
use crate::error::{if_accepted, unless_rejected};
use crate::live::cut_over::check_fence;
use crate::target_keys::{describe_key, target_only_keys};
use crate::{
    Address, Comparison, Connection, Databases, Error, Event, Observer, OnConflict, Progress, Stage,
};

/// The default number of connections to each side.
pub const CONNECTIONS: usize = 4;
/// Limit on the keys that only the target has, since each is kept in memory.
const TARGET_ONLY_KEYS_MAX: usize = 1_000_000;
/// The batch size of [`copy_keys`].
const KEYS_PER_BATCH: usize = 128;
const PASS_INTERVAL: Duration = Duration::from_secs(1);
const EVENTS_INTERVAL: Duration = Duration::from_millis(100);
/// The window over which changes are counted.
const COUNT_DURATION: Duration = Duration::from_secs(1);

/// Synchronizes the given keys, by source database, and returns how many were written. `watched` is the target's key
/// that changes when another connection takes over.
pub(crate) fn copy_keys(
    source: &Address,
    targets: &[Address],
    watched: &'static [u8],
    databases: &Databases,
    keys: BTreeMap<u32, Vec<Vec<u8>>>,
    mut on_batch: impl FnMut() -> Result<(), Error>,
) -> Result<u64, Error> {
    let mut source = Connection::open(source)?;
    let capabilities = Capabilities::probe(&mut source)?;
    let target = Reconnecting::open(targets.to_vec())?.connection;
    let mut mirror = Mirror::new(source, Writer::watching(target, watched)?, capabilities)?;
    let mut changed = 0;
    for (from, keys) in keys {
        let Some(to) = databases.to(from) else { continue };
        for keys in keys.chunks(KEYS_PER_BATCH) {
            on_batch()?;
            changed += mirror.sync(&Job { from, to, keys: keys.to_vec(), mode: SyncMode::Compare })?.changed;
        }
    }
    Ok(changed)
}

/// Options of an import by `SCAN`.
#[derive(Debug, Clone)]
pub struct ScanOptions {
    /// The Redis.
    pub source: Address,
    /// Nodes of the cluster.
    pub targets: Vec<Address>,
    /// What to do about keys that already exist.
    pub on_conflict: OnConflict,
    /// The database mapping.
    pub databases: Databases,
    /// Connections to either side.
    pub connections: usize,
    /// Cut over automatically once fewer keys than this change per pass, or per second with keyspace notifications.
    pub cut_over_below_keys: Option<u64>,
    /// Continue until a pass over all keys finds no difference.
    pub verify: bool,
    /// Leave the source rejecting writes.
    pub fence: bool,
}

/// The result of an import by `SCAN`.
#[derive(Debug, Clone, Default)]
pub struct ScanReport {
    /// Keys of the first pass.
    pub keys: u64,
    /// Keys that were written or removed later, because they had changed.
    pub changed: u64,
    /// Passes over all keys.
    pub passes: u64,
    /// Libraries of functions.
    pub functions: u64,
    /// Whether keyspace notifications were used.
    pub events: bool,
    /// Whether the source's writes were paused; otherwise its clients had to be stopped.
    pub paused: bool,
    /// The time from the start of the cutover until everything was copied.
    pub caught_up: Duration,
    /// The duration of the cutover.
    pub pause: Duration,
    /// Whether the source now rejects writes.
    pub fenced: bool,
    /// How long the source stays paused, if it could not be fenced completely.
    pub paused_on: Option<Duration>,
    /// The result of the last pass.
    pub comparison: Option<Comparison>,
    /// Warnings about data that the import could not check.
    pub caveats: Vec<String>,
}

/// Copies a source until the cutover is complete.
///
/// # Errors
/// The source or the target stays unreachable or rejects a request, or the two still differ. The source then accepts
/// writes as before.
pub fn import_by_scan(options: &ScanOptions, observer: &mut dyn Observer) -> Result<ScanReport, Error> {
    if options.on_conflict == OnConflict::Skip {
        let what = "--on-conflict skip cannot be used with --from, because later changes would overwrite the skipped \
                    keys; import an RDB file instead";
        return Err(Error::Usage(what.into()));
    }
    let mut source = Reconnecting::open(vec![options.source.clone()])?;
    let mut target = Reconnecting::open(options.targets.clone())?;
    let mut report = ScanReport::default();
    check_source(&mut source, &mut report.caveats)?;
    if options.fence {
        check_fence(&options.source, &mut source.connection)?;
    }
    let capabilities = Capabilities::probe(&mut source.connection)?;
    if !capabilities.dump {
        let what = "the source rejects DUMP; reading values with type-specific commands, which is slower";
        observer.event(Event::Note(what.into()));
    }
    require_databases(&mut source.connection, &mut target.connection, &options.databases)?;
    let start = begin(options, &mut source, &mut target, observer)?;
    // Before the first key is read, so that no change is missed.
    let events = match Events::listen(&options.source, &mut source.connection)? {
        Ok(events) => Some(events),
        Err(why) => {
            let what = format!(
                "keyspace notifications are unavailable ({why}); changes are detected by comparing all \
                                keys repeatedly"
            );
            observer.event(Event::Note(what));
            None
        }
    };
    report.events = events.is_some();
    let plan = WorkerConfig {
        source: options.source.clone(),
        targets: options.targets.clone(),
        capabilities,
        guard: start.guard,
    };
    let mut import = Import {
        options,
        workers: Workers::new(&plan, options.connections),
        functions: Functions::new(options.on_conflict, start.mode == SyncMode::Compare),
        source,
        target,
        target_only: start.target_only,
        events,
        command_stats: CommandStats::default(),
        flushes: None,
        has_gap: false,
        progress: Progress::default(),
        report,
    };
    import.changed_keys()?;
    import.has_gap = false;
    import.functions.copy(&mut import.source, &mut import.target, &mut import.report.caveats)?;
    let first = import.pass(Stage::Load, start.mode, observer)?;
    import.report.keys = first.keys;
    let what = format!("{} keys are copied; tracking changes on the source", first.keys);
    observer.event(Event::Note(what));
    import.follow(observer)?;
    import.cut_over(observer)?;
    let forgotten = import.target.call(|target| {
        target.select(0)?;
        target.call(&[b"DEL", GUARD_KEY])
    });
    // The import has succeeded, even if this cleanup fails.
    if let Err(error) = forgotten {
        let what = format!(
            "cannot delete the key quorate:import:scan from the target ({error}); delete it manually"
        );
        observer.event(Event::Warning(what));
    }
    Ok(import.report)
}

/// The target's initial state.
struct InitialState {
    mode: SyncMode,
    guard: Vec<u8>,
    target_only: HashSet<(u32, Vec<u8>)>,
}

/// Rejects one shard of a Redis Cluster, and adds caveats for a source that is a replica or evicts keys.
fn check_source(source: &mut Reconnecting, caveats: &mut Vec<String>) -> Result<(), Error> {
    let section = |source: &mut Reconnecting, name: &str| {
        source.call(|source| unless_rejected(source.info(name))).map(Option::unwrap_or_default)
    };
    if field(&section(source, "cluster")?, "cluster_enabled") == Some("1") {
        let info = source.call(|source| if_accepted(source.call(&[b"CLUSTER", b"INFO"])))?;
        let size = |line: &str| line.strip_prefix("cluster_size:")?.trim().parse::<u32>().ok();
        if info.and_then(|info| info.as_str()?.lines().find_map(size)).is_some_and(|size| size > 1) {
            let what = "the source is one of several masters of a Redis Cluster and holds only some of the keys; \
                        import an RDB file from each master, with --on-conflict replace";
            return Err(Error::Usage(what.into()));
        }
    }
    if field(&section(source, "replication")?, "role") == Some("slave") {
        caveats.push(
            "the source is a replica: writes that it had not yet received from its master are missing".into(),
        );
    }
    let memory = section(source, "memory")?;
    let policy = field(&memory, "maxmemory_policy").unwrap_or_default();
    if !["", "noeviction"].contains(&policy) && field(&memory, "maxmemory") != Some("0") {
        caveats.push(format!(
            "the source evicts keys ({policy}): keys that were evicted before they were copied are missing"
        ));
    }
    Ok(())
}

/// Inspects the target, and chooses the value of its guard key.
fn begin(
    options: &ScanOptions,
    source: &mut Reconnecting,
    target: &mut Reconnecting,
    observer: &mut dyn Observer,
) -> Result<InitialState, Error> {
    let databases = &options.databases;
    let earlier = target.call(|target| {
        target.select(0)?;
        target.call(&[b"GET", GUARD_KEY])
    })?;
    let name = options.source.name();
    let (empty, held) = (format!("empty {name}").into_bytes(), format!("held {name}").into_bytes());
    let is_empty = match earlier.as_bytes() {
        Some(earlier) if earlier == empty => {
            observer.event(Event::Note("resuming an earlier import into this target".into()));
            return Ok(InitialState { mode: SyncMode::Compare, guard: empty, target_only: HashSet::new() });
        }
        Some(_) => false,
        None => !target.call(Connection::databases)?.iter().any(|(db, _)| databases.is_target(*db)),
    };
    if is_empty {
        return Ok(InitialState { mode: SyncMode::New, guard: empty, target_only: HashSet::new() });
    }
    if options.on_conflict == OnConflict::Error {
        return Err(Error::NotEmpty(
            "the target is not empty: import into another database (--db FROM=TO); or save the target with quorate \
             backup, and then empty it or overwrite existing keys with --on-conflict replace"
                .into(),
        ));
    }
    if target.call(Deferral::load)?.is_active() {
        observer
            .event(Event::Warning(format!("another import into this target is incomplete: its {ADVICE}")));
    }
    let others = source.call(|source| {
        target.call(|target| target_only_keys(source, target, databases, TARGET_ONLY_KEYS_MAX))
    })?;
    if others.len() > TARGET_ONLY_KEYS_MAX {
        return Err(Error::NotEmpty(format!(
            "the target has more than {TARGET_ONLY_KEYS_MAX} keys that the source does not have, which is too many to track: \
             import into another database (--db FROM=TO), or save the target with quorate backup and empty it"
        )));
    }
    if let Some(first) = others.first() {
        let mut what = format!(
            "the target has {} keys that the source does not have, such as {}; they are left unchanged",
            others.len(),
            describe_key(first)
        );
        if !earlier.is_null() {
            what += ". Some may have been copied by an earlier import and deleted on the source since";
        }
        observer.event(Event::Warning(what));
    }
    Ok(InitialState { mode: SyncMode::Compare, guard: held, target_only: others.into_iter().collect() })
}

/// An import under way.
struct Import<'o> {
    options: &'o ScanOptions,
    source: Reconnecting,
    target: Reconnecting,
    workers: Workers,
    functions: Functions,
    /// The keys that only the target has, with their target database.
    target_only: HashSet<(u32, Vec<u8>)>,
    events: Option<Events>,
    command_stats: CommandStats,
    /// The source's count of flushes and swaps, which send no events.
    flushes: Option<u64>,
    /// Whether events were missed, so that all keys must be compared.
    has_gap: bool,
    progress: Progress,
    report: ScanReport,
}

impl Import<'_> {
    /// Follows the source until the cutover is requested.
    fn follow(&mut self, observer: &mut dyn Observer) -> Result<(), Error> {
        loop {
            let (changed, pause) = match self.changed_keys()? {
                Some(keys) => (self.sync_changed(keys, observer)?, EVENTS_INTERVAL),
                None => (self.pass(Stage::Compare, SyncMode::Compare, observer)?.changed, PASS_INTERVAL),
            };
            self.report.changed += changed;
            if self.wait(changed, pause, observer)? {
                return Ok(());
            }
        }
    }

    /// Synchronizes the keys that events report during one counting window. Returns how many changed.
    fn sync_changed(&mut self, mut keys: events::Keys, observer: &mut dyn Observer) -> Result<u64, Error> {
        if self.progress.stage != Stage::Follow {
            self.progress = Progress { stage: Stage::Follow, ..Progress::default() };
        }
        let start = Instant::now();
        let mut changed = 0;
        loop {
            changed += self.sync_keys(keys, observer)?.changed;
            if start.elapsed() >= COUNT_DURATION || observer.wants_cut_over() {
                return Ok(changed);
            }
            std::thread::sleep(EVENTS_INTERVAL);
            let Some(more) = self.events.as_ref().and_then(Events::take) else {
                self.has_gap = true;
                return Ok(changed);
            };
            keys = more;
        }
    }

    /// Waits a little; true if it is time to cut over.
    fn wait(&mut self, changed: u64, pause: Duration, observer: &mut dyn Observer) -> Result<bool, Error> {
        let start = Instant::now();
        loop {
            observer.progress(&self.progress)?;
            let is_calm = self.options.cut_over_below_keys.is_some_and(|below| changed < below);
            if observer.wants_cut_over() || is_calm && !self.has_gap {
                return Ok(true);
            }
            if start.elapsed() >= pause {
                return Ok(false);
            }
            std::thread::sleep(EVENTS_INTERVAL);
        }
    }
}
