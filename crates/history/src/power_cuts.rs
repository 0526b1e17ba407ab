//! Checks the writes that power cuts lose at the level `acknowledge = memory`.
//!
//! All clients append unique elements to one list, so the list has the order of the log. Each reply gives the element's
//! position and cluster time. An acknowledged element that the final read lacks is lost, and belongs to the first power
//! cut that ends after its call. For each power cut:
//!
//! - The loss is a suffix: from the first lost position on, the list has only elements that were sent after the cut.
//! - The last lost write was sent at most 100 ms after the first one was acknowledged. Each write commits between its
//!   call and its reply, so a slow client can only shorten this span.
//! - A new report appears before the next power cut, and its time is not after any lost write.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Action, AnomalyKind, History, Operation, Reply, Verdict};

/// The name of a [`crate::Fault`] that may lose writes. It ends when all nodes are down, before any of them restarts.
pub const POWER_CUT: &str = "power-cut";

/// The documented bound of the level `memory`.
const LOSS_SPAN_MICROS_MAX: u64 = 100_000;

/// The power cuts of a history, and their effects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PowerCuts {
    /// The number of power cuts.
    pub cuts: usize,
    /// The number of acknowledged writes that were lost. `None` if the history has no final read.
    pub lost_writes: Option<usize>,
    /// The number of distinct loss reports. A cluster also reports a power cut that happened to lose nothing.
    pub reports: usize,
}

impl fmt::Display for PowerCuts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lost = self.lost_writes.map_or_else(|| "unknown".to_owned(), |count| count.to_string());
        write!(
            f,
            "power cuts: {}, acknowledged writes lost: {lost}, loss reports: {}",
            self.cuts, self.reports
        )
    }
}

/// An acknowledged append that the final read lacks.
struct LostWrite {
    at: usize,
    /// Counted from 1.
    position: i64,
    time_ms: i64,
}

/// The first operation that returned a loss report.
struct Report {
    at: usize,
    after_ms: i64,
}

struct Checker<'a> {
    operations: &'a [Operation],
    /// The end times of the power cuts, in ascending order.
    cuts: Vec<u64>,
    reports: Vec<Report>,
    list: &'a str,
    /// The index of the final read.
    read: usize,
}

pub(crate) fn check(history: &History, verdict: &mut Verdict) {
    let operations = history.operations.as_slice();
    if !operations.iter().any(|operation| matches!(operation.action, Action::Append { .. })) {
        return;
    }
    let mut cuts: Vec<u64> =
        history.faults.iter().filter(|fault| fault.name == POWER_CUT).map(|fault| fault.to).collect();
    cuts.sort_unstable();
    let reports = distinct_reports(operations);
    let mut summary = PowerCuts { cuts: cuts.len(), lost_writes: None, reports: reports.len() };
    let reads = operations.iter().enumerate().filter_map(|(at, operation)| match &operation.action {
        Action::ReadAppends { list } if operation.reply().is_some() => Some((operation.called, at, list)),
        _ => None,
    });
    if let Some((_, read, list)) = reads.max() {
        summary.lost_writes = Some(Checker { operations, cuts, reports, list, read }.check(verdict));
    }
    verdict.power_cuts = Some(summary);
}

/// Returns the two integers of a reply to `Append` or `LossReport`.
fn integers(operation: &Operation) -> Option<(i64, i64)> {
    match operation.reply()?.parts() {
        [Reply::Integer(first), Reply::Integer(second)] => Some((*first, *second)),
        _ => None,
    }
}

/// Returns each report once, in the order in which clients first saw them.
fn distinct_reports(operations: &[Operation]) -> Vec<Report> {
    let mut queries: Vec<usize> =
        (0..operations.len()).filter(|at| matches!(operations[*at].action, Action::LossReport)).collect();
    queries.sort_by_key(|at| operations[*at].called);
    let mut seen = BTreeSet::new();
    let first_sighting = |at: usize| {
        let (after_ms, reported_ms) = integers(&operations[at])?;
        (reported_ms != 0 && seen.insert((after_ms, reported_ms))).then_some(Report { at, after_ms })
    };
    queries.into_iter().filter_map(first_sighting).collect()
}

impl Checker<'_> {
    /// Runs all checks, and returns the number of lost writes.
    fn check(&self, verdict: &mut Verdict) -> usize {
        let mut appends = BTreeMap::new();
        for (at, operation) in self.operations.iter().enumerate() {
            match &operation.action {
                Action::Append { list, element } if list == self.list => {
                    appends.insert(element.as_str(), at);
                }
                _ => {}
            }
        }
        let survivors = self.check_survivors(&appends, verdict);
        let present: BTreeSet<usize> = survivors.iter().map(|(_, at)| *at).collect();
        let mut by_cut: BTreeMap<usize, Vec<LostWrite>> = BTreeMap::new();
        for at in appends.into_values().filter(|at| !present.contains(at)) {
            let operation = &self.operations[at];
            let Some((position, time_ms)) = integers(operation) else { continue };
            if operation.completed() <= self.operations[self.read].called {
                by_cut.entry(self.cuts_before(at)).or_default().push(LostWrite { at, position, time_ms });
            }
        }
        for (cut, lost) in &by_cut {
            if *cut < self.cuts.len() {
                self.check_suffix(*cut, lost, &survivors, verdict);
                self.check_span(lost, verdict);
                self.check_report(*cut, lost, verdict);
            } else {
                for write in lost {
                    let text = "an acknowledged write is missing, and no power cut followed it";
                    verdict.add(AnomalyKind::Lost, self.list, text, &[write.at, self.read]);
                }
            }
        }
        by_cut.values().map(Vec::len).sum()
    }

    /// Returns the number of power cuts that ended before the operation's call.
    fn cuts_before(&self, at: usize) -> usize {
        self.cuts.partition_point(|end| *end < self.operations[at].called)
    }

    /// Checks the elements of the final read. Returns the position and the append of each, in list order.
    fn check_survivors(&self, appends: &BTreeMap<&str, usize>, verdict: &mut Verdict) -> Vec<(i64, usize)> {
        let elements = self.operations[self.read].reply().map(Reply::parts).unwrap_or_default();
        let mut survivors = Vec::new();
        let mut seen = BTreeSet::new();
        // The append with the latest call so far.
        let mut latest: Option<usize> = None;
        for (position, element) in (1_i64..).zip(elements) {
            let Some(&at) = element.as_text().and_then(|element| appends.get(element)) else {
                let text = format!("{element} was never appended");
                verdict.add(AnomalyKind::NeverWritten, self.list, text, &[self.read]);
                continue;
            };
            if !seen.insert(at) {
                let text = format!("{element} is in the list twice");
                verdict.add(AnomalyKind::Duplicate, self.list, text, &[at, self.read]);
                continue;
            }
            let operation = &self.operations[at];
            if operation.is_rejected() {
                let text = format!("{element} is in the list, but its append was rejected");
                verdict.add(AnomalyKind::AbortedRead, self.list, text, &[at, self.read]);
            } else if operation.reply().is_some()
                && integers(operation).map(|reply| reply.0) != Some(position)
            {
                let text = format!("{element} is at position {position}, which differs from its reply");
                verdict.add(AnomalyKind::IncompatibleOrder, self.list, text, &[at, self.read]);
            }
            match latest {
                Some(other) if operation.completed() < self.operations[other].called => {
                    let text = format!("{element} follows an element that was sent after its reply");
                    verdict.add(AnomalyKind::OutOfOrder, self.list, text, &[at, other, self.read]);
                }
                Some(other) if operation.called <= self.operations[other].called => {}
                _ => latest = Some(at),
            }
            survivors.push((position, at));
        }
        survivors
    }

    fn check_suffix(
        &self,
        cut: usize,
        lost: &[LostWrite],
        survivors: &[(i64, usize)],
        verdict: &mut Verdict,
    ) {
        let Some(first) = lost.iter().min_by_key(|write| write.position) else { return };
        let later = &survivors[survivors.partition_point(|(position, _)| *position < first.position)..];
        if let Some((_, at)) = later.iter().find(|(_, at)| self.cuts_before(*at) <= cut) {
            let text = "a write was lost, but a later write from before the same power cut survived";
            verdict.add(AnomalyKind::LossNotSuffix, self.list, text, &[first.at, *at, self.read]);
        }
    }

    fn check_span(&self, lost: &[LostWrite], verdict: &mut Verdict) {
        let first = lost.iter().map(|write| (self.operations[write.at].completed(), write.at)).min();
        let last = lost.iter().map(|write| (self.operations[write.at].called, write.at)).max();
        let (Some((acknowledged, first)), Some((called, last))) = (first, last) else { return };
        let span = called.saturating_sub(acknowledged);
        if span > LOSS_SPAN_MICROS_MAX {
            let text = format!(
                "a power cut lost {} writes that span {:.1} ms: expected at most {} ms",
                lost.len(),
                span as f64 / 1e3,
                LOSS_SPAN_MICROS_MAX / 1000
            );
            verdict.add(AnomalyKind::LossTooLong, self.list, text, &[first, last, self.read]);
        }
    }

    fn check_report(&self, cut: usize, lost: &[LostWrite], verdict: &mut Verdict) {
        let Some(first) = lost.iter().min_by_key(|write| write.time_ms) else { return };
        match self.reports.iter().find(|report| self.cuts_before(report.at) == cut + 1) {
            None => {
                let text = format!("a power cut lost {} writes, and no new loss report followed", lost.len());
                verdict.add(AnomalyKind::LossUnreported, self.list, text, &[first.at, self.read]);
            }
            Some(report) if report.after_ms > first.time_ms => {
                let text = format!(
                    "the loss report starts at {} ms, but a write at {} ms was lost",
                    report.after_ms, first.time_ms
                );
                verdict.add(AnomalyKind::LossUnreported, self.list, text, &[first.at, report.at, self.read]);
            }
            Some(_) => {}
        }
    }
}
