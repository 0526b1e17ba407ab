//! The setting `databases`, and commands on the databases above the default 16.

use quorate_commands::State;
use quorate_keyspace::{DbIndex, Millis};

use crate::blocking::Harness;

const OUT_OF_RANGE: &str = "DB index is out of range";

#[track_caller]
fn check(bench: &mut Harness, cases: &[(&str, &str)]) {
    for (request, part) in cases {
        let reply = bench.run("", request);
        assert!(reply.contains(part), "{request}: {reply}");
    }
}

/// The databases that have keys.
fn used(state: &State) -> Vec<usize> {
    DbIndex::all().filter(|db| !state.keyspace.db(*db).is_empty()).map(DbIndex::index).collect()
}

#[test]
fn commands_accept_exactly_the_configured_databases() {
    let mut bench = Harness::new();
    for count in [16, 64, 256, 4] {
        check(&mut bench, &[(&format!("CONFIG SET databases {count}"), "OK"), ("MSET a 1 b 2", "OK")]);
        for (db, is_valid) in [(count, false), (count - 1, true)] {
            for request in [
                format!("COPY a c DB {db}"),
                format!("MOVE a {db}"),
                format!("EVAL redis.call('SELECT',{db})return(redis.call('INCR','n')) 0"),
                format!("SWAPDB 1 {db}"),
                format!("SWAPDB {db} 1"),
            ] {
                let reply = bench.run("", &request);
                assert_eq!(!reply.contains(OUT_OF_RANGE), is_valid, "{request}: {reply}");
            }
        }
        assert_eq!(used(&bench.state), [0, count - 1]);
        let mut restored = State::decode(bench.state.capture().encode()).expect("a complete snapshot");
        assert_eq!(restored.digest(), bench.state.digest());
        restored.forget_settings();
        assert_eq!(restored.settings.databases(), count.max(16));
        check(&mut bench, &[("FLUSHALL", "OK")]);
        assert_eq!(used(&bench.state), [0; 0]);
    }
}

#[test]
fn the_number_is_not_lowered_below_a_database_in_use() {
    let mut bench = Harness::new();
    bench.state.feature_level = State::MORE_DATABASES - 1;
    check(&mut bench, &[("CONFIG SET databases 32", "every node")]);
    bench.state.feature_level = State::MORE_DATABASES;
    check(
        &mut bench,
        &[
            ("CONFIG SET databases 257", "between 1 and 256"),
            ("CONFIG SET databases 0", "between 1 and"),
            ("CONFIG SET databases 32", "OK"),
            ("RPUSH k job", "1"),
            ("SWAPDB 0 20", "OK"),
            ("CONFIG SET timeout 5 databases 20", "database 20 has keys"),
            ("CONFIG GET timeout", "\"0\""),
            ("CONFIG SET databases 21", "OK"),
            ("SWAPDB 0 20", "OK"),
            // The pending delivery moves with its database.
            ("BLPOP k 0", "job"),
            ("SWAPDB 0 20", "OK"),
            ("CONFIG SET databases 16", "database 20 has keys"),
            ("FLUSHALL", "OK"),
            ("CONFIG SET databases 16", "OK"),
        ],
    );
}

#[test]
fn keys_of_further_databases_expire_and_are_evicted() {
    let mut bench = Harness::new();
    check(
        &mut bench,
        &[("CONFIG SET databases 64", "OK"), ("SET short 1 PX 10", "OK"), ("MOVE short 40", "1")],
    );
    let expired = bench.state.keyspace.remove_expired_keys(Millis(10), 10);
    assert_eq!(expired.iter().map(|gone| gone.db.index()).collect::<Vec<_>>(), [40]);
    for policy in ["allkeys-lru", "allkeys-random", "volatile-ttl"] {
        check(&mut bench, &[("SET k 1 EX 100", "OK"), ("MOVE k 50", "1")]);
        check(&mut bench, &[(&format!("CONFIG SET maxmemory 1 maxmemory-policy {policy}"), "OK")]);
        let evicted = bench
            .with_unblocker(|service| service.state.evict(0, service.rng, service.version, service.events));
        assert_eq!((evicted.keys, used(&bench.state)), (1, vec![]), "{policy}");
        check(&mut bench, &[("CONFIG SET maxmemory 0", "OK")]);
    }
}
