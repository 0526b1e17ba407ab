//! Round trips and corrupt input.

use std::assert_matches;

use proptest::prelude::*;
use quorate_keyspace::{DbIndex, Seed, Value, Version};

use super::*;
use crate::{PendingDeliveries, Waiters};

fn sample() -> State {
    let mut state = State::new(Seed([3; 16]));
    state.clock = Millis(1_700_000_000_123);
    let pairs: [(&[u8], &[u8]); 5] = [
        (b"maxmemory", b"100mb"),
        (b"requirepass", b"secret"),
        (b"notify-keyspace-events", b"KEAnm"),
        (b"client-output-buffer-limit", b"pubsub 1mb 2mb 3"),
        (b"maxmemory-policy", b"allkeys-lfu"),
    ];
    state.configure(&pairs).expect("valid settings");
    state.users.set(b"reader", &[b"on", b">secret", b"+@read", b"(~a)"], 5, false).expect("rules");
    state.users.set(b"long", &[&[&b"~"[..], &[b'x'; 40_000]].concat()], 6, true).expect("rules");
    for (cache, length) in [(CacheKind::Loaded, 0), (CacheKind::Evaluated, 10), (CacheKind::Loaded, 100_000)]
    {
        let code: Box<[u8]> = format!("return '{}'", "x".repeat(length)).into_bytes().into();
        state.scripts.cache(cache, &quorate_script::sha1_hex(&code), Arc::new(Script { code, flags: None }));
    }
    let library = b"#!lua name=lib\nredis.register_function('f', function() return 1 end)";
    state.scripts.add_library(quorate_script::load_library(Runtime::V1, library).expect("a good library"));
    let long = "x".repeat(SUBSCRIPTION_BYTES_MAX);
    for (kind, name, node) in [
        (SubscriptionKind::Channel, "news", 1),
        (SubscriptionKind::Channel, "news", 2),
        (SubscriptionKind::Pattern, "n*", 2),
        (SubscriptionKind::Shard, &long, 3),
        (SubscriptionKind::Channel, &long, 3),
        (SubscriptionKind::Pattern, &long, 3),
        (SubscriptionKind::Pattern, &long[1..], 3),
    ] {
        state.subscriptions.change(kind, name.as_bytes(), node, 1 + i64::from(node as u8));
    }
    for (ticket, request) in
        ["BLPOP a b 0", "XREADGROUP GROUP g c BLOCK 0 STREAMS s t > >"].iter().enumerate()
    {
        let args: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
        let keys = if ticket == 0 { 1..3 } else { 7..9 };
        state.waiters.add_sample(&mut state.keyspace, ticket as u64 + 7, &args, keys);
    }
    state.deliveries.add_samples();
    state.add_sample_locks();
    for number in 0..100 {
        let key = format!("key:{number}");
        let db = state.keyspace.db_mut(DbIndex::ZERO);
        db.set(key.as_bytes(), Value::integer(number), Some(Millis(number)), Version(1));
    }
    state
}

#[test]
fn snapshot_round_trip() {
    let state = sample();
    let blocks: Vec<Vec<u8>> = state.capture().encode().collect();
    assert!(blocks.iter().all(|block| block.len() <= 64 * 1024));
    let restored = State::decode(&blocks).expect("what was just written");
    assert_eq!(restored.settings, state.settings);
    assert_eq!(restored.scripts, state.scripts);
    assert_eq!(restored.users, state.users);
    assert_eq!(restored.subscriptions, state.subscriptions);
    assert_eq!(restored.clock, state.clock);
    assert!(restored.waiters.iter().eq(state.waiters.iter()));
    assert!(restored.deliveries.iter().eq(state.deliveries.iter()));
    assert_eq!(restored.deliveries.bytes(), state.deliveries.bytes());
    assert_eq!(restored.waiters.next_deadline(), state.waiters.next_deadline());
    assert_eq!(restored.digest(), state.digest());
    assert!(restored.capture().encode().eq(blocks));
}

#[test]
fn the_digest_covers_every_part() {
    let digests = [
        sample().digest(),
        State { clock: Millis(1), ..sample() }.digest(),
        State { settings: Settings::default(), ..sample() }.digest(),
        State { scripts: Scripts::default(), ..sample() }.digest(),
        State { users: Users::default(), ..sample() }.digest(),
        State { subscriptions: Subscriptions::default(), ..sample() }.digest(),
        State { waiters: Waiters::default(), ..sample() }.digest(),
        State { deliveries: PendingDeliveries::default(), ..sample() }.digest(),
        State { locks: LockTable::default(), ..sample() }.digest(),
        State { keyspace: Keyspace::new(Seed([3; 16])), ..sample() }.digest(),
    ];
    for (i, digest) in digests.iter().enumerate() {
        assert!(!digests[..i].contains(digest), "{i}");
    }
}

#[test]
fn the_longest_settings_fit_their_blocks() {
    let mut state = State::new(Seed([3; 16]));
    let long = vec![b'x'; TEXT_BYTES_MAX];
    state.settings.set(&[(b"requirepass", &long), (b"masterauth", &long)]).expect("just short enough");
    let blocks: Vec<Vec<u8>> = state.capture().encode().collect();
    assert_eq!(State::decode(blocks).expect("what was just written").settings, state.settings);
    let longer = vec![b'x'; TEXT_BYTES_MAX + 1];
    assert!(state.settings.set(&[(b"requirepass", &longer)]).is_err());
}

/// The format of snapshots from before ACL users, which a cluster without users writes below version 7.
#[test]
fn requirepass_alone_restores_the_default_user() {
    let mut state = State { feature_level: State::STORED_FUNCTIONS - 1, ..State::new(Seed([3; 16])) };
    state.configure(&[(b"requirepass", b"secret")]).expect("a password");
    let blocks: Vec<Vec<u8>> = state.capture().encode().collect();
    assert!(blocks.iter().all(|block| block[0] != USERS));
    let restored = State::decode(&blocks).expect("what was just written");
    assert!(restored.users.authenticate(b"default", b"secret").is_some());
    assert!(restored.users.authenticate(b"default", b"").is_none());
    assert_eq!(restored.users, state.users);
}

#[test]
fn the_upgrade_leaves_only_hashes_and_a_snapshot_keeps_ended_logins() {
    let mut state = State { feature_level: State::HASHED_PASSWORDS - 1, ..State::new(Seed([3; 16])) };
    state.configure(&[(b"requirepass", b"secret"), (b"masterauth", b"secret too")]).expect("passwords");
    let has_password =
        |state: &State| state.capture().encode().any(|block| block.windows(6).any(|part| part == b"secret"));
    assert!(has_password(&state), "the previous release needs it");
    state.feature_level = State::HASHED_PASSWORDS;
    state.upgrade_users();
    assert!(!has_password(&state));

    let login =
        |version| crate::Principal { name: b"default", version, credential: crate::Credential::Confirmed };
    let before = state.users.version();
    state.users.end_logins(b"default");
    let mut restored = State::decode(state.capture().encode()).expect("what was just written");
    assert_eq!(restored.digest(), state.digest());
    assert!(
        restored.users.user_of(login(before)).is_err() && restored.users.user_of(login(before + 1)).is_ok()
    );
    assert_eq!(restored.users.version(), before + 1);
    restored.forget_settings();
    assert!(restored.users.authenticate(b"default", b"secret").is_some() && !has_password(&restored));
}

#[test]
fn invalid_snapshots_are_rejected() {
    let blocks: Vec<Vec<u8>> = sample().capture().encode().collect();
    assert_matches!(State::decode(&blocks[1..]), Err(DecodeError::NoSnapshot));
    assert_matches!(State::decode(&blocks[..0]), Err(DecodeError::NoSnapshot));
    assert_matches!(State::decode(&blocks[..2]), Err(DecodeError::Keyspace(_)));
    let without_end = blocks.iter().filter(|block| block[0] != LOCKS || block.len() > BLOCK_BYTES_FULL);
    assert_matches!(State::decode(without_end), Err(DecodeError::Locks));
    let mut later = blocks;
    later[0][5] = 8;
    assert_matches!(State::decode(&later), Err(DecodeError::Version { found: 8 }));
}

proptest! {
    #[test]
    fn corrupt_blocks_never_panic(block in 0_usize..10, at in any::<prop::sample::Index>(), bits in 1_u8..) {
        let mut blocks: Vec<Vec<u8>> = sample().capture().encode().collect();
        let at = at.index(blocks[block].len());
        blocks[block][at] ^= bits;
        // It may still be a snapshot, of other settings or another time.
        let _ = State::decode(&blocks).map(|state| state.digest());
        blocks[block].truncate(at);
        let _ = State::decode(&blocks).map(|state| state.digest());
    }
}
