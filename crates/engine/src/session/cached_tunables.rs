//! A session's copy of the settings, which it reads without a lock.

use std::ops::Deref;
use std::sync::Arc;

use super::{ServerContext, Tunables};

/// Invariant: `tunables` is at least as new as `version`, because the version is read first.
#[derive(Debug)]
pub(super) struct CachedTunables {
    version: u64,
    tunables: Arc<Tunables>,
}

impl CachedTunables {
    pub(super) fn new(context: &ServerContext) -> CachedTunables {
        CachedTunables { version: context.version(), tunables: context.tunables() }
    }

    /// Returns whether the settings have changed.
    #[inline]
    pub(super) fn refresh(&mut self, context: &ServerContext) -> bool {
        let version = context.version();
        let has_changed = version != self.version;
        if has_changed {
            *self = CachedTunables { version, tunables: context.tunables() };
        }
        has_changed
    }

    /// Makes the next [`CachedTunables::refresh`] report a change.
    pub(super) fn invalidate(&mut self) {
        self.version = self.version.wrapping_sub(1);
    }
}

impl Deref for CachedTunables {
    type Target = Tunables;

    #[inline]
    fn deref(&self) -> &Tunables {
        &self.tunables
    }
}
