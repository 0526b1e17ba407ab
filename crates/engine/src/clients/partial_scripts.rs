//! The errors of a client's scripts that failed after a write. As in Redis, those writes stay, and the reply does not show
//! that. The in-process client must know, because it tells applications which commands are safe to retry.

use bytes::Bytes;
use parking_lot::Mutex;

/// Records nothing until it is enabled. Its owner then takes the errors after each pipeline, which bounds them.
#[derive(Debug, Default)]
pub(crate) struct PartialScripts(Mutex<Option<Vec<Bytes>>>);

impl PartialScripts {
    pub(crate) fn enable(&self) {
        *self.0.lock() = Some(Vec::new());
    }

    pub(super) fn record(&self, error: &[u8]) {
        if let Some(errors) = &mut *self.0.lock() {
            errors.push(Bytes::copy_from_slice(error));
        }
    }

    /// Takes the texts of the errors, which have no trailing whitespace.
    pub(crate) fn take(&self) -> Vec<Bytes> {
        self.0.lock().as_mut().map(std::mem::take).unwrap_or_default()
    }
}
