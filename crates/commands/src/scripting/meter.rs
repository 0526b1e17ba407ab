//! The meter on which a command reports the work that it does for a script.
//!
//! A script pays for a command's arguments, its reply and the data that it adds. A command that examines or removes more
//! than that reports it through [`Args`]. For a client's command there is no meter, and reporting does nothing.
//!
//! Invariant: a charge follows from the replicated state and the arguments, never from the shape of a container in
//! memory. It decides whether a script is aborted, so changing one needs a feature level.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use quorate_keyspace::ListValue;

use super::cost::{ELEMENT_BYTES_PER_STEP, STRING_BYTES_PER_STEP};
use crate::Args;
use crate::ceiling::proportional_bytes;

/// The work of one command. Only one thread uses it; the atomics keep [`Args`] `Send`.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    steps: AtomicUsize,
    has_hit_limit: AtomicBool,
}

impl Meter {
    pub(super) fn steps(&self) -> usize {
        self.steps.load(Relaxed)
    }

    /// Whether the command failed at a size limit that Redis does not have.
    pub(super) fn has_hit_limit(&self) -> bool {
        self.has_hit_limit.load(Relaxed)
    }
}

impl Args<'_> {
    /// Charges one step for each of `count` items that were looked up, tested or removed one by one.
    pub(crate) fn charge(self, count: usize) {
        if let Some(meter) = self.meter() {
            meter.steps.store(meter.steps().saturating_add(count), Relaxed);
        }
    }

    /// Charges for bytes of a string that were read or copied.
    pub(crate) fn charge_bytes(self, bytes: usize) {
        self.charge(bytes / STRING_BYTES_PER_STEP);
    }

    /// Charges for visiting `count` average elements of a container whose `len` elements take `heap_bytes`. The same
    /// element may be visited more than once.
    pub(crate) fn charge_elements(self, count: usize, len: usize, heap_bytes: usize) {
        self.charge(count.saturating_mul(heap_bytes.div_ceil(len.max(1))) / ELEMENT_BYTES_PER_STEP);
    }

    /// Charges for comparing `count` elements of a list with `wanted`. A comparison reads no more than the shorter side.
    pub(crate) fn charge_search(self, count: usize, list: &ListValue, wanted: &[u8]) {
        /// The cost of stepping to the next element, as bytes that are compared in the same time.
        const ELEMENT_BYTES: usize = 64;
        const COMPARED_BYTES_PER_STEP: usize = 1024;
        if self.is_from_script() {
            let by_wanted = count.saturating_mul(ELEMENT_BYTES + wanted.len()) / COMPARED_BYTES_PER_STEP;
            self.charge(
                by_wanted
                    .min(proportional_bytes(list.heap_bytes(), count, list.len()) / ELEMENT_BYTES_PER_STEP),
            );
        }
    }

    /// Charges for `count` elements that take a few nanoseconds each: they are skipped, or dropped in whole blocks.
    pub(crate) fn charge_bulk(self, count: usize) {
        const ELEMENTS_PER_STEP: usize = 32;
        self.charge(count / ELEMENTS_PER_STEP);
    }

    /// Reports that the command fails at a size limit that Redis does not have.
    pub(crate) fn hit_limit(self) {
        if let Some(meter) = self.meter() {
            meter.has_hit_limit.store(true, Relaxed);
        }
    }
}
