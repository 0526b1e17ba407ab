//! Counts the calls of unknown commands by name, for `quorate doctor`.
//!
//! An unknown name may be a value or a password that was sent in the wrong place. So only the commands of well-known
//! Redis modules and of other servers keep their name. All others are counted together.

use std::collections::BTreeMap;

use parking_lot::Mutex;

const NAMES_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 32;
/// Stands for all names that are not kept.
const OTHERS: &str = "unknown names";
const MODULE_PREFIXES: [&str; 10] =
    ["BF.", "CF.", "CL.", "CMS.", "FT.", "GRAPH.", "JSON.", "TDIGEST.", "TOPK.", "TS."];
/// Commands of Sentinel, Valkey, and Redis 8's vector sets.
const NAMES: &str =
    "SENTINEL COMMANDLOG VADD VCARD VDIM VEMB VGETATTR VINFO VISMEMBER VLINKS VRANDMEMBER VREM VSETATTR VSIM";

#[derive(Debug, Default)]
pub(crate) struct UnknownCommands(Mutex<BTreeMap<String, u64>>);

impl UnknownCommands {
    /// Counts a call. Once the table is full, new names count as [`OTHERS`].
    pub(crate) fn record(&self, name: &[u8]) {
        let name = well_known(name);
        let mut calls = self.0.lock();
        let name = name.filter(|name| calls.len() < NAMES_MAX || calls.contains_key(name));
        *calls.entry(name.unwrap_or_else(|| OTHERS.to_owned())).or_default() += 1;
    }

    pub(crate) fn reported(&self) -> BTreeMap<String, u64> {
        self.0.lock().clone()
    }
}

/// Returns the name in upper case, if it may be shown.
fn well_known(name: &[u8]) -> Option<String> {
    let is_allowed = |byte: &u8| byte.is_ascii_alphabetic() || matches!(byte, b'.' | b'_');
    if name.len() > NAME_BYTES_MAX || !name.iter().all(is_allowed) {
        return None;
    }
    let name = String::from_utf8_lossy(name).to_ascii_uppercase();
    let is_of_module = MODULE_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    (is_of_module || NAMES.split(' ').any(|known| known == name)).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_well_known_names_are_kept() {
        let commands = UnknownCommands::default();
        for name in ["json.set", "vadd", "VADD", "secret", "secret", "secret", "json.<b>", ""] {
            commands.record(name.as_bytes());
        }
        let expected = [("JSON.SET", 1), ("VADD", 2), (OTHERS, 5)];
        assert_eq!(commands.reported(), expected.map(|(name, calls)| (name.to_owned(), calls)).into());
    }

    #[test]
    fn the_table_is_bounded() {
        let commands = UnknownCommands::default();
        (b'a'..=b'z').for_each(|letter| commands.record(&[b'f', b't', b'.', letter]));
        let calls = commands.reported();
        assert_eq!((calls.len(), calls[OTHERS]), (NAMES_MAX + 1, 26 - NAMES_MAX as u64));
    }
}
