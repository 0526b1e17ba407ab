//! A transaction between `EXEC` and its reply.
//!
//! Its writes are one item of a batch, together with the versions that its watched keys must still have. Only the
//! origin evaluates its reads, in their positions. A transaction without writes never enters the log.
//!
//! Invariant: whether a watched key has changed depends only on the state at one position in the log, so every node
//! decides alike.

use quorate_commands::{Args, Command, Error};
use quorate_keyspace::DbIndex;
use quorate_resp::{Protocol, Reply, Request};

use crate::requests::group::Style;
pub use quorate_machine::log::batch::Watched;
use quorate_machine::log::batch::{BatchBuilder, RequestArgs, WatchedKey};

/// Commands that are executed at one point of the log, with nothing in between.
#[derive(Debug)]
pub struct Transaction {
    /// The row of `EXEC`.
    pub command: &'static Command,
    /// Keys that must be as they were when they were watched.
    pub watched: Vec<Watched>,
    /// The data commands, in order.
    pub commands: Vec<Queued>,
    /// The length of the reply array: `commands` plus those that the session handles itself.
    pub elements: usize,
    /// How the reply is written.
    pub style: Style,
}

/// A command of a transaction.
#[derive(Debug)]
pub struct Queued {
    /// The database that is selected at this point.
    pub db: DbIndex,
    /// Its row in the command table.
    pub command: &'static Command,
    /// The arguments as sent.
    pub request: Request,
    /// The protocol of its reply.
    pub protocol: Protocol,
}

impl Transaction {
    /// Whether it has to go through the log.
    pub fn writes(&self) -> bool {
        self.commands.iter().any(|queued| queued.command.is_write())
    }

    /// Whether it may change settings.
    pub(crate) fn changes_settings(&self) -> bool {
        self.commands.iter().any(|queued| queued.command.changes_settings())
    }

    /// Returns its approximate size in memory.
    pub(crate) fn bytes(&self) -> usize {
        let keys: usize = self.watched.iter().map(|watched| watched.key.len() + 16).sum();
        let requests: usize = self.commands.iter().map(|queued| queued.request.frame_bytes() + 64).sum();
        keys + requests + 32
    }

    pub(crate) fn watched(&self) -> impl Iterator<Item = WatchedKey<'_>> {
        self.watched.iter().map(|watched| (watched.db, watched.version, watched.key.as_ref()))
    }

    /// Appends its watched keys and writes to a batch, like [`Slot::encode`](super::group::Slot::encode).
    pub(crate) fn encode(&self, batch: &mut BatchBuilder, level: u32, user: Option<&[u8]>) {
        let writes = self.commands.iter().filter(|queued| queued.command.is_write());
        let writes: Vec<_> = writes
            .map(|queued| (queued, queued.command.with_hashed_passwords(&queued.request, level)))
            .collect();
        let writes = writes.iter().map(|(queued, hashed)| {
            let user = user.filter(|_| queued.command.asks_user);
            (queued.db, user, hashed.as_ref().unwrap_or(&queued.request).args())
        });
        batch.push_transaction(&self.watched, writes);
    }

    /// Writes the reply: a null array if a watched key has changed, or else what `run` writes for each command.
    pub(crate) fn write_reply(
        &self,
        unchanged: bool,
        reply: &mut Reply,
        mut run: impl FnMut(&Queued, Args<'_>, &mut Reply),
    ) {
        let start = reply.len();
        reply.set_protocol(self.style.protocol);
        if unchanged {
            reply.array(self.elements);
            for queued in &self.commands {
                let args: RequestArgs<'_> = queued.request.args().collect();
                reply.set_protocol(queued.protocol);
                let element = reply.len();
                run(queued, Args::new(&args), reply);
                queued.command.restore_passwords(&queued.request, reply, element);
            }
        } else {
            reply.null_array();
        }
        if self.style.silent {
            reply.truncate(start);
        }
    }

    /// Writes the `EXECABORT` reply of a transaction that does not run.
    pub(crate) fn write_abort(&self, error: &Error, reply: &mut Reply) {
        if !self.style.silent {
            reply.set_protocol(self.style.protocol);
            reply.error(&format!("EXECABORT Transaction discarded because of: {error}"));
        }
    }
}
