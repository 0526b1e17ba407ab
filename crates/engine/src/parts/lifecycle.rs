//! The lifecycle of a node: the one value from which admission, readiness, the doctor and memory reports learn what
//! the node knows and may do.
//!
//! ```text
//! Recovering ─┬────────────┬─► CatchingUp ─┬─► Configuring ─┬─► Serving ◄─► Reloading
//!             ├─► Blank ───┤               └─► Leaderless ──┘
//!             └─► Rejoining┘                                       any stage ─► Removed, Ended
//! ```
//!
//! Invariants: until it has caught up, a node's data, users, members and memory use are unknown, not empty. A node that
//! has ended or was removed never starts or serves again. The public [`Phase`] follows from the stage.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::Error;
use crate::apply::shared::SharedState;

/// The reply to an admin request that needs a running Raft.
pub(crate) const NOT_STARTED: &str =
    "the node is starting, or a take-over has stopped it; run `quorate health`";

/// The status message of a removed node.
pub(crate) const REMOVED: &str = "this node has been removed from its cluster; stop it. To use this host again, check that \
     quorate doctor on a member shows a quorum, move this node's data directory away, and add the host as a new node \
     with an unused number";

/// The lifecycle phase of a node.
#[derive(Debug, Clone)]
pub enum Phase {
    /// The node is starting. The text describes what it is waiting for.
    Starting(String),
    /// The node has started. It serves clients whenever it is ready, which needs a quorum.
    Serving,
    /// The node was removed from its cluster. It keeps running only to report that.
    Removed {
        /// A log index at which the node is no longer a member.
        index: u64,
    },
    /// The node was shut down gracefully.
    Stopped,
    /// The node stopped because of a fatal error.
    Failed(Error),
}

/// What a node knows, and whether it serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// It reads its data directory, and does not know its members yet.
    Recovering,
    /// Its data directory belongs to no cluster, so it may form or join any.
    Blank,
    /// Its data was quarantined. It waits for its former cluster, and must not form a new one.
    Rejoining,
    /// Raft runs, but the node has not yet applied a leader's commit index. Its users and settings may be stale.
    CatchingUp,
    /// It has caught up, and applies its initial password and its declared files.
    Configuring,
    /// Like `CatchingUp`, after `hold-max` without a leader.
    Leaderless,
    /// It serves clients whenever it has a quorum.
    Serving,
    /// A snapshot from the leader is replacing its data.
    Reloading,
    /// It was removed from its cluster.
    Removed,
    /// It has stopped or failed, or must restart for a take-over.
    Ended,
}

impl Stage {
    const ALL: [Stage; 10] = [
        Stage::Recovering,
        Stage::Blank,
        Stage::Rejoining,
        Stage::CatchingUp,
        Stage::Configuring,
        Stage::Leaderless,
        Stage::Serving,
        Stage::Reloading,
        Stage::Removed,
        Stage::Ended,
    ];

    /// Whether the node runs, and has applied a commit index that a leader reported after its start.
    pub(crate) fn has_caught_up(self) -> bool {
        match self {
            Stage::Configuring | Stage::Serving | Stage::Reloading => true,
            Stage::Recovering | Stage::Blank | Stage::Rejoining | Stage::CatchingUp | Stage::Leaderless => {
                false
            }
            Stage::Removed | Stage::Ended => false,
        }
    }

    /// Whether the node has yet to serve its first client.
    fn is_starting(self) -> bool {
        match self {
            Stage::Recovering | Stage::Blank | Stage::Rejoining => true,
            Stage::CatchingUp | Stage::Configuring | Stage::Leaderless => true,
            Stage::Serving | Stage::Reloading | Stage::Removed | Stage::Ended => false,
        }
    }
}

/// How far a graceful shutdown has come. A node can drain at any stage, and an operator can undo that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Departure {
    Staying,
    /// It reports that it is not ready, but still accepts connections.
    Announced,
    /// It refuses new connections.
    Draining,
}

/// A step in a node's life.
#[derive(Debug)]
pub(crate) enum Transition {
    /// The data directory holds no cluster. `may_form`: it never did.
    FoundNoCluster {
        may_form: bool,
    },
    RaftStarted,
    CaughtUp,
    /// Startup has finished, whether or not the node has caught up.
    Started,
    Removed {
        index: u64,
    },
    /// A take-over or a fence has stopped the node, for this reason. It continues only after a restart.
    Suspended(String),
    Stopped,
    Failed(Error),
}

impl Transition {
    /// Returns the stage that follows `stage`.
    fn after(&self, stage: Stage) -> Stage {
        match (self, stage) {
            (Transition::Removed { .. }, _) => Stage::Removed,
            (Transition::Suspended(_) | Transition::Stopped | Transition::Failed(_), _) => Stage::Ended,
            (Transition::FoundNoCluster { may_form: true }, Stage::Recovering) => Stage::Blank,
            (Transition::FoundNoCluster { may_form: false }, Stage::Recovering) => Stage::Rejoining,
            (Transition::RaftStarted, Stage::Recovering | Stage::Blank | Stage::Rejoining) => {
                Stage::CatchingUp
            }
            (Transition::CaughtUp, Stage::CatchingUp) => Stage::Configuring,
            (Transition::Started, Stage::CatchingUp) => Stage::Leaderless,
            (Transition::CaughtUp, Stage::Leaderless) | (Transition::Started, Stage::Configuring) => {
                Stage::Serving
            }
            // Startup may take another step while the node is being stopped.
            (_, stage) => stage,
        }
    }
}

/// The current stage of a node. Reading it takes no lock, because sessions do so for every request.
pub(crate) struct Lifecycle {
    run_id: String,
    started: Instant,
    /// An index into [`Stage::ALL`]. Changed only under the lock of `phase`.
    stage: AtomicU8,
    phase: watch::Sender<Phase>,
    changed: Notify,
    /// It alone knows when a snapshot replaces the data.
    shared: Arc<SharedState>,
    is_announced: AtomicBool,
    is_draining: AtomicBool,
}

impl Lifecycle {
    pub(crate) fn new(shared: Arc<SharedState>, run_id: String) -> Lifecycle {
        Lifecycle {
            run_id,
            started: Instant::now(),
            stage: AtomicU8::new(Stage::Recovering as u8),
            phase: watch::Sender::new(Phase::Starting("opening the data directory".into())),
            changed: Notify::new(),
            shared,
            is_announced: AtomicBool::new(false),
            is_draining: AtomicBool::new(false),
        }
    }

    /// Returns Redis' `run_id`: 40 hexadecimal digits, new at every start.
    pub(crate) fn run_id(&self) -> &str {
        &self.run_id
    }

    pub(crate) fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    pub(crate) fn stage(&self) -> Stage {
        match self.stored() {
            Stage::Serving if self.shared.is_loading() => Stage::Reloading,
            stage => stage,
        }
    }

    /// Returns whether this node is known to have been removed from its cluster.
    pub(crate) fn is_removed(&self) -> bool {
        self.stored() == Stage::Removed
    }

    /// See [`Stage::has_caught_up`].
    pub(crate) fn has_caught_up(&self) -> bool {
        self.stored().has_caught_up()
    }

    fn stored(&self) -> Stage {
        Stage::ALL[usize::from(self.stage.load(Ordering::Acquire))]
    }

    pub(crate) fn phase(&self) -> watch::Ref<'_, Phase> {
        self.phase.borrow()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Phase> {
        self.phase.subscribe()
    }

    pub(crate) fn advance(&self, transition: Transition) {
        self.phase.send_if_modified(|phase| {
            let stage = transition.after(self.stored());
            self.stage.store(stage as u8, Ordering::Release);
            *phase = match (transition, &*phase) {
                // Keep the first failure: later ones are its consequences.
                (Transition::Failed(_), Phase::Failed(_)) => return false,
                (Transition::Failed(error), _) => Phase::Failed(error),
                (Transition::Removed { index }, _) => Phase::Removed { index },
                (Transition::Stopped, _) => Phase::Stopped,
                (Transition::Suspended(why), Phase::Starting(_) | Phase::Serving) => Phase::Starting(why),
                (Transition::Started, Phase::Starting(_)) if stage != Stage::Ended => Phase::Serving,
                _ => return false,
            };
            true
        });
        self.changed.notify_waiters();
    }

    /// Records what startup is waiting for, and logs a change.
    pub(crate) fn report_startup(&self, why: String) {
        if self.set_waiting_for(&why) {
            tracing::info!("{why}");
        }
    }

    /// Records what startup is waiting for. Returns whether that is new.
    pub(crate) fn set_waiting_for(&self, why: &str) -> bool {
        self.phase.send_if_modified(|phase| match phase {
            Phase::Starting(known) if known != why && self.stored() != Stage::Ended => {
                why.clone_into(known);
                true
            }
            _ => false,
        })
    }

    /// Waits until the node serves, or never will.
    pub(crate) async fn wait_for_start(&self) {
        loop {
            let changed = self.changed.notified();
            if !self.stored().is_starting() {
                return;
            }
            changed.await;
        }
    }

    pub(crate) fn departure(&self) -> Departure {
        if self.is_draining.load(Ordering::Acquire) {
            Departure::Draining
        } else if self.is_announced.load(Ordering::Acquire) {
            Departure::Announced
        } else {
            Departure::Staying
        }
    }

    pub(crate) fn announce_departure(&self) {
        self.is_announced.store(true, Ordering::Release);
    }

    /// Starts or ends draining. Returns whether that is a change.
    pub(crate) fn set_draining(&self, on: bool) -> bool {
        self.is_draining.swap(on, Ordering::AcqRel) != on
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn after(transitions: impl IntoIterator<Item = Transition>) -> Lifecycle {
        let lifecycle = Lifecycle::new(SharedState::new(), String::new());
        transitions.into_iter().for_each(|transition| lifecycle.advance(transition));
        lifecycle
    }

    #[test]
    fn each_stage_is_stored_as_itself() {
        assert!(Stage::ALL.iter().enumerate().all(|(index, stage)| *stage as usize == index));
    }

    #[test]
    fn a_node_serves_once_it_has_both_started_and_caught_up() {
        use Transition::{CaughtUp, RaftStarted, Started};
        for (steps, stage, is_serving_phase) in [
            (vec![RaftStarted], Stage::CatchingUp, false),
            (vec![RaftStarted, CaughtUp], Stage::Configuring, false),
            (vec![RaftStarted, Started], Stage::Leaderless, true),
            (vec![RaftStarted, CaughtUp, Started], Stage::Serving, true),
            (vec![RaftStarted, Started, CaughtUp], Stage::Serving, true),
        ] {
            let lifecycle = after(steps);
            assert_eq!(lifecycle.stage(), stage);
            assert_eq!(matches!(*lifecycle.phase(), Phase::Serving), is_serving_phase, "{stage:?}");
            assert_eq!(lifecycle.wait_for_start().now_or_never().is_some(), stage == Stage::Serving);
        }
    }

    #[test]
    fn a_node_that_has_ended_does_not_start() {
        use Transition::{CaughtUp, RaftStarted, Removed, Started, Stopped};
        for (end, stage) in [(Stopped, Stage::Ended), (Removed { index: 7 }, Stage::Removed)] {
            let lifecycle = after([RaftStarted, end, CaughtUp, Started]);
            assert!(!lifecycle.set_waiting_for("a leader"));
            assert_eq!(lifecycle.stage(), stage);
            assert!(!matches!(*lifecycle.phase(), Phase::Starting(_) | Phase::Serving));
            assert!(lifecycle.wait_for_start().now_or_never().is_some());
        }
    }
}
