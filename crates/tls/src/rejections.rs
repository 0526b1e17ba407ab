//! Counts of rejected handshakes, by port.

use std::collections::BTreeMap;

use parking_lot::Mutex;

#[derive(Debug, Default)]
pub(crate) struct Rejections(Mutex<BTreeMap<&'static str, u64>>);

impl Rejections {
    /// Registers a port, so that it is reported even with a count of 0.
    pub(crate) fn register(&self, port: &'static str) {
        self.0.lock().entry(port).or_default();
    }

    pub(crate) fn increment(&self, port: &'static str) {
        *self.0.lock().entry(port).or_default() += 1;
    }

    pub(crate) fn counts(&self) -> Vec<(&'static str, u64)> {
        self.0.lock().iter().map(|(port, count)| (*port, *count)).collect()
    }
}
