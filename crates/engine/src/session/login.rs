//! A connection's login: its user, and whether it may send commands.
//!
//! Invariant: the registry shows the same user as the login, and `is_restricted` describes that user.

use std::sync::Arc;

use quorate_commands::{Command, User, Users};

use super::{ConnectedClient, Tunables};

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
    user: Arc<User>,
    is_restricted: bool,
    is_authenticated: bool,
    /// Whether it is exempt from ACLs.
    is_trusted: bool,
    is_direct_caller: bool,
    awaits_startup: bool,
    is_protected: bool,
}

impl Login {
    /// The login of a new connection, as the default user.
    pub(super) fn new(client: &ConnectedClient, tunables: &Tunables, awaits_startup: bool) -> Login {
        let user = tunables.users.default_user();
        client.set_user(Arc::clone(user));
        Login {
            user: Arc::clone(user),
            is_restricted: !user.is_unrestricted(),
            is_authenticated: tunables.default_is_open && !awaits_startup,
            is_trusted: false,
            is_direct_caller: false,
            awaits_startup,
            is_protected: false,
        }
    }

    pub(super) fn user(&self) -> &User {
        &self.user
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
        !self.is_authenticated && !tunables.default_is_open
    }

    /// Returns the user, if changes of the users apply to this connection.
    pub(super) fn revocable_user(&self) -> Option<Arc<User>> {
        (!self.is_trusted).then(|| Arc::clone(&self.user))
    }

    /// Returns the user, if it is restricted.
    pub(super) fn restricted_user(&self) -> Option<Arc<User>> {
        self.is_restricted.then(|| Arc::clone(&self.user))
    }

    /// Returns the user, if the command needs it and the user is restricted.
    #[inline]
    pub(super) fn caller(&self, command: &Command) -> Option<Arc<User>> {
        if command.asks_user { self.restricted_user() } else { None }
    }

    pub(super) fn authenticate(&mut self, client: &ConnectedClient, user: Arc<User>) {
        self.is_authenticated = true;
        self.is_trusted = false;
        client.note_login();
        self.set_user(client, user);
    }

    pub(super) fn trust(&mut self, client: &ConnectedClient, trust: Trust) {
        self.awaits_startup = false;
        self.authenticate(client, Arc::clone(Users::default().default_user()));
        (self.is_trusted, self.is_direct_caller) = (true, trust == Trust::Caller);
        client.set_direct_caller(self.is_direct_caller());
    }

    pub(super) fn defer_protected_mode(&mut self, tunables: &Tunables) {
        self.is_protected = self.awaits_startup || tunables.rejects_remote_clients();
    }

    /// Decides the login of a client that [awaits the startup](Login::awaits_startup).
    pub(super) fn finish_startup(&mut self, tunables: &Tunables) {
        self.awaits_startup = false;
        self.is_authenticated = tunables.default_is_open;
        self.is_protected &= tunables.rejects_remote_clients();
    }

    /// Returns to the default user, for `RESET`.
    pub(super) fn reset(&mut self, client: &ConnectedClient, tunables: &Tunables) {
        self.is_authenticated = self.is_trusted || tunables.default_is_open && !self.awaits_startup;
        if !self.is_trusted {
            self.set_user(client, Arc::clone(tunables.users.default_user()));
        }
    }

    /// Reloads the user after a change of the users. Closes the connection if the user was deleted. An in-process
    /// caller has none to close, and loses all permissions instead.
    pub(super) fn refresh_user(&mut self, client: &ConnectedClient, users: &Users) {
        if self.is_trusted {
            return;
        }
        match users.get(self.user.name()) {
            Some(user) if user.born() == self.user.born() => {
                if !Arc::ptr_eq(user, &self.user) {
                    self.set_user(client, Arc::clone(user));
                }
            }
            _ if self.is_direct_caller => self.set_user(client, Arc::new(User::gone(self.user.name()))),
            _ => client.revoke(),
        }
    }

    fn set_user(&mut self, client: &ConnectedClient, user: Arc<User>) {
        self.is_restricted = !user.is_unrestricted();
        client.set_user(Arc::clone(&user));
        self.user = user;
    }
}
