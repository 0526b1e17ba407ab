//! The passwords that this node has seen for `requirepass` and `masterauth`, so that `CONFIG GET` can show them as Redis
//! does. The replicated state holds only their hashes, and these copies exist only in memory.

use std::collections::VecDeque;
use std::fmt;

use parking_lot::Mutex;
use quorate_commands::settings::stored_password;

/// Enough for both settings, and for a change of them that has not been applied yet.
const PASSWORDS_MAX: usize = 8;

/// The stored form and the text of each password, the most recently seen first.
#[derive(Default)]
pub(crate) struct KnownPasswords(Mutex<VecDeque<(String, String)>>);

impl fmt::Debug for KnownPasswords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KnownPasswords(…)")
    }
}

impl KnownPasswords {
    pub(crate) fn remember(&self, password: &[u8]) {
        let stored = stored_password(password);
        let Some(password) = str::from_utf8(password).ok().filter(|password| *password != stored) else {
            return;
        };
        let mut known = self.0.lock();
        known.retain(|(other, _)| *other != stored);
        known.push_front((stored, password.to_owned()));
        known.truncate(PASSWORDS_MAX);
    }

    pub(super) fn recall(&self, stored: &str) -> Option<String> {
        self.0.lock().iter().find(|(known, _)| known == stored).map(|(_, password)| password.clone())
    }
}
