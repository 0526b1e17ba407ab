//! Rollback tests that need this crate's internals. `quorate-commands` rolls back random scripts of all commands.

use std::slice;

use super::*;
use crate::{DbIndex, HashValue, Keyspace};

const DB: DbIndex = DbIndex::ZERO;
const NOW: Millis = Millis(100);
const SEED: Seed = Seed([1; 16]);
const MIB: usize = 1 << 20;

fn with_long_string() -> Keyspace {
    let mut keyspace = Keyspace::new(SEED);
    let string = Value::String(StringValue::Raw(vec![b'x'; MIB].into()));
    keyspace.db_mut(DB).set(b"string", string, None, Version(1));
    keyspace
}

fn address(keyspace: &Keyspace) -> *const u8 {
    let string = keyspace.db(DB).stored(b"string").and_then(|entry| entry.value().as_string());
    string.expect("a string").with_bytes(<[u8]>::as_ptr)
}

#[test]
fn a_long_string_is_changed_and_restored_in_place() {
    let mut keyspace = with_long_string();
    let before = (keyspace.digest(), address(&keyspace));
    keyspace.begin_journal(crate::JournalCharge::ByPart);
    keyspace.db_mut(DB).set_expiry(b"string", Some(Millis(500)), NOW, Version(2));
    let scope = Scope::Bytes(slice::from_ref(&(5..8)));
    let mut entry = keyspace.db_mut(DB).get_mut_within(b"string", scope, NOW, Version(2)).expect("the key");
    entry.value_mut().as_string_mut().expect("a string").set_range(5, b"new");
    drop(entry);
    assert_eq!(address(&keyspace), before.1);
    assert!(keyspace.journal_bytes() < 1024);
    keyspace.roll_back();
    assert_eq!((keyspace.digest(), address(&keyspace)), before);
    assert_eq!(keyspace.next_expiry(), None);
}

#[test]
fn a_large_hash_is_not_cloned_for_a_change_of_a_field() {
    let (mut keyspace, mut hash) = (Keyspace::new(SEED), HashValue::new());
    for field in 0..1000_u32 {
        hash.insert(&field.to_le_bytes(), b"old", HashLimits::default(), SEED);
    }
    keyspace.db_mut(DB).set(b"hash", Value::hash(hash), None, Version(1));
    let digest = keyspace.digest();
    keyspace.begin_journal(crate::JournalCharge::ByPart);
    let field = 7_u32.to_le_bytes();
    let scope = Scope::Elements(&mut std::iter::once(&field[..]));
    let mut entry = keyspace.db_mut(DB).get_mut_within(b"hash", scope, NOW, Version(2)).expect("the key");
    entry.value_mut().as_hash_mut().expect("a hash").remove(&field);
    drop(entry);
    assert_eq!(keyspace.db(DB).journal.as_ref().map(|journal| journal.usage.cloned_bytes), Some(0));
    keyspace.roll_back();
    assert_eq!(keyspace.digest(), digest);
}

#[test]
fn removed_values_count_until_the_journal_ends() {
    let removals: [fn(&mut Db); 3] = [
        |db| drop(db.remove(b"string", NOW, Version(2))),
        |db| drop(db.set(b"string", Value::string(&vec![b'y'; MIB]), None, Version(2))),
        |db| assert_eq!(db.flush(NOW, Version(2)), 1),
    ];
    for remove in removals {
        let mut keyspace = with_long_string();
        keyspace.begin_journal(crate::JournalCharge::ByPart);
        remove(keyspace.db_mut(DB));
        assert!((MIB..MIB + MIB / 2).contains(&keyspace.journal_bytes()), "{}", keyspace.journal_bytes());
        keyspace.commit();
        assert_eq!(keyspace.journal_bytes(), 0);
    }
}

#[test]
fn values_that_are_created_and_removed_again_do_not_count() {
    let mut keyspace = with_long_string();
    keyspace.begin_journal(crate::JournalCharge::ByPart);
    for _ in 0..3 {
        keyspace.db_mut(DB).set(b"temporary", Value::string(&vec![b'y'; MIB]), None, Version(2));
        keyspace.db_mut(DB).remove(b"temporary", NOW, Version(2));
    }
    assert!(keyspace.journal_bytes() < 1024);
}

#[test]
fn listeners_see_earlier_changes_and_committed_ones_in_order() {
    for (commits, expected) in [(true, &["a", "b"][..]), (false, &["a"][..])] {
        let mut keyspace = Keyspace::new(SEED);
        keyspace.track_changes(true);
        keyspace.feed_changes(true);
        for key in [b"a", b"b"] {
            keyspace.db_mut(DB).await_key(key);
        }
        keyspace.db_mut(DB).set(b"a", Value::integer(1), None, Version(1));
        keyspace.begin_journal(crate::JournalCharge::ByPart);
        keyspace.db_mut(DB).set(b"b", Value::integer(1), None, Version(1));
        if commits {
            keyspace.commit()
        } else {
            keyspace.roll_back()
        }
        let expected = || expected.iter().map(|key| key.as_bytes());
        assert!(keyspace.take_changes().keys.iter().map(|key| &**key).eq(expected()));
        assert!(keyspace.take_feed_changes()[0].1.keys.iter().map(|key| &**key).eq(expected()));
        assert!(keyspace.db_mut(DB).take_ready_keys().iter().map(|key| &**key).eq(expected()));
        keyspace.db_mut(DB).set(b"b", Value::integer(2), None, Version(2));
        assert!(keyspace.has_ready_keys(), "a later change still wakes blocked clients");
    }
}

fn with_string_as_set() -> Keyspace {
    let mut keyspace = Keyspace::new(SEED);
    keyspace.db_mut(DB).set(b"string", Value::string(&vec![b'x'; 2 * MIB]), None, Version(1));
    keyspace
}

fn overwrite(keyspace: &mut Keyspace, scope: Scope<'_, '_>) {
    let mut entry = keyspace.db_mut(DB).get_mut_within(b"string", scope, NOW, Version(2)).expect("the key");
    entry.value_mut().as_string_mut().expect("a string").set_range(5, b"new");
}

#[test]
fn the_first_edit_of_a_long_string_is_undone_in_place_with_its_encoding() {
    for is_removed in [false, true] {
        let mut keyspace = with_string_as_set();
        let before = (keyspace.digest(), keyspace.memory_bytes(), address(&keyspace));
        keyspace.begin_journal(crate::JournalCharge::ByPart);
        overwrite(&mut keyspace, Scope::Bytes(slice::from_ref(&(5..8))));
        assert_eq!(address(&keyspace), before.2);
        assert!(keyspace.journal_bytes() < 1024);
        if is_removed {
            keyspace.db_mut(DB).remove(b"string", NOW, Version(3));
        }
        keyspace.roll_back();
        assert_eq!((keyspace.digest(), keyspace.memory_bytes(), address(&keyspace)), before);
    }
}

#[test]
fn older_feature_levels_count_a_clone_for_the_first_edit() {
    let mut keyspace = with_string_as_set();
    keyspace.begin_journal(crate::JournalCharge::ByPart);
    overwrite(&mut keyspace, Scope::RawBytes(slice::from_ref(&(5..8))));
    assert_eq!(keyspace.journal_bytes(), RECORD_BYTES + 48 + 2 * MIB);
}

#[test]
fn a_string_that_only_the_journal_holds_becomes_garbage() {
    let mut keyspace = with_string_as_set();
    keyspace.take_garbage();
    keyspace.begin_journal(crate::JournalCharge::ByPart);
    keyspace.db_mut(DB).remove(b"string", NOW, Version(2));
    keyspace.commit();
    assert_eq!(keyspace.take_garbage().len(), 1);
}
