//! Collects the keyspace notifications and Pub/Sub messages of a batch, in the order of their causes.
//!
//! The node delivers them. Which notifications are emitted depends only on the replicated `notify-keyspace-events`.
//! Messages are kept only if this node has subscribers, so nothing but delivery may depend on them.

use bytes::Bytes;
use quorate_keyspace::{DbIndex, ExpiredFields};

/// Class of a notification: one letter of `notify-keyspace-events`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "each variant is Redis' class of that name")]
pub enum EventClass {
    Generic,
    String,
    List,
    Set,
    Hash,
    SortedSet,
    Expired,
    Evicted,
    Stream,
    KeyMiss,
    Module,
    New,
}

/// A value of `notify-keyspace-events`: event classes, and the keyspace and keyevent channel flags.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EventClasses(u32);

/// One notification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Its class.
    pub class: EventClass,
    /// Its name, as `set` or `expired`.
    pub name: &'static str,
    /// The key's database.
    pub db: DbIndex,
    /// The key.
    pub key: Bytes,
}

/// A message from `PUBLISH` or `SPUBLISH`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// Whether it goes to a shard channel.
    pub shard: bool,
    /// The channel.
    pub channel: Bytes,
    /// The message body.
    pub payload: Bytes,
}

/// A notification or a message for subscribers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PubsubEvent {
    /// A keyspace notification of an enabled class.
    Event(Event),
    /// A published message.
    Message(Message),
}

/// Collects the notifications of a batch.
#[derive(Debug, Default)]
pub struct Events {
    wanted: EventClasses,
    wants_messages: bool,
    list: Vec<PubsubEvent>,
}

impl Events {
    /// Collects the classes in `wanted` only.
    pub fn new(wanted: EventClasses) -> Events {
        Events { wanted, ..Events::default() }
    }

    /// Sets whether published messages are collected.
    pub fn set_wants_messages(&mut self, wants: bool) {
        self.wants_messages = wants;
    }

    /// Records a message, if messages are collected.
    pub fn publish(&mut self, shard: bool, channel: &[u8], payload: &[u8]) {
        if self.wants_messages {
            let (channel, payload) = (Bytes::copy_from_slice(channel), Bytes::copy_from_slice(payload));
            self.list.push(PubsubEvent::Message(Message { shard, channel, payload }));
        }
    }

    /// Records a keyspace notification, if its class is enabled.
    #[inline]
    pub fn notify(&mut self, class: EventClass, name: &'static str, db: DbIndex, key: &[u8]) {
        if self.wanted.has(class) {
            self.list.push(PubsubEvent::Event(Event { class, name, db, key: Bytes::copy_from_slice(key) }));
        }
    }

    /// Records the expiry of hash fields, and the deletion of the key if none is left.
    pub fn fields_expired(&mut self, gone: &ExpiredFields) {
        self.notify(EventClass::Hash, "hexpired", gone.db, &gone.key);
        if gone.is_emptied {
            self.notify(EventClass::Generic, "del", gone.db, &gone.key);
        }
    }

    /// Whether keyspace notifications are enabled.
    #[inline]
    pub fn is_wanted(&self) -> bool {
        self.wanted != EventClasses::NONE
    }

    /// Changes the wanted classes, after `CONFIG SET notify-keyspace-events`.
    pub fn set_wanted(&mut self, wanted: EventClasses) {
        self.wanted = wanted;
    }

    /// Removes and returns the collected notifications.
    pub fn take(&mut self) -> Vec<PubsubEvent> {
        std::mem::take(&mut self.list)
    }

    /// Returns the number of collected notifications.
    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }

    /// Discards all but the first `len` notifications.
    pub(crate) fn truncate(&mut self, len: usize) {
        self.list.truncate(len);
    }

    /// Whether nothing has been collected.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }
}

const KEYSPACE: u32 = 1 << 30;
const KEYEVENT: u32 = 1 << 31;
/// The letters, in the order in which Redis writes them back.
const LETTERS: [(u8, EventClass); 12] = [
    (b'g', EventClass::Generic),
    (b'$', EventClass::String),
    (b'l', EventClass::List),
    (b's', EventClass::Set),
    (b'h', EventClass::Hash),
    (b'z', EventClass::SortedSet),
    (b'x', EventClass::Expired),
    (b'e', EventClass::Evicted),
    (b't', EventClass::Stream),
    (b'd', EventClass::Module),
    (b'n', EventClass::New),
    (b'm', EventClass::KeyMiss),
];

impl EventClasses {
    /// The empty set.
    pub const NONE: EventClasses = EventClasses(0);

    const fn bit(class: EventClass) -> u32 {
        1 << class as u32
    }

    /// Everything that the letter `A` stands for: all but key misses and new keys.
    const fn all() -> u32 {
        let mut bits = 0;
        let mut i = 0;
        while i < 10 {
            bits |= Self::bit(LETTERS[i].1);
            i += 1;
        }
        bits
    }

    /// Whether `class` and at least one channel are enabled.
    #[inline]
    pub fn has(self, class: EventClass) -> bool {
        self.0 & Self::bit(class) != 0 && self.0 & (KEYSPACE | KEYEVENT) != 0
    }

    /// True if events go to `__keyspace@<db>__:<key>`.
    pub fn to_keyspace(self) -> bool {
        self.0 & KEYSPACE != 0
    }

    /// True if events go to `__keyevent@<db>__:<event>`.
    pub fn to_keyevent(self) -> bool {
        self.0 & KEYEVENT != 0
    }

    /// Parses the letters of `notify-keyspace-events`. Returns `None` for an unknown letter.
    pub fn parse(letters: &[u8]) -> Option<EventClasses> {
        let mut bits = 0;
        for letter in letters {
            bits |= match letter {
                b'A' => Self::all(),
                b'K' => KEYSPACE,
                b'E' => KEYEVENT,
                _ => Self::bit(LETTERS.iter().find(|(known, _)| known == letter)?.1),
            };
        }
        Some(EventClasses(bits))
    }

    /// The letters, as Redis writes them.
    pub fn letters(self) -> String {
        let mut text = String::new();
        let all = self.0 & Self::all() == Self::all();
        if all {
            text.push('A');
        }
        for (i, (letter, class)) in LETTERS.iter().enumerate() {
            if self.0 & Self::bit(*class) != 0 && !(all && i < 10) {
                text.push(char::from(*letter));
            }
            // Redis writes the channels between the classes that `A` covers and those that it does not.
            if i == 10 {
                for (bit, letter) in [(KEYSPACE, 'K'), (KEYEVENT, 'E')] {
                    if self.0 & bit != 0 {
                        text.push(letter);
                    }
                }
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_are_read_and_written_as_redis_does() {
        for (given, written) in [
            ("", ""),
            ("KEA", "AKE"),
            ("g$lshzxetdKE", "AKE"),
            ("mKEglxtn", "glxtnKEm"),
            ("Kx", "xK"),
            ("E$", "$E"),
            // Redis drops `n` when `A` is set, and so loses it in CONFIG REWRITE.
            ("AnKE", "AnKE"),
        ] {
            let classes = EventClasses::parse(given.as_bytes()).expect("known letters");
            assert_eq!(classes.letters(), written);
            assert_eq!(EventClasses::parse(written.as_bytes()), Some(classes));
        }
        assert_eq!(EventClasses::parse(b"KEq"), None);
    }

    #[test]
    fn only_enabled_classes_are_collected() {
        for (letters, expected) in [("", 0), ("A", 0), ("K$", 1), ("Eg", 1), ("KEA", 2), ("KEl", 0)] {
            let mut events = Events::new(EventClasses::parse(letters.as_bytes()).expect("known letters"));
            events.notify(EventClass::String, "set", DbIndex::ZERO, b"key");
            events.notify(EventClass::Generic, "del", DbIndex::ZERO, b"key");
            assert_eq!(events.take().len(), expected, "{letters}");
            assert!(events.is_empty());
        }
    }
}
