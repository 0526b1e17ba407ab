//! Sums the memory of keys by the prefix of their names.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Serialize;
use utoipa::ToSchema;

use super::escape::escape;

const PREFIX_BYTES_MAX: usize = 64;
/// How many prefixes are counted, and how many of them are listed.
const COUNTED_MAX: usize = 4096;
const LISTED_MAX: usize = 50;
/// These end a prefix only in a name without a colon.
const OTHER_SEPARATORS: &[u8] = b"/.-_|";

/// The keys that have one prefix, in all databases.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, ToSchema)]
pub(crate) struct PrefixSummary {
    /// The name up to its first `:`, or else its first `/`, `.`, `-`, `_` or `|`, escaped as in listings. Null for
    /// all other keys.
    pub(super) prefix: Option<String>,
    pub(super) keys: usize,
    /// Their size, as `MEMORY USAGE` reports it.
    pub(super) bytes: usize,
    /// Those among them that have no TTL.
    pub(super) keys_without_ttl: usize,
}

#[derive(Debug, Default)]
pub(super) struct Prefixes {
    counted: BTreeMap<Vec<u8>, PrefixSummary>,
    others: PrefixSummary,
}

impl Prefixes {
    pub(super) fn add(&mut self, name: &[u8], bytes: usize, has_ttl: bool) {
        let key = PrefixSummary { prefix: None, keys: 1, bytes, keys_without_ttl: usize::from(!has_ttl) };
        let Some(prefix) = prefix(name) else { return self.others.add(&key) };
        if let Some(sum) = self.counted.get_mut(prefix) {
            return sum.add(&key);
        }
        // Names that start with an ID have countless prefixes. They must not crowd out a large one that comes later.
        if self.counted.len() == COUNTED_MAX {
            self.keep_largest(COUNTED_MAX / 2);
        }
        self.counted.insert(prefix.to_vec(), key);
    }

    /// Returns the largest prefixes in descending order, and then all other keys.
    pub(super) fn finish(mut self) -> Vec<PrefixSummary> {
        self.keep_largest(LISTED_MAX);
        let named =
            self.counted.into_iter().map(|(name, sum)| PrefixSummary { prefix: Some(escape(&name)), ..sum });
        let mut list = Vec::from_iter(named);
        list.sort_by_key(|sum| Reverse(sum.bytes));
        list.extend((self.others.keys > 0).then_some(self.others));
        list
    }

    fn keep_largest(&mut self, count: usize) {
        let mut all = Vec::from_iter(std::mem::take(&mut self.counted));
        all.sort_by_key(|(_, sum)| Reverse(sum.bytes));
        for (_, sum) in all.drain(count.min(all.len())..) {
            self.others.add(&sum);
        }
        self.counted = all.into_iter().collect();
    }
}

impl PrefixSummary {
    fn add(&mut self, other: &PrefixSummary) {
        self.keys += other.keys;
        self.bytes += other.bytes;
        self.keys_without_ttl += other.keys_without_ttl;
    }
}

fn prefix(name: &[u8]) -> Option<&[u8]> {
    let head = &name[..name.len().min(PREFIX_BYTES_MAX)];
    let colon = head.iter().position(|byte| *byte == b':');
    colon.or_else(|| head.iter().position(|byte| OTHER_SEPARATORS.contains(byte))).map(|end| &head[..=end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_colon_takes_precedence() {
        let prefixes = ["my-app:user:1", "celery-task-1", "plain"].map(|name| prefix(name.as_bytes()));
        assert_eq!(prefixes, [Some(&b"my-app:"[..]), Some(&b"celery-"[..]), None]);
    }

    #[test]
    fn many_small_prefixes_do_not_hide_a_large_one_or_lose_keys() {
        let mut prefixes = Prefixes::default();
        (0..10_000).for_each(|id| prefixes.add(format!("{id}:name").as_bytes(), 10, true));
        (0..100).for_each(|id| prefixes.add(format!("late:{id}").as_bytes(), 50, id > 0));
        assert!(prefixes.counted.len() <= COUNTED_MAX);
        let list = prefixes.finish();
        assert_eq!(
            list[0],
            PrefixSummary { prefix: Some("late:".into()), keys: 100, bytes: 5000, keys_without_ttl: 1 }
        );
        assert_eq!((list.len(), list.iter().map(|sum| sum.keys).sum::<usize>()), (LISTED_MAX + 1, 10_100));
    }
}
