//! The scenario of a liveness run: quotas, conditions on all hosts, and permanent faults of a minority.
//!
//! Scenarios have a random stream of their own, so a change here does not alter any other run.

use std::sync::Arc;
use std::time::Duration;

use crate::plan::{self, Death, Fault, Planned, Victim};
use crate::resolver::Lookups;
use crate::world::{Quotas, Seeds, between};

/// Seeds that are a multiple of this are liveness runs.
const SEED_STRIDE: u64 = 8;
/// The length of a permanent fault. It ends when the run heals it.
pub(crate) const FOREVER: Duration = Duration::from_secs(86_400);

/// The main subject of a liveness run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Theme {
    /// Any fault on any minority.
    Minority,
    /// The leader can send heartbeats, but cannot commit.
    StalledLeader,
    /// A follower receives heartbeats, but cannot serve.
    StrandedFollower,
    /// Name lookups are slow or fail on all hosts.
    Lookups,
    /// An fsync takes up to a second on all hosts.
    SlowFsync,
    /// Round trips take up to 200 ms.
    Latency,
    /// Clients send short commands that allocate more than the nodes have.
    MemoryQuota,
    /// Clients write more than the volumes hold.
    DiskQuota,
    /// One of the two copies of an acknowledged write is corrupt after a power cut.
    CorruptRecord,
}

/// Liveness runs take these in turn, so that a short range of seeds covers all of them.
const THEMES: &[Theme] = &[
    Theme::Minority,
    Theme::StalledLeader,
    Theme::StrandedFollower,
    Theme::Lookups,
    Theme::SlowFsync,
    Theme::Latency,
    Theme::MemoryQuota,
    Theme::DiskQuota,
    Theme::CorruptRecord,
    Theme::Minority,
];

#[derive(Debug, Clone)]
pub(crate) struct Scenario {
    pub(crate) seeds: Arc<Seeds>,
    pub(crate) theme: Theme,
    pub(crate) nodes: u32,
    pub(crate) quotas: Quotas,
    /// Conditions on all hosts.
    lookups: Option<Lookups>,
    fsync: Option<Duration>,
    round_trip: Option<Duration>,
}

/// The theme of a seed, if it is a liveness run.
pub(crate) fn theme(seed: u64) -> Option<Theme> {
    seed.is_multiple_of(SEED_STRIDE).then(|| THEMES[(seed / SEED_STRIDE) as usize % THEMES.len()])
}

impl Scenario {
    /// The scenario of a seed, if it is a liveness run.
    pub(crate) fn of(seed: u64) -> Option<Scenario> {
        let theme = theme(seed)?;
        let seeds = Seeds::new(!seed);
        let has_five = match theme {
            Theme::CorruptRecord => false,
            Theme::StrandedFollower => seeds.below(2) == 0,
            _ => seeds.below(6) == 0,
        };
        let quotas = Quotas {
            memory_bytes: (theme == Theme::MemoryQuota).then(|| (8_192 + seeds.below(2_048)) << 10),
            disk_bytes: (theme == Theme::DiskQuota).then(|| (512 + seeds.below(128)) << 10),
        };
        // Conditions also combine with each other, and with the faults of a minority.
        let combines = !matches!(theme, Theme::MemoryQuota | Theme::DiskQuota | Theme::CorruptRecord);
        let has = |condition| theme == condition || (combines && seeds.below(12) == 0);
        // Half of the values are the limit itself.
        let up_to = |from, limit| between(&seeds, from, 2 * limit - from).min(Duration::from_millis(limit));
        Some(Scenario {
            theme,
            nodes: if has_five { 5 } else { 3 },
            quotas,
            lookups: has(Theme::Lookups).then(|| lookups(&seeds)),
            fsync: has(Theme::SlowFsync).then(|| up_to(250, 1_000)),
            round_trip: has(Theme::Latency).then(|| up_to(60, 200)),
            seeds,
        })
    }

    /// Ordinary faults that come first. They end by themselves, and leave every node a voter with its data.
    pub(crate) fn transient_faults(&self) -> Vec<Planned> {
        // A node that restarts while lookups fail has no address to remember.
        let needs_calm = self.theme == Theme::CorruptRecord || self.lookups.is_some_and(|how| how.fail);
        if needs_calm || self.seeds.below(2) == 0 {
            return Vec::new();
        }
        let fits = |planned: &Planned| match planned.fault {
            Fault::Demote { .. } => false,
            Fault::FullDisk { .. } => self.quotas.disk_bytes.is_none(),
            _ => true,
        };
        plan::draw(&self.seeds, self.nodes, false).into_iter().filter(fits).take(2).collect()
    }

    /// Whether a run without transient faults begins with late replies to a replaced leader.
    pub(crate) fn has_late_replies(&self) -> bool {
        self.theme == Theme::StrandedFollower
    }

    /// The nodes that get a permanent fault. The others are the healthy majority.
    pub(crate) fn minority(&self, leader: u32) -> Vec<u32> {
        let (seeds, most) = (&self.seeds, u64::from(self.nodes / 2));
        let (count, has_leader) = match self.theme {
            Theme::Minority => (1 + seeds.below(most), seeds.below(3) > 0),
            Theme::StalledLeader | Theme::Lookups | Theme::SlowFsync => (1 + seeds.below(most), true),
            Theme::StrandedFollower => (most, most > 1),
            Theme::Latency | Theme::MemoryQuota => (seeds.below(most + 1), seeds.below(2) == 0),
            Theme::DiskQuota => (seeds.below(most + 1), false),
            Theme::CorruptRecord => (0, false),
        };
        let mut followers: Vec<u32> = (1..=self.nodes).filter(|number| *number != leader).collect();
        followers.rotate_left(seeds.below(u64::from(self.nodes - 1)) as usize);
        has_leader.then_some(leader).into_iter().chain(followers).take(count as usize).collect()
    }

    /// The permanent faults: first those of all hosts, then those of the minority.
    pub(crate) fn permanent_faults(&self, minority: &[u32], majority: &[u32]) -> Vec<Fault> {
        let mut faults = Vec::new();
        faults.extend(self.fsync.map(|latency| Fault::SlowFsync { latency, length: FOREVER }));
        if let Some(round_trip) = self.round_trip {
            // All links, or those of one remote node.
            let remote = (self.seeds.below(2) == 0).then(|| Victim::Node(self.seeds.pick(majority)));
            faults.push(Fault::Latency { victim: remote, round_trip, length: FOREVER });
        }
        if let Some(how) = self.lookups {
            faults.push(Fault::Lookups { victim: None, how, length: FOREVER });
            faults.extend(majority.iter().map(|number| Fault::Break { victim: Victim::Node(*number) }));
        }
        if self.theme == Theme::StrandedFollower && minority.len() > 1 {
            let side = minority.iter().map(|number| 1 << number).sum();
            faults.push(Fault::Split { side, length: FOREVER });
        } else {
            minority.iter().for_each(|number| faults.extend(self.outage(*number, majority)));
        }
        faults
    }

    /// How long the majority may take to serve a request. `may_fail_over`: it may have to replace its leader first.
    pub(crate) fn progress_timeout(&self, may_fail_over: bool) -> Duration {
        let (base, fsyncs) = if may_fail_over { (15, 30) } else { (5, 8) };
        let lookup = self.lookups.filter(|how| !how.fail).map_or(Duration::ZERO, |how| how.latency);
        Duration::from_secs(base) + self.fsync.unwrap_or_default() * fsyncs + lookup * 2
    }

    /// Returns the faults of one node of the minority.
    fn outage(&self, number: u32, majority: &[u32]) -> Vec<Fault> {
        let (seeds, victim, length) = (&self.seeds, Victim::Node(number), FOREVER);
        let other = self.seeds.pick(majority);
        let down = [
            vec![Fault::Crash { victim, death: Death::Kill, down: length }],
            vec![Fault::Crash { victim, death: Death::PowerCut, down: length }],
            vec![Fault::Pause { victim, length }],
            vec![Fault::Isolate { victim, length }],
        ];
        let half_alive = [
            vec![Fault::LargePacketLoss { victim, inbound: true, outbound: true, length }],
            vec![Fault::LargePacketLoss { victim, inbound: false, outbound: true, length }],
            vec![Fault::HungDisk { victim, length }],
            vec![Fault::FullDisk { victim, room: 0, length }],
            // It receives nothing from the majority.
            majority.iter().map(|from| Fault::Deafen { from: *from, to: victim, length }).collect(),
        ];
        let others = [
            // The majority receives nothing from it.
            majority.iter().map(|to| Fault::Deafen { from: number, to: Victim::Node(*to), length }).collect(),
            vec![Fault::LargePacketLoss { victim, inbound: true, outbound: false, length }],
            vec![Fault::Sever { one: number, other, length }],
            vec![Fault::Deafen { from: number, to: Victim::Node(other), length }],
            vec![Fault::Deafen { from: other, to: victim, length }],
            vec![Fault::SlowDisk { victim, pause_max: Duration::from_secs(1), length }],
            vec![
                Fault::Lookups { victim: Some(victim), how: lookups(seeds), length },
                Fault::Break { victim },
            ],
        ];
        let choices = match self.theme {
            Theme::StalledLeader => half_alive.to_vec(),
            Theme::StrandedFollower => [&half_alive[..3], &others[..2]].concat(),
            Theme::Minority => [&down[..], &half_alive, &others].concat(),
            _ => down.to_vec(),
        };
        self.seeds.pick(&choices)
    }
}

fn lookups(seeds: &Seeds) -> Lookups {
    // A resolver waits five seconds for a name server that is down.
    let (latency, fail) = seeds.pick(&[(5, false), (0, true), (10, true)]);
    Lookups { latency: Duration::from_secs(latency), fail }
}
