//! A fork of the state, for dry runs of entries, and the bound on their work.
//!
//! Invariant: a command either runs on a fork exactly as on its original, or the fork is abandoned. An abandoned fork
//! fails all further commands, and its contents mean nothing.

use quorate_keyspace::DbIndex;

use crate::{Args, Command, Error, SHORT_WORK_BYTES_MAX, State};

/// The most blocked clients and pending deliveries. Their indexes are copied.
const COPIED_MAX: usize = 128;
/// What a script costs apart from its commands.
const SCRIPT_BYTES: usize = SHORT_WORK_BYTES_MAX / 32;

impl State {
    /// Returns a copy-on-write copy that allows a few milliseconds of work, unless making it would take long.
    pub fn fork(&self) -> Option<State> {
        // At lower levels a script can notice its budget, and an abort is not reported as such.
        let is_possible = self.feature_level >= State::SCRIPT_ROLLBACK
            && self.waiters.len() + self.deliveries.len() <= COPIED_MAX;
        is_possible.then(|| State {
            keyspace: self.keyspace.fork(SHORT_WORK_BYTES_MAX),
            settings: self.settings.clone(),
            scripts: self.scripts.clone(),
            users: self.users.clone(),
            subscriptions: self.subscriptions.clone(),
            waiters: self.waiters.clone(),
            deliveries: self.deliveries.clone(),
            locks: self.locks.clone(),
            ..*self
        })
    }

    /// On a fork: charges for a command before it runs, and fails if the fork is abandoned.
    #[cold]
    pub(crate) fn admit_on_fork(
        &mut self,
        db: DbIndex,
        command: &Command,
        args: Args<'_>,
    ) -> Result<(), Error> {
        let work =
            if command.runs_script { SCRIPT_BYTES } else { crate::work_bytes(self, db, command, args) };
        self.keyspace.charge_fork(work);
        if self.keyspace.is_intact_fork() { Ok(()) } else { Err(Error::text("ERR the dry run is abandoned")) }
    }
}
