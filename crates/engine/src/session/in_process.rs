//! Sessions of in-process clients.
//!
//! A network client sees its connection close, and its library sets up the next one. An in-process client sees nothing
//! when a call is cancelled, so its next session inherits the state of the interrupted one.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_resp::Protocol;

use super::login::Trust;
use super::{Backend, ClientOrigin, ReadMode, Session};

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

    /// Opens a trusted session that speaks RESP3.
    pub fn in_process(backend: Arc<B>, read_mode: ReadMode) -> Session<B> {
        let mut session = Session::trusted(backend, Trust::Caller);
        session.set_read_mode(read_mode);
        session.set_protocol(Protocol::Resp3);
        session.client.partial_scripts.enable();
        session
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

    /// Takes the errors of its scripts that failed after a write, without trailing whitespace, and whether each was raised.
    pub fn take_partial_scripts(&self) -> Vec<(Bytes, bool)> {
        self.client.partial_scripts.take()
    }

    /// Replaces a session whose [`Session::execute`] was dropped, or has closed the connection.
    pub fn reopen(&mut self) {
        let mut next = self.sibling();
        next.multi.inherit_watches(&mut self.multi, &next.client);
        *self = next;
    }

    /// Opens another session with this one's database, user, name and modes.
    pub fn sibling(&self) -> Session<B> {
        let mut next = Session::in_process(Arc::clone(&self.backend), self.read_mode);
        next.set_db(self.db);
        next.set_protocol(self.client.protocol());
        next.login.authenticate(&next.client, self.client.user());
        next.client.set_names(|names| *names = self.client.names());
        next.client.no_evict.store(self.client.no_evict.load(Relaxed), Relaxed);
        next.client.no_touch.store(self.client.no_touch.load(Relaxed), Relaxed);
        next
    }
}
