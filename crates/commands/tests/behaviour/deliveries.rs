//! Pending deliveries: data popped by blocking commands is put back if no client receives it.

use quorate_commands::{PendingDelivery, State, Ticket};
use quorate_keyspace::Millis;

use crate::blocking::Harness;

impl Harness {
    /// Returns the tickets of the pending deliveries, in order.
    fn pending(&self) -> Vec<Ticket> {
        self.state.deliveries.iter().map(|one| one.ticket).collect()
    }

    /// Puts back the matching deliveries, and serves blocked clients.
    fn put_back(&mut self, is_lost: impl Fn(&PendingDelivery) -> bool) {
        self.version += 1;
        self.with_unblocker(|service| {
            service.put_back(is_lost);
            service.serve_ready_keys();
        });
    }

    /// Runs `pop`, puts the delivery back, and checks that `probes` reply as before the pop.
    fn check_put_back(&mut self, pop: &str, probes: &[&str]) {
        let look = |bench: &mut Harness| probes.iter().map(|look| bench.run("", look)).collect::<Vec<_>>();
        let was = look(self);
        let reply = self.run("gone", pop);
        assert_ne!(reply, "(null)", "{pop} takes something");
        assert_ne!(look(self), was, "{pop}");
        assert_eq!(self.pending().len(), 1, "{pop}");
        // A delivery restored from a snapshot is put back too.
        let restored = State::decode(self.state.capture().encode()).expect("a whole snapshot");
        for state in [None, Some(restored)] {
            if let Some(state) = state {
                self.state = state;
            }
            self.put_back(|_| true);
            assert_eq!(look(self), was, "{pop}, put back");
        }
        assert!(self.state.deliveries.is_empty());
        assert_eq!(self.state.deliveries.bytes(), 0);
    }
}

#[test]
fn undelivered_data_is_put_back_in_place() {
    let list = &["RPUSH k 1 two 3 four", "PEXPIRE k 100000"][..];
    let looks = &["LRANGE k 0 -1", "PTTL k", "LRANGE d 0 -1", "EXISTS k d"][..];
    for takes in [
        "BLPOP none k 0",
        "BRPOP k 0",
        "BLMPOP 0 2 none k LEFT COUNT 3",
        "BLMPOP 0 1 k RIGHT COUNT 9",
        "BLMOVE k d LEFT RIGHT 0",
        "BLMOVE k k LEFT RIGHT 0",
        "BRPOPLPUSH k d 0",
    ] {
        Harness::with("", list).check_put_back(takes, looks);
    }
    for takes in ["BLPOP k 0", "BLMOVE k d RIGHT LEFT 0"] {
        Harness::with("", &["RPUSH k one", "PEXPIRE k 100000"]).check_put_back(takes, looks);
    }
    let set = &["ZADD k 1 a 2 b 3 c", "PEXPIRE k 100000"][..];
    let looks = &["ZRANGE k 0 -1 WITHSCORES", "PTTL k"][..];
    for takes in ["BZPOPMIN k 0", "BZPOPMAX none k 0", "BZMPOP 0 1 k MIN COUNT 2", "BZMPOP 0 1 k MAX COUNT 9"]
    {
        Harness::with("", set).check_put_back(takes, looks);
    }
    let streams = &[
        "XADD s 1-1 f v",
        "XADD s 2-1 f v",
        "XGROUP CREATE s g 0",
        "XADD t 1-1 f v",
        "XGROUP CREATE t g 0",
        "XREADGROUP GROUP g c COUNT 1 STREAMS s >",
        "XGROUP CREATECONSUMER t g c",
    ][..];
    let looks = &["XPENDING s g - + 9", "XPENDING t g - + 9", "XINFO GROUPS s", "XINFO GROUPS t"][..];
    for takes in [
        "XREADGROUP GROUP g c BLOCK 0 STREAMS s t > >",
        "XREADGROUP GROUP g c COUNT 1 BLOCK 9 STREAMS s >",
        "XREADGROUP GROUP g c NOACK BLOCK 0 STREAMS t >",
    ] {
        Harness::with("", streams).check_put_back(takes, looks);
    }
}

#[test]
fn only_blocking_commands_record_deliveries() {
    let mut bench = Harness::new();
    for request in [
        "RPUSH k 1 2 3 4 5 6",
        "LPOP k",
        "LMPOP 1 k LEFT",
        "LMOVE k d LEFT LEFT",
        "ZADD z 1 a 2 b",
        "ZPOPMIN z",
        "XADD s 1-1 f v",
        "XGROUP CREATE s g 0",
        "XREADGROUP GROUP g c STREAMS s >",
        "XREADGROUP GROUP g c BLOCK 0 STREAMS s 0",
        "EVAL return(redis.call('blpop','k','0')) 0",
        "BLPOP none 0",
    ] {
        bench.run("a", request);
        assert_eq!(bench.pending(), [], "{request}");
    }
    bench.state.feature_level = State::PENDING_DELIVERIES - 1;
    bench.run("a", "BLPOP k 0");
    assert_eq!(bench.pending(), [], "an older node is still a member");
}

#[test]
fn requeued_elements_reach_blocked_clients_in_order() {
    let mut bench = Harness::new();
    let lines: Vec<String> = (0..4).map(|i| format!("dead{i}: BLPOP k 0")).collect();
    lines.iter().for_each(|line| bench.check(&[(line, "")]));
    bench.run("", "RPUSH k 1 2 3");
    bench.run("", "RPUSH k 4 5");
    bench.take_replies();
    let open = bench.pending();
    assert_eq!(open.len(), 4);
    // One client acknowledges its element.
    bench.with_unblocker(|service| service.ack_deliveries([open[1]].into_iter()));
    bench.check(&[("DEL k", ""), ("a: BLPOP k 0", ""), ("b: BRPOP k 0", "")]);
    bench.put_back(|one| one.ticket != Ticket(0));
    assert_eq!(bench.take_replies(), r#"a ["k", "1"]; b ["k", "4"]"#);
    assert_eq!(bench.run("", "LRANGE k 0 -1"), r#"["3"]"#);
    assert_eq!(bench.pending().len(), 2, "the new deliveries are pending too");
    // Elements return to the end that they were popped from.
    bench.run("", "RPUSH k 6");
    bench.put_back(|_| true);
    assert_eq!(bench.run("", "LRANGE k 0 -1"), r#"["1", "3", "6", "4"]"#);
}

#[test]
fn putting_back_respects_later_changes() {
    for (before, takes, meanwhile, look, expected) in [
        ("RPUSH k 1", "BLPOP k 0", "SET k v", "GET k", r#""v""#),
        ("RPUSH k 1", "BLPOP k 0", "FLUSHALL", "EXISTS k", "(integer) 0"),
        ("RPUSH k 1", "BLPOP k 0", "FLUSHDB", "EXISTS k", "(integer) 0"),
        ("RPUSH k 1", "BLPOP k 0", "SWAPDB 0 1", "EXISTS k", "(integer) 0"),
        ("RPUSH k 1", "BLPOP k 0", "SWAPDB 1 2", "EXISTS k", "(integer) 1"),
        ("ZADD k 1 m", "BZPOPMIN k 0", "ZADD k 7 m", "ZSCORE k m", r#""7""#),
        ("ZADD k 1 m", "BZPOPMIN k 0", "SET k v", "GET k", r#""v""#),
        // The client that removed it from the destination owns it.
        ("RPUSH k 1", "BLMOVE k d LEFT LEFT 0", "LREM d 1 1", "EXISTS k d", "(integer) 0"),
        ("RPUSH k 1", "BLMOVE k d LEFT LEFT 0", "LPUSH d 2 3", "LRANGE k 0 -1", r#"["1"]"#),
        ("RPUSH k 1", "BLMOVE k d LEFT LEFT 0", "SET k v", "LRANGE d 0 -1", r#"["1"]"#),
    ] {
        let mut bench = Harness::with("a", &[before, takes, meanwhile]);
        bench.put_back(|_| true);
        assert_eq!(bench.run("", look), expected, "{takes}, {meanwhile}");
    }
    // An element does not outlive its key's expiry.
    let mut bench = Harness::with("a", &["RPUSH k 1", "PEXPIRE k 50", "BLPOP k 0"]);
    bench.state.begin(Millis(51), u32::MAX);
    bench.put_back(|_| true);
    assert_eq!(bench.run("", "EXISTS k"), "(integer) 0");
}

/// Entries that the group cannot deliver again stay pending, to be claimed.
#[test]
fn entries_stay_pending_if_the_group_has_advanced() {
    let read = |consumer: &str| format!("XREADGROUP GROUP g {consumer} COUNT 1 BLOCK 0 STREAMS s >");
    for meanwhile in
        [&read("other") as &str, "XACK s g 1-1", "XCLAIM s g other 0 1-1", "XGROUP DESTROY s g", "DEL s"]
    {
        let mut bench = Harness::with(
            "a",
            &["XADD s 1-1 f v", "XADD s 2-1 f v", "XGROUP CREATE s g 0", &read("gone"), meanwhile],
        );
        let pending = bench.run("", "XPENDING s g");
        bench.put_back(|one| one.ticket == Ticket((1 << 20) + 4));
        assert_eq!(bench.run("", "XPENDING s g"), pending, "{meanwhile}");
    }
    // A blocked consumer receives the entries that are put back.
    let mut bench = Harness::with("a", &["XADD s 1-1 f v", "XGROUP CREATE s g 0", &read("gone")]);
    bench.check(&[(&format!("b: {}", read("b")), "")]);
    bench.put_back(|_| true);
    assert_eq!(bench.take_replies(), r#"b [["s", [["1-1", ["f", "v"]]]]]"#);
}

/// Beyond the limit, a pop is final at once.
#[test]
fn pending_deliveries_are_bounded_and_count_as_memory() {
    let mut bench = Harness::new();
    let (large, empty) = ("x".repeat(20 << 20), bench.state.used_bytes());
    for round in 1..5 {
        bench.run("", &format!("RPUSH k {large}"));
        bench.run("a", "BLPOP k 0");
        assert_eq!(bench.pending().len(), round.min(3));
        let taken = bench.state.used_bytes() - empty;
        assert!((round.min(3) * large.len()..=64 << 20).contains(&taken), "{round}: {taken}");
    }
}

#[test]
fn at_most_once_requeues_only_elements_that_certainly_were_not_delivered() {
    for (mode, unconfirmed) in [("at-least-once", 1), ("at-most-once", 0)] {
        let len = |state: &State| state.keyspace.db(quorate_keyspace::DbIndex::ZERO).len();
        let mut bench = Harness::new();
        bench.run("", &format!("CONFIG SET blocking-pop-delivery {mode}"));
        bench.run("", "RPUSH k token");
        bench.run("gone", "BLPOP k 0");
        bench.put_back(|_| true);
        assert_eq!(len(&bench.state), 1, "{mode}: the node has reported that it sent no reply");

        bench.run("unknown", "BLPOP k 0");
        let mut backup = quorate_commands::StateDecoder::new();
        bench.state.capture().encode().for_each(|block| backup.push(&block).expect("a valid block"));
        assert_eq!(
            len(&backup.finish_without_connections().expect("a state")),
            unconfirmed,
            "{mode}: backup"
        );
        bench.with_unblocker(|service| service.end_unconfirmed(|_| true));
        assert_eq!((len(&bench.state), bench.pending().len()), (unconfirmed, 0), "{mode}");
    }
}
