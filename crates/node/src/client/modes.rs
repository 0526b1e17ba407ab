//! What a command does to its connection and to the data, as far as a client must know before it sends the command.
//!
//! Invariant: no call leaves its session in a mode that changes how later calls run or reply. The only lasting state is
//! the [`Profile`](quorate_engine::session::Profile).

use quorate_commands::{Args, ImmediateCommand as Immediate, Route, SessionCommand as Session};
use quorate_resp::Request;
use smallvec::SmallVec;

use super::{CallError, CallErrorKind};

/// Where a command is sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// On a client, or in a transaction.
    Client,
    /// On a watch, before its transaction.
    Watch,
}

/// Rejects a command that enters or leaves a mode.
pub(super) fn check(request: &Request, place: Place) -> Result<(), CallError> {
    let Some(Route::Session(command)) = route(request) else { return Ok(()) };
    let remedy = match command {
        Session::Immediate(Immediate::Multi | Immediate::Discard) | Session::Exec => {
            "pass the commands of a transaction to Client::atomic, as a Vec<Command> if they vary"
        }
        Session::Watch if place == Place::Watch => return Ok(()),
        Session::Watch | Session::Immediate(Immediate::Unwatch) => {
            "use Client::optimistic or Client::watch, and drop the watch to end it"
        }
        Session::Subscribe(_) | Session::Unsubscribe(_) => {
            "use Client::subscribe or Client::psubscribe, and drop the subscription to end it; for shard channels, use \
             Node::connect"
        }
        Session::Reset | Session::Quit => "use Node::client for a new client",
        Session::Hello if request.get(1) != Some(b"2") => return Ok(()),
        Session::Immediate(Immediate::ClientReply | Immediate::ClientCaching)
        | Session::ClientTracking
        | Session::Hello
        | Session::Monitor
        | Session::Psync
        | Session::Replconf
        | Session::Sync => "use a Redis client library with Node::connect",
        _ => return Ok(()),
    };
    let message = format!("not allowed, because it changes the mode of a connection; {remedy}");
    Err(CallError::new(CallErrorKind::Rejected, message).in_command(request.get(0)))
}

/// Returns whether a command can change anything that a later call would notice.
pub(super) fn may_write(request: &Request) -> bool {
    match route(request) {
        Some(Route::Read(_)) => false,
        Some(Route::Session(Session::Immediate(command))) => command == Immediate::Select,
        Some(Route::Session(Session::Info | Session::Wait | Session::Waitaof | Session::Watch)) => false,
        _ => true,
    }
}

fn route(request: &Request) -> Option<Route> {
    let args: SmallVec<&[u8], 16> = request.args().collect();
    Some(quorate_commands::resolve(Args::new(&args)).ok()?.route_of(request.args()))
}
