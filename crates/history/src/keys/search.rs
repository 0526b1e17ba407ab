//! The search for a linearization of one key's operations.
//!
//! This is Wing and Gong's algorithm with Lowe's just-in-time linearization: replies are processed in time order, and
//! an operation is linearized only when a reply requires it. The search keeps a set of *cases*. Each is a value and the
//! open operations that were linearized to reach it. A case that is reached twice is explored once.
//!
//! Two optimisations keep the set small:
//! - An operation that changed nothing is linearized as soon as its reply matches, since later is never better.
//! - Identical operations of unknown outcome are interchangeable, so only the number that took effect is tracked. A
//!   case that needs more of them than an otherwise equal case is dropped.

use std::collections::HashMap;

use super::model::Value;
use crate::{KeyOp, Reply};

/// The maximum number of concurrent operations on one key.
const OPEN_MAX: usize = 64;

/// An operation on the key.
#[derive(Debug, Clone, Copy)]
pub(super) struct Entry<'a> {
    /// The operation's index in the history.
    pub(super) index: usize,
    pub(super) op: &'a KeyOp,
    /// `None` if its outcome is unknown.
    pub(super) reply: Option<&'a Reply>,
    pub(super) called: u64,
    pub(super) completed: u64,
}

pub(super) enum Outcome {
    /// A linearization exists.
    Linearizable,
    /// No linearization exists.
    Stuck(Stuck),
    /// The search exceeded its limits.
    Undecided,
}

/// The point at which the search failed.
pub(super) struct Stuck {
    /// The time of the reply that no linearization explains.
    pub(super) completed: u64,
    /// The values that the key may have had before it.
    values: Vec<String>,
}

impl Stuck {
    /// Returns a short description.
    pub(super) fn text(&self) -> String {
        const SHOWN_MAX: usize = 4;
        let more = if self.values.len() > SHOWN_MAX { " …" } else { "" };
        let values = &self.values[..self.values.len().min(SHOWN_MAX)];
        format!("before the last reply the value was {}{more}", values.join(" or "))
    }
}

/// A value, and the open operations that were linearized to reach it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Case {
    value: Value,
    /// Bit set of the lanes of those operations.
    linearized: u64,
}

/// For each kind of unanswered operation, how many took effect.
type Used = Vec<u16>;

/// Cases, each with the minimal counts of unanswered operations that reach it.
#[derive(Default)]
struct Cases(HashMap<Case, Vec<Used>>);

impl Cases {
    /// Inserts a case, and returns whether it is new. Each comparison costs one of `steps`.
    fn insert(&mut self, case: &Case, used: &Used, steps: &mut u64) -> bool {
        let within = |a: &Used, b: &Used| {
            a.iter().enumerate().all(|(kind, count)| *count <= b.get(kind).copied().unwrap_or_default())
        };
        let Some(known) = self.0.get_mut(case) else {
            self.0.insert(case.clone(), vec![used.clone()]);
            return true;
        };
        *steps = steps.saturating_sub(known.len() as u64);
        if known.iter().any(|known| within(known, used)) {
            return false;
        }
        known.retain(|known| !within(used, known));
        known.push(used.clone());
        true
    }
}

struct Search<'a> {
    entries: &'a [Entry<'a>],
    /// The open entries. Each keeps its index, its *lane*, until its reply.
    open: [Option<usize>; OPEN_MAX],
    /// Bit set of the lanes whose operations changed nothing.
    no_ops: u64,
    /// The kinds of unanswered operations, and how many have been called.
    unanswered: Vec<(&'a KeyOp, u16)>,
    cases: Cases,
    steps: &'a mut u64,
}

/// Searches for a linearization of `entries`, which are sorted by call time. Subtracts the steps taken from `steps`.
pub(super) fn search(entries: &[Entry<'_>], steps: &mut u64) -> Outcome {
    let ops = merge_unobserved(entries);
    let entries: Vec<Entry<'_>> =
        entries.iter().zip(&ops).map(|(entry, op)| Entry { op: op.unwrap_or(entry.op), ..*entry }).collect();
    let mut search = Search {
        entries: &entries,
        open: [None; OPEN_MAX],
        no_ops: 0,
        unanswered: Vec::new(),
        cases: Cases::default(),
        steps,
    };
    search.cases.insert(&Case { value: Value::None, linearized: 0 }, &Vec::new(), search.steps);
    search.run()
}

/// Maps all unanswered `SET`s of values that were never read or compared to one operation, to make them
/// interchangeable.
fn merge_unobserved<'a>(entries: &[Entry<'a>]) -> Vec<Option<&'a KeyOp>> {
    let none = vec![None; entries.len()];
    let mut seen = std::collections::HashSet::new();
    for entry in entries {
        match entry.op {
            KeyOp::Get | KeyOp::Set(_) | KeyOp::Delete | KeyOp::Swap(_) => {}
            KeyOp::Compare(old, new) => seen.extend(old.iter().chain([new]).map(String::as_str)),
            _ => return none,
        }
        seen.extend(entry.reply.and_then(Reply::as_text));
    }
    let mut first = None;
    let unseen = |entry: &Entry<'a>| match entry.op {
        KeyOp::Set(value) if entry.reply.is_none() && !seen.contains(value.as_str()) => {
            Some(*first.get_or_insert(entry.op))
        }
        _ => None,
    };
    entries.iter().map(unseen).collect()
}

impl<'a> Search<'a> {
    fn run(&mut self) -> Outcome {
        let mut replies: Vec<usize> =
            (0..self.entries.len()).filter(|at| self.entries[*at].reply.is_some()).collect();
        replies.sort_by_key(|at| self.entries[*at].completed);
        let mut called = 0;
        for at in replies {
            let over = self.entries[at].completed;
            while self.entries.get(called).is_some_and(|entry| entry.called <= over) {
                if !self.call(called) {
                    return Outcome::Undecided;
                }
                called += 1;
            }
            let lane = self.open.iter().position(|open| *open == Some(at)).expect("it was called");
            let Some(next) = self.linearize(lane) else { return Outcome::Undecided };
            if next.0.is_empty() {
                let mut values: Vec<_> = self.cases.0.keys().map(|case| case.value.to_string()).collect();
                values.sort_unstable();
                values.dedup();
                return Outcome::Stuck(Stuck { completed: over, values });
            }
            self.cases = next;
            self.open[lane] = None;
            self.no_ops &= !(1 << lane);
        }
        Outcome::Linearizable
    }

    /// Opens an operation. Returns false if too many are open.
    fn call(&mut self, at: usize) -> bool {
        let entry = self.entries[at];
        if entry.reply.is_none() {
            match self.unanswered.iter_mut().find(|(op, _)| *op == entry.op) {
                Some((_, count)) => *count = count.saturating_add(1),
                None => self.unanswered.push((entry.op, 1)),
            }
            return true;
        }
        let Some(lane) = self.open.iter().position(Option::is_none) else { return false };
        self.open[lane] = Some(at);
        if !entry.op.changed_nothing(entry.reply) {
            return true;
        }
        self.no_ops |= 1 << lane;
        for (case, useds) in std::mem::take(&mut self.cases).0 {
            let case = self.linearize_no_ops(case);
            for used in useds {
                self.cases.insert(&case, &used, self.steps);
            }
        }
        true
    }

    /// Returns all cases in which the operation in `lane` is linearized, or `None` if the step budget runs out.
    fn linearize(&mut self, lane: usize) -> Option<Cases> {
        let bit = 1 << lane;
        let mut next = Cases::default();
        let mut visited = Cases::default();
        // Search breadth-first, so that cases with few unanswered operations come first and prune the others.
        let mut queue = std::collections::VecDeque::new();
        for (case, useds) in &self.cases.0 {
            queue.extend(useds.iter().map(|used| (case.clone(), used.clone())));
        }
        while let Some((mut case, used)) = queue.pop_front() {
            if case.linearized & bit != 0 {
                case.linearized &= !bit;
                next.insert(&case, &used, self.steps);
                continue;
            }
            for other in 0..OPEN_MAX {
                let Some(at) = self.open[other].filter(|_| case.linearized >> other & 1 == 0) else {
                    continue;
                };
                *self.steps = self.steps.checked_sub(1)?;
                let entry = self.entries[at];
                if let Some(value) = case.value.after(entry.op, entry.reply) {
                    let case =
                        self.linearize_no_ops(Case { value, linearized: case.linearized | 1 << other });
                    if visited.insert(&case, &used, self.steps) {
                        queue.push_back((case, used.clone()));
                    }
                }
            }
            for (kind, (op, count)) in self.unanswered.iter().enumerate() {
                let taken = used.get(kind).copied().unwrap_or_default();
                if taken == *count {
                    continue;
                }
                *self.steps = self.steps.checked_sub(1)?;
                let Some(value) = case.value.after(op, None).filter(|value| *value != case.value) else {
                    continue;
                };
                let mut used = used.clone();
                used.resize(used.len().max(kind + 1), 0);
                used[kind] += 1;
                let case = self.linearize_no_ops(Case { value, linearized: case.linearized });
                if visited.insert(&case, &used, self.steps) {
                    queue.push_back((case, used));
                }
            }
        }
        Some(next)
    }

    /// Linearizes all open operations that changed nothing and whose replies match.
    fn linearize_no_ops(&self, mut case: Case) -> Case {
        let mut left = self.no_ops & !case.linearized;
        while left != 0 {
            let lane = left.trailing_zeros() as usize;
            left &= left - 1;
            let entry = self.open[lane].map(|at| self.entries[at]);
            if entry.is_some_and(|entry| case.value.after(entry.op, entry.reply).is_some()) {
                case.linearized |= 1 << lane;
            }
        }
        case
    }
}
