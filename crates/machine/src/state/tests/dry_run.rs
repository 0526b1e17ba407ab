//! Dry runs, compared with what applying the same entries does.

use std::collections::BTreeSet;

use quorate_keyspace::{DbIndex, Millis, Rng};
use quorate_raft_types::{LogId, Payload};

use super::{Machine, ORIGIN, Recorder, batch};
use crate::log::batch::{EntryData, Timestamp, set_timestamp};
use crate::state::dry_run::changed_keys;
use crate::state::effects::Audience;
use crate::state::footprint::hash;

/// A machine that has applied `setup`.
fn machine(setup: &[&str]) -> Machine {
    let mut machine = Machine::new(Audience::default());
    machine.apply(1, batch(ORIGIN, 1, setup));
    machine
}

/// One entry per request, after the machine's last.
fn pending(machine: &Machine, requests: &[&str]) -> Vec<(LogId, Payload)> {
    let entry = |(index, request): (u64, &&str)| {
        let mut data = batch(ORIGIN, index, &[request]);
        set_timestamp(&mut data, Timestamp { time: Millis(index as i64), seed: index }).unwrap();
        (LogId::new(1, 1, index), Payload::Data(data.freeze()))
    };
    (machine.index + 1..).zip(requests).map(entry).collect()
}

fn data(entries: &[(LogId, Payload)]) -> impl Iterator<Item = (u64, &[u8])> {
    entries.iter().map(|(id, payload)| match payload {
        Payload::Data(data) => (id.index, &data[..]),
        other => panic!("{other:?}"),
    })
}

/// Returns which of the keys `a`, `b` and `k` a dry run changes.
fn changes(setup: &[&str], requests: &[&str]) -> Option<String> {
    let machine = machine(setup);
    let digest = machine.replicated.state.digest();
    let changed = changed_keys(&machine.replicated, &pending(&machine, requests));
    assert_eq!(machine.replicated.state.digest(), digest, "a dry run changes nothing");
    let changed = changed?;
    Some(["a", "b", "k"].into_iter().filter(|key| changed.contains(&hash(key.as_bytes()))).collect())
}

#[test]
fn a_script_changes_the_keys_that_it_writes_whichever_it_declares() {
    let write = "EVAL redis.call('set',redis.call('get',KEYS[1]),1) 1 a";
    assert_eq!(changes(&["SET a k"], &[write]).as_deref(), Some("k"));
    assert_eq!(changes(&["SET a k"], &["SET a b", write]).as_deref(), Some("ab"), "it sees earlier entries");
    assert_eq!(changes(&[], &["EVAL redis.call('select',3);redis.call('incr','k') 0"]).as_deref(), Some("k"));
    assert_eq!(changes(&["SET k v"], &["EVAL redis.call('get','k') 1 k"]).as_deref(), Some(""));
}

#[test]
fn a_served_client_changes_its_destination() {
    let blocked = ["BLMOVE a b LEFT LEFT 0", "BLMOVE c k LEFT LEFT 0"];
    assert_eq!(changes(&blocked, &["RPUSH a x"]).as_deref(), Some("ab"));
}

#[test]
fn a_dry_run_of_long_or_keyspace_wide_work_has_no_result() {
    let long = [
        // Each of these would write `k` when it is applied.
        "EVAL for/i=1,1e6/do/end;redis.call('set','k',1) 0",
        "EVAL redis.pcall('keys','*');redis.call('set','k',1) 0",
        "EVAL redis.pcall('append','large','x');redis.call('set','k',1) 0",
        "EVAL redis.pcall('setrange','a',1e8,'x');redis.call('set','k',1) 0",
        "EVAL redis.call('flushall') 0",
    ];
    for request in long {
        // Requests are split at spaces, so Lua gets tabs.
        assert_eq!(changes(&["SETRANGE large 8000000 x"], &[&request.replace('/', "\t")]), None, "{request}");
    }
    assert_eq!(changes(&[], &["INCR a"; 16]).as_deref(), Some("a"));
    assert_eq!(changes(&[], &["INCR a"; 17]), None);
    assert_eq!(changes(&["BLPOP a 0"; 200], &["INCR b"]), None);
}

/// A dry run has a smaller reserve of steps, and `os.clock` counts the work that the reserve does not pay for.
#[test]
fn a_script_that_reads_its_step_count_has_no_result() {
    assert_eq!(changes(&[], &["EVAL redis.call('set','k',os.clock()) 0"]), None);
    let from_the_entry = "EVAL redis.call('set','k',math.random()..redis.call('time')[2]) 0";
    assert_eq!(changes(&[], &[from_the_entry]).as_deref(), Some("k"));
}

#[test]
fn entries_that_the_state_includes_do_not_run_again() {
    let mut machine = machine(&[]);
    let entries = pending(&machine, &["INCR a", "INCR b"]);
    machine.apply_timestamped(data(&entries).next().unwrap().1);
    assert_eq!(changed_keys(&machine.replicated, &entries), Some(vec![hash(b"b")]));
}

#[test]
fn a_fork_of_a_full_cache_evicts_and_changes_the_same_keys_as_its_original() {
    for policy in ["allkeys-lru", "allkeys-lfu", "allkeys-random", "volatile-lru", "volatile-ttl"] {
        let limit = quorate_commands::State::BASE_BYTES + 20_000;
        let mut machine = machine(&[&format!("CONFIG SET maxmemory {limit} maxmemory-policy {policy}")]);
        let (mut rng, mut evictions) = (Rng::from_u64(7), 0);
        let names: Vec<String> = (0..300).map(|number| format!("key{number}")).collect();
        for _ in 0..300 {
            let requests = [(); 3].map(|()| {
                let (key, other, value) =
                    (&names[rng.index(300)], &names[rng.index(300)], "x".repeat(rng.index(400)));
                match rng.index(8) {
                    0 => format!("EVAL redis.call('set','key'..math.random(299),ARGV[1],'ex',99) 0 x{value}"),
                    1 => format!("BLMOVE {key} {other} LEFT LEFT 0.02"),
                    2 => format!("RPUSH {key} x"),
                    3 => format!("PEXPIRE {key} 5"),
                    _ => format!("SET {key} x{value} EX 99"),
                }
            });
            let entries = pending(&machine, &requests.each_ref().map(String::as_str));
            let predicted = changed_keys(&machine.replicated, &entries).expect("the entries are short");
            let mut fork = machine.replicated.fork().expect("few clients are blocked");
            let versions = |machine: &Machine| -> Vec<_> {
                let db = machine.replicated.state.keyspace.db(DbIndex::ZERO);
                names.iter().map(|name| db.stored(name.as_bytes()).map(|entry| entry.version())).collect()
            };
            for (index, data) in data(&entries) {
                let before = versions(&machine);
                let recorder = &mut Recorder(Audience::default(), Vec::new());
                fork.apply(index, EntryData::decode(data).unwrap(), recorder).unwrap();
                machine.apply_timestamped(data);
                let after = versions(&machine);
                let changed: BTreeSet<_> = (0..names.len()).filter(|at| before[*at] != after[*at]).collect();
                evictions += changed.iter().filter(|at| after[**at].is_none()).count();
                let is_predicted = |at: &usize| predicted.contains(&hash(names[*at].as_bytes()));
                assert!(changed.iter().all(is_predicted), "{policy}: {requests:?}");
            }
            assert!(predicted.len() < 30, "{policy}: most keys stay unchanged");
            assert_eq!(fork.state.digest(), machine.replicated.state.digest(), "{policy}: {requests:?}");
        }
        assert!(evictions > 200, "{policy}: {evictions}");
    }
}
