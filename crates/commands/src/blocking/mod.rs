//! Blocking commands: the replicated queue of blocked clients, and how they are served.
//!
//! ```text
//! BLPOP k ─► runs ─┬─ k has elements ─► reply
//!                  └─ k is empty ─────► blocks ─┬─ k changes: runs again, in arrival order ─► reply
//!                                               ├─ its deadline passes ────────────────────► null
//!                                               └─ CLIENT UNBLOCK, or client or node is gone
//! ```
//!
//! [`Waiters`] holds the blocked requests, and the apply task serves them through [`Unblocker`]. As in Redis 7.2 and
//! later, a blocked request runs again whenever one of its keys may be ready, and ends with that run's reply, even an
//! error. `quorate-keyspace` tracks ready keys; the node owns the connections.
//!
//! Every node serves blocked clients in ticket order, which is log order, wherever they are connected. Deadlines are in
//! cluster time. An element goes to one client, in the entry that added it. A client that cannot be served keeps its
//! position.

mod block;
pub(crate) mod codec;
pub(crate) mod deliveries;
mod popped;
mod unblock;
pub(crate) mod waiters;

use quorate_keyspace::{Millis, Version};

pub(crate) use self::block::parse_timeout;
pub use self::deliveries::{PendingDeliveries, PendingDelivery};
pub(crate) use self::popped::{DeliveredEntries, PENDING_ELEMENTS_MAX, Popped};
pub use self::unblock::{UNBLOCKED, Unblock, UnblockOutcome, UnblockSink, Unblocker};
pub use self::waiters::{Waiter, Waiters};

/// Identifies a blocked request and orders it in the queue: the request's version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// Permission for a request to block, and the client's location.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockContext {
    /// The node that has the connection.
    pub node: u64,
    /// That node's incarnation.
    pub incarnation: u64,
    /// The original deadline of a resubmitted request. The outer `None` means that the request's timeout applies.
    pub deadline: Option<Option<Millis>>,
}

/// Whether the running command may block, and whether it has.
#[derive(Debug, Clone, Copy)]
pub(crate) enum BlockState {
    /// The command must not block, as in a transaction or a script.
    Forbidden,
    /// The command may block.
    Allowed(BlockContext),
    /// The command blocked earlier and is running again.
    Retrying(Ticket),
    /// The command has blocked.
    Blocked(Ticket),
}

/// The type of data that a client is blocked on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum BlockType {
    List = 1,
    SortedSet = 2,
    /// New stream entries. Deleting the stream or the consumer group also unblocks the client.
    Group = 3,
}

impl BlockType {
    const ALL: [BlockType; 3] = [BlockType::List, BlockType::SortedSet, BlockType::Group];
}

impl Ticket {
    const LAST: Ticket = Ticket(u64::MAX);

    fn of(version: Version) -> Ticket {
        Ticket(version.0)
    }
}
