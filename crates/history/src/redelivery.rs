//! What a client has waited for is its own only once the store knows that the reply was written. Until then the store may
//! take it back: when that server dies, or is not heard of for a while.

use std::collections::HashMap;

use crate::Operation;

/// Nothing is taken back from a living server sooner than this after it was asked for, in microseconds.
pub(crate) const NODE_TIMEOUT_MIN: u64 = 2_000_000;

/// Of each connection, when its replies were there, in order.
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

    /// Whether what `first` has waited for and got may have been taken back, for `second` to get it.
    pub(crate) fn may_redeliver(&self, first: &Operation, second: &Operation) -> bool {
        let times = &self.0[&first.connection];
        let next = times.get(times.partition_point(|at| *at <= first.completed()));
        next.is_none_or(|next| second.completed().min(*next).saturating_sub(first.called) >= NODE_TIMEOUT_MIN)
    }
}
