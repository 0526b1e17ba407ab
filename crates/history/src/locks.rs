//! Checker for locks with a TTL: a lock has at most one holder, is never lost early, and is free after its TTL.
//!
//! A lock is certainly held from the reply to the acquisition until its TTL, counted from the call, has elapsed, or
//! until the holder calls release.

use std::collections::{BTreeMap, HashMap};

use crate::expiry::ExpiryBounds;
use crate::verdict::{AnomalyKind, Subject, Verdict};
use crate::{Action, Operation, Reply, Tolerances};

#[derive(Default)]
struct Lock<'a> {
    /// Successful or unanswered acquisitions in call order: index, token, and TTL in milliseconds.
    taken: Vec<(usize, &'a str, u64)>,
    /// Attempts that found the lock held.
    failed: Vec<usize>,
    /// Releases by token, in call order.
    released: HashMap<&'a str, Vec<usize>>,
}

pub(crate) fn check(operations: &[Operation], rules: &Tolerances, verdict: &mut Verdict) {
    let mut locks: BTreeMap<&str, Lock<'_>> = BTreeMap::new();
    let mut order: Vec<usize> = (0..operations.len()).collect();
    order.sort_by_key(|at| operations[*at].called);
    for at in order {
        let operation = &operations[at];
        match &operation.action {
            Action::Acquire { lock, token, ttl_ms } if !operation.is_rejected() => {
                let lock = locks.entry(lock).or_default();
                match operation.reply() {
                    Some(Reply::Nil) => lock.failed.push(at),
                    _ => lock.taken.push((at, token, *ttl_ms)),
                }
            }
            Action::Release { lock, token } if !operation.is_rejected() => {
                locks.entry(lock).or_default().released.entry(token).or_default().push(at);
            }
            _ => {}
        }
    }
    let bounds = ExpiryBounds::new(if locks.is_empty() { &[] } else { operations }, rules);
    for (name, lock) in &locks {
        check_exclusion(operations, &bounds, lock, &mut verdict.about(name));
        check_availability(operations, &bounds, lock, &mut verdict.about(name));
    }
}

/// Checks that no other client acquires a lock while it is certainly held, and that the holder can release it.
fn check_exclusion(
    operations: &[Operation],
    bounds: &ExpiryBounds,
    lock: &Lock<'_>,
    subject: &mut Subject<'_>,
) {
    for (number, (at, token, ttl_ms)) in lock.taken.iter().enumerate() {
        let holder = &operations[*at];
        if holder.reply().is_none() {
            continue;
        }
        let end = bounds.earliest(holder.called, *ttl_ms);
        let release = lock.released.get(token).map(|released| released[0]);
        let until = release.map_or(end, |release| end.min(operations[release].called));
        let others =
            lock.taken[number + 1..].iter().take_while(|(other, ..)| operations[*other].called < until);
        for (other, ..) in others {
            if operations[*other].called > holder.completed() && operations[*other].completed() < until {
                let text = "the lock was acquired while another client held it";
                subject.report(AnomalyKind::HeldByTwo, text, &[*at, *other]);
                break;
            }
        }
        if let Some(release) = release {
            let operation = &operations[release];
            // Another release with the same token may have come first.
            let others = &lock.released[token][1..];
            let was_gone = operation.reply() == Some(&Reply::Integer(0))
                && others.first().is_none_or(|other| operations[*other].called > operation.completed());
            if was_gone && operation.called > holder.completed() && operation.completed() < end {
                let text = "the holder lost the lock before its TTL elapsed";
                subject.report(AnomalyKind::Early, text, &[*at, release]);
            }
        }
    }
}

/// Checks that an acquisition fails only if another client may hold the lock.
fn check_availability(
    operations: &[Operation],
    bounds: &ExpiryBounds,
    lock: &Lock<'_>,
    subject: &mut Subject<'_>,
) {
    for failed in &lock.failed {
        let attempt = &operations[*failed];
        let may_have = |(at, token, ttl_ms): &&(usize, &str, u64)| {
            let holder = &operations[*at];
            if holder.reply().is_none() {
                return true;
            }
            let released = lock.released.get(token).into_iter().flatten();
            let given_back = released
                .filter(|release| operations[**release].reply() == Some(&Reply::Integer(1)))
                .map(|release| operations[*release].completed())
                .min();
            let end = bounds.latest(holder.completed(), *ttl_ms, attempt.called);
            attempt.called <= given_back.unwrap_or(u64::MAX).min(end)
        };
        let begun = lock.taken.partition_point(|(at, ..)| operations[*at].called <= attempt.completed());
        // The latest acquisitions are the most likely holders.
        if !lock.taken[..begun].iter().rev().any(|taken| may_have(&taken)) {
            let last: Vec<usize> = lock.taken[..begun].last().map(|(at, ..)| *at).into_iter().collect();
            let text = "the lock could not be acquired, although it was released or had expired";
            subject.report(AnomalyKind::Late, text, &[last, vec![*failed]].concat());
        }
    }
}
