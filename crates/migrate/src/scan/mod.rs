//! A running Redis becomes a cluster without feeding a replica: a managed one, which refuses `PSYNC` and `CONFIG`.
//!
//! ```text
//!  SCAN ──► look at each key, copy it ──► again, or what events name ──(cut over)──► until nothing differs ──► fence ──► done
//! ```
//!
//! For: the order of things. Leaves to others: what a key is made of (`look`, `pieces`), copying it (`mirror`, `write`),
//! doing that on several connections (`workers`), what the source tells of changes (`events`), the cut-over (`cut_over`).
//! Invariants: a key of the target is what the key of the source was at one moment, or will be looked at again before the
//! end; a key that the target held before, and the source does not have, is never touched.
//!
//! There is no order between keys: a look at the target before the cut-over finds some of them older than others.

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
use crate::command_stats::{CommandStats, optional_info};
use crate::deferral::{ADVICE, Deferral};
use crate::live::cut_over::check_fence;
use crate::others::{database_pairs, describe_key, target_only_keys};
use crate::{
    Address, Comparison, Connection, Databases, Error, Event, Observer, OnConflict, Progress, Stage,
};

/// Connections to either side, unless others are asked for.
pub const CONNECTIONS: usize = 4;
/// Keys of a target that may be there besides those of the source; each is remembered.
const TARGET_ONLY_KEYS_MAX: usize = 1_000_000;
/// Keys that are copied at once where only some are.
const KEYS_PER_BATCH: usize = 128;
/// Between two passes over all keys, and between two looks at what events name.
const PASS_INTERVAL: Duration = Duration::from_secs(1);
const EVENTS_INTERVAL: Duration = Duration::from_millis(100);
/// The time over which changes are counted.
const COUNT_DURATION: Duration = Duration::from_secs(1);

/// Makes some keys of a target what they are in the source, of which each is named by its database; gives how many had to be
/// written. `watched`: a key of the target that changes when somebody else takes over.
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

/// What is to be done.
#[derive(Debug, Clone)]
pub struct ScanOptions {
    /// The Redis.
    pub source: Address,
    /// Nodes of the cluster.
    pub targets: Vec<Address>,
    /// What is done about keys that are there already.
    pub on_conflict: OnConflict,
    /// Which databases are moved.
    pub databases: Databases,
    /// Connections to either side.
    pub connections: usize,
    /// Cut over by itself once fewer keys than this have changed: since the last pass, or within a second.
    pub cut_over_below_keys: Option<u64>,
    /// Go on until a pass over all keys finds no difference.
    pub verify: bool,
    /// Leave the source refusing writes.
    pub fence: bool,
}

/// What came of it.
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
    /// Whether the source told of its changes.
    pub events: bool,
    /// Whether the source's writes were paused; otherwise its clients had to be stopped.
    pub paused: bool,
    /// From the beginning of the cut-over until everything was copied, and to its end.
    pub caught_up: Duration,
    /// See `caught_up`.
    pub pause: Duration,
    /// Whether the source refuses writes from now on.
    pub fenced: bool,
    /// For how long the source, which cannot refuse all writes, still holds them back.
    pub paused_on: Option<Duration>,
    /// What the last pass found.
    pub comparison: Option<Comparison>,
    /// What could not be seen, and would not have been noticed.
    pub caveats: Vec<String>,
}

/// Copies a source until it is cut over.
///
/// # Errors
/// The source or the target is away for long or refuses, or they differ in the end; the source takes writes then as
/// before.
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
        target.call(&[b"SELECT", b"0"])?;
        target.call(&[b"DEL", GUARD_KEY])
    });
    // It is done, whatever becomes of this.
    if let Err(error) = forgotten {
        let what = format!(
            "cannot delete the key quorate:import:scan from the target ({error}); delete it manually"
        );
        observer.event(Event::Warning(what));
    }
    Ok(import.report)
}

/// How an import begins.
struct InitialState {
    mode: SyncMode,
    guard: Vec<u8>,
    target_only: HashSet<(u32, Vec<u8>)>,
}

/// What of the source is not to be seen from outside.
fn check_source(source: &mut Reconnecting, caveats: &mut Vec<String>) -> Result<(), Error> {
    let section = |source: &mut Reconnecting, name: &str| source.call(|source| optional_info(source, name));
    let field = |pairs: &Option<Vec<(String, String)>>, name: &str| {
        let pair = pairs.iter().flatten().find(|(key, _)| key == name);
        pair.map(|(_, value)| value.clone()).unwrap_or_default()
    };
    let cluster = section(source, "cluster")?;
    if field(&cluster, "cluster_enabled") == "1" {
        let size = source.call(|source| match source.call(&[b"CLUSTER", b"INFO"]) {
            Err(Error::Rejected { .. }) => Ok(None),
            info => Ok(info?.as_str().and_then(|info| {
                info.lines().find_map(|line| line.strip_prefix("cluster_size:")?.trim().parse::<u32>().ok())
            })),
        })?;
        if size.is_some_and(|size| size > 1) {
            let what = "the source is one of several masters of a Redis Cluster and holds only some of the keys; \
                        import an RDB file from each master, with --on-conflict replace";
            return Err(Error::Usage(what.into()));
        }
    }
    let replication = section(source, "replication")?;
    if field(&replication, "role") == "slave" {
        caveats.push(
            "the source is a replica: writes that it had not yet received from its master are missing".into(),
        );
    }
    let memory = section(source, "memory")?;
    let policy = field(&memory, "maxmemory_policy");
    if !["", "noeviction"].contains(&policy.as_str()) && field(&memory, "maxmemory") != "0" {
        caveats.push(format!(
            "the source evicts keys ({policy}): keys that were evicted before they were copied are missing"
        ));
    }
    Ok(())
}

/// Looks at what the target holds, and marks it as the target of an import.
fn begin(
    options: &ScanOptions,
    source: &mut Reconnecting,
    target: &mut Reconnecting,
    observer: &mut dyn Observer,
) -> Result<InitialState, Error> {
    let databases = &options.databases;
    let earlier = target.call(|target| {
        target.call(&[b"SELECT", b"0"])?;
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
        None => {
            let found = target.call(|target| target.databases())?;
            let moved = database_pairs(databases, found.iter().map(|(db, _)| *db));
            found.iter().all(|(db, _)| !moved.iter().any(|(_, to)| to == db))
        }
    };
    if is_empty {
        return Ok(InitialState { mode: SyncMode::New, guard: empty, target_only: HashSet::new() });
    }
    if options.on_conflict == OnConflict::Error {
        return Err(Error::NotEmpty(
            "the target is not empty: empty it, import into another database (--db FROM=TO), or overwrite existing \
             keys with --on-conflict replace"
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
             empty it, or import into another database (--db FROM=TO)"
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
    /// Keys of the target that are not the source's, with their database there.
    target_only: HashSet<(u32, Vec<u8>)>,
    events: Option<Events>,
    command_stats: CommandStats,
    /// How often whole databases were changed, of which no event tells.
    flushes: Option<u64>,
    /// Whether all keys have to be looked at, as events were missed.
    has_gap: bool,
    progress: Progress,
    report: ScanReport,
}

impl Import<'_> {
    /// Keeps up with the source until it is to be cut over.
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

    /// Looks at keys that events have named, for as long as changes are counted; gives how many there were.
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
