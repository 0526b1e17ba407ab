//! When redelivery is allowed. An element popped by a blocking command is a pending delivery until the store knows that
//! the reply was written. Until then, the store may take it back if the client's node dies or is unreachable.

use std::collections::HashMap;

use crate::{Action, Operation, Reply};

/// The minimum time from a call until the store may take its element back from a live node, in microseconds.
pub(crate) const NODE_TIMEOUT_MIN: u64 = 2_000_000;

/// The sorted times of the replies that confirm earlier deliveries, by connection.
#[derive(Default)]
pub(crate) struct ReplyTimes(HashMap<u32, Vec<u64>>);

impl ReplyTimes {
    pub(crate) fn of(operations: &[Operation]) -> Self {
        let mut times: HashMap<u32, Vec<u64>> = HashMap::new();
        for operation in operations.iter().filter(|operation| is_logged(operation)) {
            times.entry(operation.connection).or_default().push(operation.completed());
        }
        times.values_mut().for_each(|times| times.sort_unstable());
        Self(times)
    }

    /// Returns whether the element that the blocking call `first` received may have been taken back and given to
    /// `second`.
    pub(crate) fn may_redeliver(&self, first: &Operation, second: &Operation) -> bool {
        let times = self.0.get(&first.connection).map_or(&[][..], Vec::as_slice);
        let next = times.get(times.partition_point(|at| *at <= first.completed()));
        next.is_none_or(|next| second.completed().min(*next).saturating_sub(first.called) >= NODE_TIMEOUT_MIN)
    }
}

/// Returns whether the reply proves that the request was logged, and with it the report of its connection's earlier
/// deliveries. A write that changes nothing can be served like a read.
fn is_logged(operation: &Operation) -> bool {
    let Some(reply) = operation.reply() else { return false };
    match operation.action {
        Action::Push { .. } | Action::Add { .. } => true,
        Action::Pop { .. } => *reply != Reply::Nil,
        Action::Deliver { .. } | Action::Claim { .. } => !reply.parts().is_empty(),
        Action::Confirm { .. } => *reply == Reply::Integer(1),
        _ => false,
    }
}
