//! A connection's login: its user, and whether it may send commands.
//!
//! A login is *pending* until the node has caught up with the cluster after it. Until then, every change of the users judges
//! its credential again. The login of a new connection, as the default user without a password, is no different.
//!
//! Invariants:
//! - The registry shows the same identity as the login, and `is_restricted` describes its user.
//! - The identity's version is no newer than the users that have admitted any pending request.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use quorate_commands::{Credential, User, Users};

use super::{ConnectedClient, Tunables};
use crate::clients::identity::Identity;

/// Why a connection is exempt from ACLs until it logs in as a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trust {
    /// The application calls the session directly.
    Caller,
    /// The application has an in-memory connection.
    Stream,
}

#[derive(Debug)]
pub(super) struct Login {
    identity: Arc<Identity>,
    is_restricted: bool,
    is_pending: bool,
    /// Whether it is exempt from ACLs.
    is_trusted: bool,
    is_direct_caller: bool,
    awaits_startup: bool,
    is_protected: bool,
}

impl Login {
    /// The login of a new connection, as the default user.
    pub(super) fn new(client: &ConnectedClient, tunables: &Tunables, awaits_startup: bool) -> Login {
        let identity = Arc::new(Identity::anonymous(&tunables.users));
        client.has_needed_login.store(!tunables.default_is_open, SeqCst);
        client.set_identity(Some(Arc::clone(&identity)));
        Login {
            is_restricted: !identity.user.is_unrestricted(),
            identity,
            is_pending: true,
            is_trusted: false,
            is_direct_caller: false,
            awaits_startup,
            is_protected: false,
        }
    }

    pub(super) fn user(&self) -> &User {
        &self.identity.user
    }

    /// Returns what its requests carry, unless it is exempt from ACLs.
    #[inline]
    pub(super) fn identity(&self) -> Option<&Arc<Identity>> {
        (!self.is_trusted).then_some(&self.identity)
    }

    #[inline]
    pub(super) fn is_pending(&self) -> bool {
        self.is_pending
    }

    /// Whether it is pending, and no users since have rejected it. Otherwise only a request decides it, because a removal of the
    /// password does not log in the clients that wait.
    pub(super) fn is_undisputed(&self, client: &ConnectedClient) -> bool {
        self.is_pending
            && !(self.identity.credential == Credential::Anonymous && client.has_needed_login.load(SeqCst))
    }

    /// Whether the user lacks any permission.
    #[inline]
    pub(super) fn is_restricted(&self) -> bool {
        self.is_restricted
    }

    /// Whether this is an in-process caller, on its own thread and without a client library.
    pub(super) fn is_direct_caller(&self) -> bool {
        self.is_direct_caller
    }

    /// Whether the client connected before the node had caught up, so that its authentication is still undecided.
    #[inline]
    pub(super) fn awaits_startup(&self) -> bool {
        self.awaits_startup
    }

    /// Whether `protected-mode` rejects the client, or may do so once the node has caught up.
    #[inline]
    pub(super) fn is_protected(&self) -> bool {
        self.is_protected
    }

    #[inline]
    pub(super) fn must_authenticate(&self, tunables: &Tunables) -> bool {
        matches!(self.identity.credential, Credential::Anonymous) && !tunables.default_is_open
    }

    pub(super) fn authenticate(&mut self, client: &ConnectedClient, identity: Identity) {
        (self.is_trusted, self.is_pending) = (false, identity.credential != Credential::Confirmed);
        client.note_login();
        self.set_identity(client, identity);
    }

    pub(super) fn trust(&mut self, client: &ConnectedClient, trust: Trust) {
        self.awaits_startup = false;
        let default = Identity::anonymous(&Users::default());
        self.authenticate(client, Identity { credential: Credential::Confirmed, ..default });
        (self.is_trusted, self.is_direct_caller) = (true, trust == Trust::Caller);
        client.set_identity(None);
        client.set_direct_caller(self.is_direct_caller());
    }

    /// Decides a pending login, by users that have caught up since.
    pub(super) fn confirm(&mut self, client: &ConnectedClient, users: &Users) {
        if std::mem::take(&mut self.is_pending) && self.identity.user_in(users).is_ok() {
            self.set_identity(
                client,
                Identity { credential: Credential::Confirmed, ..(*self.identity).clone() },
            );
        }
    }

    /// Keeps the login through the `CLIENT KILL USER` that has resulted in this version of the users.
    pub(super) fn outlast(&mut self, client: &ConnectedClient, version: u64) {
        if !self.is_trusted {
            self.set_identity(client, Identity { version, ..(*self.identity).clone() });
        }
    }

    pub(super) fn defer_protected_mode(&mut self, tunables: &Tunables) {
        self.is_protected = self.awaits_startup || tunables.rejects_remote_clients();
    }

    /// Ends the wait of a client that [awaits the startup](Login::awaits_startup).
    pub(super) fn finish_startup(&mut self, tunables: &Tunables) {
        self.awaits_startup = false;
        self.is_protected &= tunables.rejects_remote_clients();
    }

    /// Returns to the default user, for `RESET`.
    pub(super) fn reset(&mut self, client: &ConnectedClient, tunables: &Tunables) {
        if !self.is_trusted {
            self.is_pending = true;
            client.has_needed_login.store(!tunables.default_is_open, SeqCst);
            self.set_identity(client, Identity::anonymous(&tunables.users));
        }
    }

    /// Reloads the user after a change of the users, or closes the connection. While `has_pending_requests`, the identity
    /// keeps the version that has admitted them.
    pub(super) fn refresh_user(
        &mut self,
        client: &ConnectedClient,
        users: &Users,
        has_pending_requests: bool,
    ) {
        let Some(old) = self.identity() else { return };
        let Some(user) = client.current_user(old, users) else { return client.end_login() };
        let is_deleted = !users.get(user.name()).is_some_and(|known| Arc::ptr_eq(known, &user));
        let version = if has_pending_requests || is_deleted { old.version } else { users.version() };
        if version != old.version || !Arc::ptr_eq(&user, &old.user) {
            self.set_identity(client, Identity { user, version, credential: old.credential });
        }
    }

    fn set_identity(&mut self, client: &ConnectedClient, identity: Identity) {
        self.is_restricted = !identity.user.is_unrestricted();
        self.identity = Arc::new(identity);
        client.set_identity(Some(Arc::clone(&self.identity)));
    }
}
