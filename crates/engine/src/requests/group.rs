//! Request groups: the requests that one connection submits together, and whose replies it gets in one buffer.
//!
//! A connection makes one group of the requests in its input buffer, in order: writes, reads that follow a write in the
//! same pipeline, and replies that are already known. The writes join the node's next batch, and the replies return
//! when the node applies it. The batcher keeps the order of submission, so a connection can have many groups in flight.
//!
//! Invariant: a group holds at least one write. A connection serves pure reads itself.

use std::sync::Arc;

use bytes::Bytes;
use quorate_commands::{Command, Ticket, Unblock};
use quorate_keyspace::DbIndex;
use quorate_resp::Request;
use tokio::sync::oneshot;
use tokio::time::Instant;

pub use crate::clients::blocked::{BlockedClientHandle, Wake};
use crate::clients::identity::Identity;
use crate::clients::late_writes::rule::Arrival;
use crate::clients::notifications::Action;
use crate::clients::registry::ConnectedClient;
use crate::clients::request_stats::{Class, ClassCounts, GroupSummary};
pub use crate::clients::style::Style;
pub use crate::requests::transaction::{Queued, Transaction, Watched};
use quorate_machine::log::batch::{BatchBuilder, BatchItem};

/// One request of a group, with its connection's context.
#[derive(Debug)]
pub enum Slot {
    /// A write, which goes through the log.
    Write {
        /// The database that the connection had selected.
        db: DbIndex,
        /// Its row in the command table.
        command: &'static Command,
        /// The arguments as sent.
        request: Request,
        /// How to write the reply.
        style: Style,
    },
    /// A write that may block. It is the last slot of its group, because later requests must wait for it.
    Wait {
        /// The database that the connection had selected.
        db: DbIndex,
        /// Its row in the command table.
        command: &'static Command,
        /// The arguments as sent.
        request: Request,
        /// How to write the reply.
        style: Style,
        /// The handle that wakes the client.
        handle: BlockedClientHandle,
    },
    /// Unblocks a waiter, through the log. The reply is 1, or 0 if it was no longer blocked.
    Unblock {
        /// The waiter's ticket.
        ticket: Ticket,
        /// The reason.
        how: Unblock,
        /// How to write the reply.
        style: Style,
    },
    /// A read, evaluated only on this node, at this position in the log.
    Read {
        /// The database that the connection had selected.
        db: DbIndex,
        /// Its row in the command table.
        command: &'static Command,
        /// The arguments as sent.
        request: Request,
        /// How to write the reply.
        style: Style,
    },
    /// A transaction. It goes through the log if it writes.
    Transaction(Box<Transaction>),
    /// An internal request of the node. It goes through the log and has no reply.
    Internal(Request),
    /// A callback that runs only on this node, at this position in the log. It has no reply.
    Act(Act),
    /// A reply that needed no data, already encoded (empty if the client wanted none).
    Ready(Bytes),
}

impl Slot {
    /// Appends the slot's replicated part to a batch for this feature level. `user` is a restricted user that the batch does
    /// not name as its principal.
    pub(crate) fn encode(&self, batch: &mut BatchBuilder, level: u32, user: Option<&[u8]>) {
        match self {
            Slot::Write { db, command, request, .. } => {
                let hashed = command.with_hashed_passwords(request, level);
                batch.push(
                    *db,
                    user.filter(|_| command.asks_user),
                    hashed.as_ref().unwrap_or(request).args(),
                );
            }
            Slot::Wait { db, request, handle, .. } => match handle.deadline {
                None => batch.push(*db, None, request.args()),
                Some(deadline) => batch.push_reblock(*db, deadline, request.args()),
            },
            Slot::Unblock { ticket, how, .. } => batch.push_unblock(*ticket, *how),
            Slot::Transaction(transaction) if transaction.writes() => transaction.encode(batch, level, user),
            Slot::Internal(request) => batch.push_internal(request.args()),
            Slot::Read { .. } | Slot::Transaction(_) | Slot::Act(_) | Slot::Ready(_) => {}
        }
    }

    /// Returns whether any part of it goes through the log.
    pub(crate) fn is_logged(&self) -> bool {
        match self {
            Slot::Write { .. } | Slot::Wait { .. } | Slot::Unblock { .. } | Slot::Internal(_) => true,
            Slot::Transaction(transaction) => transaction.writes(),
            Slot::Read { .. } | Slot::Act(_) | Slot::Ready(_) => false,
        }
    }

    /// Returns whether an item of a batch has the shape that [`Slot::encode`] gives this slot.
    pub(crate) fn encodes_to(&self, item: &BatchItem<'_>) -> bool {
        match (self, item) {
            (Slot::Transaction(transaction), BatchItem::Transaction { requests, .. }) => {
                transaction.commands.iter().filter(|queued| queued.command.is_write()).count()
                    == requests.len()
            }
            (Slot::Write { .. } | Slot::Wait { .. }, BatchItem::Request(..))
            | (Slot::Unblock { .. }, BatchItem::Unblock { .. })
            | (Slot::Internal(_), BatchItem::Internal(_)) => true,
            _ => false,
        }
    }

    /// Returns how to write the reply, if there is one to write.
    pub(crate) fn style(&self) -> Option<Style> {
        match self {
            Slot::Unblock { style, .. } => Some(*style),
            _ => self.command().map(|(_, style)| style),
        }
    }

    /// Returns the client's command and reply style, if the slot has a command.
    pub(crate) fn command(&self) -> Option<(&'static Command, Style)> {
        match self {
            Slot::Write { command, style, .. }
            | Slot::Wait { command, style, .. }
            | Slot::Read { command, style, .. } => Some((*command, *style)),
            Slot::Transaction(transaction) => Some((transaction.command, transaction.style)),
            Slot::Unblock { .. } | Slot::Internal(_) | Slot::Act(_) | Slot::Ready(_) => None,
        }
    }

    /// Returns whether any of its commands satisfies the predicate.
    pub(crate) fn any_command(&self, predicate: impl Fn(&Command) -> bool) -> bool {
        match self {
            Slot::Transaction(transaction) => {
                transaction.commands.iter().any(|queued| predicate(queued.command))
            }
            _ => self.command().is_some_and(|(command, _)| predicate(command)),
        }
    }

    /// Returns its class in the latency histograms, if it has one.
    fn class(&self) -> Option<Class> {
        match self {
            Slot::Write { command, .. } | Slot::Read { command, .. } if command.runs_script => {
                Some(Class::Script)
            }
            Slot::Write { .. } => Some(Class::Write),
            Slot::Read { .. } => Some(Class::Read),
            Slot::Transaction(_) => Some(Class::Transaction),
            Slot::Wait { .. } | Slot::Unblock { .. } | Slot::Internal(_) | Slot::Act(_) | Slot::Ready(_) => {
                None
            }
        }
    }

    /// Returns its approximate size in memory.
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

/// Counts the commands of each class.
pub(crate) fn count_classes(slots: &[Slot]) -> ClassCounts {
    slots.iter().filter_map(Slot::class).collect()
}

/// Describes a group for the list of slow requests. `None` if it has no command of a client.
pub(crate) fn summarize(slots: &[Slot]) -> Option<GroupSummary> {
    let mut commands = slots.iter().filter_map(Slot::command);
    let (command, _) = commands.next()?;
    Some(GroupSummary { command, commands: 1 + commands.count() })
}

/// A callback at a position in the log. Only this crate can create one.
#[derive(Debug)]
pub struct Act(pub(crate) Action);

/// Requests of one connection, in order.
#[derive(Debug)]
pub struct RequestGroup {
    /// The submitting client, which is not replicated. `None` for the node's own requests.
    pub client: Option<Arc<ConnectedClient>>,
    /// The login that has admitted the requests. `None` exempts them from ACLs.
    pub identity: Option<Arc<Identity>>,
    /// The requests.
    pub slots: Vec<Slot>,
}

impl RequestGroup {
    /// Returns its arrival, if it is submitted `now`.
    pub(crate) fn arrival(&self, now: Instant) -> Arrival {
        self.client.as_ref().map_or(Arrival::at(now), |client| client.presence.arrival(now))
    }
}

/// Requests of the node itself.
impl From<Vec<Slot>> for RequestGroup {
    fn from(slots: Vec<Slot>) -> RequestGroup {
        RequestGroup { client: None, identity: None, slots }
    }
}

/// Resolves to a submitted group's replies. If it is closed instead, the outcome is unknown.
pub type Receipt = oneshot::Receiver<Result<Bytes, Failure>>;

/// Why a group has no replies.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// None of the group's writes entered the log, and none ever will: the text is an error reply
    /// (without `-`) for each of its reads and writes. The connection stays open.
    #[error("{0}")]
    Refused(String),
    /// Some of the group's writes may have taken effect, or still may. No reply would be truthful, so the connection
    /// must be closed.
    #[error("the outcome is unknown")]
    Unknown,
}
