//! When redelivery is allowed. An element popped by a blocking command is a pending delivery until the store knows that
//! the reply was written. Until then, the store may take it back if the client's node dies or is unreachable.

use std::collections::HashMap;

use crate::Operation;

/// The minimum time from a call until the store may take its element back from a live node, in microseconds.
pub(crate) const NODE_TIMEOUT_MIN: u64 = 2_000_000;

/// The sorted times of successful replies, by connection.
#[derive(Default)]
pub(crate) struct ReplyTimes(HashMap<u32, Vec<u64>>);

impl ReplyTimes {
    pub(crate) fn of(operations: &[Operation]) -> Self {
        let mut times: HashMap<u32, Vec<u64>> = HashMap::new();
        for operation in operations.iter().filter(|operation| operation.reply().is_some()) {
            times.entry(operation.connection).or_default().push(operation.completed());
        }
        times.values_mut().for_each(|times| times.sort_unstable());
        Self(times)
    }

    /// Returns whether the element that the blocking call `first` received may have been taken back and given to
    /// `second`.
    pub(crate) fn may_redeliver(&self, first: &Operation, second: &Operation) -> bool {
        let times = &self.0[&first.connection];
        let next = times.get(times.partition_point(|at| *at <= first.completed()));
        next.is_none_or(|next| second.completed().min(*next).saturating_sub(first.called) >= NODE_TIMEOUT_MIN)
    }
}
