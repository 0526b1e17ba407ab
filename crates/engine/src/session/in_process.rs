//! Sessions of in-process clients.
//!
//! A network client sees its connection close, and its library sets up the next one. An in-process client sees nothing
//! when a call is cancelled, and uses several sessions at once. So all of its lasting state is in a [`Profile`].

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_keyspace::DbIndex;
use quorate_resp::Protocol;

use super::login::Trust;
use super::{Backend, ClientOrigin, Identity, Names, ReadMode, Session};
use crate::requests::group::Watched;

/// What all sessions of one in-process client have in common.
#[derive(Debug, Clone, PartialEq)]
pub struct Profile {
    db: DbIndex,
    /// `None` until the client logs in. It has all permissions then.
    user: Option<Account>,
    read_mode: ReadMode,
    names: Names,
    no_evict: bool,
    no_touch: bool,
}

/// A login, whatever its current permissions are.
#[derive(Debug, Clone)]
struct Account(Arc<Identity>);

impl PartialEq for Account {
    fn eq(&self, other: &Account) -> bool {
        let (own, other) = (&self.0, &other.0);
        own.user.name() == other.user.name() && own.is_of(&other.user) && own.credential == other.credential
    }
}

impl Profile {
    /// Returns the profile of a new client.
    pub fn new(read_mode: ReadMode) -> Profile {
        let (db, names) = Default::default();
        Profile { db, user: None, read_mode, names, no_evict: false, no_touch: false }
    }

    /// Returns the profile of a new client with this one's database and user.
    #[must_use]
    pub fn for_clone(&self, read_mode: ReadMode) -> Profile {
        Profile { db: self.db, user: self.user.clone(), ..Profile::new(read_mode) }
    }
}

impl<B: Backend> Session<B> {
    /// Opens the session of an in-memory connection. Apart from its login, it is that of a network client.
    pub(crate) fn of_stream(backend: Arc<B>) -> Session<B> {
        Session::trusted(backend, Trust::Stream)
    }

    fn trusted(backend: Arc<B>, trust: Trust) -> Session<B> {
        let mut session =
            Session::new(backend, ClientOrigin { local: true, fd: -1, ..ClientOrigin::default() });
        session.login.trust(&session.client, trust);
        session
    }

    /// Opens a session that speaks RESP3.
    pub fn in_process(backend: Arc<B>, profile: Profile) -> Session<B> {
        let Profile { db, user, read_mode, names, no_evict, no_touch } = profile;
        let mut session = Session::trusted(backend, Trust::Caller);
        session.set_db(db);
        session.set_read_mode(read_mode);
        session.set_protocol(Protocol::Resp3);
        if let Some(Account(identity)) = user {
            session.login.authenticate(&session.client, Identity::clone(&identity));
            session.refresh_user();
        }
        session.client.set_names(|own| *own = names);
        session.client.no_evict.store(no_evict, Relaxed);
        session.client.no_touch.store(no_touch, Relaxed);
        session.client.partial_scripts.enable();
        session
    }

    /// Returns its profile, as its commands have changed it.
    pub fn profile(&self) -> Profile {
        Profile {
            db: self.db,
            user: self.login.identity().cloned().map(Account),
            read_mode: self.read_mode,
            names: self.client.names(),
            no_evict: self.client.no_evict.load(Relaxed),
            no_touch: self.client.no_touch.load(Relaxed),
        }
    }

    /// Returns whether its read mode allows [`Session::call_directly`].
    #[inline]
    pub fn may_read_directly(&self) -> bool {
        self.read_mode != ReadMode::Index
    }

    /// Returns whether its reads need no quorum.
    pub fn has_local_reads(&self) -> bool {
        self.read_mode == ReadMode::Local
    }

    /// Takes the errors of its scripts that failed after a write, without trailing whitespace.
    pub fn take_partial_scripts(&self) -> Vec<Bytes> {
        self.client.partial_scripts.take()
    }

    /// Makes the next transaction depend on a key's version, whatever the user's permissions.
    pub fn watch_version(&mut self, watched: Watched) {
        self.multi.watch_version(&self.client, watched);
    }

    /// Replaces a session whose [`Session::execute`] was dropped, or has closed the connection.
    pub fn reopen(&mut self) {
        *self = Session::in_process(Arc::clone(&self.backend), self.profile());
    }
}
