//! Measures how long an endless loop of each command can hold a node before `script-max-steps` aborts it.
//!
//! ```sh
//! cargo run --release -p quorate-commands --example runaway
//! ```
//!
//! Collections have 100,000 elements, and strings 1 MB. Each loop runs on a hundredth of the default budget, and its CPU
//! time is scaled up. Every group of commands that scripts can call needs a loop.

use quorate_commands::{
    Args, EventClasses, Events, FEATURE_LEVEL_MAX, Flag, Group, Route, State, WriteContext, all_commands,
    resolve, write,
};
use quorate_keyspace::{Millis, Rng, Seed, Version};
use quorate_resp::{Protocol, Reply};

const DEFAULT_STEPS: u64 = 100_000_000;
const SCALE: u64 = 100;

const SETUP: &str = "
redis.call('SETRANGE', 'text', 999999, 'x') redis.call('SETRANGE', 'word', 999, 'x')
redis.call('XGROUP', 'CREATE', 'stream', 'group', '0', 'MKSTREAM')
for i = 1, 100000 do
  local name = 'element' .. i
  redis.call('SET', 'key:' .. i, i) redis.call('RPUSH', 'list', name) redis.call('HSET', 'hash', name, i)
  redis.call('SADD', 'set', name) redis.call('SADD', 'other', 'other' .. i) redis.call('ZADD', 'zset', i, name)
  redis.call('GEOADD', 'places', i / 1e4, i / 1e4, name) redis.call('PFADD', 'visitors', name)
  redis.call('XADD', 'stream', i .. '-0', 'field', name)
end
redis.call('PFMERGE', 'guests', 'visitors')
redis.call('XREADGROUP', 'GROUP', 'group', 'worker', 'STREAMS', 'stream', '>')";

/// Calls that leave the data as they find it, separated by commas.
const CALLS: &str = "PING, TIME, LOLWUT, COMMAND COUNT, CLUSTER KEYSLOT key, PUBLISH channel message, PUBSUB CHANNELS,
    KEYS nothing*, SCAN 0 COUNT 100000 MATCH nothing*, RANDOMKEY, SORT list ALPHA LIMIT 0 1, SORT zset BY key:* LIMIT 0 1,
    COPY hash copy REPLACE, COPY text copy REPLACE, DUMP zset, MEMORY USAGE hash SAMPLES 0, DBSIZE,
    GET text, SET small value, SETRANGE text 0 x, GETRANGE text 0 -1, LCS word word LEN,
    BITCOUNT text, BITPOS text 1, BITOP NOT copy text, BITFIELD text GET u8 0,
    LRANGE list 0 -1, LINDEX list 50000, LPOS list nothing, LREM list 0 nothing, LINSERT list BEFORE nothing new,
    LSET list 50000 new, LMOVE list list LEFT RIGHT,
    HGETALL hash, HSCAN hash 0 COUNT 100000 MATCH nothing*, HRANDFIELD hash 1000, HSET hash element1 1,
    SMEMBERS set, SINTERCARD 2 set other, SDIFF set set, SUNIONSTORE copy set other, SRANDMEMBER set 1000,
    SSCAN set 0 COUNT 100000 MATCH nothing*,
    ZRANGE zset 0 -1 WITHSCORES, ZRANGEBYSCORE zset -inf +inf LIMIT 99999 1, ZUNIONSTORE copy 2 zset set,
    ZINTERCARD 2 zset other, ZDIFF 2 zset set, ZRANGESTORE copy zset 0 -1, ZRANDMEMBER zset 1000,
    GEOSEARCH places FROMLONLAT 5 5 BYRADIUS 5000 km ASC COUNT 1, GEODIST places element1 element2,
    PFCOUNT visitors, PFCOUNT visitors guests, PFMERGE copy visitors guests, PFSELFTEST,
    XRANGE stream - +, XPENDING stream group, XPENDING stream group IDLE 999999999 - + 1,
    XAUTOCLAIM stream group worker 999999999 0 COUNT 10000, XINFO STREAM stream FULL, XINFO CONSUMERS stream group,
    XREADGROUP GROUP group worker STREAMS stream 0";

struct Machine {
    state: State,
    version: Version,
}

impl Machine {
    fn run(&mut self, words: &[&str]) -> String {
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        let (args, now, mut reply) = (Args::new(&words), Millis(1), Reply::new(Protocol::Resp2));
        self.version.0 += 1;
        self.state.begin(now, FEATURE_LEVEL_MAX);
        let (rng, events) = (&mut Rng::from_u64(self.version.0), &mut Events::new(EventClasses::default()));
        let context = WriteContext::new(now, self.version, rng, events);
        write(&mut self.state, context, resolve(args).expect("a known command"), args, &mut reply);
        String::from_utf8_lossy(reply.as_bytes()).into_owned()
    }
}

fn cpu_seconds() -> f64 {
    let statistics =
        std::fs::read_to_string("/proc/thread-self/schedstat").expect("Linux' scheduler statistics");
    statistics.split(' ').next().and_then(|nanos| nanos.parse::<f64>().ok()).expect("a number") / 1e9
}

fn main() {
    let mut machine = Machine { state: State::new(Seed([7; 16])), version: Version(1 << 20) };
    assert_eq!(machine.run(&["EVAL", SETUP, "0"]), "$-1\r\n");
    assert_eq!(
        machine.run(&["CONFIG", "SET", "script-max-steps", &(DEFAULT_STEPS / SCALE).to_string()]),
        "+OK\r\n"
    );
    let mut rows: Vec<(f64, Group, &str)> = Vec::new();
    for call in CALLS.split(',').map(str::trim) {
        let words: Vec<&str> = call.split(' ').collect();
        let bytes: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        let group = resolve(Args::new(&bytes)).expect("a known command").group;
        let began = cpu_seconds();
        let reply =
            machine.run(&[&["EVAL", "while true do redis.call(unpack(ARGV)) end", "0"], &words[..]].concat());
        assert!(reply.contains("exceeded its budget"), "{call}: {reply}");
        rows.push(((cpu_seconds() - began) * SCALE as f64, group, call));
    }
    for command in all_commands().filter(|command| matches!(command.route, Route::Read(_) | Route::Write(_)))
    {
        let is_covered = rows.iter().any(|(_, group, _)| *group == command.group);
        assert!(
            is_covered || command.flags.has(Flag::NoScript) || command.stateless,
            "no loop of {:?}",
            command.group
        );
    }
    rows.sort_by(|a, b| b.0.total_cmp(&a.0));
    println!("| loop of | CPU time until the abort, s |\n|---|---|");
    for (seconds, _, call) in rows {
        println!("| `{call}` | {seconds:.0} |");
    }
}
