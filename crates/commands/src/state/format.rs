//! The snapshot format of the state, versions 1 to 7: this crate's blocks, then the keyspace's.
//!
//! Numbers are little-endian. Storage frames and checksums each block, and keeps their order.
//!
//! ```text
//! snapshot := header settings* users* scripts* waiters* subscriptions* deliveries* locks* keyspace
//! header   := 0x41 "QSTA" version:u16 clock:i64     clock in milliseconds since the Unix epoch
//!             time:i64                              from version 6: the last TIME in the log, in microseconds
//!             users:u64                             from version 7: the version of the users
//! settings := 0x42 ( name_bytes:u8 name value_bytes:u16 value )*
//! scripts  := 0x43 kind:u8 last:u8 bytes            kind 1: a script; 2 to 5: a library loaded by runtime V1 to V4
//!                                                   (3 to 5 from the version of that number); 6: a script in the cache
//!                                                   of EVAL (from version 5); 7: the registration of the next library
//!                                                   (from version 7), see format/registration.rs. Each may span
//!                                                   blocks; `last` marks the final one. Scripts are in load order.
//! waiters  := 0x44 bytes                            concatenated: the blocked requests, see blocking/waiters.rs
//! subscriptions := 0x45 ( kind:u8 node:u64 count:u32 name_bytes:u16 name )*
//!                                                   kind 0: a channel, 1: a pattern, 2: a shard channel
//! deliveries := 0x47 bytes                          concatenated: see blocking/deliveries.rs; from version 2
//! locks    := 0x48 bytes                            concatenated: see locks/table.rs; from version 7
//! users    := 0x46 ( created_at:u64 logins_since:u64 name_bytes:u16 name rules:u16 ( rule_bytes:u16 rule )* )*
//!                                                   sorted by name, including `default`. Rules are those of ACL LIST;
//!                                                   a selector is one rule. Before version 7, they have no
//!                                                   `logins_since`, and are omitted if `default` is the only user
//!                                                   and only requirepass restricts it.
//! keyspace := the blocks of quorate-keyspace, whose first bytes differ from ours
//! ```
//!
//! Below [`State::STORED_FUNCTIONS`], the lowest sufficient version is written: a state's digest covers these blocks, and
//! must equal those in old archives. Settings at their defaults are omitted, and values are the text that
//! `CONFIG SET` accepts. An unknown setting is an error, because a node needs it to apply the log.
//!
//! No input makes the decoder panic or allocate more memory than the input's size.

mod registration;

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_keyspace::{Decoder, DrainOrder, Encoder, Keyspace, Millis};
use quorate_script::Runtime;

use super::scripts::{CacheKind, SCRIPT_BYTES_MAX, Script, Scripts};
use super::subscriptions::{SUBSCRIPTION_BYTES_MAX, SubscriptionKind, Subscriptions};
use super::{State, StateSnapshot, default_password};
use crate::acl::{Account, RULES_BYTES_MAX, RULES_MAX};
use crate::blocking::{deliveries, waiters};
use crate::locks::LockTable;
use crate::scripting::runtime;
use crate::settings::{Scope, TEXT_BYTES_MAX};
use crate::{Settings, Users};

const MAGIC: &[u8; 4] = b"QSTA";
/// The highest snapshot version that this binary writes.
pub const VERSION: u16 = 7;
/// The first version with the microseconds of `TIME`.
const VERSION_WITH_TIME: u16 = 6;
/// The first version with a separate cache for `EVAL`.
const VERSION_WITH_EVAL_CACHE: u16 = 5;
/// The version without libraries of runtime V2.
const VERSION_WITHOUT_V2_LIBRARIES: u16 = 2;
/// The version without pending deliveries.
const VERSION_WITHOUT_DELIVERIES: u16 = 1;
const HEADER: u8 = 0x41;
const SETTINGS: u8 = 0x42;
const SCRIPTS: u8 = 0x43;
const WAITERS: u8 = 0x44;
const SUBSCRIPTIONS: u8 = 0x45;
const USERS: u8 = 0x46;
const DELIVERIES: u8 = 0x47;
const LOCKS: u8 = 0x48;
const SCRIPT: u8 = 1;
const LIBRARY_V1: u8 = 2;
const LIBRARY_V2: u8 = 3;
const LIBRARY_V3: u8 = 4;
const LIBRARY_V4: u8 = 5;
const EVALUATED_SCRIPT: u8 = 6;
const REGISTRATION: u8 = 7;
/// A block of settings is closed once it is this long; with one more record it stays below 64 KiB.
const BLOCK_BYTES_FULL: usize = 48 * 1024;

const _: () = assert!(BLOCK_BYTES_FULL + TEXT_BYTES_MAX + 512 < 64 * 1024);
const _: () = assert!(1 + 20 + RULES_BYTES_MAX + 2 * RULES_MAX <= 64 * 1024);
const _: () = assert!(1 + 15 + SUBSCRIPTION_BYTES_MAX <= 64 * 1024);

/// An error in decoding a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The first block is not a snapshot header.
    #[error("not a state snapshot: the header is missing or has a wrong magic number")]
    NoSnapshot,
    /// Written by a later version.
    #[error(
        "the snapshot has format version {found}, but this binary supports up to {VERSION}; upgrade this node"
    )]
    Version {
        /// The version in the header.
        found: u16,
    },
    /// A block ends too early.
    #[error("a settings block in the snapshot is truncated")]
    Truncated,
    /// An unknown setting or an invalid value.
    #[error("invalid setting in the snapshot: {0}")]
    Setting(#[source] crate::Error),
    /// A script or library that does not load.
    #[error("cannot load a script from the snapshot: {0}")]
    Script(String),
    /// A user whose rules are not valid here.
    #[error("invalid ACL user in the snapshot: {0}")]
    User(#[source] crate::Error),
    /// A subscription of an unknown kind.
    #[error("unknown subscription kind {0} in the snapshot")]
    Subscription(u8),
    /// Corrupt blocked clients.
    #[error("cannot decode the blocked clients in the snapshot")]
    Waiters,
    /// Corrupt pending deliveries.
    #[error("cannot decode the pending deliveries in the snapshot")]
    Deliveries,
    /// Corrupt locks.
    #[error("cannot decode the locks in the snapshot")]
    Locks,
    /// A corrupt keyspace.
    #[error("cannot decode the keyspace in the snapshot")]
    Keyspace(#[from] quorate_keyspace::Error),
}

/// Writes a [`StateSnapshot`] as blocks.
#[derive(Debug)]
pub struct StateEncoder {
    /// Our own blocks, last first.
    head: Vec<Vec<u8>>,
    keyspace: Encoder,
}

impl StateEncoder {
    pub(super) fn new(snapshot: StateSnapshot, order: DrainOrder) -> StateEncoder {
        let mut head = head_blocks(&snapshot);
        head.reverse();
        StateEncoder { head, keyspace: snapshot.keyspace.encode_in(order) }
    }

    /// Replaces the buffer's contents with the next block; false after the last.
    pub fn next_block(&mut self, out: &mut Vec<u8>) -> bool {
        match self.head.pop() {
            Some(block) => {
                out.clear();
                out.extend_from_slice(&block);
                true
            }
            None => self.keyspace.next_block(out),
        }
    }
}

impl Iterator for StateEncoder {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let mut block = Vec::new();
        self.next_block(&mut block).then_some(block)
    }
}

/// The blocks before those of the keyspace.
pub(super) fn head_blocks(snapshot: &StateSnapshot) -> Vec<Vec<u8>> {
    let mut head = vec![HEADER];
    head.extend_from_slice(MAGIC);
    let version = match snapshot.scripts.libraries().map(|library| library_kind(library.runtime)).max() {
        _ if snapshot.feature_level >= State::STORED_FUNCTIONS => VERSION,
        _ if snapshot.time_micros != 0 => VERSION_WITH_TIME,
        _ if snapshot.scripts.codes(CacheKind::Evaluated).next().is_some() => VERSION_WITH_EVAL_CACHE,
        // Each of these kinds came with the version of its number.
        Some(kind @ LIBRARY_V2..) => u16::from(kind),
        _ if snapshot.deliveries.is_empty() => VERSION_WITHOUT_DELIVERIES,
        _ => VERSION_WITHOUT_V2_LIBRARIES,
    };
    head.extend_from_slice(&version.to_le_bytes());
    head.extend_from_slice(&snapshot.clock.0.to_le_bytes());
    if version >= VERSION_WITH_TIME {
        head.extend_from_slice(&snapshot.time_micros.to_le_bytes());
    }
    if version == VERSION {
        head.extend_from_slice(&snapshot.users.version().to_le_bytes());
    }
    let mut blocks = vec![head];
    let mut block = vec![SETTINGS];
    for (setting, value) in snapshot.settings.changed_with_secrets(Scope::Cluster) {
        if block.len() >= BLOCK_BYTES_FULL {
            blocks.push(std::mem::replace(&mut block, vec![SETTINGS]));
        }
        let name_bytes = u8::try_from(setting.name.len()).expect("names are short, a test reads them all");
        let value_bytes = u16::try_from(value.len()).expect("values are bounded by TEXT_BYTES_MAX");
        block.push(name_bytes);
        block.extend_from_slice(setting.name.as_bytes());
        block.extend_from_slice(&value_bytes.to_le_bytes());
        block.extend_from_slice(value.as_bytes());
    }
    if block.len() > 1 {
        blocks.push(block);
    }
    push_users(&mut blocks, snapshot, version);
    for (cache, kind) in [(CacheKind::Loaded, SCRIPT), (CacheKind::Evaluated, EVALUATED_SCRIPT)] {
        snapshot.scripts.codes(cache).for_each(|code| push_code(&mut blocks, kind, code));
    }
    for library in snapshot.scripts.libraries() {
        if version == VERSION {
            push_code(&mut blocks, REGISTRATION, &registration::encode(library));
        }
        push_code(&mut blocks, library_kind(library.runtime), &library.code);
    }
    for part in waiters::encode(&snapshot.waiters).chunks(BLOCK_BYTES_FULL) {
        blocks.push([&[WAITERS], part].concat());
    }
    let mut block = vec![SUBSCRIPTIONS];
    for (kind, name, node, count) in snapshot.subscriptions.rows() {
        let name_bytes = u16::try_from(name.len()).expect("names are bounded by SUBSCRIPTION_BYTES_MAX");
        if block.len() + 15 + name.len() > 64 * 1024 {
            blocks.push(std::mem::replace(&mut block, vec![SUBSCRIPTIONS]));
        }
        block.push(kind as u8);
        block.extend_from_slice(&node.to_le_bytes());
        block.extend_from_slice(&count.to_le_bytes());
        block.extend_from_slice(&name_bytes.to_le_bytes());
        block.extend_from_slice(name);
    }
    if block.len() > 1 {
        blocks.push(block);
    }
    for part in deliveries::encode(&snapshot.deliveries).chunks(BLOCK_BYTES_FULL) {
        blocks.push([&[DELIVERIES], part].concat());
    }
    for part in snapshot.locks.encode().chunks(BLOCK_BYTES_FULL) {
        blocks.push([&[LOCKS], part].concat());
    }
    blocks
}

/// Returns the users implied by the settings alone: `default`, with `requirepass`.
fn implied_users(settings: &Settings) -> Users {
    let mut users = Users::default();
    if let Some(password) = default_password(settings, State::HASHED_PASSWORDS - 1) {
        users.set_default_password(Some(password));
    }
    users
}

fn push_users(blocks: &mut Vec<Vec<u8>>, snapshot: &StateSnapshot, version: u16) {
    if version < VERSION && snapshot.users == implied_users(&snapshot.settings) {
        return;
    }
    let mut block = vec![USERS];
    for Account { user, logins_since } in snapshot.users.accounts() {
        let mut record = user.born().to_le_bytes().to_vec();
        if version == VERSION {
            record.extend_from_slice(&logins_since.to_le_bytes());
        }
        let bounded = "users are bounded by RULES_BYTES_MAX";
        let put = |record: &mut Vec<u8>, text: &[u8]| {
            record.extend_from_slice(&u16::try_from(text.len()).expect(bounded).to_le_bytes());
            record.extend_from_slice(text);
        };
        put(&mut record, user.name());
        let rules = user.rules();
        record.extend_from_slice(&u16::try_from(rules.len()).expect(bounded).to_le_bytes());
        rules.iter().for_each(|rule| put(&mut record, rule));
        if block.len() > 1 && block.len() + record.len() > 64 * 1024 {
            blocks.push(std::mem::replace(&mut block, vec![USERS]));
        }
        block.extend_from_slice(&record);
    }
    blocks.push(block);
}

fn library_kind(runtime: Runtime) -> u8 {
    match runtime {
        Runtime::V1 => LIBRARY_V1,
        Runtime::V2 { .. } => LIBRARY_V2,
        Runtime::V3 { .. } => LIBRARY_V3,
        Runtime::V4 { .. } => LIBRARY_V4,
    }
}

/// Appends a script's code as one or more blocks.
fn push_code(blocks: &mut Vec<Vec<u8>>, kind: u8, code: &[u8]) {
    let (mut rest, mut last) = (code, false);
    while !last {
        let (part, after) = rest.split_at(rest.len().min(BLOCK_BYTES_FULL));
        (rest, last) = (after, after.is_empty());
        let mut block = vec![SCRIPTS, kind, u8::from(last)];
        block.extend_from_slice(part);
        blocks.push(block);
    }
}

/// Reads the blocks of a [`StateEncoder`] in their order.
#[derive(Debug, Default)]
pub struct StateDecoder {
    version: u16,
    clock: Option<Millis>,
    time_micros: i64,
    users_version: u64,
    settings: Settings,
    scripts: Scripts,
    /// `None` until the first users block.
    users: Option<Users>,
    subscriptions: Subscriptions,
    /// The code of a script whose last block is still to come.
    code: Vec<u8>,
    /// That of the next library.
    registration: Option<Vec<u8>>,
    waiters: Vec<u8>,
    deliveries: Vec<u8>,
    locks: Vec<u8>,
    keyspace: Decoder,
}

impl StateDecoder {
    /// A decoder at the first block.
    pub fn new() -> StateDecoder {
        StateDecoder::default()
    }

    /// Decodes the next block. After an error the decoder must be discarded.
    ///
    /// # Errors
    /// The block is corrupt or has an unsupported version.
    pub fn push(&mut self, block: &[u8]) -> Result<(), DecodeError> {
        match (self.clock, block.split_first()) {
            (None, Some((&HEADER, head))) => {
                self.read_header(head)?;
            }
            (None, _) => return Err(DecodeError::NoSnapshot),
            (Some(_), Some((&SETTINGS, records))) => self.read_settings(records)?,
            (Some(_), Some((&USERS, records))) => self.read_users(records)?,
            (Some(_), Some((&SCRIPTS, part))) => self.read_code(part)?,
            (Some(_), Some((&SUBSCRIPTIONS, rows))) => self.read_subscriptions(rows)?,
            (Some(_), Some((&WAITERS, part))) => self.waiters.extend_from_slice(part),
            (Some(_), Some((&DELIVERIES, part))) => self.deliveries.extend_from_slice(part),
            (Some(_), Some((&LOCKS, part))) if self.version == VERSION => self.locks.extend_from_slice(part),
            (Some(_), _) => self.keyspace.push(block)?,
        }
        Ok(())
    }

    /// Returns the state after the last block.
    ///
    /// # Errors
    /// Blocks are missing, or data that spans blocks is corrupt.
    pub fn finish(self) -> Result<State, DecodeError> {
        let clock = self.clock.ok_or(DecodeError::NoSnapshot)?;
        if !self.code.is_empty() || self.registration.is_some() {
            return Err(DecodeError::Truncated);
        }
        let mut keyspace: Keyspace = self.keyspace.finish()?;
        let waiters = waiters::decode(&self.waiters, &mut keyspace, clock).ok_or(DecodeError::Waiters)?;
        let deliveries = deliveries::decode(&self.deliveries).ok_or(DecodeError::Deliveries)?;
        let locks = LockTable::decode(&self.locks).ok_or(DecodeError::Locks)?;
        let StateDecoder { settings, scripts, users, subscriptions, .. } = self;
        let mut users = match users {
            Some(users) => users,
            None if self.version < VERSION => implied_users(&settings),
            None => return Err(DecodeError::Truncated),
        };
        users.set_version(self.users_version);
        // The highest that writes this version again. The caller knows the exact one.
        let feature_level = if self.version == VERSION { u32::MAX } else { State::STORED_FUNCTIONS - 1 };
        Ok(State {
            keyspace,
            settings,
            scripts,
            users,
            subscriptions,
            waiters,
            deliveries,
            locks,
            clock,
            time_micros: self.time_micros,
            feature_level,
            memory: crate::MemoryCeiling::default(),
        })
    }

    /// Like [`finish`](StateDecoder::finish), for restoring into another cluster. Drops blocked clients and
    /// subscriptions, whose connections no longer exist, and ends all pending deliveries as unconfirmed.
    ///
    /// # Errors
    /// As for `finish`.
    pub fn finish_without_connections(mut self) -> Result<State, DecodeError> {
        self.waiters.clear();
        self.subscriptions = Subscriptions::default();
        let mut state = self.finish()?;
        state.put_back_all();
        Ok(state)
    }

    fn read_header(&mut self, head: &[u8]) -> Result<(), DecodeError> {
        let head = head.strip_prefix(MAGIC.as_slice()).ok_or(DecodeError::NoSnapshot)?;
        let (version, head) = head.split_first_chunk().ok_or(DecodeError::Truncated)?;
        let found = u16::from_le_bytes(*version);
        if !(VERSION_WITHOUT_DELIVERIES..=VERSION).contains(&found) {
            return Err(DecodeError::Version { found });
        }
        let (clock, head) = split_word(head, true)?;
        let (time, head) = split_word(head, found >= VERSION_WITH_TIME)?;
        let (users_version, []) = split_word(head, found == VERSION)? else {
            return Err(DecodeError::Truncated);
        };
        (self.version, self.users_version) = (found, users_version);
        (self.clock, self.time_micros) = (Some(Millis(clock.cast_signed())), time.cast_signed());
        Ok(())
    }

    fn read_users(&mut self, mut records: &[u8]) -> Result<(), DecodeError> {
        let users = self.users.get_or_insert_default();
        while !records.is_empty() {
            let (born, rest) = split_word(records, true)?;
            let (logins_since, rest) = split_word(rest, self.version == VERSION)?;
            let (name, rest) = split_text(rest)?;
            let (count, mut rest) = rest.split_first_chunk().ok_or(DecodeError::Truncated)?;
            let mut rules = Vec::new();
            for _ in 0..u16::from_le_bytes(*count) {
                let (rule, after) = split_text(rest)?;
                rules.push(rule);
                rest = after;
            }
            users.restore(name, (born, logins_since), rules).map_err(DecodeError::User)?;
            records = rest;
        }
        Ok(())
    }

    fn read_code(&mut self, part: &[u8]) -> Result<(), DecodeError> {
        let [kind, last, bytes @ ..] = part else { return Err(DecodeError::Truncated) };
        if *kind != REGISTRATION && self.code.len() + bytes.len() > SCRIPT_BYTES_MAX {
            return Err(DecodeError::Script(format!("the script is longer than {SCRIPT_BYTES_MAX} bytes")));
        }
        self.code.extend_from_slice(bytes);
        if *last == 0 {
            return Ok(());
        }
        let code = std::mem::take(&mut self.code);
        match *kind {
            SCRIPT | EVALUATED_SCRIPT => {
                let cache = if *kind == SCRIPT { CacheKind::Loaded } else { CacheKind::Evaluated };
                let flags = quorate_script::script_flags(&code)
                    .map_err(|error| DecodeError::Script(error.to_string()))?;
                let sha = quorate_script::sha1_hex(&code);
                if self.scripts.script(&sha).is_none() {
                    self.scripts.cache(cache, &sha, Arc::new(Script { code: code.into(), flags }));
                }
            }
            REGISTRATION => self.registration = Some(code),
            LIBRARY_V1..=LIBRARY_V4 => {
                let runtime = match *kind {
                    LIBRARY_V1 => Runtime::V1,
                    LIBRARY_V2 => runtime(State::SCRIPT_RUNTIME_V2),
                    LIBRARY_V3 => runtime(State::SCRIPT_RUNTIME_V3),
                    _ => runtime(State::SCRIPT_RUNTIME_V4),
                };
                let library = match self.registration.take() {
                    Some(bytes) => registration::decode(&bytes, code, runtime).ok_or_else(|| {
                        DecodeError::Script("the list of a library's functions is corrupt".into())
                    })?,
                    // Before version 7, only a run of the library shows what it registers.
                    None => quorate_script::load_library(runtime, &code)
                        .map_err(|error| DecodeError::Script(error.to_string()))?,
                };
                let mut names = BTreeSet::new();
                let taken = library.functions.iter().any(|function| {
                    self.scripts.function(function.name.as_bytes()).is_some()
                        || !names.insert(function.name.to_ascii_lowercase())
                });
                if taken || self.scripts.library(library.name.as_bytes()).is_some() {
                    return Err(DecodeError::Script("duplicate library or function name".into()));
                }
                self.scripts.add_library(library);
            }
            _ => return Err(DecodeError::Script(format!("unknown script kind {kind}"))),
        }
        Ok(())
    }

    fn read_subscriptions(&mut self, mut rows: &[u8]) -> Result<(), DecodeError> {
        while let Some((kind, rest)) = rows.split_first() {
            let (node, rest) = rest.split_first_chunk().ok_or(DecodeError::Truncated)?;
            let (count, rest) = rest.split_first_chunk().ok_or(DecodeError::Truncated)?;
            let (name_bytes, rest) = rest.split_first_chunk().ok_or(DecodeError::Truncated)?;
            let (name, rest) = split(rest, usize::from(u16::from_le_bytes(*name_bytes)))?;
            let kind = SubscriptionKind::from_index(*kind).ok_or(DecodeError::Subscription(*kind))?;
            let count = i64::from(u32::from_le_bytes(*count));
            self.subscriptions.change(kind, name, u64::from_le_bytes(*node), count);
            rows = rest;
        }
        Ok(())
    }

    fn read_settings(&mut self, mut records: &[u8]) -> Result<(), DecodeError> {
        while let Some((name_bytes, rest)) = records.split_first() {
            let (name, rest) = split(rest, usize::from(*name_bytes))?;
            let (value_bytes, rest) = rest.split_first_chunk().ok_or(DecodeError::Truncated)?;
            let (value, rest) = split(rest, usize::from(u16::from_le_bytes(*value_bytes)))?;
            self.settings.set(&[(name, value)]).map_err(DecodeError::Setting)?;
            records = rest;
        }
        Ok(())
    }
}

/// Splits off a number of eight bytes. It is 0 in a version that does not store it.
fn split_word(bytes: &[u8], is_stored: bool) -> Result<(u64, &[u8]), DecodeError> {
    if !is_stored {
        return Ok((0, bytes));
    }
    let (word, rest) = bytes.split_first_chunk().ok_or(DecodeError::Truncated)?;
    Ok((u64::from_le_bytes(*word), rest))
}

/// Splits off a byte string with a two-byte length prefix.
fn split_text(bytes: &[u8]) -> Result<(&[u8], &[u8]), DecodeError> {
    let (len, rest) = bytes.split_first_chunk().ok_or(DecodeError::Truncated)?;
    split(rest, usize::from(u16::from_le_bytes(*len)))
}

fn split(bytes: &[u8], len: usize) -> Result<(&[u8], &[u8]), DecodeError> {
    bytes.split_at_checked(len).ok_or(DecodeError::Truncated)
}

#[cfg(test)]
mod tests;
