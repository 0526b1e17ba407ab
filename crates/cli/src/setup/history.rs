//! The values that bundles have given to each item of a host, and the three-way merge that they allow.
//!
//! An *item* is a setting or a file. A bundle has the history of its directory, and a host records that of the bundles
//! which it has installed. The host's last record is the base of the merge, as for dpkg's configuration files.

use std::collections::BTreeMap;

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The value of each item: the text of a setting, or the [`digest`] of a file.
pub(super) type Items = BTreeMap<String, String>;

/// The distinct values of each item, oldest first. `None` stands for a setting that is not set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct History(BTreeMap<String, Vec<Option<String>>>);

/// Which side has changed an item that differs between a host and a bundle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Changed {
    Host,
    Bundle,
    /// Also if neither side has a history that could tell.
    Both,
}

pub(super) fn digest(text: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(text.trim()))
}

impl History {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    pub(super) fn values(&self, name: &str) -> impl DoubleEndedIterator<Item = Option<&str>> {
        self.0.get(name).into_iter().flatten().map(Option::as_deref)
    }

    pub(super) fn has(&self, name: &str, value: Option<&str>) -> bool {
        self.values(name).any(|known| known == value)
    }

    /// Returns the item's latest value, if the item has a history.
    pub(super) fn latest(&self, name: &str) -> Option<Option<&str>> {
        self.values(name).next_back()
    }

    /// Returns whether the item has had this value, and now has another.
    pub(super) fn has_retired(&self, name: &str, value: Option<&str>) -> bool {
        self.has(name, value) && self.latest(name) != Some(value)
    }

    pub(super) fn push(&mut self, name: &str, value: Option<&str>) {
        let values = self.0.entry(name.to_owned()).or_default();
        values.retain(|known| known.as_deref() != value);
        values.push(value.map(str::to_owned));
    }

    /// Makes `items` the latest values. All other items become unset.
    pub(super) fn advance(&mut self, items: &Items) {
        let is_first = self.is_empty();
        for name in items.keys() {
            self.0.entry(name.clone()).or_insert_with(|| if is_first { Vec::new() } else { vec![None] });
        }
        for name in Vec::from_iter(self.0.keys().cloned()) {
            self.push(&name, items.get(&name).map(String::as_str));
        }
    }

    /// Makes a setting's only value count as a change, so that a host without a record cannot silently keep another.
    pub(super) fn mark_as_changed(&mut self, name: &str) {
        if let Some(values) = self.0.get_mut(name).filter(|values| matches!(values[..], [Some(_)])) {
            values.insert(0, None);
        }
    }

    /// Compares a host's value with another one in the bundle that has this history. `base` is what the last bundle has
    /// installed, if the host has recorded that.
    pub(super) fn who_changed(
        &self,
        name: &str,
        base: Option<Option<&str>>,
        host: Option<&str>,
        bundle: Option<&str>,
    ) -> Changed {
        let base = match base {
            Some(base) => base,
            None if self.is_empty() => return Changed::Both,
            None if self.has(name, host) => host,
            None => self.values(name).next().flatten(),
        };
        // The directory may have adopted the host's change, and then have moved on.
        let is_adopted = self.values(name).skip_while(|value| *value != base).any(|value| value == host);
        match (host == base || is_adopted, bundle == base) {
            (_, true) => Changed::Host,
            (true, false) => Changed::Bundle,
            (false, false) => Changed::Both,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character is a value, and `-` stands for none.
    fn value(text: &str) -> Option<&str> {
        Some(text).filter(|text| *text != "-")
    }

    #[test]
    fn a_change_is_attributed_to_the_side_that_differs_from_the_base() {
        for (bundles, base, host, expected) in [
            ("ab", Some("a"), "a", Changed::Bundle),
            ("a-", Some("a"), "a", Changed::Bundle),
            ("abc", Some("a"), "b", Changed::Bundle),
            ("a", Some("a"), "x", Changed::Host),
            ("a", Some("a"), "-", Changed::Host),
            ("ab", Some("b"), "a", Changed::Host),
            ("ab", Some("a"), "x", Changed::Both),
            ("abc", Some("b"), "a", Changed::Both),
            ("-a", None, "-", Changed::Bundle),
            ("abc", None, "b", Changed::Bundle),
            ("a", None, "x", Changed::Host),
            ("-", None, "x", Changed::Host),
            ("-a", None, "x", Changed::Both),
            ("", None, "x", Changed::Both),
        ] {
            let mut history = History::default();
            for at in 0..bundles.len() {
                let item = value(&bundles[at..=at]).map(|value| ("item".to_owned(), value.to_owned()));
                history.advance(&item.into_iter().chain([("node".into(), "1".into())]).collect());
            }
            let found =
                history.who_changed("item", base.map(value), value(host), history.latest("item").flatten());
            assert_eq!(found, expected, "{bundles} {base:?} {host}");
        }
    }
}
