//! Internal requests that maintain each node's subscription counts in the replicated state.
//!
//! `crate::requests::upkeep` and subscribing sessions send them. Their effect on the state depends on the log alone;
//! only the notifications differ between nodes.

use bytes::Bytes;
use quorate_commands::{State, SubscriptionKind};
use quorate_raft::NodeId;
use quorate_resp::Request;

use super::Notification;
use crate::log::batch::Origin;

const COUNT: &[u8] = b"count";
const COMPARE: &[u8] = b"compare";
const FORGET: &[u8] = b"forget";

/// Builds a request that adds deltas to the sending node's counts.
pub(crate) fn count(changes: &[(SubscriptionKind, Bytes, i64)]) -> Request {
    let mut args = vec![Bytes::from_static(COUNT)];
    for (kind, name, by) in changes {
        args.extend([Bytes::from(kind.index().to_string()), Bytes::from(by.to_string()), name.clone()]);
    }
    Request::from_args(args)
}

/// Builds a request that reports the sending node's logged counts back to it.
pub(crate) fn compare() -> Request {
    Request::from_args([COMPARE])
}

/// Builds a request that removes the counts of an unreachable node.
pub(crate) fn forget(node: NodeId) -> Request {
    Request::from_args([FORGET, node.0.to_string().as_bytes()])
}

/// Applies such a request. An unknown kind is ignored, on every node alike.
pub(crate) fn apply(
    state: &mut State,
    origin: Origin,
    me: NodeId,
    args: &[&[u8]],
    effects: &mut Vec<Notification>,
) {
    let Some((kind, args)) = args.split_first() else { return };
    match *kind {
        COUNT => {
            for change in args.chunks_exact(3) {
                let number = |i: usize| quorate_resp::parse_i64(change[i]);
                let kind = number(0)
                    .and_then(|place| u8::try_from(place).ok())
                    .and_then(SubscriptionKind::from_index);
                if let (Some(kind), Some(by)) = (kind, number(1)) {
                    state.subscriptions.change(kind, change[2], origin.node.0, by);
                }
            }
        }
        COMPARE if origin.node == me => effects.push(logged_counts(state, me)),
        FORGET => {
            let node = args.first().and_then(|node| quorate_resp::parse_u64(node));
            if let Some(node) = node
                && state.subscriptions.remove_node(node)
                && node == me.0
            {
                effects.push(Notification::Recount);
            }
        }
        _ => {}
    }
}

fn logged_counts(state: &State, node: NodeId) -> Notification {
    let all = SubscriptionKind::ALL.into_iter().flat_map(|kind| {
        let own = state.subscriptions.of_node(kind, node.0);
        own.map(move |(name, count)| (kind, name.clone(), i64::from(count)))
    });
    Notification::LoggedCounts(all.collect())
}
