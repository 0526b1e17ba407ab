//! Keys that clients are blocked on, and which of them have changed (Redis' blocking keys and ready keys).
//!
//! Any change to such a key marks it, so that `quorate-commands` retries the blocked requests. Without blocked clients,
//! a change costs one comparison. Each key is reported once, in order of first change, so the order is the same on
//! every node. False positives are possible; a change that could unblock a client is never missed.

use std::collections::BTreeMap;
use std::sync::Arc;

/// The awaited keys of one database.
#[derive(Debug, Clone, Default)]
pub(crate) struct AwaitedKeys {
    keys: BTreeMap<Arc<[u8]>, KeyState>,
    changed: Vec<Arc<[u8]>>,
}

#[derive(Debug, Clone)]
struct KeyState {
    /// The number of blocked clients.
    count: usize,
    /// Whether the key is in `changed`.
    is_changed: bool,
}

impl AwaitedKeys {
    pub(crate) fn add(&mut self, key: &[u8]) -> Arc<[u8]> {
        if let Some((shared, _)) = self.keys.get_key_value(key) {
            let shared = Arc::clone(shared);
            self.keys.get_mut(key).expect("the awaited key was just found").count += 1;
            return shared;
        }
        let shared: Arc<[u8]> = key.into();
        self.keys.insert(Arc::clone(&shared), KeyState { count: 1, is_changed: false });
        shared
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        let waits = self.keys.get_mut(key).expect("only a blocked client can be unblocked");
        waits.count -= 1;
        if waits.count == 0 {
            self.keys.remove(key);
        }
    }

    /// Records that a key was changed, set or removed.
    #[inline]
    pub(crate) fn mark_changed(&mut self, key: &[u8]) {
        if !self.keys.is_empty() {
            self.mark_if_awaited(key);
        }
    }

    fn mark_if_awaited(&mut self, key: &[u8]) {
        let Some(waits) = self.keys.get_mut(key) else { return };
        if !std::mem::replace(&mut waits.is_changed, true) {
            let (shared, _) = self.keys.get_key_value(key).expect("the awaited key was just found");
            self.changed.push(Arc::clone(shared));
        }
    }

    /// Records that every key may have changed.
    pub(crate) fn mark_all_changed(&mut self) {
        for (key, waits) in &mut self.keys {
            if !std::mem::replace(&mut waits.is_changed, true) {
                self.changed.push(Arc::clone(key));
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(crate) fn has_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    pub(crate) fn changed_len(&self) -> usize {
        self.changed.len()
    }

    /// Discards all recorded changes but the first `len`.
    pub(crate) fn truncate_changed(&mut self, len: usize) {
        for key in self.changed.drain(len..) {
            if let Some(waits) = self.keys.get_mut(&key) {
                waits.is_changed = false;
            }
        }
    }

    pub(crate) fn take_changed(&mut self) -> Vec<Arc<[u8]>> {
        let changed = std::mem::take(&mut self.changed);
        for key in &changed {
            // The key's blocked clients may have left since.
            if let Some(waits) = self.keys.get_mut(key) {
                waits.is_changed = false;
            }
        }
        changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(waited: &mut AwaitedKeys) -> Vec<String> {
        waited.take_changed().iter().map(|key| String::from_utf8_lossy(key).into_owned()).collect()
    }

    #[test]
    fn changed_keys_are_reported_once_and_in_order() {
        let mut waited = AwaitedKeys::default();
        waited.mark_changed(b"a");
        assert!(!waited.has_changed());
        for key in [b"c", b"a", b"b", b"a"] {
            waited.add(key);
        }
        for key in [b"b", b"a", b"x", b"b"] {
            waited.mark_changed(key);
        }
        assert_eq!(taken(&mut waited), ["b", "a"]);
        assert!(taken(&mut waited).is_empty());
        waited.mark_changed(b"b");
        waited.mark_all_changed();
        assert_eq!(taken(&mut waited), ["b", "a", "c"]);
        waited.remove(b"a");
        waited.mark_changed(b"a");
        assert_eq!(taken(&mut waited), ["a"], "one of two still waits");
        waited.remove(b"a");
        waited.mark_changed(b"a");
        assert!(!waited.has_changed());
    }
}
