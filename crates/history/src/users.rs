//! Checker for users: a request is judged by every change of its user that was acknowledged before it was sent.
//!
//! A login alone proves nothing, because a node without a quorum accepts it for the time being. So it is judged with the first
//! access that succeeds on its connection.

use std::collections::{BTreeMap, HashMap};

use crate::verdict::{AnomalyKind, Subject, Verdict};
use crate::{Action, Operation, Outcome, UserChange};

/// The changes of one user that may have taken effect, each with its index.
type Changes<'a> = Vec<(usize, &'a UserChange)>;

/// A connection's last login.
struct Login<'a> {
    at: usize,
    password: &'a str,
    is_checked: bool,
}

pub(crate) fn check(operations: &[Operation], verdict: &mut Verdict) {
    let mut order: Vec<usize> = (0..operations.len()).collect();
    order.sort_by_key(|at| operations[*at].called);
    let mut users: BTreeMap<&str, Changes<'_>> = BTreeMap::new();
    for at in order.iter().copied().filter(|at| !operations[*at].is_rejected()) {
        if let Action::ChangeUser { user, change } = &operations[at].action {
            users.entry(user).or_default().push((at, change));
        }
    }
    let mut logins = HashMap::new();
    for at in order {
        let operation = &operations[at];
        match &operation.action {
            Action::LogIn { password, .. } if operation.reply().is_some() => {
                logins.insert(operation.connection, Login { at, password, is_checked: false });
            }
            Action::Access { user, .. } => {
                if let (Some(changes), Some(login)) =
                    (users.get(&**user), logins.get_mut(&operation.connection))
                {
                    check_access(operations, changes, login, at, &mut verdict.about(user));
                }
            }
            _ => {}
        }
    }
}

fn check_access(
    operations: &[Operation],
    changes: &Changes<'_>,
    login: &mut Login<'_>,
    at: usize,
    subject: &mut Subject<'_>,
) {
    let (access, logged_in) = (&operations[at], &operations[login.at]);
    let current = definitions(operations, changes, access.called, access.returned());
    let permits =
        |(_, change): &(usize, &UserChange)| matches!(change, UserChange::Define { is_permitted: true, .. });
    let with =
        |changes: &Changes<'_>| Vec::from_iter(changes.iter().map(|(at, _)| *at).chain([login.at, at]));
    match &access.outcome {
        Outcome::Answered(..) => {
            if !current.iter().any(permits) {
                subject.report(
                    AnomalyKind::RevokedAccess,
                    "the user had lost its permission",
                    &with(&current),
                );
            }
            let ended = changes.iter().find(|(at, change)| {
                !matches!(change, UserChange::Define { .. })
                    && operations[*at].called > logged_in.completed()
                    && operations[*at].completed() < access.called
            });
            if let Some(ended) = ended {
                subject.report(AnomalyKind::RevokedAccess, "the login had been ended", &with(&vec![*ended]));
            }
            if !std::mem::replace(&mut login.is_checked, true) {
                let since_login = definitions(operations, changes, logged_in.called, access.returned());
                let admits = |(_, change): &(usize, &UserChange)| matches!(change, UserChange::Define { password, .. } if password == login.password);
                if !since_login.iter().any(admits) {
                    subject.report(
                        AnomalyKind::RevokedAccess,
                        "the password was not valid",
                        &with(&since_login),
                    );
                }
            }
        }
        Outcome::Refused(_, error) if error.starts_with("NOPERM") && current.iter().all(permits) => {
            subject.report(AnomalyKind::WrongDenial, "the user had the permission", &with(&current));
        }
        Outcome::Refused(..) | Outcome::Unknown(_) => {}
    }
}

/// Returns the definitions and deletions that may have been in force at some time from `from` to `to`.
fn definitions<'a>(operations: &[Operation], changes: &Changes<'a>, from: u64, to: u64) -> Changes<'a> {
    let begun = changes
        .iter()
        .filter(|(at, change)| **change != UserChange::EndLogins && operations[*at].called < to);
    let acknowledged =
        begun.clone().map(|(at, _)| &operations[*at]).filter(|change| change.completed() < from);
    let last_call = acknowledged.map(|change| change.called).max().unwrap_or(0);
    begun.filter(|(at, _)| operations[*at].completed() >= last_call).copied().collect()
}
