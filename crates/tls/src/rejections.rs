//! How many connections were refused at the handshake, by port.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// Counts since the start, by the name of the port.
#[derive(Debug, Default)]
pub(crate) struct Rejections(Mutex<BTreeMap<&'static str, u64>>);

impl Rejections {
    /// The port is there, even if it refuses nobody.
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
