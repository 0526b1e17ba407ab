//! Checker for Pub/Sub: on one connection, each message arrives once, in publishing order, and without gaps.

use std::collections::{BTreeMap, HashMap};

use crate::verdict::{AnomalyKind, Subject, Verdict};
use crate::{Action, Operation, Reply};

#[derive(Default)]
struct Subscription {
    begun: Option<usize>,
    /// In order of arrival.
    received: Vec<usize>,
}

/// For each message, the operation that published it and its position within that operation.
type Published<'a> = HashMap<&'a str, (usize, usize)>;

pub(crate) fn check(operations: &[Operation], verdict: &mut Verdict) {
    let mut published: BTreeMap<&str, Published<'_>> = BTreeMap::new();
    let mut subscriptions: BTreeMap<(&str, u32), Subscription> = BTreeMap::new();
    for (at, operation) in operations.iter().enumerate() {
        match &operation.action {
            Action::Publish { channel, message } => {
                published.entry(channel).or_default().insert(message, (at, 0));
            }
            Action::Announce { channel, messages } => {
                let positions = messages.iter().enumerate();
                let sent = positions.map(|(position, message)| (message.as_str(), (at, position)));
                published.entry(channel).or_default().extend(sent);
            }
            Action::Subscribe { channel } if operation.reply().is_some() => {
                subscriptions.entry((channel, operation.connection)).or_default().begun = Some(at);
            }
            Action::Receive { channel } => {
                subscriptions.entry((channel, operation.connection)).or_default().received.push(at);
            }
            _ => {}
        }
    }
    let none = HashMap::new();
    for ((channel, _), mut subscription) in subscriptions {
        // The sort is stable, so messages with equal arrival times keep their order in the history.
        subscription.received.sort_by_key(|at| operations[*at].called);
        let published = published.get(channel).unwrap_or(&none);
        check_subscription(operations, &subscription, published, &mut verdict.about(channel));
    }
}

fn check_subscription(
    operations: &[Operation],
    subscription: &Subscription,
    published: &Published<'_>,
    subject: &mut Subject<'_>,
) {
    let mut arrived: HashMap<&str, usize> = HashMap::new();
    // The latest call among the publishes whose messages have arrived.
    let mut last: Option<(u64, usize)> = None;
    // For each publish, the position of its last message that has arrived.
    let mut positions: HashMap<usize, usize> = HashMap::new();
    for at in &subscription.received {
        let message = operations[*at].reply().and_then(Reply::as_text).unwrap_or_default();
        let Some((publish, position)) = published.get(message) else {
            let text = format!("{message} was received but never published");
            subject.report(AnomalyKind::NeverWritten, text, &[*at]);
            continue;
        };
        if operations[*publish].is_rejected() {
            let text = format!("{message} was received, but its PUBLISH was rejected");
            subject.report(AnomalyKind::AbortedRead, text, &[*publish, *at]);
        }
        if let Some(first) = arrived.insert(message, *at) {
            let text = format!("{message} was received twice on one connection");
            subject.report(AnomalyKind::HandedOutTwice, text, &[*publish, first, *at]);
            continue;
        }
        if let Some((_, later)) = last.filter(|(called, _)| *called > operations[*publish].completed()) {
            let text = format!("{message} was received after a message that was published later");
            subject.report(AnomalyKind::OutOfOrder, text, &[*publish, later, *at]);
        }
        if positions.insert(*publish, *position).is_some_and(|before| before > *position) {
            let text = format!("{message} was received after a later message of the same transaction");
            subject.report(AnomalyKind::OutOfOrder, text, &[*publish, *at]);
        }
        last = last.max(Some((operations[*publish].called, *publish)));
    }
    let (Some(begun), Some((until, later))) = (subscription.begun, last) else { return };
    let mut missed: Vec<usize> = published
        .iter()
        .filter(|(message, _)| !arrived.contains_key(*message))
        .filter(|(_, (publish, position))| {
            let has_more = positions.get(publish).is_some_and(|last| position < last);
            has_more || operations[*publish].completed() < until
        })
        .map(|(_, (publish, _))| *publish)
        .filter(|publish| operations[*publish].reply().is_some())
        .filter(|publish| operations[*publish].called > operations[begun].completed())
        .collect();
    missed.sort_unstable();
    missed.dedup();
    for publish in missed {
        let text = "a message was skipped, but a later one was received";
        subject.report(AnomalyKind::Lost, text, &[begun, publish, later]);
    }
}
