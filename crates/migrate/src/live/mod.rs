//! Live import by replication: loads a snapshot of a running Redis, then follows its command stream until the cutover.
//!
//! ```text
//!  PSYNC ──► snapshot ──► load ──► follow ──(cut over)──► pause writes ──► drain ──► compare ──► fence ──► restore expiries
//!   ▲                                │
//!   └──── connection lost: resume ───┘
//! ```
//!
//! This module sequences the steps and handles reconnects. Submodules: the replication protocol (`link`), writing to
//! the target (`apply`), checks before the start (`preflight`), unsupported commands (`excluded`), and the cutover
//! (`cut_over`, `fence`, `sentinels`).
//! Invariants: the source's commands take effect exactly once and in order; an offset is acknowledged only after it has
//! taken effect in the target.

mod apply;
pub(crate) mod cut_over;
mod excluded;
pub(crate) mod fence;
mod large;
mod link;
mod preflight;
pub(crate) mod sentinels;
mod snapshot;
mod types;

use std::time::{Duration, Instant};

use self::apply::{Applier, Batch, route, settle_progress, write_progress};
pub(crate) use self::apply::{PROGRESS_KEY, delete_progress};
pub use self::cut_over::CutOver;
use self::link::{Link, Position, Resync, resync};
pub(crate) use self::snapshot::{SnapshotStream, request_snapshot};
use crate::check::require_databases;
use crate::connection::{RECONNECT_TIMEOUT, field};
use crate::deferral::{ADVICE, Deferral};
use crate::load::{Loaded, OnUnsupported, load};
use crate::sink::Sink;
use crate::{Address, Connection, Databases, Error, Event, Observer, OnConflict, Progress, Stage, Target};

const LAG_POLL_INTERVAL: Duration = Duration::from_millis(1000);
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// Limit on consecutive full resyncs after lost connections; each one loads the source.
const FULL_SYNCS_MAX: u32 = 3;

/// Options of a live import.
#[derive(Debug, Clone)]
pub struct LiveOptions {
    /// The Redis.
    pub source: Address,
    /// Nodes of the cluster.
    pub targets: Vec<Address>,
    /// What to do about keys that already exist.
    pub on_conflict: OnConflict,
    /// The database mapping.
    pub databases: Databases,
    /// Cut over automatically once the replication lag is below this number of bytes.
    pub cut_over_below_bytes: Option<u64>,
    /// Compare every key while the source's writes are paused.
    pub verify: bool,
    /// Leave the source rejecting writes.
    pub fence: bool,
    /// Skip keys of unsupported types.
    pub skip_unsupported: bool,
}

/// The result of a live import.
#[derive(Debug, Clone)]
pub struct LiveReport {
    /// The contents of the last snapshot.
    pub loaded: Loaded,
    /// Commands of the stream.
    pub commands: u64,
    /// The cut-over.
    pub cut_over: CutOver,
}

/// Replicates from a source until the cutover is complete.
///
/// # Errors
/// The source or the target stays unreachable or rejects a request, or the verification fails. The source then accepts
/// writes as before.
pub fn import_live(options: &LiveOptions, observer: &mut dyn Observer) -> Result<LiveReport, Error> {
    if options.on_conflict == OnConflict::Skip {
        let what = "--on-conflict skip cannot be used with --from, because replicated commands would modify the \
                    skipped keys; import an RDB file instead";
        return Err(Error::Usage(what.into()));
    }
    let mut control = Connection::open(&options.source)?;
    if control.info_field("server", "quorate_version")?.is_some() {
        let what = "the source is a Quorate node, which --from does not support; run `quorate export` and import the \
                    file";
        return Err(Error::Usage(what.into()));
    }
    source_offset(&mut control)?;
    if options.fence {
        cut_over::check_fence(&options.source, &mut control)?;
    }
    let mut target = Target::open(&options.targets, options.on_conflict)?;
    require_databases(&mut control, target.connection()?, &options.databases)?;
    let earlier = settle_progress(target.connection()?)?;
    let was_empty = earlier.is_none() && target.connection()?.databases()?.is_empty();
    preflight::check_commands(&mut control, observer)?;
    if earlier.is_none() && !was_empty {
        preflight::check_target(options, &mut control, target.connection()?, observer)?;
    }
    if let Some(place) = &earlier {
        let what = format!("resuming an earlier import at replication offset {}", place.offset);
        observer.event(Event::Note(what));
    }
    if earlier.is_none() && !options.skip_unsupported {
        types::check(&mut control, &options.databases, observer)?;
    }
    let mut import = Import {
        options,
        was_empty,
        loaded: Loaded::default(),
        has_loaded: earlier.is_some(),
        progress: Progress::default(),
    };
    import.run(target, earlier, control, observer).inspect_err(|_| {
        if import.has_loaded {
            observer.event(Event::Warning(format!("the import is incomplete: {ADVICE}")));
        }
    })
}

/// Turns a rejected `PSYNC` into an error that suggests `--by-scan`.
fn with_scan_hint(error: Error) -> Error {
    match error {
        Error::Rejected { who, request, text } if request == "PSYNC" => Error::PsyncRejected { who, text },
        other => other,
    }
}

/// Retries `work` on transient errors, until `RECONNECT_TIMEOUT`.
pub(crate) fn with_retries<T>(mut work: impl FnMut() -> Result<T, Error>) -> Result<T, Error> {
    let deadline = Instant::now() + RECONNECT_TIMEOUT;
    loop {
        match work() {
            Err(error) if Instant::now() < deadline && error.is_transient() => {
                std::thread::sleep(RETRY_BACKOFF)
            }
            result => return result,
        }
    }
}

/// The state that outlives connections.
struct Import<'o> {
    options: &'o LiveOptions,
    was_empty: bool,
    loaded: Loaded,
    /// Whether the target holds all or part of a snapshot.
    has_loaded: bool,
    progress: Progress,
}

impl Import<'_> {
    /// Follows the source until the cutover, reconnecting as needed.
    fn run(
        &mut self,
        mut target: Target,
        mut position: Option<Position>,
        mut control: Connection,
        observer: &mut dyn Observer,
    ) -> Result<LiveReport, Error> {
        let options = self.options;
        let mut commands = 0;
        loop {
            let (mut link, mut applier) = self.begin(target, position.as_ref(), observer)?;
            applier.commands = commands;
            match self.follow(&mut link, &mut applier, &mut control, observer) {
                Ok(()) => {
                    let cut_over = cut_over::cut_over(
                        options,
                        &mut link,
                        &mut applier,
                        &mut control,
                        &mut self.progress,
                        observer,
                    )?;
                    // The import has succeeded, even if this cleanup fails.
                    if let Err(error) = delete_progress(&mut applier.connection) {
                        let what = format!(
                            "cannot delete the keys quorate:import:progress* from the target ({error}); delete them manually"
                        );
                        observer.event(Event::Warning(what));
                    }
                    let loaded = std::mem::take(&mut self.loaded);
                    return Ok(LiveReport { loaded, commands: applier.commands, cut_over });
                }
                Err(error) if error.is_broken_connection() => {
                    observer.event(Event::Warning(format!("{error}; reconnecting to the source")));
                    commands = applier.commands;
                    control = with_retries(|| Connection::open(&options.source))?;
                    (target, position) = with_retries(|| {
                        let mut target = Target::open(&options.targets, options.on_conflict)?;
                        let place = applier.settle(target.connection()?)?;
                        Ok((target, place))
                    })?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Resumes at `position`, or loads a snapshot.
    fn begin(
        &mut self,
        mut target: Target,
        position: Option<&Position>,
        observer: &mut dyn Observer,
    ) -> Result<(Link, Applier), Error> {
        let options = self.options;
        let mut from = position;
        let mut full_syncs = 1;
        loop {
            let mut dump = match with_retries(|| resync(&options.source, from)).map_err(with_scan_hint)? {
                Resync::Continue(link) => {
                    let what = format!("partial resync accepted at offset {}", link.position.offset);
                    observer.event(Event::Note(what));
                    let mut applier = self.applier(target, &link, Deferral::default())?;
                    applier.excluded.load(&mut applier.connection)?;
                    applier.deferral = Deferral::load(&mut applier.connection)?;
                    if applier.deferral.was_restoring() {
                        let what = "expiries were restored during an earlier run, so keys may have expired too early; the \
                                    cutover verifies every key, even with --no-verify";
                        observer.event(Event::Warning(what.into()));
                    }
                    return Ok((link, applier));
                }
                Resync::Full(dump) => dump,
            };
            self.flush_earlier_import(&mut target, observer)?;
            target.defer_expiries()?;
            self.has_loaded = true;
            self.progress =
                Progress { stage: Stage::Load, bytes_total: dump.bytes_total(), ..Progress::default() };
            let loaded = load(
                &mut dump.reader,
                &mut target,
                &options.databases,
                if options.skip_unsupported { OnUnsupported::Skip } else { OnUnsupported::Stop },
                &mut self.progress,
                observer,
            );
            // The reader's input is a connection, not a file.
            let loaded = loaded.map_err(|error| match error {
                Error::Io { what, source } => Error::Lost { what, source },
                other => other,
            });
            let link = loaded.and_then(|loaded| {
                self.loaded = loaded;
                dump.finish()
            });
            match link {
                Ok(link) => {
                    let keys = self.loaded.keys_total();
                    observer.event(Event::Note(format!(
                        "the snapshot of {keys} keys is loaded; following the replication stream"
                    )));
                    let deferral = target.take_deferral();
                    let mut applier = self.applier(target, &link, deferral)?;
                    write_progress(&mut applier.connection, &link.position)?;
                    return Ok((link, applier));
                }
                Err(error) if error.is_broken_connection() && full_syncs < FULL_SYNCS_MAX => {
                    full_syncs += 1;
                    observer.event(Event::Warning(format!(
                        "{error}; starting another full sync. If this repeats, raise `client-output-buffer-limit \
                         replica` on the source"
                    )));
                    target = with_retries(|| Target::open(&options.targets, options.on_conflict))?;
                    from = None;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits for the target's outstanding replies, and continues with the stream on its connection.
    fn applier(&self, mut target: Target, link: &Link, deferral: Deferral) -> Result<Applier, Error> {
        target.finish()?;
        let LiveOptions { source, targets, .. } = self.options;
        Ok(Applier::new(targets.clone(), source, target.into_connection(), link.position.clone(), deferral))
    }

    /// Flushes previously imported data before a new snapshot is loaded.
    fn flush_earlier_import(
        &mut self,
        target: &mut Target,
        observer: &mut dyn Observer,
    ) -> Result<(), Error> {
        if !self.has_loaded {
            return Ok(());
        }
        if !self.was_empty {
            return Err(Error::NotEmpty(
                "the source rejected a partial resync, and a full sync needs an empty target: check with DBSIZE \
                 that the source still has its data, delete the imported keys and quorate:import:progress, then \
                 start again. A larger repl-backlog-size on the source prevents this"
                    .into(),
            ));
        }
        let what = "the source rejected a partial resync; flushing the target for a full sync";
        observer.event(Event::Warning(what.into()));
        let connection = target.connection()?;
        connection.call(&[b"FLUSHALL"])?;
        connection.call(&[b"FUNCTION", b"FLUSH"]).map(drop)
    }

    /// Applies the stream until the cutover is requested.
    fn follow(
        &mut self,
        link: &mut Link,
        applier: &mut Applier,
        control: &mut Connection,
        observer: &mut dyn Observer,
    ) -> Result<(), Error> {
        self.progress = Progress { stage: Stage::Follow, ..Progress::default() };
        let mut lag_polled = Instant::now();
        loop {
            drain(link, applier, &self.options.databases, observer)?;
            self.progress.commands = applier.commands;
            observer.progress(&self.progress)?;
            let mut wants = observer.wants_cut_over();
            if lag_polled.elapsed() >= LAG_POLL_INTERVAL {
                lag_polled = Instant::now();
                let lag = source_offset(control)?.saturating_sub(applier.applied.offset);
                self.progress.lag_bytes = Some(lag);
                wants |= self.options.cut_over_below_bytes.is_some_and(|below| lag < below);
            }
            if wants {
                return Ok(());
            }
            link.wait()?;
        }
    }
}

/// Applies the buffered commands, and acknowledges the applied offset.
fn drain(
    link: &mut Link,
    applier: &mut Applier,
    databases: &Databases,
    observer: &mut dyn Observer,
) -> Result<(), Error> {
    let mut batch = Batch::default();
    let mut wants_acknowledgement = false;
    link.acknowledge_if_due(applier.applied.offset)?;
    loop {
        let next = link.next()?;
        let has_more = next.is_some();
        if let Some(request) = next {
            wants_acknowledgement |=
                route(request, &mut link.position, databases, &mut batch, applier, observer)?;
            applier.writes += applier.excluded.take_skipped_writes();
        } else if !batch.is_whole() {
            // The rest of a transaction is on its way.
            link.wait()?;
            continue;
        }
        if batch.is_full() || !has_more && !batch.is_empty() {
            let place = link.position.clone();
            applier.apply(&mut batch, &place, observer)?;
        } else if batch.is_empty() && batch.is_whole() {
            applier.skip_to(&link.position);
        }
        if wants_acknowledgement && batch.is_empty() && batch.is_whole() {
            wants_acknowledgement = false;
            link.acknowledge(applier.applied.offset)?;
        }
        if !has_more {
            return Ok(());
        }
    }
}

/// Returns the source's replication offset. Fails for a replica: neither a pause nor a fence stops its master's writes,
/// which would be lost.
fn source_offset(control: &mut Connection) -> Result<u64, Error> {
    let info = control.info("replication")?;
    let field = |name: &str| field(&info, name).unwrap_or_default();
    if field("role") == "slave" {
        return Err(Error::Usage(format!(
            "{} is a replica of {}:{}, which would keep accepting writes after the cutover; import from that master \
             instead",
            control.name(),
            field("master_host"),
            field("master_port")
        )));
    }
    Ok(field("master_repl_offset").parse().unwrap_or_default())
}

#[cfg(test)]
mod tests;
