//! Replicated Pub/Sub subscription counts, per channel or pattern and per node.
//!
//! `PUBLISH` and `PUBSUB` reply from these counts; each node tracks its own connections. See
//! `docs/decisions/0013-subscriptions-are-counted-in-the-log.md`.
//!
//! No stored count is zero. [`Subscriptions::clone`] takes constant time, and a later change copies one partition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use crate::glob;

/// The maximum length of a channel or pattern in a subscription.
pub const SUBSCRIPTION_BYTES_MAX: usize = 16 * 1024;

/// Whether a pattern subscription matches a channel. Overlong channel names never match: the publisher chooses the
/// name, and every pattern is matched against it.
pub fn pattern_matches(pattern: &[u8], channel: &[u8]) -> bool {
    channel.len() <= SUBSCRIPTION_BYTES_MAX && glob::matches(pattern, channel)
}

/// The number of copy-on-write partitions of the channel table.
const PARTITIONS: usize = 64;

/// The type of a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SubscriptionKind {
    /// A channel.
    Channel,
    /// All channels that match a pattern.
    Pattern,
    /// A shard channel.
    Shard,
}

/// How many subscriptions each node has to one name.
type Counts = BTreeMap<u64, u32>;

/// All subscriptions of the cluster, by kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscriptions {
    names: [Names; 3],
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Names {
    parts: Vec<Arc<BTreeMap<Bytes, Counts>>>,
    len: usize,
}

impl SubscriptionKind {
    /// All kinds.
    pub const ALL: [SubscriptionKind; 3] =
        [SubscriptionKind::Channel, SubscriptionKind::Pattern, SubscriptionKind::Shard];

    /// Returns the kind's index in [`SubscriptionKind::ALL`].
    pub fn index(self) -> usize {
        self as usize
    }

    /// Returns the kind with this index.
    pub fn from_index(index: u8) -> Option<SubscriptionKind> {
        Self::ALL.get(usize::from(index)).copied()
    }
}

impl Default for Subscriptions {
    fn default() -> Subscriptions {
        let names = |parts| Names { parts: vec![Arc::default(); parts], len: 0 };
        // Every message is matched against all patterns, so they share one partition.
        Subscriptions { names: [names(PARTITIONS), names(1), names(PARTITIONS)] }
    }
}

impl Subscriptions {
    /// Adds `by`, which may be negative, to a node's count for a name.
    pub fn change(&mut self, kind: SubscriptionKind, name: &[u8], node: u64, by: i64) {
        let names = &mut self.names[kind.index()];
        let index = part_of(name, names.parts.len());
        let part = Arc::make_mut(&mut names.parts[index]);
        let before = part.get(name).and_then(|counts| counts.get(&node)).copied().unwrap_or(0);
        let after = u32::try_from(i64::from(before).saturating_add(by).max(0)).unwrap_or(u32::MAX);
        if after > 0 {
            if !part.contains_key(name) {
                part.insert(Bytes::copy_from_slice(name), Counts::new());
                names.len += 1;
            }
            part.get_mut(name).expect("the subscription was just inserted").insert(node, after);
        } else if let Some(counts) = part.get_mut(name) {
            counts.remove(&node);
            if counts.is_empty() {
                part.remove(name);
                names.len -= 1;
            }
        }
    }

    /// Removes all subscriptions of a node, and returns whether it had any.
    pub fn remove_node(&mut self, node: u64) -> bool {
        let mut any = false;
        for kind in SubscriptionKind::ALL {
            let names: Vec<Bytes> = self.of_node(kind, node).map(|(name, _)| name.clone()).collect();
            any |= !names.is_empty();
            for name in names {
                self.change(kind, &name, node, i64::MIN);
            }
        }
        any
    }

    /// Removes the subscriptions of nodes that are no longer members.
    pub fn retain(&mut self, is_member: impl Fn(u64) -> bool) {
        let gone: BTreeSet<u64> =
            self.rows().map(|(_, _, node, _)| node).filter(|node| !is_member(*node)).collect();
        for node in gone {
            self.remove_node(node);
        }
    }

    /// Whether a node has subscriptions.
    pub fn has(&self, node: u64) -> bool {
        SubscriptionKind::ALL.into_iter().any(|kind| self.of_node(kind, node).next().is_some())
    }

    /// A node's subscriptions of a kind, with their counts.
    pub fn of_node(&self, kind: SubscriptionKind, node: u64) -> impl Iterator<Item = (&Bytes, u32)> {
        self.all(kind).filter_map(move |(name, counts)| counts.get(&node).map(|count| (name, *count)))
    }

    /// Returns the number of receivers of a message on this channel, including pattern subscribers.
    pub fn receivers(&self, channel: &[u8]) -> u64 {
        let by_pattern = self.all(SubscriptionKind::Pattern);
        let matching = by_pattern.filter(|(pattern, _)| pattern_matches(pattern, channel));
        self.count(SubscriptionKind::Channel, channel)
            + matching.map(|(_, counts)| total(counts)).sum::<u64>()
    }

    /// How many subscriptions there are to a name.
    pub fn count(&self, kind: SubscriptionKind, name: &[u8]) -> u64 {
        let names = &self.names[kind.index()];
        if names.len == 0 {
            return 0;
        }
        let part = &names.parts[part_of(name, names.parts.len())];
        part.get(name).map_or(0, total)
    }

    /// Returns the number of names with subscribers.
    pub fn len(&self, kind: SubscriptionKind) -> usize {
        self.names[kind.index()].len
    }

    /// The names of a kind that there are subscriptions to.
    pub fn names(&self, kind: SubscriptionKind) -> impl Iterator<Item = &Bytes> {
        self.all(kind).map(|(name, _)| name)
    }

    /// Iterates over kind, name, node and count, in an order that depends only on the contents.
    pub(super) fn rows(&self) -> impl Iterator<Item = (SubscriptionKind, &Bytes, u64, u32)> {
        SubscriptionKind::ALL.into_iter().flat_map(|kind| {
            let all = self.all(kind);
            all.flat_map(move |(name, counts)| {
                counts.iter().map(move |(node, count)| (kind, name, *node, *count))
            })
        })
    }

    fn all(&self, kind: SubscriptionKind) -> impl Iterator<Item = (&Bytes, &Counts)> {
        self.names[kind.index()].parts.iter().flat_map(|part| part.iter())
    }
}

fn total(counts: &Counts) -> u64 {
    counts.values().map(|count| u64::from(*count)).sum()
}

/// Returns a name's partition, by FNV-1a.
fn part_of(name: &[u8], parts: usize) -> usize {
    let hash = name.iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    (hash >> 32) as usize % parts
}

#[cfg(test)]
mod tests {
    use super::SubscriptionKind::{Channel, Pattern, Shard};
    use super::*;

    #[test]
    fn subscription_counts_cover_the_whole_cluster() {
        let mut all = Subscriptions::default();
        for (kind, name, node, by) in [
            (Channel, "news", 1, 2),
            (Channel, "news", 2, 1),
            (Pattern, "n*", 3, 4),
            (Pattern, "x*", 3, 1),
            (Shard, "news", 1, 5),
        ] {
            all.change(kind, name.as_bytes(), node, by);
        }
        assert_eq!(all.receivers(b"news"), 7);
        assert_eq!(all.receivers(b"nothing"), 4);
        assert_eq!(all.receivers(&[b'n'; SUBSCRIPTION_BYTES_MAX]), 4);
        assert_eq!(all.receivers(&[b'n'; SUBSCRIPTION_BYTES_MAX + 1]), 0);
        assert_eq!((all.count(Shard, b"news"), all.count(Shard, b"n")), (5, 0));
        assert_eq!((all.len(Channel), all.len(Pattern), all.len(Shard)), (1, 2, 1));
        all.change(Channel, b"news", 1, -1);
        all.change(Channel, b"news", 2, -1);
        assert_eq!(all.count(Channel, b"news"), 1);
        all.change(Channel, b"none", 2, -1);
        assert_eq!(all.len(Channel), 1, "unsubscribing from an unknown channel changes nothing");
        let before = all.clone();
        assert!(all.has(3) && all.remove_node(3) && !all.has(3) && !all.remove_node(3));
        assert_eq!((all.receivers(b"news"), before.receivers(b"news")), (1, 5));
        assert!(all.remove_node(1));
        assert_eq!(all, Subscriptions::default());
    }
}
