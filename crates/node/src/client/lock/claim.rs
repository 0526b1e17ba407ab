//! The commands behind a lock. The layout is stored data, and applications of the previous release share it.
//!
//! All locks are fields of the hash `quorate:locks` in database 0. The field `lock:NAME` has the holder's id and a TTL, and
//! `token` has the last fencing token. The key is never evicted. A release is published to the channel
//! `quorate:lock:NAME`. An acquisition creates and deletes the key `quorate:locks:lock:NAME`, so that a transaction can
//! watch one lock.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use quorate_commands::LOCKS_KEY;
use quorate_engine::{Node, random_seed};
use quorate_resp::Value;

use super::Moment;
use crate::client::{Client, ClientError, Watch};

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
redis.call('SET', KEYS[1] .. ':' .. ARGV[1], '')
redis.call('DEL', KEYS[1] .. ':' .. ARGV[1])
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
    Acquired { token: u64, sent: Moment },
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
        let holder = format!("{}-{:016x}", client.connection.node.run_id(), random_seed());
        Claim { client, field: [b"lock:", name].concat(), holder, ttl, may_hold: AtomicBool::new(false) }
    }

    pub(super) fn node(&self) -> &Node {
        &self.client.connection.node
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    pub(super) fn release_channel(&self) -> Vec<u8> {
        [b"quorate:", &self.field[..]].concat()
    }

    pub(super) async fn acquire(&self) -> Result<Attempt, ClientError> {
        self.may_hold.store(true, Relaxed);
        let sent = Moment::now(self.node().clock());
        let reply = self.run(ACQUIRE).await?;
        if reply > 0 {
            return Ok(Attempt::Acquired { token: reply.unsigned_abs(), sent });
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

    /// If this fails, the lock expires.
    pub(super) fn release_in_background(&self) {
        if self.may_hold.swap(false, Relaxed) {
            let (client, command) = (self.client.clone(), self.command(RELEASE));
            self.node().spawn_before_stop(async move { drop(client.execute(&command).await) });
        }
    }

    /// Returns a watch that any later acquisition aborts, or `None` if this contender no longer has the lock.
    pub(super) async fn watch(&self) -> Result<Option<Watch<'static>>, ClientError> {
        let own_key = [LOCKS_KEY, b":", &self.field].concat();
        let mut watch = Watch::start(&self.client.clone().connection, &[own_key]).await?;
        let holder = watch.execute(&[b"HGET", LOCKS_KEY, &self.field]).await?;
        Ok((holder.as_str() == Some(&self.holder)).then_some(watch))
    }

    async fn run(&self, script: &str) -> Result<i64, ClientError> {
        match self.client.execute(&self.command(script)).await? {
            Value::Integer(reply) => Ok(reply),
            _ => Err(ClientError::Type("an integer")),
        }
    }

    fn command(&self, script: &str) -> [Vec<u8>; 7] {
        let ttl = self.ttl.as_millis().to_string();
        [
            &b"EVAL"[..],
            script.as_bytes(),
            b"1",
            LOCKS_KEY,
            &self.field,
            self.holder.as_bytes(),
            ttl.as_bytes(),
        ]
        .map(<[u8]>::to_vec)
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.release_in_background();
    }
}
