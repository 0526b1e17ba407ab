//! The commands behind a lock. Applications of all versions share this layout, so it must not change.
//!
//! All locks are fields of the hash `quorate:locks` in database 0. The field `lock:NAME` has the holder's id and a TTL, and
//! `token` has the last fencing token. The key itself has no TTL, so the `volatile-*` policies never evict it. A release
//! is published to the channel `quorate:lock:NAME`.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use quorate_resp::Value;

use crate::node::Node;
use crate::node::client::{Client, ClientError};
use crate::parts::config::random_seed;

const KEY: &[u8] = b"quorate:locks";

/// Returns a token, or the other holder's remaining milliseconds, negated. A token is at least the cluster time in
/// microseconds, so that tokens also rise after the hash was deleted or restored from a backup.
const ACQUIRE: &str = "
local left = redis.call('HPTTL', KEYS[1], 'FIELDS', 1, ARGV[1])[1]
if left ~= -2 and redis.call('HGET', KEYS[1], ARGV[1]) ~= ARGV[2] then
    return left < 0 and -ARGV[3] or -left
end
local time = redis.call('TIME')
local token = math.max((redis.call('HGET', KEYS[1], 'token') or 0) + 1, time[1] * 1000000 + time[2])
redis.call('HSET', KEYS[1], 'token', string.format('%.0f', token), ARGV[1], ARGV[2])
redis.call('HPEXPIRE', KEYS[1], ARGV[3], 'FIELDS', 1, ARGV[1])
return token";

const RENEW: &str = "#!lua flags=allow-oom
if redis.call('HGET', KEYS[1], ARGV[1]) ~= ARGV[2] then return 0 end
return redis.call('HPEXPIRE', KEYS[1], ARGV[3], 'FIELDS', 1, ARGV[1])[1]";

const RELEASE: &str = "#!lua flags=allow-oom
if redis.call('HGET', KEYS[1], ARGV[1]) ~= ARGV[2] then return 0 end
redis.call('HDEL', KEYS[1], ARGV[1])
return redis.call('PUBLISH', 'quorate:' .. ARGV[1], '')";

/// The result of an attempt to acquire a lock.
pub(super) enum Attempt {
    Acquired { token: u64 },
    Held { remaining: Duration },
}

/// One contender for a lock. Dropping it releases the lock in the background.
pub(super) struct Claim {
    client: Client,
    field: Vec<u8>,
    holder: String,
    pub(super) ttl: Duration,
    /// Whether the lock may be stored under this holder's id.
    may_hold: AtomicBool,
}

impl Claim {
    pub(super) fn new(client: Client, name: &[u8], ttl: Duration) -> Claim {
        let holder = format!("{}-{:016x}", client.connection.node.inner.lifecycle.run_id(), random_seed());
        Claim { client, field: [b"lock:", name].concat(), holder, ttl, may_hold: AtomicBool::new(false) }
    }

    pub(super) fn node(&self) -> &Node {
        &self.client.connection.node
    }

    pub(super) fn release_channel(&self) -> Vec<u8> {
        [b"quorate:", &self.field[..]].concat()
    }

    pub(super) async fn acquire(&self) -> Result<Attempt, ClientError> {
        self.may_hold.store(true, Relaxed);
        let reply = self.run(ACQUIRE).await?;
        if reply > 0 {
            return Ok(Attempt::Acquired { token: reply.unsigned_abs() });
        }
        self.may_hold.store(false, Relaxed);
        Ok(Attempt::Held { remaining: Duration::from_millis(reply.unsigned_abs() + 1) })
    }

    /// Returns whether this contender still had the lock.
    pub(super) async fn renew(&self) -> Result<bool, ClientError> {
        Ok(self.run(RENEW).await? == 1)
    }

    pub(super) async fn release(&self) -> Result<(), ClientError> {
        self.run(RELEASE).await?;
        self.may_hold.store(false, Relaxed);
        Ok(())
    }

    async fn run(&self, script: &str) -> Result<i64, ClientError> {
        match self.client.execute(&self.command(script)).await? {
            Value::Integer(reply) => Ok(reply),
            _ => Err(ClientError::Type("an integer")),
        }
    }

    fn command(&self, script: &str) -> [Vec<u8>; 7] {
        let ttl = self.ttl.as_millis().to_string();
        [&b"EVAL"[..], script.as_bytes(), b"1", KEY, &self.field, self.holder.as_bytes(), ttl.as_bytes()]
            .map(<[u8]>::to_vec)
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if *self.may_hold.get_mut() {
            let (client, command, tasks) =
                (self.client.clone(), self.command(RELEASE), &self.node().inner.tasks);
            // If this fails, the lock expires.
            let release = async move { client.execute(&command).await };
            tasks.spawn_detached(tasks.stop_signal().run_until_cancelled_owned(release));
        }
    }
}
