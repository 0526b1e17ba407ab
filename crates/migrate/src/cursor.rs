//! The cursor of a `SCAN` or an `HSCAN`.

use quorate_resp::Value;

use crate::{Connection, Error};

const START: &[u8] = b"0";

/// The state of a scan.
pub(crate) struct Cursor {
    pub(crate) position: Vec<u8>,
    /// Whether the last page has been returned.
    pub(crate) is_done: bool,
}

impl Cursor {
    pub(crate) fn new() -> Cursor {
        Cursor { position: START.to_vec(), is_done: false }
    }

    /// Returns the next keys of the selected database. After an error, the cursor is unchanged.
    pub(crate) fn scan(&mut self, server: &mut Connection, options: &[&[u8]]) -> Result<Vec<Vec<u8>>, Error> {
        let page = server.call(&[&[b"SCAN", &self.position[..]], options].concat())?;
        Ok(self.advance(&page))
    }

    /// Moves past a page, and returns its keys or fields.
    pub(crate) fn advance(&mut self, page: &Value) -> Vec<Vec<u8>> {
        let parts = page.as_array().unwrap_or_default();
        self.position = parts.first().and_then(Value::as_bytes).unwrap_or_default().to_vec();
        self.is_done = self.position.is_empty() || self.position == START;
        let names = parts.get(1).and_then(Value::as_array).unwrap_or_default();
        names.iter().filter_map(Value::as_bytes).map(<[u8]>::to_vec).collect()
    }
}
