//! Checker for keys with a TTL: no key expires early, is visible long after its TTL, or reappears.

use std::collections::BTreeMap;

use crate::verdict::{AnomalyKind, Subject, Verdict};
use crate::{Action, Operation, Reply, Tolerances};

/// A gap between successful replies that is longer than this, in microseconds, counts as time without a leader.
const PAUSE_MIN: u64 = 100_000;

/// Computes the earliest and the latest time at which a key may expire.
pub(crate) struct ExpiryBounds {
    rules: Tolerances,
    /// For each gap without replies: its end, and the total length of gaps up to there.
    pauses: Vec<(u64, u64)>,
}

impl ExpiryBounds {
    pub(crate) fn new(operations: &[Operation], rules: &Tolerances) -> Self {
        let mut completions: Vec<u64> = operations
            .iter()
            .filter(|operation| operation.reply().is_some())
            .map(Operation::completed)
            .collect();
        completions.sort_unstable();
        let mut pauses = Vec::new();
        let mut sum = 0;
        for pair in completions.windows(2).filter(|pair| pair[1] - pair[0] > PAUSE_MIN) {
            sum += pair[1] - pair[0];
            pauses.push((pair[1], sum));
        }
        Self { rules: *rules, pauses }
    }

    /// Returns the time until which a key that was set after `from` must exist.
    pub(crate) fn earliest(&self, from: u64, ttl_ms: u64) -> u64 {
        let ttl = ttl_ms.saturating_mul(1000);
        from.saturating_add(ttl - ttl / self.rules.drift)
    }

    /// Returns the time from which a key that was set before `from` must be gone, for a read at `now`. Keys do not
    /// expire while there is no leader.
    pub(crate) fn latest(&self, from: u64, ttl_ms: u64, now: u64) -> u64 {
        let ttl = ttl_ms.saturating_mul(1000);
        let until = |time: u64| {
            let count = self.pauses.partition_point(|(end, _)| *end <= time);
            let over = count.checked_sub(1).map_or(0, |last| self.pauses[last].1);
            // Include the elapsed part of a gap that is still open.
            self.pauses.get(count).map_or(over, |(end, sum)| sum.saturating_sub(end - time).max(over))
        };
        let paused = until(now.saturating_add(PAUSE_MIN)).saturating_sub(until(from));
        [ttl, ttl / self.rules.drift, self.rules.late_micros, paused]
            .into_iter()
            .fold(from, u64::saturating_add)
    }
}

#[derive(Default)]
struct ExpiringKey {
    set: Option<(usize, u64)>,
    reads: Vec<usize>,
}

pub(crate) fn check(operations: &[Operation], rules: &Tolerances, verdict: &mut Verdict) {
    let mut keys: BTreeMap<&str, ExpiringKey> = BTreeMap::new();
    for (at, operation) in operations.iter().enumerate() {
        match &operation.action {
            Action::Lend { key, ttl_ms } => keys.entry(key).or_default().set = Some((at, *ttl_ms)),
            Action::Look { key } if operation.reply().is_some() => {
                keys.entry(key).or_default().reads.push(at)
            }
            _ => {}
        }
    }
    let bounds = ExpiryBounds::new(if keys.is_empty() { &[] } else { operations }, rules);
    for (key, mut history) in keys {
        history.reads.sort_by_key(|at| operations[*at].called);
        check_key(operations, &bounds, &history, &mut verdict.about(key));
    }
}

fn check_key(
    operations: &[Operation],
    bounds: &ExpiryBounds,
    history: &ExpiringKey,
    subject: &mut Subject<'_>,
) {
    let is_there = |at: &usize| !matches!(operations[*at].reply(), Some(Reply::Nil));
    let seen = history.reads.iter().find(|at| is_there(at));
    let Some((set, ttl_ms)) = history.set else {
        if let Some(seen) = seen {
            subject.report(AnomalyKind::NeverWritten, "the key was read but never set", &[*seen]);
        }
        return;
    };
    if operations[set].is_rejected() {
        if let Some(seen) = seen {
            let text = "the key was read, but its write was rejected";
            subject.report(AnomalyKind::AbortedRead, text, &[set, *seen]);
        }
        return;
    }
    if operations[set].reply().is_none() {
        return;
    }
    let (called, over) = (operations[set].called, operations[set].completed());
    let mut gone: Option<usize> = None;
    for at in &history.reads {
        let read = &operations[*at];
        if is_there(at) {
            if read.called > bounds.latest(over, ttl_ms, read.called) {
                let text = format!("the key still existed long after its TTL of {ttl_ms} ms");
                subject.report(AnomalyKind::Late, text, &[set, *at]);
                return;
            }
            if let Some(gone) = gone.filter(|gone| operations[*gone].completed() < read.called) {
                let text = "the key reappeared after it had expired";
                subject.report(AnomalyKind::Late, text, &[set, gone, *at]);
                return;
            }
        } else if read.called > over {
            if read.completed() < bounds.earliest(called, ttl_ms) {
                let text = format!("the key disappeared before its TTL of {ttl_ms} ms elapsed");
                subject.report(AnomalyKind::Early, text, &[set, *at]);
                return;
            }
            if gone.is_none_or(|gone| read.completed() < operations[gone].completed()) {
                gone = Some(*at);
            }
        }
    }
}
