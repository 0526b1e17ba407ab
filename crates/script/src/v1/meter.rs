//! The step and copy counters of a run, shared by the instruction hook, the libraries and the pattern matcher.
//!
//! `raise` turns an exceeded limit into an error. The meter then stays aborted until the next run, so that no `pcall`
//! can continue.

use std::cell::Cell;
use std::rc::Rc;

use crate::{Abort, Limits};

impl Limits {
    /// Returns the reduced limits within which a run on a used machine need not be repeated on a fresh one.
    pub(crate) fn with_margin(self) -> Limits {
        let (steps_max, memory_bytes_max) = (self.steps_max / 10 * 9, self.memory_bytes_max / 4 * 3);
        Limits { steps_max, memory_bytes_max, ..self }
    }
}

/// The counter of the current run.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    steps: Cell<u64>,
    steps_max: Cell<u64>,
    command_steps: Cell<usize>,
    aborted: Cell<Option<Abort>>,
    /// Bytes that the current library call has copied out of Lua, and their limit.
    copied_bytes: Cell<usize>,
    copied_bytes_max: Cell<usize>,
}

pub(crate) type SharedMeter = Rc<Meter>;

impl Meter {
    pub(crate) fn begin(&self, limits: Limits) {
        self.steps.set(0);
        self.steps_max.set(limits.steps_max);
        self.command_steps.set(limits.command_steps);
        self.aborted.set(None);
        self.limit_copies(limits.free_bytes);
    }

    /// Sets the limit of a library call's copies from the memory that is still free.
    pub(crate) fn limit_copies(&self, free_bytes: usize) {
        self.copied_bytes_max.set(free_bytes / 4);
    }

    /// Begins a library call that copies: the copies of the last one have been freed.
    pub(crate) fn begin_copies(&self) {
        self.copied_bytes.set(0);
    }

    /// Counts bytes that are about to be copied outside Lua's memory limit. Returns false if they exceed the copy
    /// limit.
    pub(crate) fn copy(&self, bytes: usize) -> bool {
        self.copied_bytes.set(self.copied_bytes.get().saturating_add(bytes));
        if self.copied_bytes.get() > self.copied_bytes_max.get() {
            self.abort(Abort::Ceiling);
            return false;
        }
        true
    }

    pub(crate) fn copied_bytes(&self) -> usize {
        self.copied_bytes.get()
    }

    /// Counts steps. Returns false once the run is aborted.
    pub(crate) fn charge(&self, steps: usize) -> bool {
        let total = self.steps.get().saturating_add(steps as u64);
        self.steps.set(total);
        if total > self.steps_max.get() && self.aborted.get().is_none() {
            self.aborted.set(Some(Abort::Steps));
        }
        self.aborted.get().is_none()
    }

    /// Returns the base cost of a command.
    pub(crate) fn command_steps(&self) -> usize {
        self.command_steps.get()
    }

    pub(crate) fn steps(&self) -> u64 {
        self.steps.get()
    }

    pub(crate) fn abort(&self, why: Abort) {
        if self.aborted.get().is_none() {
            self.aborted.set(Some(why));
        }
    }

    pub(crate) fn aborted(&self) -> Option<Abort> {
        self.aborted.get()
    }
}
