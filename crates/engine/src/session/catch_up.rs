//! Brings a session's users up to date for the requests that have no position at which they could be
//! [judged](quorate_commands::Users::authorize): logins, denials and administrative commands.
//!
//! Such a request waits for a read index. Without a quorum, or behind a long command, it goes on with the last known users,
//! so that an operator and a health check get their replies. A login then stays [pending](super::login).

use std::sync::Arc;

use quorate_commands::{Args, Command, Flag, Route};
use quorate_keyspace::Millis;
use quorate_mutations::Mutation;

use super::Session;
use super::backend::{Backend, ReadMode};
use super::unavailable::{Failed, Rejection};
use crate::clients::outage::Outage;
use crate::requests::batcher::NO_LEADER;

/// Whether the users have caught up since the current input arrived. One attempt serves all of its requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CatchUp {
    NotTried,
    Failed(Patience),
    Done,
}

/// How long a request waits for current users.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Patience {
    /// See [`Backend::catch_up`].
    Brief,
    /// As long as a read.
    Full,
}

impl<B: Backend> Session<B> {
    /// Returns whether a request that is permitted still needs current users.
    #[inline]
    pub(super) fn needs_current_users(&self, command: &Command, args: Args<'_>) -> bool {
        let is_admin = command.flags.has(Flag::Admin);
        if !(is_admin || self.login.is_pending()) || self.catch_up != CatchUp::NotTried {
            return false;
        }
        match command.route_of(args.as_slice().iter().copied()) {
            // A replica only acknowledges its stream.
            Route::Session(_) => self.login.identity().is_some() && self.client.replica.get().is_none(),
            // A client must not lose its own login by a change of the password.
            _ => is_admin && self.login.is_pending(),
        }
    }

    /// Fails unless the session's users may deny this command: another node may have acknowledged a permission. A command that
    /// needs the cluster anyway is denied only by current users.
    pub(super) fn may_deny(&self, command: &'static Command, args: Args<'_>) -> Result<(), Rejection> {
        match self.catch_up {
            CatchUp::Done => Ok(()),
            _ if !self.needs_cluster(command, command.route) => self.has_tried_to_catch_up(),
            CatchUp::Failed(Patience::Full) => Err(Rejection::Unavailable(command, NO_LEADER.into())),
            _ => {
                Err(match self.is_sent_away(Outage::Enforced).then(|| self.outage_rejection(command, args)) {
                    Some(Some(text)) => Rejection::Unavailable(command, text),
                    _ => Rejection::Outdated(Patience::Full),
                })
            }
        }
    }

    pub(super) fn has_tried_to_catch_up(&self) -> Result<(), Rejection> {
        if self.catch_up == CatchUp::NotTried { Err(Rejection::Outdated(Patience::Brief)) } else { Ok(()) }
    }

    /// Catches up with the users and settings that any node has acknowledged. Returns whether that has succeeded.
    pub(super) async fn catch_up(&mut self, patience: Patience) -> bool {
        let is_done = match (self.catch_up, patience) {
            (CatchUp::Done, _) => true,
            _ if Mutation::OutdatedLogin.is_on() => true,
            (CatchUp::Failed(Patience::Full), _) | (CatchUp::Failed(_), Patience::Brief) => {
                self.reload_settings();
                return false;
            }
            (_, Patience::Brief) => self.backend.catch_up(self.linearizable_mode(), self.caller()).await,
            (_, Patience::Full) => {
                self.backend.confirm_read(self.linearizable_mode(), self.caller()).await.is_ok()
            }
        };
        self.catch_up = if is_done { CatchUp::Done } else { CatchUp::Failed(patience) };
        self.reload_settings();
        if is_done {
            self.confirm_login();
        }
        is_done
    }

    /// Returns a wait after which an idle connection calls [`Session::confirm_idle_login`] if it yields true, or `None` if
    /// that would decide nothing. A client that has connected without a password thus keeps its access when one is set, as in Redis.
    pub fn pending_login(&self) -> Option<impl Future<Output = bool> + use<B>> {
        if !self.login.is_undisputed(&self.client) {
            return None;
        }
        let (backend, mode, caller) = (Arc::clone(&self.backend), self.linearizable_mode(), self.caller());
        Some(async move { backend.catch_up(mode, caller).await })
    }

    /// Ends the wait of [`Session::pending_login`].
    pub fn confirm_idle_login(&mut self) {
        self.refresh();
        if self.login.is_undisputed(&self.client) {
            self.login.confirm(&self.client, &self.tunables.users);
        }
    }

    /// Decides a pending login. The node must have caught up since that login.
    #[inline]
    pub(super) fn confirm_login(&mut self) {
        if self.login.is_pending() {
            self.refresh();
            self.login.confirm(&self.client, &self.tunables.users);
        }
    }

    /// Waits for the read index of a session command that reads data, and judges the command there.
    pub(super) async fn confirm_command(&mut self, mode: ReadMode, args: Args<'_>) -> Result<Millis, Failed> {
        let now = self.backend.confirm_read(mode, self.caller()).await?;
        if let Some(identity) = self.login.identity() {
            let (command, users) =
                (quorate_commands::resolve(args)?, &self.backend.context().tunables().users);
            users
                .authorize(identity.principal(), command, args)
                .map_err(|denial| denial.error(command, args))?;
        }
        Ok(now)
    }

    /// Returns the connection's read mode, unless that allows stale reads.
    pub(super) fn linearizable_mode(&self) -> ReadMode {
        if self.read_mode == ReadMode::Lease { ReadMode::Lease } else { ReadMode::Index }
    }
}
