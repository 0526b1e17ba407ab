//! The cluster settings that are passwords. From [`State::HASHED_PASSWORDS`](crate::State), the log and the state hold
//! them only in their *stored form*: `sha256:` and the hash in hexadecimal digits.

use super::{SettingId, Settings, Value};
use crate::PasswordHash;

pub(crate) const REQUIREPASS: SettingId = SettingId::of("requirepass");
/// The settings that are passwords.
pub const PASSWORDS: [SettingId; 2] = [REQUIREPASS, SettingId::of("masterauth")];

const PREFIX: &str = "sha256:";

/// Whether the setting of this name is a password.
pub fn is_password(name: &[u8]) -> bool {
    PASSWORDS.iter().any(|id| id.row().is_named(name))
}

/// Returns the hash of a password that is given in plain text or in its stored form. `None` if it is empty.
pub fn password_hash(text: &[u8]) -> Option<PasswordHash> {
    let stored = text.strip_prefix(PREFIX.as_bytes()).and_then(PasswordHash::from_hex);
    (!text.is_empty()).then(|| stored.unwrap_or_else(|| PasswordHash::of(text)))
}

/// Returns the stored form of a password that is given in either form.
pub fn stored_password(text: &[u8]) -> String {
    password_hash(text).map(|hash| format!("{PREFIX}{}", hash.to_hex())).unwrap_or_default()
}

/// Returns the argument that sets a password through the log. An invalid password becomes another invalid one, so that
/// the client gets the same error.
pub fn logged_password(text: &[u8]) -> Vec<u8> {
    match REQUIREPASS.row().kind.parse(text, None) {
        Ok(_) => stored_password(text).into(),
        Err(_) if text.len() > super::TEXT_BYTES_MAX => vec![b'*'; super::TEXT_BYTES_MAX + 1],
        Err(_) => vec![0xff],
    }
}

impl Settings {
    /// Replaces the passwords by their stored forms.
    pub(crate) fn hash_passwords(&mut self) {
        for id in PASSWORDS {
            let stored = Value::Text(stored_password(self.text(id).as_bytes()).into());
            if *self.value(id) != stored {
                std::sync::Arc::make_mut(&mut self.values)[id.0] = stored;
            }
        }
    }

    /// Whether a setting has this value. A password has it in either form.
    pub(crate) fn has_value(&self, id: SettingId, wanted: &Value) -> bool {
        match wanted {
            Value::Text(text) if PASSWORDS.contains(&id) => {
                password_hash(text.as_bytes()) == password_hash(self.text(id).as_bytes())
            }
            _ => self.value(id) == wanted,
        }
    }
}
