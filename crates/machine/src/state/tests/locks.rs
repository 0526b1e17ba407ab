//! The library's locks: their table, and their move there from the hash of 0.7.0.

use std::collections::BTreeMap;

use quorate_commands::State;
use quorate_commands::locks::LockAction::{Acquire, Release, Renew};
use quorate_commands::locks::{LockAction, LockRequest, guard_key, hash};
use quorate_keyspace::{Rng, Version};
use quorate_resp::{Reply, Request};

use super::*;
use crate::log::batch::DecodeError;
use crate::state::execution::Batch;
use crate::state::internal;

/// Collects the reply of a batch with one item.
struct Replies(Reply);

impl Frontend for Replies {
    fn emit(&mut self, _: Effect<'_>) {}

    fn audience(&self) -> Audience {
        Audience::default()
    }

    fn drive(&mut self, batch: &mut Batch<'_>) -> Result<(), DecodeError> {
        let mut reply = Reply::new(Protocol::Resp2);
        batch.run_next(self, &mut reply, |_, _, _, _| {})?;
        self.0 = reply;
        Ok(())
    }
}

struct Cluster {
    machine: Machine,
    now: i64,
}

impl Cluster {
    fn at(level: u32) -> Cluster {
        let mut machine = Machine::new(Audience::default());
        machine.replicated.level = level;
        let mut cluster = Cluster { machine, now: 1_700_000_000_000 };
        cluster.run("SET first entry");
        cluster
    }

    fn state(&self) -> &State {
        &self.machine.replicated.state
    }

    fn item(&mut self, push: impl FnOnce(&mut BatchBuilder)) -> String {
        let Machine { replicated, index, .. } = &mut self.machine;
        let (mut builder, mut replies) = (BatchBuilder::with_capacity(0), Replies(Reply::discarding()));
        push(&mut builder);
        let mut data = builder.seal(ORIGIN, replicated.origins.last(ORIGIN) + 1);
        *index += 1;
        batch::set_timestamp(&mut data, Timestamp { time: Millis(self.now), seed: *index }).unwrap();
        replicated.apply(*index, EntryData::decode(&data).unwrap(), &mut replies).unwrap();
        String::from_utf8_lossy(replies.0.as_bytes()).trim_end().to_owned()
    }

    fn run(&mut self, line: &str) -> String {
        self.item(|batch| batch.push(DbIndex::ZERO, None, Request::from_args(line.split(' ')).args()))
    }

    fn try_lock(&mut self, action: LockAction, name: &str, holder: &str, ttl_ms: u32) -> String {
        let request = LockRequest { action, name: name.as_bytes(), holder: holder.as_bytes(), ttl_ms };
        match self.machine.replicated.level < State::LOCK_TABLE {
            true => self.item(|batch| batch.push(DbIndex::ZERO, None, hash::script(request).args())),
            false => self.item(|batch| batch.push_internal(internal::change_lock(request).args())),
        }
    }

    fn lock(&mut self, action: LockAction, name: &str, holder: &str, ttl_ms: u32) -> i64 {
        let reply = self.try_lock(action, name, holder, ttl_ms);
        reply[1..].parse().unwrap_or_else(|_| panic!("{reply}"))
    }

    fn raise(&mut self) {
        self.machine.apply(self.now, batch::level(LEVEL));
    }

    fn version(&self, key: &[u8]) -> Version {
        self.state().keyspace.db(DbIndex::ZERO).key_version(key, Millis(self.now))
    }

    fn has(&self, key: &[u8]) -> bool {
        self.state().keyspace.db(DbIndex::ZERO).contains(key, Millis(self.now))
    }
}

#[test]
fn only_its_holder_or_its_ttl_ends_a_lock_and_tokens_rise() {
    let disturbances = [
        "FLUSHALL",
        "FLUSHDB",
        "SWAPDB 0 1",
        "DEL quorate:locks",
        "HSET quorate:locks lock:0 intruder token 1",
        "SETBIT large 16000000 1",
        "CONFIG SET maxmemory 1 maxmemory-policy allkeys-random",
        "CONFIG SET maxmemory 1 maxmemory-policy noeviction",
        "CONFIG SET maxmemory 0",
    ];
    for seed in 0..20 {
        let (rng, mut cluster) = (&mut Rng::from_u64(seed), Cluster::at(State::LOCK_TABLE - 1));
        let (mut model, mut token, raise_at) = (BTreeMap::<String, (String, i64)>::new(), 0, rng.index(60));
        for step in 0..300 {
            cluster.now += rng.index(30) as i64;
            if step == raise_at {
                cluster.raise();
                assert!(!cluster.has(hash::KEY), "{seed}");
            } else if step > raise_at && rng.index(3) == 0 {
                cluster.run(disturbances[rng.index(disturbances.len())]);
            } else if rng.index(20) == 0 {
                let restored = State::decode(cluster.state().capture().encode()).unwrap();
                assert_eq!(restored.digest(), cluster.state().digest(), "{seed}");
                cluster.machine.replicated.state = restored;
            }
            model.retain(|_, (_, expires)| *expires > cluster.now);
            let (name, holder, ttl) =
                (rng.index(4).to_string(), rng.index(3).to_string(), 1 + rng.index(400) as u32);
            let (action, guard) = ([Acquire, Renew, Release][rng.index(3)], guard_key(name.as_bytes()));
            let (version, result) = (cluster.version(&guard), cluster.lock(action, &name, &holder, ttl));
            let (held, own) = (model.get(&name).cloned(), (holder.clone(), cluster.now + i64::from(ttl)));
            let is_holder = held.as_ref().is_some_and(|(other, _)| *other == holder);
            match (action, held) {
                (Acquire, Some((_, expires))) if !is_holder => {
                    assert_eq!(result, cluster.now - expires, "{seed}")
                }
                (Acquire, _) => {
                    assert!(result > token && cluster.version(&guard) != version, "{seed}");
                    token = result;
                    model.insert(name, own);
                }
                (Renew | Release, _) if !is_holder => assert_eq!(result, 0, "{seed}"),
                (Renew, _) => assert_eq!((result, model.insert(name, own).is_some()), (1, true), "{seed}"),
                (Release, _) => assert_eq!((result, model.remove(&name).is_some()), (1, true), "{seed}"),
            }
            for name in (0..4).map(|name| name.to_string()) {
                let expected = model.get(&name).map(|(holder, _)| holder.as_bytes());
                assert_eq!(cluster.state().lock_holder(name.as_bytes()), expected, "{seed}");
            }
        }
    }
}

#[test]
fn the_move_keeps_a_token_from_the_future_and_stops_scripts_on_their_way() {
    let mut cluster = Cluster::at(State::LOCK_TABLE - 1);
    cluster.run("HSET quorate:locks token 9000000000000000 lock:forever holder");
    let version = cluster.version(hash::MOVED_KEY);
    cluster.raise();
    assert_ne!(cluster.version(hash::MOVED_KEY), version);
    assert_eq!(cluster.lock(Acquire, "job", "next", 1), 9_000_000_000_000_001);
    assert_eq!(cluster.lock(Acquire, "forever", "next", 1), -24 * 60 * 60 * 1000);

    // A repeated raise takes nothing from the key, which is now an ordinary one.
    cluster.run("HSET quorate:locks lock:later holder");
    cluster.raise();
    assert!(cluster.has(hash::KEY) && cluster.state().lock_holder(b"later").is_none());
}

#[test]
fn the_move_deletes_no_data_of_an_application() {
    for line in
        ["SET quorate:locks mine", "HSET quorate:locks mine 1 token 1", "HSET quorate:locks token mine"]
    {
        let mut cluster = Cluster::at(State::LOCK_TABLE - 1);
        cluster.run(line);
        cluster.raise();
        assert!(cluster.has(hash::KEY), "{line}");
    }
}

#[test]
fn at_the_memory_limit_locks_have_a_reserve_which_their_expiry_frees() {
    let mut cluster = Cluster::at(LEVEL);
    let (empty, name) = (cluster.state().used_bytes(), |number: u32| format!("{number:10000}"));
    cluster.run("CONFIG SET maxmemory 1");
    let count = (0..).find(|number| cluster.try_lock(Acquire, &name(*number), "me", 100).starts_with("-OOM"));
    assert_eq!(count, Some(103));
    assert_eq!(cluster.lock(Renew, &name(0), "me", 100), 1);
    cluster.run("CONFIG SET maxmemory 0");
    assert!(cluster.lock(Acquire, &name(103), "me", 100) > 0);
    cluster.now += 100;
    cluster.run("DEL none");
    assert_eq!(cluster.state().used_bytes(), empty);
}

#[test]
fn the_requests_keep_their_encoding() {
    for (action, verb) in [(Acquire, "lock"), (Renew, "renew-lock"), (Release, "unlock")] {
        let request = internal::change_lock(LockRequest { action, name: b"job", holder: b"me", ttl_ms: 100 });
        assert!(request.args().eq([verb, "job", "me", "100"].map(str::as_bytes)), "{verb}");
    }
}
