//! Checker for streams with consumer groups. Every added entry persists, has a greater id than earlier entries, and is
//! either delivered to the group once or pending.

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::redelivery::ReplyTimes;
use crate::verdict::{AnomalyKind, Subject, Verdict};
use crate::{Action, Operation, Reply};

/// How long entries may be held for a consumer that got no reply, until the store notices it is gone. In microseconds.
const PENDING_DELIVERY_MAX: u64 = 10_000_000;

type Id = (u64, u64);

#[derive(Default)]
struct Group {
    delivered: Vec<usize>,
    claimed: Vec<usize>,
    acked: Vec<usize>,
    pending: Vec<usize>,
    /// The last time that a consumer gave up on an unanswered read.
    unanswered: u64,
}

#[derive(Default)]
struct Stream<'a> {
    added: HashMap<&'a str, usize>,
    read: Vec<usize>,
    groups: BTreeMap<&'a str, Group>,
}

pub(crate) fn check(operations: &[Operation], verdict: &mut Verdict) {
    let mut streams: BTreeMap<&str, Stream<'_>> = BTreeMap::new();
    for (at, operation) in operations.iter().enumerate() {
        let is_answered = operation.reply().is_some();
        match &operation.action {
            Action::Add { stream, value } => {
                streams.entry(stream).or_default().added.insert(value, at);
            }
            Action::Entries { stream } if is_answered => streams.entry(stream).or_default().read.push(at),
            Action::Deliver { stream, group, .. }
            | Action::Claim { stream, group }
            | Action::Confirm { stream, group, .. }
            | Action::Pending { stream, group } => {
                let group = streams.entry(stream).or_default().groups.entry(group).or_default();
                let operations = match &operation.action {
                    Action::Deliver { .. } if !is_answered => {
                        group.unanswered = group.unanswered.max(operation.returned());
                        continue;
                    }
                    // Even an unanswered `XACK` shows that the client had received the entry.
                    Action::Confirm { .. } => &mut group.acked,
                    _ if !is_answered => continue,
                    Action::Deliver { .. } => &mut group.delivered,
                    Action::Claim { .. } => &mut group.claimed,
                    _ => &mut group.pending,
                };
                operations.push(at);
            }
            _ => {}
        }
    }
    let replies = if streams.is_empty() { ReplyTimes::default() } else { ReplyTimes::of(operations) };
    for (name, stream) in &streams {
        check_ids(operations, stream, &mut verdict.about(name));
        check_entries(operations, stream, &mut verdict.about(name));
        for group in stream.groups.values() {
            check_deliveries(operations, group, &replies, &mut verdict.about(name));
            check_acks(operations, group, &mut verdict.about(name));
            check_missing(operations, stream, group, &mut verdict.about(name));
        }
    }
}

pub(crate) fn id(text: &str) -> Option<Id> {
    let (time, number) = text.split_once('-')?;
    Some((time.parse().ok()?, number.parse().ok()?))
}

/// Returns the pairs of id and value in a reply.
pub(crate) fn pairs(operation: &Operation) -> impl Iterator<Item = (&str, &str)> {
    let parts = operation.reply().map(Reply::parts).unwrap_or_default();
    parts.iter().filter_map(|pair| match pair.parts() {
        [id, value] => Some((id.as_text()?, value.as_text()?)),
        _ => None,
    })
}

/// Checks that an entry added after another was acknowledged has a greater id.
fn check_ids(operations: &[Operation], stream: &Stream<'_>, subject: &mut Subject<'_>) {
    let mut added: Vec<(Id, usize)> = stream
        .added
        .values()
        .filter_map(|at| Some((id(operations[*at].reply()?.as_text()?)?, *at)))
        .collect();
    added.sort_by_key(|(_, at)| operations[*at].called);
    let mut completions = added.clone();
    completions.sort_by_key(|(_, at)| operations[*at].completed());
    let mut completions = completions.into_iter().peekable();
    let mut highest: Option<(Id, usize)> = None;
    for (id, at) in added {
        while let Some(over) =
            completions.next_if(|(_, over)| operations[*over].completed() < operations[at].called)
        {
            highest = highest.max(Some(over));
        }
        if let Some((_, earlier)) = highest.filter(|(highest, _)| *highest >= id) {
            let text = "an entry's id is not greater than that of an earlier entry";
            subject.report(AnomalyKind::OutOfOrder, text, &[earlier, at]);
        }
    }
}

/// Checks that a read of the stream returns every acknowledged entry, and none that was not added.
fn check_entries(operations: &[Operation], stream: &Stream<'_>, subject: &mut Subject<'_>) {
    for read in &stream.read {
        let seen: HashMap<&str, &str> = pairs(&operations[*read]).map(|(id, value)| (value, id)).collect();
        for (value, add) in &stream.added {
            let add_operation = &operations[*add];
            match seen.get(value) {
                None if add_operation.completed() < operations[*read].called
                    && !add_operation.is_rejected() =>
                {
                    let text = format!("{value} was added but is missing");
                    subject.report(AnomalyKind::Lost, text, &[*add, *read]);
                }
                Some(_) if add_operation.is_rejected() => {
                    let text = format!("{value} is present, but its XADD was rejected");
                    subject.report(AnomalyKind::AbortedRead, text, &[*add, *read]);
                }
                Some(id) if add_operation.reply().is_some_and(|reply| reply.as_text() != Some(id)) => {
                    let text = format!("{value} has a different id than XADD returned");
                    subject.report(AnomalyKind::Duplicate, text, &[*add, *read]);
                }
                _ => {}
            }
        }
        if let Some(value) = seen.keys().find(|value| !stream.added.contains_key(*value)) {
            let text = format!("{value} is present but was never added");
            subject.report(AnomalyKind::NeverWritten, text, &[*read]);
        }
    }
}

/// Checks that an entry is delivered as new only once, unless the store cannot know that the first reply arrived.
fn check_deliveries(
    operations: &[Operation],
    group: &Group,
    replies: &ReplyTimes,
    subject: &mut Subject<'_>,
) {
    let mut first: HashMap<&str, usize> = HashMap::new();
    let mut delivered = group.delivered.clone();
    delivered.sort_by_key(|at| operations[*at].completed());
    for at in delivered {
        for (id, _) in pairs(&operations[at]) {
            let Some(earlier) = first.insert(id, at) else { continue };
            let operation = &operations[earlier];
            let waits = matches!(operation.action, Action::Deliver { waits: true, .. });
            if !(waits && replies.may_redeliver(operation, &operations[at])) {
                let text = format!("{id} was delivered as a new entry twice");
                subject.report(AnomalyKind::HandedOutTwice, text, &[earlier, at]);
            }
        }
    }
}

/// Checks that an entry is neither pending nor claimed after its `XACK`.
fn check_acks(operations: &[Operation], group: &Group, subject: &mut Subject<'_>) {
    let mut confirmed: HashMap<&str, usize> = HashMap::new();
    for at in &group.acked {
        if let (Action::Confirm { id, .. }, Some(Reply::Integer(1))) =
            (&operations[*at].action, operations[*at].reply())
        {
            confirmed.insert(id, *at);
        }
    }
    let pending = group.pending.iter().flat_map(|at| {
        let ids = operations[*at].reply().map(Reply::parts).unwrap_or_default();
        ids.iter().filter_map(|id| Some((id.as_text()?, *at)))
    });
    let claimed = group.claimed.iter().flat_map(|at| pairs(&operations[*at]).map(|(id, _)| (id, *at)));
    for (id, at) in pending.chain(claimed) {
        let before = |confirm: &&usize| operations[**confirm].completed() < operations[at].called;
        if let Some(confirm) = confirmed.get(id).filter(before) {
            let text = format!("{id} was acknowledged but is pending again");
            subject.report(AnomalyKind::HandedOutTwice, text, &[*confirm, at]);
        }
    }
}

/// Checks that an entry that no consumer received is pending, or still to be delivered.
fn check_missing(operations: &[Operation], stream: &Stream<'_>, group: &Group, subject: &mut Subject<'_>) {
    // This needs a list of pending entries, followed by a read that found nothing new.
    let empty = group.delivered.iter().filter(|at| pairs(&operations[**at]).next().is_none());
    let Some(empty) = empty.max_by_key(|at| operations[**at].called) else { return };
    let settled = |at: &&usize| {
        let pending = &operations[**at];
        pending.completed() < operations[*empty].called
            && group.unanswered.saturating_add(PENDING_DELIVERY_MAX) < pending.called
    };
    let Some(pending) = group.pending.iter().filter(settled).max_by_key(|at| operations[**at].called) else {
        return;
    };
    let given = group.delivered.iter().chain(&group.claimed).flat_map(|at| pairs(&operations[*at]));
    let mut known: HashSet<&str> = given.map(|(id, _)| id).collect();
    let ids = operations[*pending].reply().map(Reply::parts).unwrap_or_default();
    known.extend(ids.iter().filter_map(Reply::as_text));
    known.extend(group.acked.iter().filter_map(|at| match &operations[*at].action {
        Action::Confirm { id, .. } => Some(id.as_str()),
        _ => None,
    }));
    for add in stream.added.values().filter(|add| operations[**add].completed() < operations[*pending].called)
    {
        let id = operations[*add].reply().and_then(Reply::as_text);
        if let Some(id) = id.filter(|id| !known.contains(id)) {
            let text = format!("{id} was never delivered and is not pending");
            subject.report(AnomalyKind::Lost, text, &[*add, *pending, *empty]);
        }
    }
}
