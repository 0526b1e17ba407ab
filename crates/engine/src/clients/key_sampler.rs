//! Samples the requests of this node's clients, to find hot keys and the streams that consumer groups read.
//!
//! One request in [`SAMPLE_RATIO`] is offered to a reservoir that holds a uniform sample of the current interval. The
//! higher the throughput, the fewer of the offered requests enter it.
//!
//! Invariants: the memory is bounded. A request that is not offered takes no lock, allocates nothing and writes no
//! shared memory, unless it is one of an interval's first [`GROUP_READS_MAX`] reads of a consumer group.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_commands::{Args, Command, Flag, Group};
use quorate_keyspace::DbIndex;
use smallvec::SmallVec;

use super::registry::ConnectedClient;
use crate::metrics::{HotKey, HotKeys};

const SAMPLE_RATIO: u64 = 16;
const RESERVOIR_LEN: usize = 512;
const INTERVALS_MAX: usize = 4;
const HOT_KEYS_MAX: usize = 20;
/// A key that was sampled only once in an interval is no more frequent than any other.
const SAMPLES_MIN: u64 = 2;
const GROUP_READS_MAX: u64 = 256;
const STREAMS_MAX: usize = 128;
const STREAM_NAME_BYTES_MAX: usize = 1024;
/// A stream is forgotten after this many intervals without a read.
const STREAM_INTERVALS_MAX: u32 = 12;

type Key = (DbIndex, Vec<u8>);

/// The samples of a node.
#[derive(Debug, Default)]
pub(crate) struct KeySampler {
    /// Both count within the current interval.
    offered: AtomicU64,
    group_reads: AtomicU64,
    reservoir: Mutex<Vec<Option<Sample>>>,
    ended: Mutex<VecDeque<Interval>>,
    /// The intervals since each stream was last read through a consumer group.
    streams: Mutex<BTreeMap<Key, u32>>,
}

/// A request that has a key.
#[derive(Debug)]
struct Sample {
    key: Key,
    command: &'static Command,
    client: String,
}

/// The estimates of an interval. Each `per_second` of `keys` is the number of requests in the whole interval.
#[derive(Debug)]
struct Interval {
    length: Duration,
    requests: u64,
    keys: Vec<HotKey>,
}

/// A connection's pseudo-random numbers. A fixed stride would always pick the same request of a repeated sequence.
#[derive(Debug)]
pub(crate) struct SampleRng(AtomicU64);

impl SampleRng {
    pub(super) fn new(client_id: u64) -> SampleRng {
        SampleRng(AtomicU64::new(client_id.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
    }

    /// Returns the high half of Knuth's MMIX generator. Only the connection's own task calls it.
    #[inline]
    fn next(&self) -> u64 {
        let state = self.0.load(Relaxed).wrapping_mul(6_364_136_223_846_793_005);
        let state = state.wrapping_add(1_442_695_040_888_963_407);
        self.0.store(state, Relaxed);
        state >> 32
    }
}

impl KeySampler {
    /// Sees every request before it runs.
    #[inline]
    pub(crate) fn observe<'a>(
        &self,
        client: &ConnectedClient,
        db: DbIndex,
        command: &'static Command,
        args: impl Iterator<Item = &'a [u8]> + Clone,
    ) {
        let is_offered = client.sample_rng.next() < (1 << 32) / SAMPLE_RATIO;
        if is_offered {
            self.offer(client, db, command, args.clone());
        }
        let reads_group =
            command.group == Group::Stream && command.flags.has(Flag::Blocking) && command.is_write();
        if reads_group && (is_offered || self.group_reads.load(Relaxed) < GROUP_READS_MAX) {
            self.note_streams(db, command, args);
        }
    }

    #[cold]
    fn offer<'a>(
        &self,
        client: &ConnectedClient,
        db: DbIndex,
        command: &'static Command,
        args: impl Iterator<Item = &'a [u8]>,
    ) {
        let earlier = self.offered.fetch_add(1, Relaxed);
        let place =
            if earlier < RESERVOIR_LEN as u64 { earlier } else { client.sample_rng.next() % (earlier + 1) };
        let Some(place) = usize::try_from(place).ok().filter(|place| *place < RESERVOIR_LEN) else { return };
        let sample = keys(command, args).next().map(|name| Sample {
            key: (db, name[..name.len().min(HotKey::NAME_BYTES_MAX)].to_vec()),
            command,
            client: client.source(),
        });
        let mut reservoir = self.reservoir.lock();
        match reservoir.get_mut(place) {
            Some(old) => *old = sample,
            None => reservoir.push(sample),
        }
    }

    #[cold]
    fn note_streams<'a>(&self, db: DbIndex, command: &Command, args: impl Iterator<Item = &'a [u8]>) {
        self.group_reads.fetch_add(1, Relaxed);
        let mut streams = self.streams.lock();
        for name in keys(command, args).take(STREAMS_MAX).filter(|name| name.len() <= STREAM_NAME_BYTES_MAX) {
            let key = (db, name.to_vec());
            if streams.len() < STREAMS_MAX || streams.contains_key(&key) {
                streams.insert(key, 0);
            }
        }
    }

    /// Ends an interval of this length.
    pub(crate) fn advance(&self, length: Duration) {
        let reservoir = std::mem::take(&mut *self.reservoir.lock());
        let requests = self.offered.swap(0, Relaxed) * SAMPLE_RATIO;
        let mut by_key = BTreeMap::<&Key, Vec<&Sample>>::new();
        for sample in reservoir.iter().flatten() {
            by_key.entry(&sample.key).or_default().push(sample);
        }
        let frequent = by_key.into_iter().filter(|(_, samples)| samples.len() as u64 >= SAMPLES_MIN);
        let keys = frequent.filter_map(|((db, name), samples)| {
            let command = most_frequent(samples.iter().map(|sample| sample.command.full_name()))?;
            let senders = samples.iter().filter(|sample| sample.command.full_name() == command);
            Some(HotKey {
                db: db.as_u8(),
                name: name.clone(),
                per_second: requests * samples.len() as u64 / reservoir.len() as u64,
                client: most_frequent(senders.map(|sample| &sample.client))?.clone(),
                command,
            })
        });
        let interval = Interval { length, requests, keys: HotKeys::rank(keys) };
        let mut ended = self.ended.lock();
        if ended.len() == INTERVALS_MAX {
            ended.pop_front();
        }
        ended.push_back(interval);
        drop(ended);

        self.group_reads.store(0, Relaxed);
        self.streams.lock().retain(|_, intervals| {
            *intervals += 1;
            *intervals <= STREAM_INTERVALS_MAX
        });
    }

    pub(crate) fn hot_keys(&self) -> HotKeys {
        let ended = self.ended.lock();
        let seconds = ended.iter().map(|interval| interval.length).sum::<Duration>().as_secs_f64().max(1.0);
        let rate = |requests: u64| (requests as f64 / seconds).round() as u64;
        let mut keys = HotKeys::rank(ended.iter().rev().flat_map(|interval| &interval.keys).cloned());
        for key in &mut keys {
            key.per_second = rate(key.per_second);
        }
        HotKeys { per_second: rate(ended.iter().map(|interval| interval.requests).sum()), keys }
    }

    /// Returns the streams that were read through a consumer group in about the last minute.
    pub(crate) fn streams(&self) -> Vec<(DbIndex, Vec<u8>)> {
        self.streams.lock().keys().cloned().collect()
    }
}

impl HotKeys {
    /// Combines the estimates of several nodes.
    pub fn merge<'a>(nodes: impl Iterator<Item = &'a HotKeys> + Clone) -> HotKeys {
        HotKeys {
            per_second: nodes.clone().fold(0, |sum, node| sum.saturating_add(node.per_second)),
            keys: HotKeys::rank(nodes.flat_map(|node| &node.keys).cloned()),
        }
    }

    /// Sums the counts of each key, and keeps the highest. The command and the client are those of its largest count.
    fn rank(keys: impl Iterator<Item = HotKey>) -> Vec<HotKey> {
        let mut keys = Vec::from_iter(keys);
        keys.sort_by_key(|key| Reverse(key.per_second));
        let mut sums = BTreeMap::<(u8, Vec<u8>), HotKey>::new();
        for key in keys {
            sums.entry((key.db, key.name.clone()))
                .and_modify(|sum| sum.per_second = sum.per_second.saturating_add(key.per_second))
                .or_insert(key);
        }
        let mut keys = Vec::from_iter(sums.into_values());
        keys.sort_by_key(|key| Reverse(key.per_second));
        keys.truncate(HOT_KEYS_MAX);
        keys
    }
}

fn keys<'a>(command: &Command, args: impl Iterator<Item = &'a [u8]>) -> impl Iterator<Item = &'a [u8]> {
    let args: SmallVec<&[u8], 16> = args.collect();
    let positions = quorate_commands::keys(command, Args::new(&args)).unwrap_or_default();
    positions.into_iter().filter_map(move |position| args.get(position.index).copied())
}

fn most_frequent<T: Ord>(items: impl Iterator<Item = T>) -> Option<T> {
    let mut counts = BTreeMap::<T, u64>::new();
    items.for_each(|item| *counts.entry(item).or_default() += 1);
    counts.into_iter().max_by_key(|(_, count)| *count).map(|(item, _)| item)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::clients::registry::{ClientOrigin, ClientRegistry};

    const INTERVAL: Duration = Duration::from_secs(5);

    fn send(sampler: &KeySampler, client: &ConnectedClient, line: &str) {
        let args = Vec::from_iter(line.split(' ').map(str::as_bytes));
        let command = quorate_commands::resolve(Args::new(&args)).unwrap();
        sampler.observe(client, DbIndex::default(), command, args.iter().copied());
    }

    #[test]
    fn a_hot_key_is_found_on_long_and_on_short_connections() {
        for requests_per_connection in [40_000, 4] {
            let (sampler, registry) = (KeySampler::default(), Arc::new(ClientRegistry::default()));
            for connection in 0..40_000 / requests_per_connection {
                let client =
                    registry.register(ClientOrigin { addr: "10.0.0.9:1".into(), ..ClientOrigin::default() });
                for round in 0..requests_per_connection / 4 {
                    for line in ["PING", "GET hot", "GET hot", &format!("SET cold:{connection}:{round} v")] {
                        send(&sampler, &client, line);
                    }
                }
            }
            assert_eq!(sampler.reservoir.lock().len(), RESERVOIR_LEN);
            sampler.advance(INTERVAL);
            let HotKeys { per_second, keys } = sampler.hot_keys();
            let [hot] = &keys[..] else { panic!("{keys:?}") };
            assert_eq!((&hot.name[..], &hot.command[..], &hot.client[..]), (&b"hot"[..], "get", "10.0.0.9"));
            assert!(
                per_second.abs_diff(8000) < 800 && hot.per_second.abs_diff(4000) < 800,
                "{per_second} {hot:?}"
            );
            (0..INTERVALS_MAX).for_each(|_| sampler.advance(INTERVAL));
            assert_eq!(sampler.hot_keys(), HotKeys::default());
        }
    }

    #[test]
    fn a_single_read_of_a_group_is_noticed_and_later_forgotten() {
        let sampler = KeySampler::default();
        let client = Arc::new(ClientRegistry::default()).register(ClientOrigin::default());
        for line in ["XADD added * f v", "XREAD STREAMS read 0", "XREADGROUP GROUP g c STREAMS a b > >"] {
            send(&sampler, &client, line);
        }
        assert_eq!(Vec::from_iter(sampler.streams().into_iter().map(|(_, name)| name)), [b"a", b"b"]);
        (0..1000).for_each(|n| send(&sampler, &client, &format!("XREADGROUP GROUP g c STREAMS s{n} >")));
        assert_eq!(sampler.streams().len(), STREAMS_MAX);
        (0..=STREAM_INTERVALS_MAX).for_each(|_| sampler.advance(INTERVAL));
        assert!(sampler.streams().is_empty());
    }
}
