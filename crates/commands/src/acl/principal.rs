//! Judges a request at the log position at which it takes effect.
//!
//! A node admits a request by the users that it has applied, which may be outdated. So the request carries a
//! [`Principal`] to its position: its place in the log, or the state that a read sees after its read index.
//! See `docs/decisions/0062-requests-are-judged-where-they-take-effect.md`.
//!
//! Invariants: the result depends only on the users and the request. While the users are those that have admitted the
//! request, it costs one comparison.

use std::sync::Arc;

use super::{AclDenied, PasswordHash, User, Users};
use crate::{Args, Command, Error};

/// The login under which a node has admitted a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Principal<'a> {
    /// The user's name.
    pub name: &'a [u8],
    /// The [version](Users::version) of the users that have admitted the request.
    pub version: u64,
    /// What the login rests on.
    pub credential: Credential,
}

/// What a login rests on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Credential {
    /// Users that were current have accepted it. As in Redis, it outlasts a change of passwords.
    Confirmed,
    /// Users that may have been outdated have accepted this password, so all later ones must accept it too.
    Password(PasswordHash),
    /// The client has not logged in. It has access for as long as the user needs no password.
    Anonymous,
}

/// Why a request that was admitted does not run.
#[derive(Debug, Clone)]
pub enum Denial {
    /// The client must log in.
    NeedsLogin,
    /// Its login has ended, or was never valid. The connection must be closed.
    Revoked,
    /// The user has lost the permission.
    Forbidden(Arc<User>, AclDenied),
}

impl Denial {
    /// Returns the error reply.
    pub fn error(&self, command: &Command, args: Args<'_>) -> Error {
        match self {
            Denial::NeedsLogin => Error::text("NOAUTH Authentication required."),
            Denial::Revoked => Error::text("NOPERM The user has been deleted, or its logins have been ended"),
            Denial::Forbidden(user, denied) => {
                Error::text(format!("NOPERM {}", denied.message(user, command, args, false)))
            }
        }
    }
}

impl Users {
    /// Returns the user of a login, as it is defined here.
    ///
    /// # Errors
    /// The login is not valid here.
    pub fn user_of(&self, principal: Principal<'_>) -> Result<&Arc<User>, Denial> {
        let account = self.account(principal.name).ok_or(Denial::Revoked)?;
        let (user, has_lasted) = (&account.user, account.logins_since <= principal.version);
        match principal.credential {
            // Such a client can connect again at any time, and it may have connected after the logins were ended.
            Credential::Anonymous if user.is_enabled() && user.needs_no_password() => Ok(user),
            Credential::Anonymous => Err(Denial::NeedsLogin),
            Credential::Password(hash) if has_lasted && user.admits_hash(hash) => Ok(user),
            Credential::Confirmed if has_lasted => Ok(user),
            Credential::Password(_) | Credential::Confirmed => Err(Denial::Revoked),
        }
    }

    /// Judges a request by these users. Returns its user, if that is restricted and the command
    /// [checks permissions](Command::asks_user) itself.
    ///
    /// # Errors
    /// The request must not run.
    #[inline]
    pub fn authorize(
        &self,
        principal: Principal<'_>,
        command: &Command,
        args: Args<'_>,
    ) -> Result<Option<&Arc<User>>, Denial> {
        let is_outdated = principal.version != self.version();
        if is_outdated || command.asks_user { self.judge(principal, command, args) } else { Ok(None) }
    }

    fn judge(
        &self,
        principal: Principal<'_>,
        command: &Command,
        args: Args<'_>,
    ) -> Result<Option<&Arc<User>>, Denial> {
        let user = self.user_of(principal)?;
        if principal.version != self.version() {
            user.check(command, args).map_err(|denied| Denial::Forbidden(Arc::clone(user), denied))?;
        }
        Ok(Some(user).filter(|user| command.asks_user && !user.is_unrestricted()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Admits `GET key` with a credential, changes the users, and returns the first word of the verdict.
    fn verdict(credential: Credential, change: impl Fn(&mut Users)) -> String {
        let mut users = Users::default();
        users.set_version(1);
        let password = if credential == Credential::Anonymous { &b"nopass"[..] } else { b">old" };
        users.set(b"app", &[b"on", password, b"~key", b"+get"], 1, false).unwrap();
        let principal = Principal { name: b"app", version: users.version(), credential };
        change(&mut users);
        let args = Args::new(&[b"GET", b"key"]);
        match users.authorize(principal, crate::resolve(args).unwrap(), args) {
            Ok(_) => "runs".into(),
            Err(denial) => format!("{denial:?}").split('(').next().unwrap().into(),
        }
    }

    #[test]
    fn a_request_is_judged_by_the_changes_since_its_admission() {
        fn set(users: &mut Users, rules: &str) {
            users.set(b"app", &rules.split(' ').map(str::as_bytes).collect::<Vec<_>>(), 2, false).unwrap();
        }
        type Change = fn(&mut Users);
        let cases: [(Change, [&str; 3]); 8] = [
            (|_| {}, ["runs"; 3]),
            (|users| users.set(b"other", &[], 2, false).unwrap(), ["runs"; 3]),
            (|users| set(users, "resetkeys"), ["Forbidden"; 3]),
            (|users| set(users, "resetpass >new"), ["runs", "Revoked", "NeedsLogin"]),
            (|users| set(users, "off"), ["runs", "Revoked", "NeedsLogin"]),
            (|users| users.end_logins(b"app"), ["Revoked", "Revoked", "runs"]),
            (|users| assert!(users.remove(b"app")), ["Revoked"; 3]),
            (
                |users| {
                    users.remove(b"app");
                    set(users, "on >old ~key +get");
                },
                ["Revoked", "Revoked", "NeedsLogin"],
            ),
        ];
        let credentials =
            [Credential::Confirmed, Credential::Password(PasswordHash::of(b"old")), Credential::Anonymous];
        for (number, (change, expected)) in cases.into_iter().enumerate() {
            assert_eq!(credentials.map(|credential| verdict(credential, change)), expected, "case {number}");
        }
    }
}
