//! The decision whether a node is *out*, so that its clients must use another one. It reads no clock.
//!
//! A node is out if it has lost the quorum, has no place in its cluster any more, or has a fault of its own while a peer is
//! ready. A problem that all nodes share is no reason, because its clients would find no better node. Neither is a start
//! or a graceful shutdown, which clients know from Redis. The readiness timeout outlasts an ordinary failover.
//!
//! `parts::status::outages` collects the facts, and [`Outage`](crate::clients::outage::Outage) has the consequences.

use std::time::Duration;

use super::health::{Bottleneck, NotReady};

/// A command is work, not a fault: it ends, and its node then answers the writes behind it. Clients that are moved away
/// sooner would resend them. This exceeds the time of the slowest script within the default step budget.
const LONG_COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

/// A node's part in its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    /// It loads its data and catches up.
    Starting,
    /// It has started, or its start has made no progress for `hold-max`.
    Running,
    /// It was removed or fenced, or has stopped.
    Ended,
}

/// What a peer has last reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PeerState {
    Ready,
    /// It is ready, but a step of its requests was halfway to overdue within the last readiness timeout. Nodes that share a
    /// problem notice its start and its end seconds apart, so this proves no difference between them.
    Unsteady,
    /// It runs, and no leader has confirmed it for half of the readiness timeout.
    Leaderless,
    /// It is not ready for another reason, or has sent no recent report.
    Unavailable,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Peer {
    pub(crate) state: PeerState,
    pub(crate) is_voter: bool,
}

/// What a node that is not ready knows.
#[derive(Debug, Clone)]
pub(crate) struct Situation {
    pub(crate) cause: NotReady,
    pub(crate) part: Part,
    /// Whether a leader with a quorum has confirmed it within the readiness timeout.
    pub(crate) has_quorum: bool,
    pub(crate) is_voter: bool,
    /// For how long one command or one transaction of reads has been running, if that is long.
    pub(crate) command_time: Option<Duration>,
    /// The other members that its clients could use.
    pub(crate) peers: Vec<Peer>,
    /// Whether it has announced an outage that still lasts.
    pub(crate) was_out: bool,
}

impl Situation {
    pub(crate) fn is_out(&self) -> bool {
        match (self.part, &self.cause) {
            (Part::Ended, _) | (_, NotReady::OtherCluster { .. }) => true,
            (Part::Starting, _) | (_, NotReady::Draining | NotReady::AwaitingVote { .. }) => false,
            _ if self.is_working() => false,
            _ => self.has_ready_peer() || !(self.has_quorum || self.is_in_election()),
        }
    }

    /// Whether it only waits for a command that is not overdue.
    fn is_working(&self) -> bool {
        use NotReady::{Lagging, LongCommand, WritesStalled};
        matches!(
            self.cause,
            LongCommand { .. } | Lagging { bottleneck: Bottleneck::Apply, .. } | WritesStalled
        ) && self.command_time.is_some_and(|time| time < LONG_COMMAND_TIMEOUT)
    }

    fn has_ready_peer(&self) -> bool {
        let is_ready = |state| state == PeerState::Ready || self.was_out && state == PeerState::Unsteady;
        self.peers.iter().any(|peer| is_ready(peer.state))
    }

    /// Whether a majority of the voters is in reach and has no leader either, as while all disks pause. No other part of the
    /// cluster can then serve.
    fn is_in_election(&self) -> bool {
        let voters = || self.peers.iter().filter(|peer| peer.is_voter);
        let leaderless = voters().filter(|peer| peer.state == PeerState::Leaderless).count();
        let own = usize::from(self.is_voter);
        2 * (leaderless + own) > voters().count() + own
    }
}

#[cfg(test)]
mod tests {
    use super::PeerState::{Leaderless, Ready, Unavailable, Unsteady};
    use super::*;

    const FAULTS: [NotReady; 7] = [
        NotReady::DiskFull,
        NotReady::QuorumDiskFull,
        NotReady::CommitStalled { index: 1 },
        NotReady::Lagging { entries: 1, bottleneck: Bottleneck::Apply },
        NotReady::Lagging { entries: 1, bottleneck: Bottleneck::Disk },
        NotReady::ApplyPaused,
        NotReady::WritesStalled,
    ];

    fn with_quorum(cause: NotReady, peers: &[PeerState]) -> Situation {
        Situation {
            cause,
            part: Part::Running,
            has_quorum: true,
            is_voter: true,
            command_time: None,
            peers: peers.iter().map(|state| Peer { state: *state, is_voter: true }).collect(),
            was_out: false,
        }
    }

    fn without_quorum(peers: &[PeerState]) -> Situation {
        Situation { has_quorum: false, ..with_quorum(NotReady::NoLeader, peers) }
    }

    #[test]
    fn a_fault_counts_only_while_a_peer_is_ready() {
        for fault in FAULTS {
            let is_out = |peers| with_quorum(fault.clone(), peers).is_out();
            assert!(is_out(&[Ready, Unavailable]), "{fault:?}");
            assert!(!is_out(&[Unavailable, Unavailable]), "{fault:?}");
            assert!(!is_out(&[]), "a sole voter with {fault:?}");
        }
    }

    #[test]
    fn an_unsteady_peer_starts_no_outage_and_ends_none() {
        let situation = with_quorum(NotReady::WritesStalled, &[Unsteady, Unsteady]);
        assert!(!situation.is_out());
        assert!(Situation { was_out: true, ..situation }.is_out());
        let shared = with_quorum(NotReady::DiskFull, &[Unavailable, Unavailable]);
        assert!(!Situation { was_out: true, ..shared }.is_out(), "clients must be able to delete data");
    }

    #[test]
    fn a_node_without_a_quorum_is_out_whatever_its_cause_and_whichever_peers_it_sees() {
        for peers in
            [[Unavailable, Unavailable], [Ready, Unavailable], [Unsteady, Unsteady], [Ready, Leaderless]]
        {
            assert!(without_quorum(&peers).is_out(), "{peers:?}");
            for cause in FAULTS {
                assert!(Situation { cause, ..without_quorum(&peers) }.is_out(), "{peers:?}");
            }
        }
    }

    #[test]
    fn an_election_of_a_majority_is_a_shared_problem() {
        assert!(!without_quorum(&[Leaderless, Unavailable]).is_out());
        assert!(!without_quorum(&[Leaderless, Leaderless, Unavailable, Unavailable]).is_out());
        assert!(without_quorum(&[Leaderless, Unavailable, Unavailable, Unavailable]).is_out());
        let learner = |peers| Situation { is_voter: false, ..without_quorum(peers) };
        assert!(learner(&[Leaderless, Unavailable, Unavailable]).is_out());
        assert!(!learner(&[Leaderless, Leaderless, Unavailable]).is_out());
        let mut beside_learner = without_quorum(&[Unavailable, Unavailable]);
        beside_learner.peers.push(Peer { state: Leaderless, is_voter: false });
        assert!(beside_learner.is_out());
    }

    #[test]
    fn a_restart_is_no_outage_and_the_end_of_a_membership_always_is() {
        let starting = with_quorum(NotReady::Starting("loading".into()), &[Ready, Ready]);
        assert!(!Situation { part: Part::Starting, has_quorum: false, ..starting.clone() }.is_out());
        assert!(Situation { part: Part::Ended, peers: Vec::new(), ..starting }.is_out());
        assert!(with_quorum(NotReady::OtherCluster { number: 1 }, &[]).is_out());
        for cause in [NotReady::Draining, NotReady::AwaitingVote { former: 1 }] {
            assert!(!with_quorum(cause, &[Ready, Ready]).is_out());
        }
    }

    #[test]
    fn a_command_is_a_fault_once_it_is_overdue() {
        let lagging = NotReady::Lagging { entries: 1, bottleneck: Bottleneck::Apply };
        for cause in [NotReady::LongCommand { command: "EVAL".into() }, lagging, NotReady::WritesStalled] {
            let running =
                |time, peers| Situation { command_time: Some(time), ..with_quorum(cause.clone(), peers) };
            assert!(!running(LONG_COMMAND_TIMEOUT / 2, &[Ready]).is_out());
            assert!(running(LONG_COMMAND_TIMEOUT, &[Ready]).is_out());
            assert!(!running(LONG_COMMAND_TIMEOUT, &[Unavailable]).is_out());
        }
        let command_time = Some(LONG_COMMAND_TIMEOUT / 2);
        assert!(Situation { command_time, ..without_quorum(&[Unavailable, Unavailable]) }.is_out());
    }
}
