//! The login under which a connection's requests were admitted, as they carry it to their position in the log.

use std::sync::Arc;

use quorate_commands::{Credential, Denial, Principal, User, Users};

/// An owned [`Principal`].
#[derive(Debug, Clone)]
pub struct Identity {
    /// The user, as the connection has last seen it.
    pub user: Arc<User>,
    /// See [`Principal::version`].
    pub version: u64,
    /// What the login rests on.
    pub credential: Credential,
}

impl Identity {
    /// Returns the identity of a client that has not logged in.
    pub(crate) fn anonymous(users: &Users) -> Identity {
        let user = Arc::clone(users.default_user());
        Identity { user, version: users.version(), credential: Credential::Anonymous }
    }

    /// Logs in. `are_current` says whether the users have caught up with the cluster since the client has asked.
    pub fn authenticate(users: &Users, name: &[u8], password: &[u8], are_current: bool) -> Option<Identity> {
        let user = Arc::clone(users.authenticate(name, password)?);
        let credential = match are_current {
            true => Credential::Confirmed,
            false => Credential::Password(quorate_commands::PasswordHash::of(password)),
        };
        Some(Identity { user, version: users.version(), credential })
    }

    #[inline]
    pub(crate) fn principal(&self) -> Principal<'_> {
        Principal { name: self.user.name(), version: self.version, credential: self.credential }
    }

    /// Returns the user's definition among `users`.
    ///
    /// # Errors
    /// The login is not valid among them.
    pub fn user_in<'u>(&self, users: &'u Users) -> Result<&'u Arc<User>, Denial> {
        // While the users have no version, only this tells a user from its namesake.
        Some(users.user_of(self.principal())?).filter(|user| self.is_of(user)).ok_or(Denial::Revoked)
    }

    /// Whether this is a definition of its user, and not of a later one with the same name.
    pub(crate) fn is_of(&self, user: &User) -> bool {
        user.born() == self.user.born()
    }
}
