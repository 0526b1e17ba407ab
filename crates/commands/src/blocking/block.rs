//! Helpers for blocking commands: parsing the timeout, and blocking on keys.

use std::ops::Range;

use quorate_keyspace::Millis;
use quorate_resp::Request;

use super::{BlockState, BlockType, Ticket, Waiter};
use crate::{Args, Error, State, Write};

/// Parses argument `i`, a timeout in fractional seconds, into milliseconds. 0 means forever.
pub(crate) fn parse_timeout(args: Args<'_>, i: usize) -> Result<i64, Error> {
    let bad = || Error::text("ERR timeout is not a float or out of range");
    let seconds = quorate_resp::parse_f64(&args[i]).filter(|seconds| seconds.is_finite()).ok_or_else(bad)?;
    let millis = (seconds * 1000.0).ceil();
    // 2^63: Redis also rejects a timeout that overflows.
    if millis >= 9_223_372_036_854_775_808.0 {
        return Err(bad());
    }
    if millis < 0.0 {
        return Err(Error::text("ERR timeout is negative"));
    }
    Ok(millis as i64)
}

/// The approximate memory of a blocked request's key in all indexes, without its bytes.
const BLOCKED_KEY_BYTES: usize = 200;
/// Those are in the connection's buffer, the log entry, the waiter and the index.
const BLOCKED_KEY_COPIES: usize = 4;

impl Write<'_> {
    /// Rejects a request that is about to block on more keys than fit in memory.
    pub(crate) fn check_blocking(&self, keys: &[&[u8]]) -> Result<(), Error> {
        let is_new = matches!(self.block_state, BlockState::Allowed(_));
        if is_new && self.state.feature_level >= State::BLOCKED_KEYS_GROWTH {
            let bytes = keys.iter().map(|key| BLOCKED_KEY_BYTES + BLOCKED_KEY_COPIES * key.len()).sum();
            self.state.check_bookkeeping(bytes)?;
        }
        Ok(())
    }

    /// Blocks the request on the arguments in `keys`, or keeps it blocked on a retry. Returns `false` if blocking is
    /// forbidden; the command then replies as on a timeout.
    pub(crate) fn block_for_keys(
        &mut self,
        kind: BlockType,
        args: Args<'_>,
        keys: Range<usize>,
        timeout_millis: i64,
    ) -> bool {
        let ticket = match self.block_state {
            BlockState::Forbidden => return false,
            BlockState::Retrying(ticket) => ticket,
            BlockState::Blocked(_) => unreachable!("a command blocks at most once"),
            BlockState::Allowed(wait) => {
                let ticket = Ticket::of(self.version);
                let requested =
                    (timeout_millis > 0).then(|| Millis(self.now.0.saturating_add(timeout_millis)));
                let waiter = Waiter {
                    node: wait.node,
                    incarnation: wait.incarnation,
                    db: self.db,
                    deadline: wait.deadline.unwrap_or(requested),
                    kind,
                    keys,
                    request: Request::from_args(args.as_slice()),
                };
                self.state.waiters.add(&mut self.state.keyspace, ticket, waiter, self.now);
                ticket
            }
        };
        self.block_state = BlockState::Blocked(ticket);
        true
    }
}
