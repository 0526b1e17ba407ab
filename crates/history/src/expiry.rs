//! Keys that live for a time: none goes before it, none is seen long after, none comes back.

use std::collections::BTreeMap;

use crate::verdict::{Kind, Verdict};
use crate::{Action, Operation, Reply, Rules};

/// A pause of all replies that is longer than this counts as a time without a leader, in microseconds.
const PAUSE_MIN: u64 = 100_000;

/// When keys end that live for a time.
pub(crate) struct Ends {
    rules: Rules,
    /// The end of each time without a reply, and how much such time there was until then.
    pauses: Vec<(u64, u64)>,
}

impl Ends {
    pub(crate) fn new(operations: &[Operation], rules: &Rules) -> Self {
        let mut overs: Vec<u64> =
            operations.iter().filter(|operation| operation.reply().is_some()).map(Operation::over).collect();
        overs.sort_unstable();
        let mut pauses = Vec::new();
        let mut sum = 0;
        for pair in overs.windows(2).filter(|pair| pair[1] - pair[0] > PAUSE_MIN) {
            sum += pair[1] - pair[0];
            pauses.push((pair[1], sum));
        }
        Self { rules: *rules, pauses }
    }

    /// Until when a key is surely there that was set after `from`.
    pub(crate) fn earliest(&self, from: u64, ttl_ms: u64) -> u64 {
        let ttl = ttl_ms * 1000;
        from + ttl - ttl / self.rules.drift
    }

    /// From when on a key is surely gone that was set before `from`, as somebody sees it at `now`. Nobody ends it while
    /// nobody leads.
    pub(crate) fn latest(&self, from: u64, ttl_ms: u64, now: u64) -> u64 {
        let ttl = ttl_ms * 1000;
        let until = |time: u64| {
            let count = self.pauses.partition_point(|(end, _)| *end <= time);
            let over = count.checked_sub(1).map_or(0, |last| self.pauses[last].1);
            // Of a pause that still lasts, what has passed.
            self.pauses.get(count).map_or(over, |(end, sum)| sum.saturating_sub(end - time).max(over))
        };
        let paused = until(now.saturating_add(PAUSE_MIN)).saturating_sub(until(from));
        from + ttl + ttl / self.rules.drift + self.rules.late_micros + paused
    }
}

#[derive(Default)]
struct Lent {
    set: Option<(usize, u64)>,
    looks: Vec<usize>,
}

pub(crate) fn check(operations: &[Operation], rules: &Rules, verdict: &mut Verdict) {
    let mut keys: BTreeMap<&str, Lent> = BTreeMap::new();
    for (at, operation) in operations.iter().enumerate() {
        match &operation.action {
            Action::Lend { key, ttl_ms } => keys.entry(key).or_default().set = Some((at, *ttl_ms)),
            Action::Look { key } if operation.reply().is_some() => {
                keys.entry(key).or_default().looks.push(at)
            }
            _ => {}
        }
    }
    let ends = Ends::new(if keys.is_empty() { &[] } else { operations }, rules);
    for (key, mut lent) in keys {
        lent.looks.sort_by_key(|at| operations[*at].called);
        look(operations, &ends, key, &lent, verdict);
    }
}

fn look(operations: &[Operation], ends: &Ends, key: &str, lent: &Lent, verdict: &mut Verdict) {
    let is_there = |at: &usize| !matches!(operations[*at].reply(), Some(Reply::Nil));
    let seen = lent.looks.iter().find(|at| is_there(at));
    let Some((set, ttl_ms)) = lent.set else {
        if let Some(seen) = seen {
            verdict.add(Kind::NeverWritten, key, format!("{key}: the key was read but never set"), &[*seen]);
        }
        return;
    };
    if operations[set].is_refused() {
        if let Some(seen) = seen {
            verdict.add(
                Kind::AbortedRead,
                key,
                format!("{key}: the key was read, but its write was rejected"),
                &[set, *seen],
            );
        }
        return;
    }
    if operations[set].reply().is_none() {
        return;
    }
    let (called, over) = (operations[set].called, operations[set].over());
    let mut gone: Option<usize> = None;
    for at in &lent.looks {
        let look = &operations[*at];
        if is_there(at) {
            if look.called > ends.latest(over, ttl_ms, look.called) {
                let text = format!("{key}: the key still existed long after its TTL of {ttl_ms} ms");
                verdict.add(Kind::Late, key, text, &[set, *at]);
                return;
            }
            if let Some(gone) = gone.filter(|gone| operations[*gone].over() < look.called) {
                verdict.add(
                    Kind::Late,
                    key,
                    format!("{key}: the key reappeared after it had expired"),
                    &[set, gone, *at],
                );
                return;
            }
        } else if look.called > over {
            if look.over() < ends.earliest(called, ttl_ms) {
                let text = format!("{key}: the key disappeared before its TTL of {ttl_ms} ms elapsed");
                verdict.add(Kind::Early, key, text, &[set, *at]);
                return;
            }
            if gone.is_none_or(|gone| look.over() < operations[gone].over()) {
                gone = Some(*at);
            }
        }
    }
}
