//! Digests of values that do not depend on the encoding: two values that Redis considers equal have the same digest.
//!
//! Unordered members, fields and groups are combined by addition. The times at which consumers were last seen are
//! omitted, because no Redis replica has them right either.

use std::hash::{DefaultHasher, Hash, Hasher};

use quorate_commands::rdb::{self, crc64_update};
use quorate_keyspace::{Group, Item, StreamId, StreamValue, Value};

use crate::rdb::{Part, Type, decode, repair_stream};

/// A value's digest and the expiries of its fields.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Fingerprint {
    pub(super) digest: u64,
    /// When the first of its fields expires, if any does.
    pub(super) first_expiry: Option<i64>,
    /// When the last of its fields expires, if all do.
    pub(super) end: Option<i64>,
}

impl PartialEq for Fingerprint {
    fn eq(&self, other: &Fingerprint) -> bool {
        self.digest == other.digest
    }
}

impl Fingerprint {
    /// Wraps a digest that was not computed from a payload. Both sides must use the same method.
    pub(crate) fn from_digest(digest: u64) -> Fingerprint {
        Fingerprint { digest, first_expiry: None, end: None }
    }

    /// Whether a field has expired, so that the other side may no longer have it.
    pub(crate) fn has_expired_field(&self, now: i64) -> bool {
        self.first_expiry.is_some_and(|at| at <= now)
    }

    /// Whether this is a hash of which every field was left out.
    pub(crate) fn is_empty_hash(&self) -> bool {
        *self == Digest::new(Type::Hash).finish()
    }

    /// Whether all fields have expired.
    pub(crate) fn is_fully_expired(&self, now: i64) -> bool {
        self.end.is_some_and(|at| at <= now)
    }
}

/// Computes a digest incrementally.
#[derive(Debug)]
pub(crate) struct Digest {
    kind: Type,
    len: u64,
    sum: u64,
    /// Fields that expire, and when the first and the last do.
    expiring: u64,
    first_expiry: i64,
    last_expiry: i64,
}

impl Digest {
    pub(crate) fn new(kind: Type) -> Digest {
        Digest { kind, len: 0, sum: 0, expiring: 0, first_expiry: i64::MAX, last_expiry: 0 }
    }

    fn of(kind: Type, add: impl FnOnce(&mut Digest)) -> Fingerprint {
        let mut digest = Digest::new(kind);
        add(&mut digest);
        digest.finish()
    }

    pub(crate) fn add(&mut self, part: &Part) {
        match part {
            Part::Elements(elements) => elements.iter().for_each(|element| self.element(element)),
            Part::Pairs(pairs) => pairs.iter().for_each(|(field, value)| self.pair(field, value)),
            Part::Scores(scores) => scores.iter().for_each(|(member, score)| self.score(member, *score)),
            Part::Expiries(expiries) => expiries.iter().for_each(|(field, at)| self.expiry(field, *at)),
        }
    }

    fn element(&mut self, element: &[u8]) {
        match self.kind {
            Type::String => {
                self.sum = crc64_update(self.sum, element);
                self.len += element.len() as u64;
            }
            Type::List => {
                self.sum = self.sum.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(hashed(element));
                self.len += 1;
            }
            _ => self.unordered(hashed(element)),
        }
    }

    fn pair(&mut self, field: &[u8], value: &[u8]) {
        self.unordered(hashed((field, value)));
    }

    fn expiry(&mut self, field: &[u8], at: i64) {
        // Does not increment `len`, with which `expiring` is compared.
        self.sum = self.sum.wrapping_add(hashed((field, at)));
        self.expiring += 1;
        self.first_expiry = self.first_expiry.min(at);
        self.last_expiry = self.last_expiry.max(at);
    }

    fn score(&mut self, member: &[u8], score: f64) {
        // Adding 0.0 normalizes -0.0.
        self.unordered(hashed((member, (score + 0.0).to_bits())));
    }

    fn unordered(&mut self, hash: u64) {
        self.sum = self.sum.wrapping_add(hash);
        self.len += 1;
    }

    pub(crate) fn finish(self) -> Fingerprint {
        let has_expiries = self.expiring > 0;
        Fingerprint {
            digest: hashed((self.kind as u8, self.len, self.sum)),
            first_expiry: has_expiries.then_some(self.first_expiry),
            end: (has_expiries && self.expiring == self.len).then_some(self.last_expiry),
        }
    }
}

/// Hashes with fixed keys, so that equal items have equal hashes.
pub(crate) fn hashed(what: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    what.hash(&mut hasher);
    hasher.finish()
}

/// Returns the fingerprint of a `DUMP` payload.
///
/// # Errors
/// The payload is invalid.
pub(crate) fn of_payload(payload: &[u8]) -> Result<Fingerprint, rdb::Error> {
    of_payload_with(payload, &Some)
}

/// Returns the fingerprint that a payload's value has in Redis before 7.0, whose streams lack some counters.
pub(super) fn of_payload_before_7(payload: &[u8]) -> Result<Fingerprint, rdb::Error> {
    match decode(payload)? {
        stream @ Value::Stream(_) => of_payload(&rdb::dump_legacy(&stream)),
        value => Ok(of_value(&value, &Some)),
    }
}

/// As [`of_payload`], with each field expiry mapped. A field whose expiry maps to `None` is left out.
pub(crate) fn of_payload_with(
    payload: &[u8],
    field_expiry: &dyn Fn(i64) -> Option<i64>,
) -> Result<Fingerprint, rdb::Error> {
    let repaired = repair_stream(payload);
    let value = decode(repaired.as_deref().unwrap_or(payload))?;
    Ok(of_value(&value, field_expiry))
}

fn of_value(value: &Value, field_expiry: &dyn Fn(i64) -> Option<i64>) -> Fingerprint {
    let item = |digest: &mut Digest, item: Item<'_>| item.with_text(|text| digest.element(text));
    match value {
        Value::String(string) => {
            Digest::of(Type::String, |digest| string.with_bytes(|bytes| digest.element(bytes)))
        }
        Value::List(list) => {
            Digest::of(Type::List, |digest| list.iter_from(0).for_each(|element| item(digest, element)))
        }
        Value::Set(set) => Digest::of(Type::Set, |digest| set.iter().for_each(|member| item(digest, member))),
        Value::Hash(hash) => Digest::of(Type::Hash, |digest| {
            for (field, value, expires) in hash.iter_with_expiries() {
                let expires = expires.map(|at| field_expiry(at.0));
                if expires != Some(None) {
                    digest.pair(field, value);
                    expires.flatten().into_iter().for_each(|at| digest.expiry(field, at));
                }
            }
        }),
        Value::SortedSet(set) => Digest::of(Type::SortedSet, |digest| {
            set.iter().for_each(|(member, score)| digest.score(member, score))
        }),
        Value::Stream(stream) => Fingerprint::from_digest(of_stream(stream)),
    }
}

fn of_stream(stream: &StreamValue) -> u64 {
    let entries = stream.entries();
    let mut hasher = DefaultHasher::new();
    for entry in entries.range(StreamId::MIN, StreamId::MAX) {
        entry.id().to_bytes().hash(&mut hasher);
        entry.for_each(|field, value| (field, value).hash(&mut hasher));
    }
    for id in [entries.last_id(), entries.max_deleted_id()] {
        id.to_bytes().hash(&mut hasher);
    }
    (entries.len(), entries.added()).hash(&mut hasher);
    stream.groups().fold(0u64, |sum, group| sum.wrapping_add(of_group(group))).hash(&mut hasher);
    hasher.finish()
}

fn of_group(group: &Group) -> u64 {
    let mut hasher = DefaultHasher::new();
    (&group.name()[..], group.last_id().to_bytes(), group.entries_read()).hash(&mut hasher);
    for pending in group.pending_from(StreamId::MIN) {
        (pending.id.to_bytes(), pending.delivered.0, pending.deliveries).hash(&mut hasher);
    }
    let consumers = group.consumers().fold(0u64, |sum, consumer| {
        let mut hasher = DefaultHasher::new();
        consumer.name()[..].hash(&mut hasher);
        consumer.pending_from(StreamId::MIN).for_each(|id| id.to_bytes().hash(&mut hasher));
        sum.wrapping_add(hasher.finish())
    });
    consumers.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::rdb::{Item, Reader, with_footer};

    #[test]
    fn payloads_of_all_rdb_versions_are_compared() {
        let digest = |version| of_payload(&with_footer(0, b"\x0212", version));
        for version in [6, 11, 12, 15, 80, 99] {
            assert_eq!(digest(version), digest(10), "version {version}");
        }
    }

    #[test]
    fn the_encoding_does_not_matter_and_the_content_does() {
        let digest = |kind, value: &[u8]| of_payload(&with_footer(kind, value, 10)).expect("a value");
        let set = digest(2, b"\x02\x011\x012");
        assert_eq!(set, digest(2, b"\x02\x012\x011"));
        assert_eq!(set, digest(11, b"\x0c\x02\0\0\0\x02\0\0\0\x01\0\x02\0"));
        assert_ne!(set, digest(2, b"\x02\x011\x013"));
        assert_ne!(set, digest(1, b"\x02\x011\x012"));
        assert_ne!(digest(1, b"\x02\x011\x012"), digest(1, b"\x02\x012\x011"));
        assert_ne!(digest(4, b"\x01\x01a\x01b"), digest(4, b"\x01\x01b\x01a"));
        assert_eq!(digest(0, b"\x0212"), digest(0, b"\xc0\x0c"));
    }

    #[test]
    fn field_expiries_are_part_of_the_digest() {
        let digest = |first: i64, fields: &[u8]| {
            let value = [&first.to_le_bytes()[..], fields].concat();
            of_payload(&with_footer(24, &value, 12)).expect("a hash")
        };
        let (some, all) =
            (digest(5, b"\x02\x01\x01a\x01b\x00\x01c\x01d"), digest(5, b"\x02\x01\x01a\x01b\x03\x01c\x01d"));
        assert_eq!(some, digest(4, b"\x02\x00\x01c\x01d\x02\x01a\x01b"));
        assert_ne!(some, digest(6, b"\x02\x01\x01a\x01b\x00\x01c\x01d"));
        assert_ne!(some, all);
        let seen = |held: &Fingerprint| {
            [4, 5, 7].map(|now| (held.has_expired_field(now), held.is_fully_expired(now)))
        };
        assert_eq!(seen(&some), [(false, false), (true, false), (true, false)]);
        assert_eq!(seen(&all), [(false, false), (true, false), (true, true)]);
    }

    #[test]
    fn a_value_in_parts_has_the_digest_of_the_whole() {
        let mut value = vec![0x80];
        value.extend(300_000u32.to_be_bytes());
        for member in 0..300_000 {
            let member = format!("member-{member}");
            value.push(member.len() as u8);
            value.extend(member.as_bytes());
        }
        let file = [b"REDIS0003\x02\x01s", &value[..], b"\xff"].concat();
        let mut reader = Reader::new(&file[..]).expect("a file");
        assert_matches!(reader.next_item(), Ok(Item::Begin(_, Type::Set)));
        let mut digest = Digest::new(Type::Set);
        while let Item::Part(part) = reader.next_item().expect("a part") {
            digest.add(&part);
        }
        assert_eq!(digest.finish(), of_payload(&with_footer(2, &value, 10)).expect("a set"));
    }
}
