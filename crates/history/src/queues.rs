//! Checker for queues: each element is delivered once, none is lost, and none overtakes another.
//!
//! An unanswered pop may have taken one element. That element may be missing, or be late if the store puts it back
//! after noticing that the client is gone. So each missing element is matched with one unanswered pop that had been
//! called by then, and any element left over is an anomaly.
//!
//! The store may also take back the element of a blocking pop ([`crate::redelivery`]). The element is then delivered
//! twice, or late while that pop gets another one.

use std::collections::{BTreeMap, HashMap};

use crate::redelivery::{NODE_TIMEOUT_MIN, ReplyTimes};
use crate::verdict::{AnomalyKind, Subject, Verdict};
use crate::{Action, Operation, Outcome, Reply};

#[derive(Default)]
struct Queue<'a> {
    /// For each element, its push and its position within that push.
    pushed: HashMap<&'a str, (usize, usize)>,
    /// For each element, the pops that returned it.
    popped: HashMap<&'a str, Vec<usize>>,
    /// Pops that found the queue empty.
    empty: Vec<usize>,
    /// The call times of unanswered pops.
    unanswered: Vec<u64>,
    /// End and call times of blocking pops that lasted long enough for an element to be taken back from them.
    long: Vec<(u64, u64)>,
}

pub(crate) fn check(operations: &[Operation], verdict: &mut Verdict) {
    let mut queues: BTreeMap<&str, Queue<'_>> = BTreeMap::new();
    for (at, operation) in operations.iter().enumerate() {
        match &operation.action {
            Action::Push { queue, elements } => {
                let pushed =
                    elements.iter().enumerate().map(|(position, element)| (element.as_str(), (at, position)));
                queues.entry(queue).or_default().pushed.extend(pushed);
            }
            Action::Pop { queue, waits } => {
                let queue = queues.entry(queue).or_default();
                let is_open = matches!(operation.outcome, Outcome::Unknown(_));
                let over = if is_open { u64::MAX } else { operation.returned() };
                if *waits && over.saturating_sub(operation.called) >= NODE_TIMEOUT_MIN {
                    queue.long.push((over, operation.called));
                }
                match operation.reply() {
                    None if operation.is_rejected() => {}
                    None => queue.unanswered.push(operation.called),
                    Some(Reply::Text(element)) => queue.popped.entry(element).or_default().push(at),
                    Some(_) => queue.empty.push(at),
                }
            }
            _ => {}
        }
    }
    let replies = if queues.is_empty() { ReplyTimes::default() } else { ReplyTimes::of(operations) };
    for (name, queue) in &mut queues {
        queue.unanswered.sort_unstable();
        queue.long.sort_unstable();
        check_deliveries(operations, queue, &replies, &mut verdict.about(name));
        check_missing(operations, queue, &mut verdict.about(name));
    }
}

fn check_deliveries(
    operations: &[Operation],
    queue: &mut Queue<'_>,
    replies: &ReplyTimes,
    subject: &mut Subject<'_>,
) {
    let mut popped: Vec<_> = queue.popped.iter_mut().collect();
    popped.sort_by_key(|(_, pops)| operations[pops[0]].called);
    for (element, pops) in popped {
        pops.sort_by_key(|at| operations[*at].completed());
        match queue.pushed.get(element) {
            None => {
                let text = format!("{element} was popped but never pushed");
                subject.report(AnomalyKind::NeverWritten, text, pops);
            }
            Some((push, _)) if operations[*push].is_rejected() => {
                let text = format!("{element} was popped, but its push was rejected");
                subject.report(AnomalyKind::AbortedRead, text, &[*push, pops[0]]);
            }
            Some((push, _)) => {
                let is_wrong = |pair: &&[usize]| {
                    let (first, second) = (&operations[pair[0]], &operations[pair[1]]);
                    !(matches!(first.action, Action::Pop { waits: true, .. })
                        && replies.may_redeliver(first, second))
                };
                if let Some(pair) = pops.windows(2).find(is_wrong) {
                    let text = format!("{element} was delivered twice");
                    subject.report(AnomalyKind::HandedOutTwice, text, &[*push, pair[0], pair[1]]);
                }
            }
        }
    }
}

/// Finds the earliest completion among the operations that were called after a given time.
struct EarliestCompletion {
    /// Sorted by call time: the call time, then the time and index of the first completion from this entry on.
    from: Vec<(u64, u64, usize)>,
}

impl EarliestCompletion {
    fn new(mut from: Vec<(u64, u64, usize)>) -> Self {
        from.sort_unstable();
        let mut first = (u64::MAX, 0);
        for (_, over, at) in from.iter_mut().rev() {
            first = first.min((*over, *at));
            (*over, *at) = first;
        }
        Self { from }
    }

    fn after(&self, time: u64) -> Option<(u64, usize)> {
        let next = self.from.partition_point(|(from, ..)| *from <= time);
        self.from.get(next).map(|(_, over, at)| (*over, *at))
    }
}

fn check_missing(operations: &[Operation], queue: &Queue<'_>, subject: &mut Subject<'_>) {
    let empty = queue.empty.iter().map(|at| (operations[*at].called, operations[*at].completed(), *at));
    let empty = EarliestCompletion::new(empty.collect());
    let first_pop = |element: &&str| queue.popped.get(element).map(|pops| pops[0]);
    let got = queue.pushed.iter().filter_map(|(element, (push, _))| {
        let pop = first_pop(element)?;
        Some((operations[*push].called, operations[pop].completed(), pop))
    });
    let later = EarliestCompletion::new(got.collect());

    // For each missing element: a time at which it was certainly absent, and the pop that proves it.
    let mut missing = Vec::new();
    for (element, (push, position)) in &queue.pushed {
        if operations[*push].reply().is_none() {
            continue;
        }
        let over = operations[*push].completed();
        let Action::Push { elements, .. } = &operations[*push].action else { continue };
        let behind = elements[position + 1..].iter().filter_map(|element| first_pop(&element.as_str()));
        let behind = behind.map(|pop| (operations[pop].completed(), pop)).min();
        let Some((absent, shown_by)) =
            [empty.after(over), later.after(over), behind].into_iter().flatten().min()
        else {
            continue;
        };
        let pop = first_pop(element);
        if pop.is_none_or(|pop| absent < operations[pop].called) {
            missing.push((absent, *element, *push, shown_by, pop));
        }
    }
    missing.sort_unstable();
    let (mut taken, mut long) = (0, queue.long.clone());
    for (absent, element, push, shown_by, pop) in missing {
        let has_held = |(over, called): &(u64, u64)| *called < absent && *over > operations[push].called;
        if let Some(holder) = pop.and_then(|_| long.iter().position(has_held)) {
            long.remove(holder);
            continue;
        }
        if queue.unanswered.partition_point(|called| *called < absent) > taken {
            taken += 1;
            continue;
        }
        match pop {
            None => {
                let text = format!("{element} was pushed but never delivered");
                subject.report(AnomalyKind::Lost, text, &[push, shown_by]);
            }
            Some(pop) => {
                let text = format!("{element} was delivered after an element that was pushed later");
                subject.report(AnomalyKind::OutOfOrder, text, &[push, shown_by, pop]);
            }
        }
    }
}
