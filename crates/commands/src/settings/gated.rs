//! Cluster settings that older versions do not know, each with the feature level that brings it.
//!
//! Below that level `CONFIG SET` rejects the setting, as an older node does, so it keeps its default. Snapshots hold only
//! values that differ from their defaults, so an older node can read every snapshot of a mixed cluster.

use quorate_keyspace::Millis;

use super::Scope::Cluster;
use super::kind::Kind::{Choice, Integer, Switch};
use super::{Setting, SettingId};
use crate::{Error, State};

pub(super) const SETTINGS: &[Gated] = &[Setting::new(
    "script-max-steps",
    Cluster,
    Integer(1000, 10_000_000_000),
    "100000000",
    "Budget of one script or function call, in steps of about one Lua instruction. A script that exceeds it is aborted \
     and has no effect. Library calls and long replies can add a reserve of up to eight times as much. \
     All nodes are busy while a script runs.",
)
.since(State::SCRIPT_ROLLBACK),
Setting::new("databases", Cluster, Integer(1, i32::MAX as i64), "16",
    "Number of databases, at most 256. It cannot be lowered while a database beyond the new number is in use.").since(State::MORE_DATABASES),
Setting::new("blocking-pop-delivery", Cluster, Choice(&["at-least-once", "at-most-once"]), "at-least-once",
    "What happens to a popped element if it is unknown whether the client received it: `at-least-once` requeues it, \
     and `at-most-once` drops it.").since(State::DELIVERY_CHOICE),
Setting::new("declared-settings", Cluster, super::Kind::Text, "",
    "Names of the settings that `cluster-settings-file` has set. Quorate maintains this list, to reset a setting whose \
     line is removed.").since(State::DECLARED_SETTINGS),
Setting::new("hide-user-data-from-log", Cluster, Switch, "no", "Keep keys and values out of the log.").compatibility_only().since(State::REDIS_7_4),
Setting::new("max-new-connections-per-cycle", Cluster, Integer(1, 1000), "10", "Connections accepted per event loop cycle.").compatibility_only().since(State::REDIS_7_4),
Setting::new("max-new-tls-connections-per-cycle", Cluster, Integer(1, 1000), "1", "TLS connections accepted per event loop cycle.").compatibility_only().since(State::REDIS_7_4),
Setting::new("undo-until", Cluster, Integer(0, i64::MAX), "0",
    "Set by `quorate undo`. Until this cluster time, in milliseconds since the Unix epoch, deleting a missing key counts \
     as a change for `WATCH`.").since(State::UNDO_GUARD),
Setting::new("acknowledge", Cluster, Choice(&["disk", "memory"]), "disk",
    "When a write is acknowledged. `disk`: a majority of voters has fsynced it. `memory`: that, or all voters hold it in \
     memory; a crash of all voters can then lose up to 100 ms of writes.").since(State::MEMORY_COMMITS),
Setting::new("loss-after-ms", Cluster, Integer(0, i64::MAX), "0",
    "Set by Quorate after a crash of all voters: writes acknowledged after this cluster time, in milliseconds since the \
     Unix epoch, may be missing.").since(State::MEMORY_COMMITS),
Setting::new("loss-reported-ms", Cluster, Integer(0, i64::MAX), "0",
    "The cluster time at which Quorate set `loss-after-ms`. Set it to 0 to clear the report.").since(State::MEMORY_COMMITS),
];

/// A row of the settings table, and the feature level from which it can be set.
pub(super) struct Gated {
    pub(super) setting: Setting,
    level: u32,
}

impl Setting {
    const fn since(self, level: u32) -> Gated {
        Gated { setting: self, level }
    }
}

/// Rejects a setting that some node of a cluster at this feature level may not know.
pub(crate) fn check_level(name: &[u8], feature_level: u32) -> Result<(), Error> {
    match SETTINGS.iter().find(|gated| gated.level > feature_level && gated.setting.is_named(name)) {
        Some(gated) => Err(Error::TooNew(format!("config|set {}", gated.setting.name))),
        None => Ok(()),
    }
}

const SCRIPT_MAX_STEPS: SettingId = SettingId::of("script-max-steps");
const DATABASES: SettingId = SettingId::of("databases");
const BLOCKING_POP_DELIVERY: SettingId = SettingId::of("blocking-pop-delivery");
const UNDO_UNTIL: SettingId = SettingId::of("undo-until");

impl super::Settings {
    /// The number of databases that clients may use.
    pub fn databases(&self) -> usize {
        self.size(DATABASES)
    }

    /// Whether a popped element is dropped, rather than requeued, if its client may have received it.
    pub fn delivers_at_most_once(&self) -> bool {
        self.choice(BLOCKING_POP_DELIVERY) == "at-most-once"
    }

    /// The cluster time until which deleting a missing key counts as a change for `WATCH`.
    pub fn undo_until(&self) -> Millis {
        Millis(self.number(UNDO_UNTIL))
    }

    /// The budget of one script, in steps.
    pub fn script_max_steps(&self) -> u64 {
        self.number(SCRIPT_MAX_STEPS).unsigned_abs()
    }
}

#[cfg(test)]
mod tests {
    use quorate_keyspace::Seed;

    use super::*;

    #[test]
    fn a_setting_is_rejected_below_its_level_and_stays_out_of_snapshots() {
        for Gated { setting, level } in SETTINGS {
            let mut state = State { feature_level: level - 1, ..State::new(Seed([0; 16])) };
            let (digest, name) = (state.digest(), setting.name.to_ascii_uppercase());
            let pairs: [(&[u8], &[u8]); 2] =
                [(b"timeout", b"5"), (name.as_bytes(), setting.default.as_bytes())];
            assert!(matches!(state.configure(&pairs), Err(Error::TooNew(_))), "{name}");
            assert_eq!(state.digest(), digest, "{name}: the other setting is not changed either");
            let snapshot = state.capture().encode().collect::<Vec<_>>().concat();
            assert!(memchr::memmem::find(&snapshot, setting.name.as_bytes()).is_none(), "{name}");
            state.feature_level = *level;
            assert_eq!(state.configure(&pairs), Ok(()), "{name}");
        }
    }

    #[test]
    fn a_changed_setting_survives_a_snapshot() {
        let mut state = State::new(Seed([0; 16]));
        state.configure(&[(b"script-max-steps", b"5000")]).expect("a valid budget");
        let restored = State::decode(state.capture().encode()).expect("a complete snapshot");
        assert_eq!(restored.settings.script_max_steps(), 5000);
    }
}
