//! What goes wrong in a run, and when: drawn from the seed before the run begins.
//!
//! To add a fault: a variant here with its weight in `fault`, and a function in `faults.rs`.

use std::time::Duration;

use quorate_storage::disk::sim::Operation;

use crate::resolver::Lookups;
use crate::world::{Seeds, between};

/// How a node dies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Death {
    /// Its process is killed: its disk keeps all that was written, its connections are closed.
    Kill,
    /// Its power fails: what was not synced may be lost, and nobody is told.
    PowerCut,
    /// Its power fails in the middle of the n-th write to its disk from now.
    TornWrite(u64),
    /// Its power fails when it has sent so many more messages.
    MidSentence(u64),
}

/// Which node it hits: one that was drawn, or the one that leads when it happens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Victim {
    /// The node of that number.
    Node(u32),
    /// The leader.
    Leader,
}

/// A thing that goes wrong, or is put right again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A node dies, and is started again after a time.
    Crash { victim: Victim, death: Death, down: Duration },
    /// A node is stopped as planned, and started again.
    Stop { victim: Victim, down: Duration },
    /// All nodes die at once.
    Blackout { death: Death, down: Duration },
    /// A host stands still as a whole, and goes on.
    Pause { victim: Victim, length: Duration },
    /// Nothing passes between a node and the other nodes, and half of the time its clients.
    Isolate { victim: Victim, length: Duration },
    /// Nothing passes between the nodes whose bits are set and the others.
    Split { side: u64, length: Duration },
    /// Nothing passes between two nodes.
    Sever { one: u32, other: u32, length: Duration },
    /// What one node sends to another is lost, but not what it is sent.
    Deafen { from: u32, to: Victim, length: Duration },
    /// What a node is sent, and what it sends, arrives when this is over.
    Hold { victim: Victim, length: Duration },
    /// Messages take up to so long, each by itself: connections overtake each other.
    Slow { latency_max: Duration, length: Duration },
    /// What a node and others send each other takes up to so long, while clients are near to all of them.
    Far { victim: Victim, latency_max: Duration, length: Duration },
    /// All connections break that a node has made to others, after what was sent has arrived.
    Break { victim: Victim },
    /// Some connections of a node stand still, each for up to so long, and the others do not.
    Lag { victim: Victim, length: Duration },
    /// Now and then a message is lost, and its connection stands still until it is sent again.
    Lossy { thousandths: u64, length: Duration },
    /// An operation of a disk fails. Its node ends, and is started again.
    BadDisk { victim: Victim, operation: Operation, skip: u64 },
    /// Each write to a disk takes up to so long.
    SlowDisk { victim: Victim, pause_max: Duration, length: Duration },
    /// The same for the disks of all nodes, as on a storage that they share.
    SlowDisks { pause_max: Duration, length: Duration },
    /// A disk has room for little more.
    FullDisk { victim: Victim, room: u64, length: Duration },
    /// The one wall clock that may be wrong leaps by so many milliseconds.
    Clock { leap_ms: i64 },
    /// The leadership is handed over.
    Transfer,
    /// A node takes a snapshot, or all do.
    Snapshot { all: bool },
    /// A voter becomes a learner, and a voter again.
    Demote { victim: Victim, length: Duration },
    /// A node loses its disk, and comes back with an empty one.
    LostDisk { victim: Victim, down: Duration },
    /// An image of its disk is taken, and put back later. The node may have started again meanwhile.
    OldImage { victim: Victim, dies: bool, age: Duration },
    /// A node dies, and some bits of its disk have flipped when it is started again.
    Decay { victim: Victim, down: Duration },
    /// A node is removed from the cluster, and comes back with an empty disk.
    Remove { victim: Victim },

    // Only liveness runs draw the following.
    /// A node is cut off just after it has sent requests. The replies arrive after so long, before any other message.
    LateReplies { victim: Victim, length: Duration },
    /// Large packets are lost between a node and the other nodes.
    LargePacketLoss { victim: Victim, inbound: bool, outbound: bool, length: Duration },
    /// Every round trip between nodes takes about so long: those of one node, or all.
    Latency { victim: Option<Victim>, round_trip: Duration, length: Duration },
    /// Name lookups are slow or fail, on one host or on all.
    Lookups { victim: Option<Victim>, how: Lookups, length: Duration },
    /// Every fsync on every host takes about so long.
    SlowFsync { latency: Duration, length: Duration },
    /// No write to a disk completes, and none fails.
    HungDisk { victim: Victim, length: Duration },
}

/// A fault, and when it begins.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Planned {
    /// After the one before.
    pub(crate) after: Duration,
    /// Whether it begins earlier if there is a new leader: one that has yet to commit anything.
    pub(crate) meets_election: bool,
    pub(crate) fault: Fault,
}

/// The faults of a run in their order. Most runs are short, as most mistakes need few faults to show.
pub(crate) fn draw(seeds: &Seeds, nodes: u32, is_formed: bool) -> Vec<Planned> {
    let count = if seeds.below(16) == 0 { 8 + seeds.below(16) } else { 1 + seeds.below(5) };
    let mut faults: Vec<Fault> = (0..count).map(|_| fault(seeds, nodes)).collect();
    // Every run loses a leader. One node at most may forget what it knew.
    faults.insert(seeds.below(count + 1) as usize, leader_change(seeds));
    if is_formed && seeds.below(4) == 0 {
        faults.insert(seeds.below(count + 2) as usize, data_loss(seeds, nodes));
        // It is a minority of three voters or more.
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

/// Whether nodes have work with it, in the middle of which the next one can strike.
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

/// What makes a fault worse if it comes just before.
fn prelude(seeds: &Seeds, nodes: u32, fault: Fault) -> Option<Fault> {
    let any = 1 + seeds.below(u64::from(nodes)) as u32;
    match fault {
        // An old leader hears late that there is a new one, or the new one what the old one has committed.
        Fault::Transfer if seeds.below(2) == 0 => {
            Some(Fault::Lag { victim: victim(seeds, nodes), length: between(seeds, 100, 800) })
        }
        // It goes on, and hears from the others before it hears from their new leader.
        Fault::Pause { victim, length } if seeds.below(2) == 0 => {
            Some(Fault::Deafen { from: any, to: victim, length: length + between(seeds, 60, 200) })
        }
        // Answers to many entries are still to come.
        Fault::Hold { .. } if seeds.below(2) == 0 => {
            Some(Fault::SlowDisks { pause_max: between(seeds, 20, 200), length: between(seeds, 60, 200) })
        }
        // One forgets, and another has heard nothing for a while.
        Fault::OldImage { age, .. } if seeds.below(3) > 0 => {
            Some(Fault::Isolate { victim: Victim::Node(any), length: age + between(seeds, 0, 500) })
        }
        _ => None,
    }
}

/// One after which another node leads.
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
    let one = 1 + seeds.below(u64::from(nodes)) as u32;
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

/// One after which a node has lost what it knew.
fn data_loss(seeds: &Seeds, nodes: u32) -> Fault {
    let victim = victim(seeds, nodes);
    match seeds.below(7) {
        0 => Fault::LostDisk { victim, down: length(seeds) },
        1..=3 => Fault::OldImage { victim, dies: seeds.below(3) == 0, age: between(seeds, 200, 1_500) },
        4 | 5 => Fault::Decay { victim, down: length(seeds) },
        _ => Fault::Remove { victim },
    }
}

/// Now and then so long that a node is given up.
fn length(seeds: &Seeds) -> Duration {
    if seeds.below(24) == 0 { between(seeds, 2_000, 7_000) } else { short(seeds, 20, 2_500) }
}

/// A time between two bounds in milliseconds, the shorter the likelier.
fn short(seeds: &Seeds, from: u64, to: u64) -> Duration {
    between(seeds, from, from + seeds.below(to - from))
}

fn victim(seeds: &Seeds, nodes: u32) -> Victim {
    match seeds.below(2) {
        0 => Victim::Leader,
        _ => Victim::Node(1 + seeds.below(u64::from(nodes)) as u32),
    }
}

fn death(seeds: &Seeds) -> Death {
    match seeds.below(6) {
        0 | 1 => Death::Kill,
        2 => Death::PowerCut,
        3 => Death::MidSentence(seeds.below(12)),
        _ => Death::TornWrite(seeds.below(10)),
    }
}

fn operation(seeds: &Seeds) -> Operation {
    [Operation::Write, Operation::Sync, Operation::Append, Operation::Name][seeds.below(4) as usize]
}
