//! The locks below [`State::LOCK_TABLE`], in the layout that 0.7.0 stores and uses.
//!
//! They are fields of the hash [`KEY`] in database 0. The field `lock:NAME` has the holder's id and a TTL, and `token` has the
//! last fencing token. The entry that raises the level [moves them into the table](move_to_table).

use quorate_keyspace::{DbIndex, HashValue, Millis, Version};
use quorate_resp::{Request, parse_i64};

use super::{Lock, LockAction, LockRequest};
use crate::State;

/// The key of the hash.
pub const KEY: &[u8] = b"quorate:locks";
/// A key that does not exist, and whose version the move changes. A [`script`] must watch it, because it would find every
/// lock free afterwards.
pub const MOVED_KEY: &[u8] = b"quorate:locks:moved";

const FIELD_PREFIX: &[u8] = b"lock:";
const TOKEN_FIELD: &[u8] = b"token";
/// The library's longest TTL. A lock gets it if a client has removed that of its field.
const TTL_MS_MAX: i64 = 24 * 60 * 60 * 1000;

const ACQUIRE: &str = "#!lua flags=allow-oom
local left = redis.call('HPTTL', KEYS[1], 'FIELDS', 1, ARGV[1])[1]
if left ~= -2 and redis.call('HGET', KEYS[1], ARGV[1]) ~= ARGV[2] then
    return left < 0 and -ARGV[3] or -left
end
local time = redis.call('TIME')
local token = math.max((redis.call('HGET', KEYS[1], 'token') or 0) + 1, time[1] * 1000000 + time[2])
redis.call('HSET', KEYS[1], 'token', string.format('%.0f', token), ARGV[1], ARGV[2])
redis.call('HPEXPIRE', KEYS[1], ARGV[3], 'FIELDS', 1, ARGV[1])
redis.call('SET', KEYS[1] .. ':' .. ARGV[1], '')
redis.call('DEL', KEYS[1] .. ':' .. ARGV[1])
return token";

const RENEW: &str = "#!lua flags=allow-oom
if redis.call('HGET', KEYS[1], ARGV[1]) ~= ARGV[2] then return 0 end
return redis.call('HPEXPIRE', KEYS[1], ARGV[3], 'FIELDS', 1, ARGV[1])[1]";

const RELEASE: &str = "#!lua flags=allow-oom
if redis.call('HGET', KEYS[1], ARGV[1]) ~= ARGV[2] then return 0 end
redis.call('HDEL', KEYS[1], ARGV[1])
redis.call('PUBLISH', 'quorate:' .. ARGV[1], '')
return 1";

/// Returns the `EVAL` that applies a request to the hash. Its reply is the result of the action.
pub fn script(LockRequest { action, name, holder, ttl_ms }: LockRequest<'_>) -> Request {
    let code = match action {
        LockAction::Acquire => ACQUIRE,
        LockAction::Renew => RENEW,
        LockAction::Release => RELEASE,
    };
    let (field, ttl) = ([FIELD_PREFIX, name].concat(), ttl_ms.to_string());
    Request::from_args([b"EVAL", code.as_bytes(), b"1", KEY, &field, holder, ttl.as_bytes()])
}

/// Moves the locks and the last token into the table. A key of that name with anything else in it stays.
pub fn move_to_table(state: &mut State, version: Version) {
    let (mut table, mut has_other_data, now) = (std::mem::take(&mut state.locks), true, state.clock);
    if let Some(hash) = hash(state) {
        has_other_data = false;
        for (field, value, expires) in hash.iter_with_expiries() {
            match (field.strip_prefix(FIELD_PREFIX), parse_i64(value)) {
                (Some(name), _) => {
                    let expires = expires.unwrap_or(Millis(now.0.saturating_add(TTL_MS_MAX)));
                    table.insert(Lock { name: name.into(), holder: value.into(), expires });
                }
                (None, Some(token)) if field == TOKEN_FIELD => table.token = token,
                (None, _) => has_other_data = true,
            }
        }
    }
    state.locks = table;
    let db = state.keyspace.db_mut(DbIndex::ZERO);
    if !has_other_data {
        db.remove(KEY, now, version);
    }
    db.mark_removed(MOVED_KEY, version);
}

pub(super) fn holder<'a>(state: &'a State, name: &[u8]) -> Option<&'a [u8]> {
    hash(state)?.at(state.clock).get(&[FIELD_PREFIX, name].concat())
}

fn hash(state: &State) -> Option<&HashValue> {
    state.keyspace.db(DbIndex::ZERO).get(KEY, state.clock)?.value().as_hash()
}
