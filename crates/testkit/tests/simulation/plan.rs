//! The fault plan of a run, generated from the seed before the run begins.
//!
//! To add a fault, add a variant here, its weight in `fault`, and its effect in `faults.rs`.

use std::time::Duration;

use quorate_storage::disk::sim::Operation;

use crate::resolver::Lookups;
use crate::services::operator::Action;
use crate::world::{Seeds, between};

/// How a node dies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Death {
    /// The process is killed. The disk keeps all writes, and the connections are closed.
    Kill,
    /// The power fails. Writes that were not fsynced may be lost, and peers are not notified.
    PowerCut,
    /// The power fails in the middle of the n-th disk write from now.
    TornWrite(u64),
    /// The power fails after this many more messages are sent.
    MidSentence(u64),
}

/// The node that a fault affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Victim {
    /// The node with this number.
    Node(u32),
    /// The leader at the time of the fault.
    Leader,
}

/// A fault. Its `Debug` output is part of the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A node dies and restarts.
    Crash { victim: Victim, death: Death, down: Duration },
    /// A node shuts down gracefully and restarts.
    Stop { victim: Victim, down: Duration },
    /// All nodes die at once.
    Blackout { death: Death, down: Duration },
    /// A whole host is paused.
    Pause { victim: Victim, length: Duration },
    /// A node is partitioned from its peers, and half of the time from the clients too.
    Isolate { victim: Victim, length: Duration },
    /// The nodes whose bits are set are partitioned from the others.
    Split { side: u64, length: Duration },
    /// The link between two nodes is down.
    Sever { one: u32, other: u32, length: Duration },
    /// The link between two nodes is down in one direction.
    Deafen { from: u32, to: Victim, length: Duration },
    /// All traffic to and from a node is held until the fault ends.
    Hold { victim: Victim, length: Duration },
    /// Each message gets its own random latency, so connections overtake each other.
    Slow { latency_max: Duration, length: Duration },
    /// A node's peer links get random latency, while clients stay close to all nodes.
    Far { victim: Victim, latency_max: Duration, length: Duration },
    /// All connections that a node opened break, after their sent data has arrived.
    Break { victim: Victim },
    /// Some of a node's connections stall, each for up to `length`.
    Lag { victim: Victim, length: Duration },
    /// Random packet loss. A connection stalls until its lost packet is retransmitted.
    Lossy { thousandths: u64, length: Duration },
    /// A disk operation fails. The node exits and restarts.
    BadDisk { victim: Victim, operation: Operation, skip: u64 },
    /// Each write to a disk takes up to `pause_max`.
    SlowDisk { victim: Victim, pause_max: Duration, length: Duration },
    /// The same for all disks, as on shared storage.
    SlowDisks { pause_max: Duration, length: Duration },
    /// A disk has only `room` bytes free.
    FullDisk { victim: Victim, room: u64, length: Duration },
    /// The one wall clock that may be wrong jumps.
    Clock { leap_ms: i64 },
    /// Leadership is transferred.
    Transfer,
    /// A node takes a snapshot, or all do.
    Snapshot { all: bool },
    /// A voter is demoted and promoted again.
    Demote { victim: Victim, length: Duration },
    /// A node loses its disk, and comes back with an empty one.
    LostDisk { victim: Victim, down: Duration },
    /// All files of a running node are deleted. It is restarted after `age`.
    DeletedFiles { victim: Victim, age: Duration },
    /// A disk image is taken, and restored later. The node may restart in between.
    OldImage { victim: Victim, dies: bool, age: Duration },
    /// A node dies, and restarts with flipped bits on its disk.
    Decay { victim: Victim, down: Duration },
    /// A node is removed from the cluster, and comes back with an empty disk.
    Remove { victim: Victim },
    /// The setting `acknowledge` changes. Only runs that begin at level `memory` draw this.
    Acknowledge { level: &'static str },
    /// An operator acts. Only service runs draw this.
    Act(Action),

    // Only liveness runs draw the following, but for `SlowFsync` before a blackout at level `memory`.
    /// A node is partitioned just after it has sent requests. The replies arrive after `length`, before any other
    /// message.
    LateReplies { victim: Victim, length: Duration },
    /// Large packets are lost between a node and the other nodes.
    LargePacketLoss { victim: Victim, inbound: bool, outbound: bool, length: Duration },
    /// Every round trip takes about `round_trip`, on the peer links of one node or of all.
    Latency { victim: Option<Victim>, round_trip: Duration, length: Duration },
    /// Name lookups are slow or fail, on one host or on all.
    Lookups { victim: Option<Victim>, how: Lookups, length: Duration },
    /// Every fsync on every host takes about `latency`.
    SlowFsync { latency: Duration, length: Duration },
    /// No write to a disk completes, and none fails.
    HungDisk { victim: Victim, length: Duration },
}

impl Fault {
    /// Returns whether a node loses data that was on its disk.
    pub(crate) fn loses_data(self) -> bool {
        matches!(
            self,
            Fault::LostDisk { .. }
                | Fault::DeletedFiles { .. }
                | Fault::OldImage { .. }
                | Fault::Decay { .. }
                | Fault::Remove { .. }
        )
    }
}

/// A fault, and when it begins.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Planned {
    /// The delay after the previous fault.
    pub(crate) after: Duration,
    /// Whether it begins early on a leader change, before the new leader has committed anything.
    pub(crate) meets_election: bool,
    pub(crate) fault: Fault,
}

/// Generates the faults of a run, in order. Most runs are short, since most bugs need few faults.
pub(crate) fn draw(seeds: &Seeds, nodes: u32, is_formed: bool) -> Vec<Planned> {
    let count = if seeds.below(16) == 0 { 8 + seeds.below(16) } else { 1 + seeds.below(5) };
    let mut faults: Vec<Fault> = (0..count).map(|_| fault(seeds, nodes)).collect();
    // Every run loses a leader. At most one node may lose data.
    faults.insert(seeds.below(count + 1) as usize, leader_change(seeds));
    if is_formed && seeds.below(4) == 0 {
        faults.insert(seeds.below(count + 2) as usize, data_loss(seeds, nodes));
        // The node that loses data must be a minority, so keep at least three voters.
        let mut spare = 3..nodes;
        faults.retain(|fault| !matches!(fault, Fault::Demote { .. }) || spare.next().is_some());
    }
    let mut plan: Vec<Planned> = Vec::new();
    for fault in faults {
        let meets_election = seeds.below(3) == 0;
        let mut after = if meets_election { between(seeds, 100, 900) } else { short(seeds, 4, 1_000) };
        if plan.last().map_or(!is_formed, |last| takes_steps(last.fault)) && seeds.below(2) == 0 {
            after = between(seeds, 0, 60);
        }
        if let Some(fault) = prelude(seeds, nodes, fault) {
            plan.push(Planned { after, meets_election, fault });
            after = between(seeds, 2, 50);
        }
        plan.push(Planned { after, meets_election, fault });
    }
    plan
}

/// Returns whether a fault starts a multi-step operation, which the next fault can interrupt.
fn takes_steps(fault: Fault) -> bool {
    matches!(
        fault,
        Fault::Stop { .. }
            | Fault::Transfer
            | Fault::Snapshot { .. }
            | Fault::Demote { .. }
            | Fault::Remove { .. }
    )
}

/// Returns a fault that makes `fault` worse if it comes just before.
fn prelude(seeds: &Seeds, nodes: u32, fault: Fault) -> Option<Fault> {
    let any = seeds.node(nodes);
    match fault {
        // The old leader learns late of the new one, or the new one learns late what the old one committed.
        Fault::Transfer if seeds.below(2) == 0 => {
            Some(Fault::Lag { victim: victim(seeds, nodes), length: between(seeds, 100, 800) })
        }
        // After resuming, the node gets messages from the followers before any from their new leader.
        Fault::Pause { victim, length } if seeds.below(2) == 0 => {
            Some(Fault::Deafen { from: any, to: victim, length: length + between(seeds, 60, 200) })
        }
        // Many entries are still unacknowledged.
        Fault::Hold { .. } if seeds.below(2) == 0 => {
            Some(Fault::SlowDisks { pause_max: between(seeds, 20, 200), length: between(seeds, 60, 200) })
        }
        // One node loses data while another is behind.
        Fault::OldImage { age, .. } if seeds.below(3) > 0 => {
            Some(Fault::Isolate { victim: Victim::Node(any), length: age + between(seeds, 0, 500) })
        }
        _ => None,
    }
}

/// Returns a fault that causes a leader change.
fn leader_change(seeds: &Seeds) -> Fault {
    let (victim, length) = (Victim::Leader, between(seeds, 550, 1_400));
    match seeds.below(7) {
        0..=2 => Fault::Crash { victim, death: death(seeds), down: short(seeds, 10, 2_000) },
        3 => Fault::Isolate { victim, length },
        4 => Fault::Pause { victim, length },
        5 => Fault::Hold { victim, length },
        _ => Fault::Transfer,
    }
}

fn fault(seeds: &Seeds, nodes: u32) -> Fault {
    let length = length(seeds);
    let victim = victim(seeds, nodes);
    let one = seeds.node(nodes);
    let other = 1 + (one + seeds.below(u64::from(nodes - 1)) as u32) % nodes;
    let weighted = [
        (10, Fault::Crash { victim, death: death(seeds), down: length }),
        (2, Fault::Stop { victim, down: length }),
        (3, Fault::Blackout { death: death(seeds), down: length }),
        (4, Fault::Pause { victim, length }),
        (3, Fault::Isolate { victim, length }),
        (2, Fault::Split { side: seeds.below(1 << nodes) << 1, length }),
        (2, Fault::Sever { one, other, length }),
        (2, Fault::Deafen { from: one, to: victim, length }),
        (3, Fault::Hold { victim, length }),
        (2, Fault::Slow { latency_max: between(seeds, 20, 200), length }),
        (2, Fault::Lossy { thousandths: 1 + seeds.below(300), length }),
        (3, Fault::Far { victim, latency_max: between(seeds, 20, 300), length }),
        (3, Fault::Break { victim }),
        (5, Fault::Lag { victim, length: between(seeds, 50, 1_000) }),
        (2, Fault::BadDisk { victim, operation: operation(seeds), skip: seeds.below(15) }),
        (3, Fault::FullDisk { victim, room: seeds.below(8 << 10), length }),
        (3, Fault::SlowDisk { victim, pause_max: between(seeds, 10, 500), length }),
        (2, Fault::SlowDisks { pause_max: between(seeds, 10, 500), length }),
        (2, Fault::Clock { leap_ms: seeds.below(200_000) as i64 - 100_000 }),
        (5, Fault::Transfer),
        (3, Fault::Snapshot { all: seeds.below(2) == 0 }),
        (3, Fault::Demote { victim, length }),
    ];
    let mut tickets = weighted.iter().flat_map(|(weight, fault)| std::iter::repeat_n(*fault, *weight));
    tickets.nth(seeds.below(tickets.clone().count() as u64) as usize).expect("it is one of them")
}

/// Returns a fault that makes a node lose data.
fn data_loss(seeds: &Seeds, nodes: u32) -> Fault {
    let victim = victim(seeds, nodes);
    match seeds.below(7) {
        0 => match length(seeds) {
            down if down.as_millis().is_multiple_of(2) => Fault::LostDisk { victim, down },
            age => Fault::DeletedFiles { victim, age: age * 4 },
        },
        1..=3 => Fault::OldImage { victim, dies: seeds.below(3) == 0, age: between(seeds, 200, 1_500) },
        4 | 5 => Fault::Decay { victim, down: length(seeds) },
        _ => Fault::Remove { victim },
    }
}

/// Returns a fault's duration, occasionally long enough for a node timeout.
fn length(seeds: &Seeds) -> Duration {
    if seeds.below(24) == 0 { between(seeds, 2_000, 7_000) } else { short(seeds, 20, 2_500) }
}

/// Returns a time between two bounds in milliseconds, biased towards short ones.
fn short(seeds: &Seeds, from: u64, to: u64) -> Duration {
    between(seeds, from, from + seeds.below(to - from))
}

pub(crate) fn victim(seeds: &Seeds, nodes: u32) -> Victim {
    match seeds.below(2) {
        0 => Victim::Leader,
        _ => Victim::Node(seeds.node(nodes)),
    }
}

pub(crate) fn death(seeds: &Seeds) -> Death {
    match seeds.below(6) {
        0 | 1 => Death::Kill,
        2 => Death::PowerCut,
        3 => Death::MidSentence(seeds.below(12)),
        _ => Death::TornWrite(seeds.below(10)),
    }
}

fn operation(seeds: &Seeds) -> Operation {
    seeds.pick(&[Operation::Write, Operation::Sync, Operation::Append, Operation::Name])
}
