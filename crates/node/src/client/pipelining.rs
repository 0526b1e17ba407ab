//! Which calls of one in-process client run together.
//!
//! Invariants:
//! - A pipeline is one read index or one group. So its writes are submitted at once, and a cancelled one cannot be left
//!   waiting for a later poll.
//! - A call that the node may reject or delay for a reason of its own runs alone, because a group fails as a whole.
//! - Calls that fit the limits of a group one by one also fit them as a pipeline.

use quorate_commands::{Args, ImmediateCommand, Route, SessionCommand};
use quorate_engine::Node;
use quorate_engine::session::{GROUP_BYTES_MAX, GROUP_READS_MAX, GROUP_REQUESTS_MAX, is_plain_read};
use quorate_resp::Request;
use smallvec::SmallVec;

/// More than a group counts for a request in addition to its frame, even in a transaction with tracking.
const REQUEST_OVERHEAD_BYTES: usize = 256;

/// How a call runs. A call with several requests has the greatest of their kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Read,
    /// It joins no write, because its reply has no predictable size, and those of a group must fit into memory together.
    UnmeasuredRead,
    Write,
    /// It runs alone.
    Alone,
    /// It runs alone on the node's runtime, because it holds something that the node shares, such as a peer connection.
    Detached,
    /// It borrows the session, and its own future runs it. Only that future knows whether a popped element reaches the
    /// application.
    Borrowing,
}

impl Kind {
    fn of(request: &Request, is_transaction: bool) -> Kind {
        use SessionCommand as Session;
        let args: SmallVec<&[u8], 16> = request.args().collect();
        let Ok(command) = quorate_commands::resolve(Args::new(&args)) else { return Kind::Alone };
        if !is_transaction && command.waits.is_possible() && command.waits.applies_to(Args::new(&args)) {
            return Kind::Borrowing;
        }
        match command.route_of(request.args()) {
            Route::Read(_) if is_plain_read(command) => Kind::Read,
            Route::Read(_) => Kind::UnmeasuredRead,
            Route::Write(_) if !command.changes_settings() => Kind::Write,
            Route::Session(Session::Immediate(ImmediateCommand::Multi) | Session::Exec) if is_transaction => {
                Kind::Read
            }
            Route::Session(
                Session::Save
                | Session::Bgsave
                | Session::Bgrewriteaof
                | Session::ClientKill
                | Session::ClientList
                | Session::ClientUnblock
                | Session::Migrate,
            ) => Kind::Detached,
            _ => Kind::Alone,
        }
    }
}

/// The kind and the size of a call or a pipeline.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shape {
    pub(super) kind: Kind,
    pub(super) requests: usize,
    reads: usize,
    bytes: usize,
}

impl Shape {
    pub(super) const BORROWING: Shape = Shape { kind: Kind::Borrowing, requests: 0, reads: 0, bytes: 0 };

    /// Describes one command, or one transaction.
    pub(super) fn of(requests: &[Request]) -> Shape {
        let kinds = requests.iter().map(|request| Kind::of(request, requests.len() > 1));
        let kind = kinds.max().unwrap_or(Kind::Alone);
        Shape {
            kind,
            requests: requests.len(),
            reads: if kind == Kind::Read { requests.len() } else { 0 },
            bytes: requests.iter().map(Request::frame_bytes).sum(),
        }
    }

    /// Adds the next call to this pipeline, if it may join. A local read must not share a write's need for a quorum.
    pub(super) fn try_add(&mut self, next: Shape, has_local_reads: bool, node: &Node) -> bool {
        let sum = Shape {
            kind: self.kind,
            requests: self.requests + next.requests,
            reads: self.reads + next.reads,
            bytes: self.bytes + next.bytes,
        };
        let is_compatible = match (self.kind, next.kind) {
            (Kind::Read | Kind::UnmeasuredRead, Kind::Read | Kind::UnmeasuredRead)
            | (Kind::Write, Kind::Write) => true,
            (Kind::Write, Kind::Read) => !has_local_reads && sum.reads < GROUP_READS_MAX,
            _ => false,
        };
        let joins = is_compatible
            && sum.requests < GROUP_REQUESTS_MAX
            && sum.bytes < GROUP_BYTES_MAX
            && (sum.kind != Kind::Write || sum.fits_log(node));
        if joins {
            *self = sum;
        }
        joins
    }

    fn fits_log(self, node: &Node) -> bool {
        node.admits_group(self.bytes, self.bytes + self.requests * REQUEST_OVERHEAD_BYTES)
    }
}
