//! The durability that the applied state calls for, readable without the state lock.
//!
//! With `acknowledge = memory`, an applied entry may not be on a majority of disks yet. Two kinds of entries must be,
//! before a client gets a reply: changes of users or settings, and entries that are applied while the setting is `disk`.
//! The latter can commit from memory just after the setting has changed.
//!
//! Invariant: everything here is published before the entry's replies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use quorate_commands::{Settings, State, Users};
use tokio::sync::watch;

use crate::membership::admin::LossReport;

/// The settings and users before an entry. Both are reference-counted.
pub(super) struct Configuration(Settings, Users);

impl Configuration {
    pub(super) fn of(state: &State) -> Configuration {
        Configuration(state.settings.clone(), state.users.clone())
    }
}

#[derive(Debug, Default)]
pub(crate) struct AppliedDurability {
    /// Whether the setting `acknowledge` is `memory`. Raft reads it too.
    pub(crate) acknowledges_memory: Arc<AtomicBool>,
    pub(crate) loss: watch::Sender<Option<LossReport>>,
    /// The last applied entry that must be on a majority of disks before any further reply to a write.
    required: AtomicU64,
    /// The highest index that was seen on a majority of disks. It spares most replies a query of Raft.
    confirmed: AtomicU64,
}

impl AppliedDurability {
    /// Records the entry at `index`, which has turned `before` into `state`.
    pub(super) fn record_entry(&self, index: u64, before: &Configuration, state: &State) {
        let has_changed = before.0 != state.settings || !before.1.is_same(&state.users);
        if has_changed {
            self.publish(&state.settings);
        }
        if has_changed || !self.acknowledges_memory.load(Ordering::Relaxed) {
            self.required.store(index, Ordering::Release);
        }
    }

    /// Publishes the settings of an entry or a snapshot.
    pub(super) fn publish(&self, settings: &Settings) {
        self.acknowledges_memory.store(settings.acknowledges_memory(), Ordering::Release);
        let report = settings.loss_report();
        let report =
            report.map(|(after, reported)| LossReport { after_ms: after.0, reported_ms: reported.0 });
        self.loss.send_if_modified(|known| std::mem::replace(known, report) != report);
    }

    /// Returns the index for which a reply must wait, unless it was [confirmed](Self::confirm).
    pub(crate) fn unconfirmed(&self) -> Option<u64> {
        let required = self.required.load(Ordering::Acquire);
        (required > self.confirmed.load(Ordering::Relaxed)).then_some(required)
    }

    /// Records that the log is on a majority of disks up to `index`.
    pub(crate) fn confirm(&self, index: u64) {
        self.confirmed.fetch_max(index, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use quorate_keyspace::Seed;

    use super::*;

    #[test]
    fn only_plain_writes_at_the_level_memory_skip_the_disks() {
        let (durability, mut state) = (AppliedDurability::default(), State::new(Seed([0; 16])));
        let entries = [
            // The setting that an entry changes, and whether its reply waits.
            (None, true),
            (Some(("acknowledge", "memory")), true),
            (None, false),
            (Some(("requirepass", "secret")), true),
            (None, false),
            (Some(("acknowledge", "disk")), true),
            (None, true),
        ];
        for (index, (change, waits)) in (1..).zip(entries) {
            let before = Configuration::of(&state);
            if let Some((name, value)) = change {
                state.configure(&[(name.as_bytes(), value.as_bytes())]).expect("a valid setting");
            }
            durability.record_entry(index, &before, &state);
            assert_eq!(durability.unconfirmed(), waits.then_some(index), "entry {index}");
            durability.confirm(index);
        }
    }
}
