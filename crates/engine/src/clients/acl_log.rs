//! The `ACL LOG` of this node: denied commands, keys, channels and authentications.
//!
//! Similar denials are merged. The log has at most `acllog-max-len` entries of bounded size, and holds no password.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_commands::DenialReason;
use quorate_resp::Reply;

use crate::host::clock::unix_time;

/// Similar denials are merged if each follows the previous one within this many milliseconds.
const MERGE_WINDOW_MILLIS: u64 = 60_000;
/// How many of the newest entries are searched for a similar one.
const MERGE_SCAN_ENTRIES: usize = 10;
/// Longer keys and channels are truncated.
const OBJECT_BYTES_MAX: usize = 1024;

/// Where the denied command was issued.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Context {
    Toplevel,
    Multi,
    Lua,
}

#[derive(Debug, Clone)]
pub(crate) struct DeniedEntry {
    pub(crate) denial: DenialReason,
    pub(crate) context: Context,
    /// The command, the key or the channel.
    pub(crate) object: Bytes,
    pub(crate) user: Bytes,
    /// The client's line of `CLIENT LIST`.
    pub(crate) client: String,
}

#[derive(Debug)]
struct MergedEntry {
    entry: DeniedEntry,
    id: u64,
    count: u64,
    /// Both timestamps are in milliseconds since the Unix epoch.
    created: u64,
    updated: u64,
}

/// The entries, newest first, and the next entry id.
#[derive(Debug, Default)]
pub(crate) struct AclLog {
    entries: Mutex<(VecDeque<MergedEntry>, u64)>,
}

impl AclLog {
    /// Records a denial, and drops the oldest entries beyond `entries_max`.
    pub(crate) fn record(&self, mut entry: DeniedEntry, entries_max: usize) {
        entry.object.truncate(OBJECT_BYTES_MAX);
        let now = unix_millis();
        let (entries, next_id) = &mut *self.entries.lock();
        let is_similar = |kept: &MergedEntry| {
            let DeniedEntry { denial, context, object, user, .. } = &kept.entry;
            (*denial, *context) == (entry.denial, entry.context)
                && *object == entry.object
                && *user == entry.user
                && now.abs_diff(kept.updated) <= MERGE_WINDOW_MILLIS
        };
        let similar = entries.iter().take(MERGE_SCAN_ENTRIES).position(is_similar);
        let kept = match similar.and_then(|at| entries.remove(at)) {
            Some(kept) => MergedEntry { entry, count: kept.count + 1, updated: now, ..kept },
            None => {
                let id = *next_id;
                *next_id += 1;
                MergedEntry { entry, id, count: 1, created: now, updated: now }
            }
        };
        entries.push_front(kept);
        entries.truncate(entries_max);
    }

    pub(crate) fn reset(&self) {
        self.entries.lock().0.clear();
    }

    /// Writes the newest `count` entries as the reply to `ACL LOG`.
    pub(crate) fn write(&self, count: usize, reply: &mut Reply) {
        let now = unix_millis();
        let (entries, _) = &*self.entries.lock();
        reply.array(count.min(entries.len()));
        for MergedEntry { entry, id, count, created, updated } in entries.iter().take(count) {
            let integer = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
            let context = match entry.context {
                Context::Toplevel => "toplevel",
                Context::Multi => "multi",
                Context::Lua => "lua",
            };
            reply.map(10);
            reply.bulk(b"count");
            reply.integer(integer(*count));
            reply.bulk(b"reason");
            reply.bulk(entry.denial.name().as_bytes());
            reply.bulk(b"context");
            reply.bulk(context.as_bytes());
            reply.bulk(b"object");
            reply.bulk(&entry.object);
            reply.bulk(b"username");
            reply.bulk(&entry.user);
            reply.bulk(b"age-seconds");
            reply.double(now.saturating_sub(*updated) as f64 / 1000.0);
            reply.bulk(b"client-info");
            reply.bulk(entry.client.as_bytes());
            for (name, value) in
                [("entry-id", id), ("timestamp-created", created), ("timestamp-last-updated", updated)]
            {
                reply.bulk(name.as_bytes());
                reply.integer(integer(*value));
            }
        }
    }
}

fn unix_millis() -> u64 {
    u64::try_from(unix_time().as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_denials_are_merged() {
        let log = AclLog::default();
        let entry = |object: &'static str, context| DeniedEntry {
            denial: DenialReason::Key,
            context,
            object: Bytes::from_static(object.as_bytes()),
            user: Bytes::from_static(b"u"),
            client: String::new(),
        };
        for (object, context) in [
            ("a", Context::Toplevel),
            ("a", Context::Multi),
            ("b", Context::Toplevel),
            ("a", Context::Toplevel),
        ] {
            log.record(entry(object, context), 3);
        }
        let shown = |log: &AclLog| -> Vec<_> {
            let kept = log.entries.lock();
            kept.0.iter().map(|kept| (kept.entry.object.clone(), kept.count, kept.id)).collect()
        };
        assert_eq!(
            shown(&log),
            [(Bytes::from("a"), 2, 0), (Bytes::from("b"), 1, 2), (Bytes::from("a"), 1, 1)]
        );
        log.record(entry("c", Context::Lua), 2);
        assert_eq!(shown(&log).len(), 2);
        log.reset();
        assert!(shown(&log).is_empty());
    }
}
