//! `quorate verify`: checks a backup file or an archive. For an archive, it reads every file, replays the log, and
//! compares the result with the states that the cluster had.
//!
//! The cluster left two kinds of evidence: the digests of its state checks, and its snapshots. After each snapshot the
//! replay continues from that snapshot, so only one state is in memory, and a later run can resume there.
//!
//! A defect is reported, and the verification continues behind it. Only an unreachable store ends it. Files that
//! retention deletes meanwhile are skipped.

use std::collections::BTreeMap;
use std::io::Read;
use std::ops::{ControlFlow, Range};
use std::path::PathBuf;

use anyhow::anyhow;
use clap::Args;
use quorate_archive::ENTRY_INTERVAL_MS_MAX;
use quorate_recovery::backup;
use quorate_recovery::replay::{Entry, LogId, Replay, is_state_check};
use quorate_settings::ClusterId;
use serde_json::{Value, json};

use crate::backup::{backup_failure, last_entry_json, print_backup, print_last_entry};
use crate::exit::{Code, Failure};
use crate::progress::{self, Progress};
use crate::replay::{self, ArchiveArgs, ArchiveSource, Moment, Snapshot, Source, Span, Stop, format_time};
use crate::{output, usage};

const READ_BUFFER_BYTES: usize = 1 << 18;

/// Arguments of `quorate verify`.
#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// The backup file, a node's snapshot file, or an archive: a directory or an s3:// URL.
    file: PathBuf,
    /// Verify an archive only from its last snapshot before this moment, such as "1 day ago". It fails if the archive
    /// ends before that time. This also resumes an interrupted run.
    #[arg(long, value_name = "MOMENT")]
    since: Option<Moment>,
    #[command(flatten)]
    store: ArchiveArgs,
    /// Check only the checksums, without decoding values. This avoids loading the dataset into memory.
    #[arg(long)]
    checksums_only: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &VerifyArgs) -> Result<(), Failure> {
    if let Some(location) = args.file.to_str().filter(|location| replay::is_archive(location)) {
        return archive(&args.store.open(location)?, args);
    }
    if args.since.is_some() {
        let file = args.file.display();
        return Err(usage(format!("--since applies only to an archive, and {file} is not a directory")));
    }
    let contents =
        backup::verify(&args.file, args.checksums_only).map_err(|e| backup_failure(&args.file, e))?;
    print_backup(args.json, &args.file, &contents, Value::Null)
}

/// Verifies an archive, and fails if it has a defect.
fn archive(source: &ArchiveSource, options: &VerifyArgs) -> Result<(), Failure> {
    let mut verifier = Verifier {
        source,
        options,
        progress: progress::standard(),
        counts: Counts::default(),
        problems: Vec::new(),
        computed: BTreeMap::new(),
        read: Vec::new(),
        resume_ms: None,
        expired_up_to: None,
        last_entry: None,
    };
    if let Err(failure) = verifier.run() {
        let Some(time_ms) = verifier.resume_ms else { return Err(failure) };
        let hint = format!(
            "the verification is incomplete (resume with --since {})",
            quorate_settings::shell_word(format_time(time_ms))
        );
        return Err(Failure::new(failure.code, failure.reason.context(hint)));
    }
    verifier.report()
}

#[derive(Default)]
struct Counts {
    entries: u64,
    snapshots: u64,
    digests_compared: u64,
    snapshots_compared: u64,
}

struct Verifier<'a> {
    source: &'a ArchiveSource,
    options: &'a VerifyArgs,
    progress: Progress,
    counts: Counts,
    problems: Vec<String>,
    /// The replay's digests whose records have not been read yet, by cluster and index.
    computed: BTreeMap<(ClusterId, u64), u64>,
    /// The entries of each cluster that have been read, or that precede `--since`.
    read: Vec<(ClusterId, Range<u64>)>,
    /// The time of the last snapshot that was reached.
    resume_ms: Option<u64>,
    /// The entry of the oldest snapshot, if retention has overtaken the verification.
    expired_up_to: Option<u64>,
    /// The last entry of the newest cluster that a replay has reached.
    last_entry: Option<LogId>,
}

impl Verifier<'_> {
    fn run(&mut self) -> Result<(), Failure> {
        let source = self.source;
        for error in source.timelines().flat_map(|timeline| timeline.missing()) {
            self.problem(error.to_string());
        }
        self.tolerate(source.resolve(None))?;
        self.check_period();
        let (spans, mut start) =
            replay::spans_since(source, self.options.since.as_ref(), &mut self.progress)?;
        let skipped = &source.spans()[..source.spans().len() - spans.len()];
        self.read.extend(skipped.iter().map(|span| (span.cluster, 0..span.last + 1)));
        for span in spans {
            let before = start.take().map_or(&[][..], |stop| span.snapshots_before(stop));
            self.read.extend(before.last().map(|first| (span.cluster, 0..first.index + 1)));
            let snapshots = &span.snapshots[before.len().saturating_sub(1)..];
            let from_empty = span.from_empty && before.is_empty();
            if self.options.checksums_only {
                self.read_span(span, from_empty, snapshots)?;
            } else {
                self.replay_span(span, from_empty, snapshots)?;
            }
        }
        self.read_other_segments()?;
        self.compare_digests();
        let newest = source.spans().iter().rev().find_map(|span| span.snapshots.last());
        if self.problems.is_empty() && self.expired_up_to > newest.map(|snapshot| snapshot.index) {
            self.resume_ms = None;
            let reason =
                anyhow!("retention has deleted the newest snapshot that was listed; run the command again");
            return Err(Failure::new(Code::Unavailable, reason));
        }
        Ok(())
    }

    /// Reports an archive that ends before `--since`. An idle cluster may have had no entry to archive in a short period.
    fn check_period(&mut self) {
        if let (Some(Moment::Time(since)), Some(newest)) = (&self.options.since, self.source.spans().last())
            && newest.end_ms.saturating_add(ENTRY_INTERVAL_MS_MAX.unsigned_abs()) < since.ms
        {
            self.problem(format!(
                "nothing was archived since {}: the archive ends at {}; check that the cluster runs, and that it \
                 archives to this location",
                format_time(since.ms),
                format_time(newest.end_ms)
            ));
        }
    }

    fn replay_span(&mut self, span: &Span, from_empty: bool, snapshots: &[Snapshot]) -> Result<(), Failure> {
        let source = self.source;
        let mut state = from_empty.then(Replay::empty);
        for snapshot in snapshots {
            let replayed = self.replay_to(span, state.take(), snapshot.index)?.map(|replay| replay.digest());
            let loaded = replay::load_snapshot(source, span, snapshot, &mut self.progress);
            state = self.tolerate(loaded)?;
            match (&state, replayed) {
                (Some(loaded), Some(replayed)) => {
                    self.counts.snapshots_compared += 1;
                    if loaded.digest() != replayed {
                        self.problem(format!(
                            "the snapshot {} differs from the replay of the log",
                            snapshot.id
                        ));
                    }
                }
                // A restore would use an older snapshot, so the later log still matters.
                (None, Some(_)) => state = self.rebuild(span, snapshot.index)?,
                (_, None) => {}
            }
            self.reached(snapshot);
        }
        self.replay_to(span, state, span.last).map(drop)
    }

    /// Returns the state after an entry that has been replayed before.
    fn rebuild(&mut self, span: &Span, index: u64) -> Result<Option<Replay>, Failure> {
        let (source, progress) = (self.source, &mut self.progress);
        let rebuilt = replay::load(source, span, Stop::After(index.saturating_sub(1)), progress).and_then(
            |mut replay| {
                replay::advance(source, span, &mut replay, Stop::After(index), None, progress)
                    .map(|()| replay)
            },
        );
        self.tolerate(rebuilt)
    }

    /// Applies the entries up to `last`. Returns `None` if a defect is in the way.
    fn replay_to(
        &mut self,
        span: &Span,
        state: Option<Replay>,
        last: u64,
    ) -> Result<Option<Replay>, Failure> {
        let Some(mut replay) = state else { return Ok(None) };
        let mut digests = Vec::new();
        let is_complete = self.read_log(span, replay.next_index(), last, |entry| {
            replay.apply(entry, None).map_err(anyhow::Error::from)?;
            digests.extend(is_state_check(entry).then(|| ((span.cluster, entry.id.index), replay.digest())));
            Ok(())
        })?;
        if self.source.spans().last().is_some_and(|newest| newest.cluster == span.cluster) {
            self.last_entry = self.last_entry.max(replay.last());
        }
        self.computed.extend(digests);
        self.compare_digests();
        Ok(is_complete.then_some(replay))
    }

    fn compare_digests(&mut self) {
        for ((cluster, index), computed) in std::mem::take(&mut self.computed) {
            let Some(recorded) = self.source.recorded_digest(cluster, index) else {
                self.computed.insert((cluster, index), computed);
                continue;
            };
            self.counts.digests_compared += 1;
            if computed != recorded {
                self.problem(format!(
                    "after entry {index}, the replay has the state digest {computed:016x}, but the cluster recorded \
                     {recorded:016x}"
                ));
            }
        }
    }

    /// Reads a span's files without replaying them.
    fn read_span(&mut self, span: &Span, from_empty: bool, snapshots: &[Snapshot]) -> Result<(), Failure> {
        let mut next = from_empty.then_some(0);
        for snapshot in snapshots {
            if let Some(first) = next.replace(snapshot.index + 1) {
                self.read_log(span, first, snapshot.index, |_| Ok(()))?;
            }
            let read = self.read_snapshot(span, snapshot);
            self.tolerate(read)?;
            self.reached(snapshot);
        }
        self.read_log(span, next.unwrap_or(0), span.last, |_| Ok(())).map(drop)
    }

    fn read_snapshot(&mut self, span: &Span, snapshot: &Snapshot) -> Result<(), Failure> {
        self.progress.phase(
            format!("reading the snapshot of entry {}", snapshot.index),
            snapshot.bytes,
            "bytes",
        );
        let (mut file, mut buffer) = (self.source.open_snapshot(span, snapshot)?, vec![0; READ_BUFFER_BYTES]);
        loop {
            match file.read(&mut buffer).map_err(replay::read_failure)? {
                0 => return Ok(()),
                read => self.progress.add(read as u64),
            }
        }
    }

    /// Visits the entries `first..=last`, and returns whether all of them were intact.
    fn read_log(
        &mut self,
        span: &Span,
        first: u64,
        last: u64,
        mut visit: impl FnMut(&Entry) -> Result<(), Failure>,
    ) -> Result<bool, Failure> {
        let (progress, mut next) = (&mut self.progress, first);
        progress.phase(
            format!("verifying the log up to entry {last}"),
            (last + 1).saturating_sub(first),
            "entries",
        );
        let result = replay::for_each_entry(self.source, span, first..=last, |entry| {
            visit(entry)?;
            next += 1;
            progress.add(1);
            Ok(ControlFlow::Continue(()))
        });
        self.counts.entries += next - first;
        self.read.push((span.cluster, first..next));
        Ok(self.tolerate(result)?.is_some())
    }

    /// Reads the segments that a replay may have left out: those outside the entries that were read, and those that
    /// overlap another.
    fn read_other_segments(&mut self) -> Result<(), Failure> {
        let source = self.source;
        self.progress.phase("reading the remaining files", 0, "files");
        for timeline in source.timelines() {
            let (segments, mut covered, mut expired) = (timeline.segments(), 0, None);
            for (at, segment) in segments.iter().enumerate() {
                let (first, end) = (segment.first.index, segment.last.index + 1);
                let overlaps =
                    first < covered || segments.get(at + 1).is_some_and(|next| next.first.index < end);
                covered = covered.max(end);
                let was_read = self.read.iter().any(|(cluster, read)| {
                    *cluster == timeline.cluster() && read.start.max(first) < read.end.min(end)
                });
                if (overlaps || !was_read) && Some(segment.last.index) > expired {
                    let checked = source.check_segment(timeline, segment);
                    expired = expired.max(checked.as_ref().err().and_then(replay::expired_up_to));
                    self.tolerate(checked)?;
                    self.progress.add(1);
                }
            }
        }
        Ok(())
    }

    fn reached(&mut self, snapshot: &Snapshot) {
        self.counts.snapshots += 1;
        self.resume_ms = Some(snapshot.time_ms);
        let (index, time) = (snapshot.index, quorate_settings::shell_word(format_time(snapshot.time_ms)));
        self.progress
            .note(&format!("checked up to the snapshot of entry {index}; --since {time} resumes here"));
    }

    /// Records a defect. An unreachable store stays an error.
    fn tolerate<T>(&mut self, result: Result<T, Failure>) -> Result<Option<T>, Failure> {
        match result {
            Err(failure) if failure.code != Code::Unavailable => {
                match replay::expired_up_to(&failure) {
                    None => self.problem(failure.to_string()),
                    Some(oldest) if Some(oldest) > self.expired_up_to => {
                        self.expired_up_to = Some(oldest);
                        self.progress.note(&format!(
                            "skipping the files before entry {oldest}, which retention has just deleted"
                        ));
                    }
                    Some(_) => {}
                }
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    fn problem(&mut self, text: String) {
        if self.problems.contains(&text) {
            return;
        }
        if !self.options.json {
            self.progress.clear();
            output::line(&format!("problem: {text}"));
        }
        self.problems.push(text);
    }

    fn report(mut self) -> Result<(), Failure> {
        self.progress.clear();
        let Counts { entries, snapshots, digests_compared, snapshots_compared } = self.counts;
        let timelines = self.source.timelines();
        let gaps =
            timelines.flat_map(|timeline| timeline.gaps().iter().map(|gap| (timeline.cluster(), *gap)));
        if self.options.json {
            let span = |span: &Span| {
                let first = span.snapshots.first().filter(|_| !span.from_empty);
                json!({
                    "cluster": span.cluster,
                    "first": first.map(|first| json!({ "index": first.index, "time_ms": first.time_ms })),
                    "last": { "index": span.last, "time_ms": span.end_ms },
                })
            };
            let gaps = gaps.map(|(cluster, gap)| json!({ "cluster": cluster.to_string(), "first": gap.first, "last": gap.last }));
            let object = json!({
                "ranges": self.source.spans().iter().map(span).collect::<Vec<_>>(),
                "unverified_ranges": self.source.other_spans().iter().map(span).collect::<Vec<_>>(),
                "gaps": gaps.collect::<Vec<_>>(),
                "last_entry": last_entry_json(self.last_entry),
                "entries": entries,
                "snapshots": snapshots,
                "digests_compared": digests_compared,
                "snapshots_compared": snapshots_compared,
                "problems": self.problems,
            });
            output::line(&object.to_string());
        } else {
            for span in self.source.spans() {
                output::line(&format!("cluster {}: archived from {span}", span.cluster));
            }
            print_last_entry(self.last_entry);
            for span in self.source.other_spans() {
                output::line(&format!(
                    "cluster {}: not verified without --cluster; archived from {span}",
                    span.cluster
                ));
            }
            for (cluster, gap) in gaps {
                output::line(&format!(
                    "cluster {cluster}: entries {} to {} were purged before they could be archived",
                    gap.first, gap.last
                ));
            }
            output::line(&format!(
                "read {} and {}",
                count(entries, "entry", "entries"),
                count(snapshots, "snapshot", "snapshots")
            ));
            output::line(&match (digests_compared, snapshots_compared) {
                _ if self.options.checksums_only => "checked only the checksums".to_owned(),
                (0, 0) => "found no state digest or later snapshot to compare the replay with".to_owned(),
                _ => format!(
                    "compared the replay with {} and {}",
                    count(digests_compared, "state digest", "state digests"),
                    count(snapshots_compared, "snapshot", "snapshots")
                ),
            });
            if self.problems.is_empty() {
                output::line("found no problem");
            }
        }
        match self.problems.len() as u64 {
            0 => Ok(()),
            problems => {
                Err(anyhow!("{} has {}", self.source.name(), count(problems, "problem", "problems")).into())
            }
        }
    }
}

fn count(number: u64, one: &str, many: &str) -> String {
    format!("{number} {}", if number == 1 { one } else { many })
}
