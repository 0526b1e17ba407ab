//! A group: what one connection hands over at a time, and gets its replies for in one piece.
//!
//! A connection decodes what its buffer holds and makes one group of it: writes, reads that follow a
//! write in the same pipeline, and replies that are known already, in the order of the requests. The
//! writes join the node's current batch; the replies come back as one buffer, in order, when the node
//! applies that batch. One group per connection is under way at a time, so order needs no further care.
//!
//! A slot is a request from the session that takes it to its reply. What all others have to know of its kind stands here;
//! what it does stands in `state::execution`, and in `state::reading` if it writes nothing.
//!
//! Invariant: a group holds at least one write; a connection answers pure reads itself.

use std::sync::Arc;

use bytes::Bytes;
use quorate_commands::{Command, Ticket, Unblock, User};
use quorate_keyspace::DbIndex;
use quorate_resp::Request;

#[doc(hidden)]
pub use self::{BlockedClientHandle as Seat, RequestGroup as Group};
pub use crate::clients::blocked::{BlockedClientHandle, Wake};
use crate::clients::notifications::Action;
use crate::clients::registry::ConnectedClient;
pub use crate::clients::style::Style;
use crate::log::batch::BatchBuilder;
pub use crate::requests::transaction::{Queued, Transaction, Watched};

/// One request's place in a group.
#[derive(Debug)]
pub enum Slot {
    /// Goes through the log.
    Write {
        /// The database that the connection had selected.
        db: DbIndex,
        /// Its row of the table.
        command: &'static Command,
        /// The arguments as sent.
        request: Request,
        /// How to write the reply.
        style: Style,
        /// Who asks, a user who may not do everything, where the command has to
        /// [know it](Command::asks_user). What goes through the log meets the user as it is there.
        caller: Option<Arc<User>>,
    },
    /// As a write, but where it finds nothing it waits. The last slot of its group: what follows waits with it.
    Wait {
        /// The database that the connection had selected.
        db: DbIndex,
        /// Its row of the table.
        command: &'static Command,
        /// The arguments as sent.
        request: Request,
        /// How to write the reply.
        style: Style,
        /// Where the client waits.
        seat: BlockedClientHandle,
    },
    /// The end of somebody's wait, through the log; answered with 1, or with 0 where it was over before.
    Unblock {
        /// Whose wait.
        ticket: Ticket,
        /// How it ends.
        how: Unblock,
        /// How to write the reply.
        style: Style,
    },
    /// Evaluated on this node alone, at this place of the log.
    Read {
        /// The database that the connection had selected.
        db: DbIndex,
        /// Its row of the table.
        command: &'static Command,
        /// The arguments as sent.
        request: Request,
        /// How to write the reply.
        style: Style,
        /// Who asks, a user who may not do everything, where the command has to
        /// [know it](Command::asks_user). What goes through the log meets the user as it is there.
        caller: Option<Arc<User>>,
    },
    /// Executed in one piece; goes through the log if it writes.
    Transaction(Box<Transaction>),
    /// A request that only nodes make, with no reply; goes through the log.
    #[doc(hidden)]
    Internal(Request),
    /// Done at this place of the log, on this node alone; no reply.
    #[doc(hidden)]
    Act(Act),
    /// A reply that needed no data, already encoded (empty if the client wanted none).
    Ready(Bytes),
}

impl Slot {
    /// Writes into a batch what of it goes through the log.
    pub(crate) fn encode(&self, batch: &mut BatchBuilder) {
        match self {
            Slot::Write { db, command, request, caller, .. } => {
                let hashed = command.with_hashed_passwords(request);
                let args = hashed.as_ref().unwrap_or(request).args();
                match caller {
                    None => batch.push(*db, args),
                    Some(caller) => batch.push_as_user(*db, caller.name(), args),
                }
            }
            Slot::Wait { db, request, seat, .. } => match seat.deadline {
                None => batch.push(*db, request.args()),
                Some(deadline) => batch.push_reblock(*db, deadline, request.args()),
            },
            Slot::Unblock { ticket, how, .. } => batch.push_unblock(*ticket, *how),
            Slot::Transaction(transaction) if transaction.writes() => transaction.encode(batch),
            Slot::Internal(request) => batch.push_internal(request.args()),
            Slot::Read { .. } | Slot::Transaction(_) | Slot::Act(_) | Slot::Ready(_) => {}
        }
    }

    /// Whether anything of it goes through the log.
    pub(crate) fn is_logged(&self) -> bool {
        match self {
            Slot::Write { .. } | Slot::Wait { .. } | Slot::Unblock { .. } | Slot::Internal(_) => true,
            Slot::Transaction(transaction) => transaction.writes(),
            Slot::Read { .. } | Slot::Act(_) | Slot::Ready(_) => false,
        }
    }

    /// The command that its client has sent, and how it is answered; nothing where that needs no command.
    pub(crate) fn command(&self) -> Option<(&'static Command, Style)> {
        match self {
            Slot::Write { command, style, .. }
            | Slot::Wait { command, style, .. }
            | Slot::Read { command, style, .. } => Some((*command, *style)),
            Slot::Transaction(transaction) => Some((transaction.command, transaction.style)),
            Slot::Unblock { .. } | Slot::Internal(_) | Slot::Act(_) | Slot::Ready(_) => None,
        }
    }

    /// Whether any command that it runs is such a one.
    pub(crate) fn any_command(&self, predicate: impl Fn(&Command) -> bool) -> bool {
        match self {
            Slot::Transaction(transaction) => {
                transaction.commands.iter().any(|queued| predicate(queued.command))
            }
            _ => self.command().is_some_and(|(command, _)| predicate(command)),
        }
    }

    /// Bytes that it keeps, roughly.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Slot::Write { request, .. }
            | Slot::Wait { request, .. }
            | Slot::Read { request, .. }
            | Slot::Internal(request) => request.frame_bytes() + 64,
            Slot::Transaction(transaction) => transaction.bytes(),
            Slot::Unblock { .. } => 64,
            Slot::Ready(reply) => reply.len() + 32,
            Slot::Act(_) => 32,
        }
    }
}

/// What is done at a place of the log; only this crate can make one.
#[derive(Debug)]
pub struct Act(pub(crate) Action);

/// Requests of one connection, in order.
#[derive(Debug)]
pub struct RequestGroup {
    /// Whose they are; nothing of it goes through the log. None where the node itself asks.
    pub client: Option<Arc<ConnectedClient>>,
    /// The requests.
    pub slots: Vec<Slot>,
}

impl RequestGroup {
    /// Requests of a client.
    pub fn of(client: Arc<ConnectedClient>, slots: Vec<Slot>) -> RequestGroup {
        RequestGroup { client: Some(client), slots }
    }
}

/// Requests of the node itself.
impl From<Vec<Slot>> for RequestGroup {
    fn from(slots: Vec<Slot>) -> RequestGroup {
        RequestGroup { client: None, slots }
    }
}

/// Why a group has no replies.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// None of the group's writes entered the log, and none ever will: the text is an error reply
    /// (without `-`) for each of its reads and writes. The connection stays open.
    #[error("{0}")]
    Refused(String),
    /// Some of the group's writes may have taken effect or may yet: nothing true can be replied, so the
    /// connection must be closed.
    #[error("the outcome is unknown")]
    Unknown,
}
