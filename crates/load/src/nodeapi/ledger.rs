//! The record of every create, counter increment and event, with its outcome.
//!
//! Each thread fills one ledger during the run, and `verify` compares them with the nodes' data at the end. A write is
//! recorded as acknowledged or rejected only on a reply that says so. An unanswered write is unknown, and may or may
//! not be found.

/// The outcome of a write, as its client knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It succeeded, so it must be found.
    Acknowledged,
    /// It got an error reply, so it must not be found.
    Rejected,
    /// It got no reply, so it may or may not be found.
    Unknown,
}

/// A growing total. It must be at least `acknowledged`, and may be up to `unknown` more.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Sum {
    pub(super) acknowledged: u64,
    pub(super) unknown: u64,
}

impl Sum {
    pub(super) fn record(&mut self, outcome: Outcome, amount: u64) {
        match outcome {
            Outcome::Acknowledged => self.acknowledged += amount,
            Outcome::Unknown => self.unknown += amount,
            Outcome::Rejected => {}
        }
    }

    pub(super) fn add(&mut self, other: Self) {
        self.acknowledged += other.acknowledged;
        self.unknown += other.unknown;
    }
}

/// A counter whose increments return its new value.
#[derive(Debug, Clone, Default)]
pub(super) struct Counter {
    pub(super) sum: Sum,
    /// For each acknowledged increment: the new value, and the amount.
    pub(super) steps: Vec<(u64, u64)>,
    /// The highest value returned so far.
    pub(super) highest: u64,
}

#[derive(Debug, thiserror::Error)]
#[error("a counter returned {value} after it had returned {floor}")]
pub(super) struct CounterWentBack {
    value: u64,
    floor: u64,
}

/// A transfer.
#[derive(Debug, Clone)]
pub(super) struct Transfer {
    pub(super) id: u64,
    pub(super) tenant: u64,
    /// The outcomes of writing its hash, its entry in the change list, and its entry in the tenant's list.
    pub(super) outcomes: [Outcome; 3],
    pub(super) files: Sum,
    pub(super) files_completed: Sum,
}

/// An event, and the outcomes of its two writes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Event {
    pub(super) number: u64,
    pub(super) text: Outcome,
    /// The outcome of adding it to the event list.
    pub(super) listed: Outcome,
}

/// The outcomes of all writes of one thread's clients.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    pub(super) transfers: Vec<Transfer>,
    pub(super) sequence: Counter,
    pub(super) event_sequence: Counter,
    /// The events that were assigned a number.
    pub(super) events: Vec<Event>,
    /// Bytes used, by tenant.
    pub(super) usage: Vec<Sum>,
    /// Violations detected during the run.
    pub(super) violations: Vec<String>,
    pub(super) violation_count: u64,
}

/// The number of violations that are described. All are counted.
pub(super) const VIOLATIONS_MAX: usize = 20;

impl Ledger {
    pub(super) fn new(tenants: u64) -> Self {
        Self { usage: vec![Sum::default(); tenants as usize], ..Self::default() }
    }

    /// Records a violation.
    pub(super) fn record_violation(&mut self, what: String) {
        self.violation_count += 1;
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(what);
        }
    }

    /// Merges another thread's ledger.
    pub(crate) fn add(&mut self, other: Self) {
        self.transfers.extend(other.transfers);
        for (to, from) in
            [(&mut self.sequence, other.sequence), (&mut self.event_sequence, other.event_sequence)]
        {
            to.sum.add(from.sum);
            to.steps.extend(from.steps);
            to.highest = to.highest.max(from.highest);
        }
        self.events.extend(other.events);
        if self.usage.len() < other.usage.len() {
            self.usage.resize(other.usage.len(), Sum::default());
        }
        for (to, from) in self.usage.iter_mut().zip(other.usage) {
            to.add(from);
        }
        self.violation_count += other.violation_count;
        self.violations.extend(other.violations);
        self.violations.truncate(VIOLATIONS_MAX);
    }
}

impl Counter {
    /// Records an increment that returned `value`. `floor` is the highest value seen before it was sent, so a value
    /// below `floor + amount` means that the counter repeated a value or went back.
    pub(super) fn step(&mut self, value: u64, amount: u64, floor: u64) -> Result<(), CounterWentBack> {
        self.sum.record(Outcome::Acknowledged, amount);
        self.steps.push((value, amount));
        self.highest = self.highest.max(value);
        if value < floor + amount {
            return Err(CounterWentBack { value, floor });
        }
        Ok(())
    }

    /// Returns how many values were returned more than once.
    pub(super) fn duplicates(&mut self) -> u64 {
        self.steps.sort_unstable();
        let pairs = self.steps.windows(2);
        pairs
            .map(|pair| (pair[0].0 + pair[1].1).saturating_sub(pair[1].0).min(pair[0].1).min(pair[1].1))
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_and_decreasing_values_are_detected() {
        let mut counter = Counter::default();
        counter.step(1, 1, 0).expect("the first");
        counter.step(6, 5, 1).expect("five at once");
        counter.step(8, 1, 6).expect("a value between was somebody else's");
        assert_eq!(counter.duplicates(), 0);
        assert!(counter.step(8, 1, 8).is_err(), "the same value again");
        assert!(counter.step(3, 1, 8).is_err(), "a step back");
        assert_eq!(counter.duplicates(), 2);
        assert_eq!((counter.sum.acknowledged, counter.highest), (9, 8));
    }
}
