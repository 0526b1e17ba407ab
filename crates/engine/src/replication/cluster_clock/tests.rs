//! Three cluster clocks on paused time, with a minimal log and network, under clock jumps, transfers and crashes.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicI64, Ordering};

use quorate_keyspace::Rng;
use tokio::time::advance;

use super::*;
use crate::host::clock::WallClock;

const DAY: i64 = 24 * 3600 * 1000;
/// When the histories begin.
const EPOCH: i64 = 1_700_000_000_000;
const STEP: Duration = Duration::from_millis(10);
const LOCK: i64 = 1000;
/// The timeout of a query to a dead node.
const QUERY_TIMEOUT: Duration = Duration::from_millis(300);

/// A wall clock with an adjustable offset.
struct SkewedClock {
    by: Arc<AtomicI64>,
    began: Instant,
    /// The milliseconds for which all hosts were suspended.
    suspended: Arc<AtomicI64>,
}

impl WallClock for SkewedClock {
    fn now(&self) -> Millis {
        let offset = self.by.load(Ordering::Relaxed) + self.suspended.load(Ordering::Relaxed);
        Millis(EPOCH + self.began.elapsed().as_millis() as i64 + offset)
    }

    fn suspended(&self) -> Duration {
        Duration::from_millis(self.suspended.load(Ordering::Relaxed) as u64)
    }
}

struct Host {
    wrong_by: Arc<AtomicI64>,
    wall: Arc<SharedClock>,
    time: ClusterClock,
    is_up: bool,
}

/// A key that expires a second after it was set.
struct Lock {
    set: Instant,
    until: Millis,
    /// How long there had been no leader when it was set.
    leaderless: Duration,
}

struct Cluster {
    began: Instant,
    suspended: Arc<AtomicI64>,
    hosts: Vec<Host>,
    members: watch::Sender<Arc<Members>>,
    leader: LeaderId,
    /// The newest applied timestamp, and the leader that made it.
    applied: Millis,
    timestamped: LeaderId,
    published: Millis,
    locks: VecDeque<Lock>,
    leaderless: Duration,
    /// The latest time that each node has shown.
    shown: [Millis; 3],
}

impl Cluster {
    /// Starts three nodes with skewed clocks, and a log whose last timestamp is `applied`.
    fn new(wrong_by: [i64; 3], applied: Millis) -> Cluster {
        let began = Instant::now();
        let voters = (1..=3).map(NodeId).collect();
        let members = watch::Sender::new(Arc::new(Members { voters: vec![voters], ..Members::default() }));
        let mut cluster = Cluster {
            began,
            suspended: Arc::default(),
            hosts: Vec::new(),
            members,
            leader: LeaderId::default(),
            applied,
            timestamped: LeaderId::default(),
            published: applied,
            locks: VecDeque::new(),
            leaderless: Duration::ZERO,
            shown: [Millis(0); 3],
        };
        for by in wrong_by {
            let host = cluster.host(Arc::new(AtomicI64::new(by)));
            cluster.hosts.push(host);
        }
        cluster
    }

    fn host(&self, wrong_by: Arc<AtomicI64>) -> Host {
        let clock =
            SkewedClock { by: wrong_by.clone(), began: self.began, suspended: self.suspended.clone() };
        let wall = Arc::new(SharedClock::new(Box::new(clock)));
        Host { wrong_by, time: ClusterClock::new(wall.clone(), self.applied), wall, is_up: true }
    }

    fn up(&self) -> Vec<u64> {
        (1..=3).filter(|node| self.hosts[*node as usize - 1].is_up).collect()
    }

    fn of(&self, node: u64) -> &Host {
        &self.hosts[node as usize - 1]
    }

    fn ping(&self) {
        for (sender, receiver) in
            self.up().into_iter().flat_map(|one| self.up().into_iter().map(move |other| (one, other)))
        {
            if sender != receiver {
                self.of(sender).wall.sample(NodeId(receiver), self.of(receiver).wall.wall(), Duration::ZERO);
            }
        }
    }

    /// Makes the node the leader, by election or transfer.
    async fn led_by(&mut self, node: u64) {
        let (began, last) = (Instant::now(), self.leader);
        self.leader = LeaderId { term: last.term + 1, node };
        let has_handed_over = self.up().contains(&last.node);
        let found = TermStart { applied: self.applied, last, is_transfer: has_handed_over };
        let query = async |node: NodeId| {
            let host = self.of(node.0);
            if !host.is_up {
                tokio::time::sleep(QUERY_TIMEOUT).await;
                return None;
            }
            host.time.report_to(self.leader)
        };
        self.of(node).time.begin_term(self.leader, found, self.members.subscribe(), query).await;
        self.leaderless += began.elapsed();
        if last.node != 0 && last.node != node && self.of(last.node).is_up {
            let late = self.of(last.node).time.read_index_time(last.term, self.applied);
            assert_eq!(late, None, "a former leader publishes no time");
        }
        self.set_lock();
    }

    fn publish(&mut self, time: Millis) {
        assert!(time >= self.published, "time ran backwards from {:?} to {time:?}", self.published);
        self.published = time;
        while let Some(lock) = self.locks.front().filter(|lock| lock.until <= time) {
            let (lived, patience) = (lock.set.elapsed(), self.leaderless - lock.leaderless);
            let allowed = Duration::from_millis(900)..=Duration::from_millis(1200) + patience;
            assert!(
                allowed.contains(&lived),
                "a lock of a second lasted {lived:?}, {patience:?} without a leader"
            );
            self.locks.pop_front();
        }
    }

    /// Proposes a tick.
    fn tick(&mut self) {
        let timestamp = self.of(self.leader.node).time.next_timestamp(self.leader.term).expect("it leads");
        self.publish(timestamp);
        (self.applied, self.timestamped) = (timestamp, self.leader);
    }

    fn set_lock(&mut self) {
        self.tick();
        let until = Millis(self.applied.0 + LOCK);
        self.locks.push_back(Lock { set: Instant::now(), until, leaderless: self.leaderless });
    }

    /// Advances time by one step: the leader makes timestamps and serves a read index, and the others observe.
    async fn step(&mut self, count: u64) {
        advance(STEP).await;
        if count.is_multiple_of(100) {
            self.ping();
        }
        if count.is_multiple_of(25) {
            self.set_lock();
        }
        let due = self.locks.front().map_or(Millis(i64::MAX), |lock| lock.until);
        if self.of(self.leader.node).time.until(due).is_zero() {
            self.tick();
        }
        let time = self.of(self.leader.node).time.read_index_time(self.leader.term, self.applied);
        assert!(time >= Some(self.applied), "its first timestamp is applied");
        for node in self.up() {
            if node != self.leader.node && self.timestamped == self.leader {
                self.of(node).time.observe(self.applied);
            }
            let shown = self.of(node).time.now().unwrap_or_default();
            let before = std::mem::replace(&mut self.shown[node as usize - 1], shown);
            assert!(shown >= before, "node {node} has shown {before:?}, and then {shown:?}");
        }
    }

    async fn run(&mut self, time: Duration) {
        for count in 0..(time.as_millis() / STEP.as_millis()) as u64 {
            self.step(count).await;
        }
    }

    /// The node dies, and if it led the others elect a leader.
    async fn die(&mut self, node: u64, election: Duration) {
        self.hosts[node as usize - 1].is_up = false;
        if self.leader.node == node {
            advance(election).await;
            self.leaderless += election;
            let successor = self.up()[0];
            self.led_by(successor).await;
        }
    }

    fn start(&mut self, node: u64) {
        let host = self.host(self.of(node).wrong_by.clone());
        self.hosts[node as usize - 1] = host;
        self.shown[node as usize - 1] = Millis(0);
    }

    fn set_clock(&self, node: u64, wrong_by: i64) {
        self.of(node).wrong_by.store(wrong_by, Ordering::Relaxed);
    }

    /// Returns how far cluster time is ahead of the true time.
    fn ahead(&self) -> i64 {
        let time = self.of(self.leader.node).time.now().expect("it leads");
        time.0 - EPOCH - self.began.elapsed().as_millis() as i64
    }
}

fn any<T: Copy>(rng: &mut Rng, of: &[T]) -> T {
    of[rng.below(of.len() as u64) as usize]
}

async fn history(seed: u64) {
    let rng = &mut Rng::from_u64(seed);
    let wrong = [0, 0, 0, 30, -700, 5_000, -5_000, DAY, -DAY, 30 * DAY, -3600 * 1000];
    let mut cluster = Cluster::new([0; 3].map(|_| any(rng, &wrong)), Millis(0));
    cluster.ping();
    cluster.led_by(1 + rng.below(3)).await;
    for count in 1..4_000 {
        cluster.step(count).await;
        let node = 1 + rng.below(3);
        match rng.below(400) {
            0..4 => cluster.set_clock(node, any(rng, &wrong)),
            4 => (1..=3).for_each(|node| cluster.set_clock(node, 3600 * 1000)),
            5 => (1..=3).for_each(|node| cluster.set_clock(node, 0)),
            // Some transfers follow each other at once.
            6..14 if cluster.of(node).is_up && cluster.leader.node != node => cluster.led_by(node).await,
            14..16 if cluster.up().len() == 3 => {
                cluster.die(node, Duration::from_millis(5 + rng.below(250))).await
            }
            16..18 if !cluster.of(node).is_up => cluster.start(node),
            _ => {}
        }
    }
}

/// Over any history of clocks, transfers and deaths.
#[tokio::test(start_paused = true)]
async fn a_lock_of_a_second_lasts_a_second() {
    for seed in 0..48 {
        let panicked = tokio::spawn(history(seed)).await.is_err();
        assert!(!panicked, "the history of seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn time_does_not_jump_at_a_leadership_transfer() {
    let mut cluster = Cluster::new([0; 3], Millis(0));
    cluster.ping();
    cluster.led_by(1).await;
    for turn in 0..24 {
        cluster.run(Duration::from_millis(200)).await;
        cluster.led_by(2 + turn % 2).await;
        assert!(
            (-20..=1).contains(&cluster.ahead()),
            "after {turn} transfers it is {} ms ahead",
            cluster.ahead()
        );
    }
    assert_eq!(cluster.leaderless, Duration::ZERO, "nothing was waited for");
}

#[tokio::test(start_paused = true)]
async fn nobody_waits_for_a_dead_leader() {
    // A node that has not warmed up queries the others.
    for age in [Duration::from_millis(500), Duration::from_secs(3)] {
        let mut cluster = Cluster::new([0; 3], Millis(0));
        cluster.ping();
        cluster.led_by(1).await;
        cluster.run(age).await;
        let election = Duration::from_millis(5);
        cluster.die(1, election).await;
        assert_eq!(cluster.leaderless, election, "nothing else was waited for after {age:?}");
        assert!((-30..=1).contains(&cluster.ahead()), "it is {} ms ahead", cluster.ahead());
    }
}

#[tokio::test(start_paused = true)]
async fn one_wrong_clock_of_two_does_not_move_cluster_time() {
    let mut cluster = Cluster::new([0, -DAY, 0], Millis(0));
    cluster.ping();
    cluster.led_by(1).await;
    cluster.die(3, Duration::ZERO).await;
    cluster.run(Duration::from_secs(60)).await;
    assert!(cluster.ahead().abs() < 30, "it is {} ms ahead", cluster.ahead());
    cluster.led_by(2).await;
    cluster.run(Duration::from_secs(60)).await;
    assert!(cluster.ahead().abs() < 30, "it is {} ms ahead", cluster.ahead());
    let ahead = cluster.of(2).time.clocks_ahead(NodeId(2));
    assert!(ahead[&NodeId(2)] < -DAY / 2 && ahead[&NodeId(1)].abs() < 30, "{ahead:?}");
}

/// While cluster time slews, the next leader continues from its current value.
#[tokio::test(start_paused = true)]
async fn time_does_not_jump_at_a_transfer_during_a_long_correction() {
    let mut cluster = Cluster::new([0; 3], Millis(0));
    cluster.ping();
    cluster.led_by(1).await;
    for wrong_by in [-DAY, DAY] {
        (1..=3).for_each(|node| cluster.set_clock(node, wrong_by));
        cluster.run(Duration::from_secs(120)).await;
        let before = cluster.ahead();
        let successor = 1 + cluster.leader.node % 3;
        cluster.led_by(successor).await;
        let leap = cluster.ahead() - before;
        assert!((-20..=20).contains(&leap), "it leapt by {leap} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn wrong_clocks_that_agree_are_followed_slowly_and_left_again() {
    let mut cluster = Cluster::new([0; 3], Millis(0));
    cluster.ping();
    cluster.led_by(1).await;
    (1..=3).for_each(|node| cluster.set_clock(node, DAY));
    cluster.run(Duration::from_secs(16)).await;
    assert!((900..=1000).contains(&cluster.ahead()), "it is {} ms ahead", cluster.ahead());
    (1..=3).for_each(|node| cluster.set_clock(node, 0));
    cluster.run(Duration::from_secs(20)).await;
    assert!(cluster.ahead().abs() <= 11, "it is {} ms ahead", cluster.ahead());
}

/// Each case: the clocks' skews, the offset of the last timestamp, and the expected offset of cluster time.
#[tokio::test(start_paused = true)]
async fn after_a_full_stop_cluster_time_resumes_from_the_real_time() {
    let cases = [
        ("hours have passed", [0, 0, 0], -DAY / 4, 0),
        ("the leader's clock is ahead", [DAY, 0, 0], -1_000, 0),
        ("another's is", [0, DAY, 0], -1_000, 0),
        ("the leader's is behind, and hours have passed", [-DAY, 0, 0], -DAY / 4, 0),
        ("the first that replies is a little behind", [0, -800, 0], -DAY / 4, 0),
        ("the time was ahead", [0, 0, 0], DAY, DAY),
    ];
    for (case, wrong_by, applied, ahead) in cases {
        let mut cluster = Cluster::new(wrong_by, Millis(EPOCH + applied));
        cluster.timestamped = LeaderId { term: 5, node: 2 };
        cluster.leader = cluster.timestamped;
        advance(Duration::from_millis(900)).await;
        // The leader samples one other node's clock first.
        let wall = cluster.of(1).wall.clone();
        let others = [2, 3].map(|node| (NodeId(node), cluster.of(node).wall.clone()));
        tokio::spawn(async move {
            for (node, other) in others {
                tokio::time::sleep(Duration::from_millis(500)).await;
                wall.sample(node, other.wall(), Duration::ZERO);
            }
        });
        cluster.led_by(1).await;
        let off = cluster.ahead() - ahead;
        assert!((-150..=1).contains(&off), "{case}: it is {} ms ahead", cluster.ahead());
        // A TTL that is set from now on lasts its full duration, whatever the wall clocks show.
        cluster.run(Duration::from_secs(5)).await;
        assert!(cluster.locks.len() <= 5, "{case}");
    }
}

/// The leader's own clock is wrong, so the median is one of the samples.
#[tokio::test(start_paused = true)]
async fn a_delayed_clock_request_does_not_make_time_jump_ahead() {
    let mut cluster = Cluster::new([DAY, 0, 0], Millis(EPOCH - 1_000));
    cluster.timestamped = LeaderId { term: 5, node: 2 };
    cluster.leader = cluster.timestamped;
    for node in [2, 3] {
        cluster.of(1).wall.sample(NodeId(node), cluster.of(node).wall.wall(), Duration::from_millis(600));
    }
    cluster.led_by(1).await;
    assert!((-150..=1).contains(&cluster.ahead()), "it is {} ms ahead", cluster.ahead());
}

#[tokio::test(start_paused = true)]
async fn waiting_for_a_quorum_does_not_advance_cluster_time_twice() {
    let mut cluster = Cluster::new([0; 3], Millis(EPOCH));
    advance(Duration::from_secs(3600)).await;
    // Another node has led for a moment, and its timestamp is applied only when this one leads.
    cluster.applied = Millis(EPOCH + 3_600_000);
    cluster.timestamped = LeaderId { term: 5, node: 2 };
    cluster.leader = cluster.timestamped;
    for node in [2, 3] {
        let said = cluster.of(node).wall.wall();
        cluster.of(1).wall.sample(NodeId(node), said, Duration::ZERO);
    }
    cluster.led_by(1).await;
    assert!((-150..=1).contains(&cluster.ahead()), "it is {} ms ahead", cluster.ahead());
}

#[tokio::test(start_paused = true)]
async fn no_time_is_lost_if_each_leader_transfers_before_its_first_timestamp_arrives() {
    let mut cluster = Cluster::new([0; 3], Millis(EPOCH));
    cluster.ping();
    for node in [1, 2, 3].repeat(10) {
        cluster.of(node).time.follow(cluster.timestamped, cluster.applied);
        cluster.led_by(node).await;
        advance(Duration::from_millis(100)).await;
    }
    assert!((-10..=1).contains(&cluster.ahead()), "it is {} ms ahead", cluster.ahead());
}

#[tokio::test(start_paused = true)]
async fn a_node_does_not_stay_ahead_of_a_new_leader() {
    let cluster = Cluster::new([0; 3], Millis(EPOCH));
    let time = &cluster.hosts[0].time;
    let behind = |term, timestamp_behind| {
        time.follow(LeaderId { term, node: 2 }, Millis(EPOCH - timestamp_behind));
        time.observe(Millis(EPOCH - timestamp_behind));
        time.until(Millis(EPOCH)).as_millis()
    };
    assert_eq!(behind(1, 0), 0);
    assert_eq!(behind(1, 100), 0, "a timestamp of the same leader has come late");
    assert_eq!(behind(2, 150), 150);
    assert_eq!(behind(3, DAY), 1_150, "a second at most");
}

#[tokio::test(start_paused = true)]
async fn the_reported_time_is_that_of_correct_wall_clocks() {
    for (wrong_by, expected) in [(0, 0), (DAY, -20)] {
        let cluster = Cluster::new([wrong_by; 3], Millis(EPOCH));
        let time = &cluster.of(2).time;
        // A timestamp that arrives late.
        time.observe(Millis(EPOCH - 20));
        let ahead = time.now().expect("it has the time").0 - EPOCH;
        assert_eq!(ahead, expected, "the clocks are wrong by {wrong_by}");
        advance(Duration::from_millis(30)).await;
        assert_eq!(time.now().expect("it goes on").0 - EPOCH, expected + 30);
    }
}

#[tokio::test(start_paused = true)]
async fn a_transfer_continues_the_time_of_the_predecessor_although_another_voter_is_ahead() {
    let mut cluster = Cluster::new([0; 3], Millis(EPOCH));
    cluster.ping();
    cluster.led_by(2).await;
    cluster.run(Duration::from_millis(500)).await;
    let before = cluster.of(2).time.estimate().expect("it leads");
    cluster.of(1).time.observe(Millis(before.0 + 50));
    cluster.led_by(3).await;
    assert!(cluster.applied.0 <= before.0 + 1, "time leapt from {before:?} to {:?}", cluster.applied);
}

#[tokio::test(start_paused = true)]
async fn timestamps_return_to_agreeing_clocks_after_each_failover() {
    let mut cluster = Cluster::new([0; 3], Millis(0));
    cluster.ping();
    cluster.led_by(1).await;
    for _ in 0..5 {
        cluster.run(Duration::from_secs(3)).await;
        cluster.tick();
        let behind = EPOCH + cluster.began.elapsed().as_millis() as i64 - cluster.applied.0;
        assert_eq!(behind, 0);
        // The next leader's first timestamp arrives late.
        let dying = cluster.leader;
        for node in 1..=3 {
            cluster.of(node).time.follow(LeaderId { node: 9, ..dying }, Millis(cluster.applied.0 - 7));
        }
        cluster.die(dying.node, Duration::from_millis(100)).await;
        cluster.start(dying.node);
    }
}

#[tokio::test(start_paused = true)]
async fn the_time_for_which_the_hosts_were_suspended_counts_at_once() {
    for is_shown_first in [false, true] {
        let mut cluster = Cluster::new([0; 3], Millis(0));
        cluster.ping();
        cluster.led_by(1).await;
        cluster.run(Duration::from_secs(3)).await;
        cluster.locks.clear();
        cluster.suspended.store(DAY / 3, Ordering::Relaxed);
        let now = Millis(EPOCH + cluster.began.elapsed().as_millis() as i64 + DAY / 3);
        if is_shown_first {
            assert!(
                cluster.hosts.iter().all(|host| (now.0 - 20..=now.0).contains(&host.time.now().unwrap().0))
            );
        }
        cluster.tick();
        assert_eq!(cluster.applied, now);
        // It counts once, also on the next leader.
        cluster.run(Duration::from_secs(2)).await;
        cluster.die(1, Duration::from_millis(100)).await;
        cluster.run(Duration::from_secs(2)).await;
        assert_eq!(cluster.ahead(), DAY / 3);
    }
}
