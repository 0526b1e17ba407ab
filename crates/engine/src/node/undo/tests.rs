//! Undos on a handmade log, with clients' writes at chosen moments.

use bytes::BytesMut;
use quorate_keyspace::{DbIndex, Millis};
use quorate_raft::NodeId;
use quorate_storage::{Entry, EntryKind, LogId};

use super::transactions;
use quorate_machine::level::LEVEL;
use quorate_machine::log::batch::{self, BatchBuilder, Origin, Timestamp};
use quorate_recovery::replay::{Observer, Position, Replay};
use quorate_recovery::undo::*;

/// A state machine whose entry `n` has the time `n` seconds, and the plan that observes it.
struct Cluster {
    log: Vec<Entry>,
    replay: Replay,
    plan: Option<Plan>,
}

impl Cluster {
    fn new(level: u32, requests: &[&str]) -> Cluster {
        let mut cluster = Cluster { log: Vec::new(), replay: Replay::empty(), plan: None };
        cluster.append(batch::level(level));
        cluster.run(requests);
        cluster
    }

    fn append(&mut self, mut data: BytesMut) {
        let index = self.replay.next_index();
        batch::set_timestamp(&mut data, Timestamp { time: Millis(index as i64 * 1000), seed: index })
            .unwrap();
        let entry =
            Entry { id: LogId::new(1, 1, index), kind: EntryKind::Batch.into(), payload: data.freeze() };
        self.replay.apply(&entry, self.plan.as_mut().map(|plan| plan as &mut dyn Observer)).unwrap();
        self.log.push(entry);
    }

    fn commit(&mut self, batch: BatchBuilder) {
        self.append(batch.seal(Origin { node: NodeId(1), incarnation: 1 }, self.replay.next_index()));
    }

    fn run(&mut self, requests: &[&str]) {
        let mut batch = BatchBuilder::with_capacity(0);
        for request in requests {
            let args: Vec<_> = request.split(' ').map(str::as_bytes).collect();
            batch.push(DbIndex::ZERO, None, args.into_iter());
        }
        self.commit(batch);
    }

    /// Replays the log with a plan for a request, as a new run of `quorate undo` does.
    fn plan_request(&mut self, index: u64, request: u32) {
        let mut plan = Plan::for_request(Position { index, request }, Scope::default());
        let mut replay = Replay::empty();
        self.log.iter().for_each(|entry| replay.apply(entry, Some(&mut plan)).unwrap());
        plan.review(replay.time_ms());
        self.plan = Some(plan);
    }

    /// Restores one batch. The clients' requests commit while it is in flight.
    fn restore(&mut self, keys_max: usize, racing: &[&str]) {
        if let Some(until) = self.plan.as_ref().unwrap().guard_to_set(self.replay.data()) {
            self.run(&[&format!("CONFIG SET undo-until {until}")]);
        }
        let sent = self.plan.as_mut().unwrap().next_batch(self.replay.data(), keys_max).unwrap();
        self.run(racing);
        let mut batch = BatchBuilder::with_capacity(0);
        for slot in transactions(&decode_restores(sent.body.clone().into()).unwrap()) {
            slot.encode(&mut batch, quorate_machine::level::LEVEL, None);
        }
        self.commit(batch);
        self.plan.as_mut().unwrap().finish_batch(&sent);
    }

    fn start(&mut self, overwrites: bool) {
        let plan = self.plan.as_mut().unwrap();
        plan.review(self.replay.time_ms());
        plan.start(overwrites);
    }

    fn with_fate(&self, fate: Fate) -> String {
        let keys = self.plan.as_ref().unwrap().keys().iter().filter(|key| key.fate() == fate);
        keys.map(|key| key.name().escape_ascii().to_string()).collect::<Vec<_>>().join(" ")
    }

    /// Lists the keys, which all hold strings.
    fn contents(&self) -> String {
        let data = self.replay.data().capture();
        let pair = |key: quorate_recovery::replay::Key<'_>| {
            let text = |bytes: &[u8]| bytes.escape_ascii().to_string();
            // The payload is the type, the length, the text, and ten bytes of version and checksum.
            let dump = key.dump();
            format!("{}={}", text(key.name), text(&dump[2..dump.len() - 10]))
        };
        let mut pairs: Vec<_> = data.keys().map(pair).collect();
        pairs.sort();
        pairs.join(" ")
    }
}

#[test]
fn a_flush_is_undone_except_for_the_keys_written_since() {
    let mut cluster = Cluster::new(LEVEL, &["MSET a old b old c old d old e old", "SET brief old PX 1500"]);
    cluster.run(&["SET last old PXAT 900000", "FLUSHALL", "SET a new"]);
    cluster.run(&["SET b new", "DEL b c", "EVAL redis.call('unlink','d') 0", "EXPIRE e 1", "SET other new"]);
    cluster.plan_request(2, 1);
    assert_eq!(cluster.plan.as_ref().and_then(Plan::target).map(|target| &*target.command), Some("FLUSHALL"));
    let fates = [Fate::Pending, Fate::Written, Fate::Expired].map(|fate| cluster.with_fate(fate));
    assert_eq!(fates, ["e last", "a b c d", "brief"]);

    cluster.start(false);
    cluster.restore(100, &[]);
    assert_eq!(cluster.contents(), "a=new e=old last=old other=new");
    assert_eq!(cluster.replay.data().get(0, b"last").and_then(|key| key.expires_ms()), Some(900_000));
}

#[test]
fn a_write_that_overtakes_a_restore_wins() {
    let racing = ["SET a new", "SET b new", "DEL b", "DEL c", "GETDEL d"];
    let mut cluster = Cluster::new(LEVEL, &["MSET a old b old c old d old e old", "FLUSHALL"]);
    cluster.plan_request(1, 1);
    cluster.start(false);
    cluster.restore(100, &racing);
    assert_eq!(cluster.contents(), "a=new e=old");
    assert_eq!([Fate::Written, Fate::Raced].map(|fate| cluster.with_fate(fate)), ["a b c d", ""]);
}

#[test]
fn a_key_is_sent_again_after_the_removal_of_another_key_with_its_hash_prefix() {
    let mut cluster = Cluster::new(LEVEL, &["SET a old", "DEL a"]);
    cluster.plan_request(1, 1);
    cluster.start(false);
    let others: Vec<_> = (0..60_000).map(|i| i.to_string()).collect();
    cluster.restore(100, &[&format!("DEL {}", others.join(" "))]);
    assert_eq!((cluster.contents(), cluster.with_fate(Fate::Pending)), (String::new(), "a".to_owned()));
    cluster.restore(100, &[]);
    assert_eq!((cluster.contents(), cluster.with_fate(Fate::Restored)), ("a=old".to_owned(), "a".to_owned()));
}

#[test]
fn a_second_run_resumes_the_first() {
    let mut cluster = Cluster::new(LEVEL, &["MSET a old b old c old", "FLUSHDB"]);
    cluster.plan_request(1, 1);
    cluster.start(false);
    cluster.restore(2, &[]);
    cluster.run(&["DEL b"]);
    cluster.plan_request(1, 1);
    assert_eq!(
        [Fate::Restored, Fate::Written, Fate::Pending].map(|fate| cluster.with_fate(fate)),
        ["a", "b", "c"]
    );
}

#[test]
fn any_command_is_undone_and_the_keys_that_it_created_stay() {
    let mut cluster = Cluster::new(LEVEL, &["MSET a first b second c third", "RENAME a b", "RENAME c d"]);
    for request in [2, 1] {
        cluster.plan_request(1, request);
        cluster.start(false);
        cluster.restore(100, &[]);
    }
    assert_eq!(cluster.contents(), "a=first b=second c=third d=third");
}

#[test]
fn keys_that_match_a_pattern_are_restored() {
    for (overwrites, contents) in
        [(false, "u:1=old u:2=new u:4=old u:5=new"), (true, "u:1=old u:2=old u:3=old u:4=old u:5=new")]
    {
        let mut cluster = Cluster::new(LEVEL, &["MSET u:1 old u:2 old u:3 old u:4 old other old"]);
        let scope = Scope { pattern: Some(b"u:*".to_vec()), db: None };
        cluster.plan = Some(Plan::for_state(cluster.replay.data(), scope));
        cluster.run(&["MSET u:2 new u:3 new u:5 new", "DEL u:1 u:3 other"]);
        let fates = [Fate::Pending, Fate::Written, Fate::Unchanged].map(|fate| cluster.with_fate(fate));
        assert_eq!(fates, ["u:1", "u:2 u:3", "u:4"]);
        cluster.start(overwrites);
        cluster.restore(100, &[]);
        assert_eq!(cluster.contents(), contents);
    }
}
