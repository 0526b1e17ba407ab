//! Back-pressure on copy-on-write: the owner of a keyspace may delay changes while a snapshot shares its data.
//!
//! Invariant: a gate decides only when a change happens, never whether or how.

use std::fmt;
use std::sync::Arc;

use crate::{Keyspace, StringValue};

/// The gate is passed once for this many changes. Each may copy a bucket of a few dozen small values.
const CHANGES_PER_PASS: u32 = 16;
/// The copy of a shorter string counts as an ordinary change.
const STRING_BYTES_MIN: usize = 1 << 20;

/// Delays changes that would copy what a snapshot shares, while the copies do not fit into memory.
pub trait CopyGate: fmt::Debug + Send + Sync {
    /// Called before some of the ordinary changes. May block.
    fn before_changes(&self);

    /// Called before a large value is copied. May block until `is_shared` is false, which makes the copy unnecessary.
    fn before_copy(&self, bytes: usize, is_shared: &dyn Fn() -> bool);
}

/// A keyspace's gate, and the changes since it was last passed.
#[derive(Debug)]
pub(crate) struct Gate {
    gate: Arc<dyn CopyGate>,
    changes: u32,
}

impl Gate {
    pub(crate) fn before_change(&mut self) {
        if self.changes.is_multiple_of(CHANGES_PER_PASS) {
            self.gate.before_changes();
        }
        self.changes = self.changes.wrapping_add(1);
    }
}

impl Keyspace {
    /// Sets the gate for the following changes. It is needed only while a snapshot exists.
    pub fn set_copy_gate(&mut self, gate: Option<Arc<dyn CopyGate>>) {
        self.gate = gate.map(|gate| Gate { gate, changes: 0 });
    }

    /// Returns the gate, for [`StringValue::before_edit`].
    pub fn copy_gate(&self) -> Option<Arc<dyn CopyGate>> {
        self.gate.as_ref().map(|gate| Arc::clone(&gate.gate))
    }
}

impl StringValue {
    /// Passes the gate if a change in place would copy a large string.
    pub fn before_edit(&self, gate: Option<&dyn CopyGate>) {
        if let Some(gate) = gate.filter(|_| self.len() >= STRING_BYTES_MIN && self.is_buffer_shared()) {
            gate.before_copy(self.len(), &|| self.is_buffer_shared());
        }
    }

    pub(crate) fn is_buffer_shared(&self) -> bool {
        self.buffer().is_some_and(|buffer| Arc::strong_count(buffer) > 1)
    }
}
